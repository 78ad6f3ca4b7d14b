"""Builds for arm64 and runs tests under emulation. Run it through `make test-arm`, which sets up the compiler."""

import argparse
import json
import re
import subprocess
import sys
import traceback
from functools import partial
from pathlib import Path

from arm import exchange, guest

REPOSITORY = guest.HERE.parents[2]
# The crate, its targets, the test names, and the folders that the tests read.
SUITES = {
    "format": ("segfmt", "--lib --test it", [], ["segfmt/goldenfiles", "segfmt/fuzz/corpus"]),
    "kernels": ("shard", "--lib", ["kernels::", "io::", "memory::"], []),
    "sql": ("cluster", "--test it", ["slt::"], ["cluster/tests/slt", "perf/data/nycflights13"]),
}
STEPS = [*SUITES, "exchange"]


def build(suite, quick):
    """Returns the test programs, and the binaries that they start."""
    crate, targets, _, _ = SUITES[suite]
    # `perf` is selected for its features: see .ci/test-crate.
    command = ["cargo", "test", "--locked", "--no-run"]
    command += ["-p", crate, "-p", "perf", *targets.split()]
    command += ["--config", guest.HERE / "quick.toml"] if quick else ["--release"]
    output = subprocess.check_output([*command, "--message-format=json-render-diagnostics"], cwd=REPOSITORY)
    tests, binaries = [], []
    for message in map(json.loads, output.splitlines()):
        if message.get("executable"):
            (tests if message["profile"]["test"] else binaries).append(Path(message["executable"]))
    assert tests, f"cargo built no tests of {crate}"
    return sorted(tests), binaries


def run_in_guest(cache, page_kib, test, arguments, files):
    # Captured output would be lost if the guest ran out of time.
    command = [test, "--color=never", "--nocapture", *arguments]
    output = guest.run(cache, page_kib, command, [test, *files])
    assert re.search(r"test result: ok\. [1-9]", output), "no test ran"


def checks(args):
    """Yields names and functions, building each step when it is reached."""
    for step in args.steps or STEPS:
        if step == "exchange":
            _, (arm,) = build("sql", args.quick)
            for check in exchange.CHECKS:
                yield check.__name__, partial(check, args.gamay.resolve(), arm)
            continue
        tests, binaries = build(step, args.quick)
        _, _, names, folders = SUITES[step]
        files = binaries + [REPOSITORY / folder for folder in folders]
        # Nodes and the tests of memory use would disturb each other.
        arguments = [f"--test-threads={2 if step == 'format' else 1}", *(args.test or names)]
        for page_kib in args.page_kib or [4, 64]:
            for test in tests:
                check = partial(run_in_guest, args.cache.resolve(), page_kib, test, arguments, files)
                yield f"{step} ({test.name}) on {page_kib} KiB pages", check


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("steps", nargs="*", help=f"some of: {' '.join(STEPS)}")
    parser.add_argument("--cache", type=Path, required=True, help="the folder that arm64.sh prepared")
    parser.add_argument("--gamay", type=Path, required=True, help="an x86-64 build of the same source")
    parser.add_argument("--quick", action="store_true", help="build with little optimisation")
    parser.add_argument("--page-kib", type=int, choices=[4, 64], action="append", help="only this page size")
    parser.add_argument("--test", action="append", help="run the Rust tests whose names contain this")
    args = parser.parse_args()
    if unknown := set(args.steps) - set(STEPS):
        parser.error(f"no step is named {min(unknown)}; choose from: {' '.join(STEPS)}")

    passed, failed = 0, []
    for name, check in checks(args):
        print(f"== {name}", flush=True)
        try:
            check()
            passed += 1
        except (AssertionError, OSError, subprocess.SubprocessError):
            traceback.print_exc()
            failed.append(name)
    for name in failed:
        print(f"FAILED {name}")
    print(f"{passed} passed, {len(failed)} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
