"""The package needs no library that a supported system lacks."""

import platform
import subprocess
import sys
from pathlib import Path

from system.packaging.packages import DOCKERFILE, run

CHECK = [sys.executable, DOCKERFILE.with_name("check_libraries.py")]


def test_the_package_fits_all_systems(args):
    if not args.debian:
        return "no --debian folder was given"
    if platform.libc_ver()[1] not in ("2.35", "2.36"):
        return "only Debian 12 and Ubuntu 22.04 build portable packages"
    run(*CHECK, *Path(args.debian).glob("gamay_*.deb"))


def test_newer_libraries_are_refused(tmp_path):
    root, package = tmp_path / "root", tmp_path / "gamay.deb"
    (root / "usr/bin").mkdir(parents=True)
    (root / "DEBIAN").mkdir()
    (root / "DEBIAN/control").write_text(
        "Package: gamay\nVersion: 1\nArchitecture: all\nMaintainer: none\nDescription: none\n"
        "Depends: libc6 (>= 2.36), libhwloc15, libssl3 (>= 3.0.0)\n"
    )
    source = "#include <hwloc.h>\n#include <math.h>\nint main() { return hypot(hwloc_get_api_version(), 2); }"
    run("cc", "-xc", "-", "-o", root / "usr/bin/gamay", "-lhwloc", "-lm", input=source)
    run("dpkg-deb", "--build", root, package)

    done = subprocess.run([*CHECK, package], capture_output=True, text=True)
    unmet = [line.strip() for line in done.stderr.splitlines()[1:-1]]
    assert done.returncode == 1
    assert unmet == ["libc6 (>= 2.36)", "libhwloc15", "libhwloc.so.15", "GLIBC_2.35 (hypot)"], done.stderr
