"""Prints the licences and notices of what the binary contains: crates, their C libraries, hwloc and the console's."""

import json
import re
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

CONSOLE = Path(__file__).resolve().parents[1] / "frontend/console"
HWLOC = Path("/usr/share/doc/libhwloc-dev/copyright")
NOTICE_NAME = re.compile(r"(licen[cs]e|copying|copyright|notice)(?!.*\.(rs|py|sh)$)", re.IGNORECASE)


def texts(folder: Path) -> list[str]:
    """Bundled C libraries have theirs a level or two down."""
    paths = [path for pattern in ("*", "*/*", "*/*/*") for path in sorted(folder.glob(pattern))]
    return [path.read_text("utf-8", "replace") for path in paths if NOTICE_NAME.match(path.name) and path.is_file()]


def crates() -> Iterator[tuple[str, list[str]]]:
    targets = [f"{machine}-unknown-linux-gnu" for machine in ("x86_64", "aarch64")]
    tree = ["cargo", "tree", "--locked", "--package=cluster", "--edges=normal,no-proc-macro", "--prefix=none"]
    lines = subprocess.check_output([*tree, *(f"--target={target}" for target in targets)], text=True)
    linked = set(re.findall(r"^(\S+) v(\S+)", lines, re.MULTILINE))

    metadata = ["cargo", "metadata", "--locked", "--format-version=1"]
    metadata += [f"--filter-platform={target}" for target in targets]
    for crate in json.loads(subprocess.check_output(metadata))["packages"]:
        if crate["source"] and (crate["name"], crate["version"]) in linked:
            title = f"{crate['name']} {crate['version']} ({crate['license']}) {crate['repository'] or ''}"
            yield title.strip(), texts(Path(crate["manifest_path"]).parent)


def console_libraries() -> Iterator[tuple[str, list[str]]]:
    for path, library in json.loads((CONSOLE / "package-lock.json").read_bytes())["packages"].items():
        if path and not library.get("dev"):
            yield f"{path.removeprefix('node_modules/')} {library['version']}", texts(CONSOLE / path)


def main() -> None:
    titles_by_text = defaultdict(list)
    for title, found in [("hwloc", [HWLOC.read_text("utf-8")]), *crates(), *console_libraries()]:
        for text in dict.fromkeys(found or ["These come without a licence file: see their source repositories."]):
            titles_by_text[text.strip()].append(title)
    for text, titles in titles_by_text.items():
        sys.stdout.buffer.write("\n".join(["=" * 80, *titles, "", text, "", ""]).encode())


if __name__ == "__main__":
    main()
