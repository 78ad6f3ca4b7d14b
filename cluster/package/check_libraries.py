"""Fails if a Debian package or its binary needs more than Debian 12, Ubuntu 22.04 and RHEL 9 all have."""

import argparse
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

LIBRARIES = {
    "ld-linux-aarch64.so.1",
    "ld-linux-x86-64.so.2",
    "libc.so.6",
    "libcrypto.so.3",
    "libgcc_s.so.1",
    "libm.so.6",
    "libmvec.so.1",
    "libssl.so.3",
    "libstdc++.so.6",
    "libudev.so.1",
    "libz.so.1",
}
# RHEL 9 has the oldest glibc and GCC (11), and Ubuntu 22.04 the oldest systemd (249).
SYMBOL_VERSIONS = {
    "CXXABI": "1.3.13",
    "GCC": "7.0.0",
    "GLIBC": "2.34",
    "GLIBCXX": "3.4.29",
    "LIBUDEV": "247",
    "OPENSSL": "3.0.0",
    "ZLIB": "1.2.9",
}
# Those of Ubuntu 22.04, all older than Debian 12's.
PACKAGES = {
    "libc6": "2.35",
    "libgcc-s1": "12",
    "libssl3": "3.0.2",
    "libstdc++6": "12",
    "libudev1": "249",
    "zlib1g": "1:1.2.11.dfsg",
}


def output(*command: str | Path) -> str:
    return subprocess.check_output(command, text=True, env=os.environ | {"LC_ALL": "C"})


def satisfies(available: str, relation: str, needed: str) -> bool:
    return subprocess.run(["dpkg", "--compare-versions", available, relation, needed]).returncode == 0


def unmet_by_binary(binary: Path) -> Iterator[str]:
    elf = output("readelf", "--wide", "--dynamic", "--dyn-syms", "--version-info", binary)
    yield from sorted(set(re.findall(r"\(NEEDED\).*\[(.+)\]", elf)) - LIBRARIES)

    for version in sorted(set(re.findall(r"Name: (\S+) +Flags", elf))):
        family, _, number = version.rpartition("_")
        if family not in SYMBOL_VERSIONS or not satisfies(SYMBOL_VERSIONS[family], ">=", number):
            symbols = re.findall(rf"(\S+)@{re.escape(version)}\s", elf)
            yield f"{version} ({', '.join(symbols)})"


def unmet_by_depends(depends: str) -> Iterator[str]:
    for entry in filter(None, map(str.strip, depends.split(","))):
        match = re.fullmatch(r"([^\s:]+)(?::\w+)?(?: \((\S+) (\S+)\))?", entry)
        if (
            not match
            or match[1] not in PACKAGES
            or not satisfies(PACKAGES[match[1]], match[2] or ">=", match[3] or "0")
        ):
            yield entry


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("package", type=Path)
    package = parser.parse_args().package

    unmet = list(unmet_by_depends(output("dpkg-deb", "--field", package, "Depends")))
    with tempfile.TemporaryDirectory() as folder:
        output("dpkg-deb", "--extract", package, folder)
        unmet += unmet_by_binary(Path(folder, "usr/bin/gamay"))
    if unmet:
        sys.exit(
            f"gamay: {package.name} needs what Debian 12, Ubuntu 22.04 or RHEL 9 may lack:\n  "
            + "\n  ".join(unmet)
            + "\nBuild on Debian 12, or run make again with PORTABLE=no for hosts that run the same system as this one."
        )


if __name__ == "__main__":
    main()
