"""Lints every source file that exempt.txt does not list, and type-checks those that are not tests.

Run it from the repository root with the Python of the environment that `make lint` installs. It does not use git, so
it gives the same result in a shallow clone or a source archive.
"""

import argparse
import difflib
import json
import os
import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

CONFIG = Path(__file__).resolve().parent
TOOLS = Path(sys.prefix)
CONSOLE = Path("cluster/frontend/console")
EXEMPT = Path(".ci/lint/exempt.txt")
GENERATED = {".git", "dist", "node_modules", "target"}


def is_generated(directory: Path) -> bool:
    return directory.name in GENERATED or any((directory / name).exists() for name in ("CACHEDIR.TAG", "pyvenv.cfg"))


def checked_files() -> list[Path]:
    files: set[Path] = set()
    for parent, directories, names in os.walk("."):
        directories[:] = [name for name in directories if not is_generated(Path(parent, name))]
        files.update(Path(parent, name) for name in names)
    return sorted(files - {Path(line) for line in EXEMPT.read_text().splitlines()})


def is_test(path: Path) -> bool:
    return bool({"test", "tests"} & set(path.parts)) or path.name.startswith("test_")


def run(*command: str | Path, stdin: str = "") -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, input=stdin, capture_output=True, encoding="utf-8")


def failure(*command: str | Path) -> Iterator[str]:
    done = run(*command)
    if done.returncode:
        yield done.stdout + done.stderr


def rustfmt(files: list[Path]) -> Iterator[str]:
    for path in files:
        source = path.read_text(encoding="utf-8")
        # Given a path, rustfmt would also check the file's submodules, which may be exempt.
        done = run("rustfmt", stdin=source)
        if done.returncode:
            yield f"{path}: {done.stderr}"
        elif done.stdout != source:
            yield "".join(difflib.unified_diff(source.splitlines(True), done.stdout.splitlines(True), str(path)))


def clippy(files: list[Path]) -> Iterator[str]:
    target = Path(os.environ.get("CARGO_TARGET_DIR", "target")).resolve()
    # Dependencies come from the usual folder. The wrapper's empty binaries must not replace the real ones there.
    folders = (f"CARGO_BUILD_BUILD_DIR={target}", f"CARGO_TARGET_DIR={target}/clippy")
    build = "cargo build --locked --workspace --all-targets --message-format=json".split()
    done = run("env", *folders, f"RUSTC_WORKSPACE_WRAPPER={CONFIG}/clippy-wrapper", *build)
    for event in map(json.loads, done.stdout.splitlines()):
        if event["reason"] != "compiler-message":
            continue
        message = event["message"]
        paths = {Path(os.path.relpath(span["file_name"])) for span in message["spans"] if span["is_primary"]}
        if message["level"] == "error" or paths.intersection(files):
            yield message["rendered"]
    if done.returncode:
        yield done.stderr


def ruff(files: list[Path]) -> Iterator[str]:
    return failure(TOOLS / "bin/ruff", "check", "--no-cache", "--config", CONFIG / "ruff.toml", *files)


def eslint(files: list[Path]) -> Iterator[str]:
    config = TOOLS / "eslint.config.mjs"
    return failure(TOOLS / "node_modules/.bin/eslint", "--max-warnings=0", "--config", config, *files)


def mypy(files: list[Path]) -> Iterator[str]:
    command = (TOOLS / "bin/mypy", f"--config-file={CONFIG}/mypy.ini", f"--cache-dir={TOOLS}/mypy-cache")
    # Scripts in different directories may share a module name, which a single run refuses.
    for directory in sorted({path.parent for path in files}):
        yield from failure(*command, *(path for path in files if path.parent == directory))


def tsc(files: list[Path]) -> Iterator[str]:
    done = run(CONSOLE / "node_modules/.bin/tsc", "--project", CONSOLE, "--pretty", "false")
    errors = re.findall(r"^((\S+\.tsx?)\(\d+,\d+\): .*(?:\n .*)*)", done.stdout, re.M)
    yield from (error for error, path in errors if Path(path) in files)
    if done.returncode and not errors:
        yield done.stdout + done.stderr


# Each tool with its file extensions and whether it checks tests. The slowest comes last.
LINTERS: list[tuple[Callable[[list[Path]], Iterator[str]], set[str], bool]] = [
    (rustfmt, {".rs"}, True),
    (ruff, {".py"}, True),
    (eslint, {".js", ".cjs", ".mjs", ".ts", ".tsx"}, True),
    (mypy, {".py"}, False),
    (tsc, {".ts", ".tsx"}, False),
    (clippy, {".rs"}, True),
]


def main() -> int:
    names = [linter.__name__ for linter, _, _ in LINTERS]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("linters", nargs="*", default=names, help=f"default: {' '.join(names)}")
    chosen = parser.parse_args().linters
    if not set(chosen) <= set(names):
        parser.error(f"choose from: {' '.join(names)}")
    candidates, failed = checked_files(), False
    for linter, extensions, checks_tests in LINTERS:
        if linter.__name__ not in chosen:
            continue
        files = [path for path in candidates if path.suffix in extensions and (checks_tests or not is_test(path))]
        findings = list(dict.fromkeys(linter(files))) if files else []
        print(*findings, f"{'FAIL' if findings else 'ok  '} {linter.__name__}: {len(files)} files", sep="\n")
        sys.stdout.flush()
        failed |= bool(findings)
    return int(failed)


if __name__ == "__main__":
    sys.exit(main())
