"""Builds the package, runs each step that has not yet passed on its binary, and prints one table.

Exits with 0 only if every step of the file has passed. Interrupt it at any time; the next run resumes.
"""

import argparse
import contextlib
import fcntl
import hashlib
import json
import os
import re
import shlex
import signal
import subprocess
import sys
import time
from dataclasses import asdict
from fnmatch import fnmatch
from pathlib import Path

from history import FAILED, NOT_RUN, PASSED, History, Run, is_unchanged, table
from steps import Step, read_steps

PACKAGE = Step("package", "packaged", inputs=["."])
CLEANUP_SECONDS = 60
DETAIL_CHARS = 100


def git(*arguments: str) -> str:
    return subprocess.check_output(["git", *arguments], text=True).strip()


def execute(command: str, log: Path, timeout_seconds: float) -> int:
    # The caller's ARGS, SEED or DURATION would silently narrow every step.
    narrowing = "MAKEFLAGS MFLAGS MAKELEVEL ARGS SEED DURATION KILLS ONLY QUICK LINTERS OLD_GAMAY".split()
    narrowing += ["GNUMAKEFLAGS", "PYTEST_ADDOPTS", "PYTHONOPTIMIZE"]
    environment = {name: value for name, value in os.environ.items() if name not in narrowing}
    with log.open("w") as file:
        process = subprocess.Popen(
            shlex.split(command),
            stdin=subprocess.DEVNULL,
            stdout=file,
            stderr=file,
            env=environment | {"PYTHONUNBUFFERED": "1"},
            start_new_session=True,
        )
    try:
        return process.wait(timeout_seconds)
    finally:
        # SIGINT lets a test remove its nodes and namespaces. Nothing may run on beside the next step.
        with contextlib.suppress(ProcessLookupError, subprocess.TimeoutExpired, KeyboardInterrupt):
            os.killpg(process.pid, signal.SIGINT)
            process.wait(CLEANUP_SECONDS)
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)


def judge(output: str) -> tuple[str, str]:
    """The result and detail of a command that succeeded. Only missing hardware excuses a skipped test."""
    output = re.sub(r"^make.*: Leaving directory .*", "", output, flags=re.M)
    last = " ".join(output.strip().rpartition("\n")[2].strip("= ").split())[:DETAIL_CHARS]
    skips = re.findall(r"^SKIPPED \[(\d+)\] (.*)", output, re.M)
    for _, reason in skips:
        if not re.search("CPUs|NUMA", reason):
            return NOT_RUN, f"skipped {reason}"
    return PASSED, f"tests not run on this hardware: {sum(int(n) for n, _ in skips)}; {last}" if skips else last


class Check:
    def __init__(self, gamay: Path, folder: Path) -> None:
        self.gamay, self.folder = gamay, folder
        self.history = History(folder / "runs.json")
        self.checksum = self.read_checksum()

    def read_checksum(self) -> str:
        return hashlib.sha256(self.gamay.read_bytes()).hexdigest() if self.gamay.exists() else ""

    def status(self, step: Step) -> Run:
        return self.history.status(step, step.command(self.gamay, self.checksum), self.checksum)

    def run(self, step: Step) -> None:
        log = self.folder / f"{len(self.history.runs) + 1:03}-{step.name}.log"
        command, commit = step.command(self.gamay, self.checksum), git("rev-parse", "HEAD")
        run = Run(step.name, command, commit, self.checksum, detail="did not finish", log=str(log))
        self.history.runs.append(run)
        self.history.save()
        print(f"{time.strftime('%X')} {step.name}: {command} >{log}", file=sys.stderr)
        if unmet := step.unmet_needs():
            run.detail = f"needs {' and '.join(unmet)}"
        else:
            started, clean = time.monotonic(), is_unchanged(commit, step.inputs)
            try:
                passed = execute(command, log, step.timeout_minutes * 60) == 0
                run.result, run.detail = judge(log.read_text(errors="replace")) if passed else (FAILED, f"see {log}")
            except subprocess.TimeoutExpired:
                run.result, run.detail = FAILED, f"took over {step.timeout_minutes} minutes; see {log}"
            run.seconds = round(time.monotonic() - started)
            self.checksum = self.read_checksum()
            if step is PACKAGE:
                run.checksum = self.checksum
            if not (clean and is_unchanged(commit, step.inputs) and run.checksum == self.checksum):
                run.result, run.detail = NOT_RUN, "its files changed during the run"
        self.history.save()
        print(f"{time.strftime('%X')} {step.name}: {run.result}: {run.detail}", file=sys.stderr)

    def resume(self, steps: list[Step], again: bool) -> None:
        if self.status(PACKAGE).result != PASSED:
            self.run(PACKAGE)
        if self.status(PACKAGE).result == PASSED:
            for step in steps:
                if step is not PACKAGE and (again or self.status(step).result != PASSED):
                    self.run(step)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("patterns", nargs="*", default=["*"], metavar="STEP", help="only these, such as 'soak-*'")
    parser.add_argument("--steps", type=Path, required=True, metavar="FILE")
    parser.add_argument("--gamay", type=Path, required=True, help="where `make packaged` puts the binary")
    parser.add_argument("--out", type=Path, required=True, help="the folder for results and logs")
    parser.add_argument("--again", action="store_true", help="also run steps that have passed")
    parser.add_argument("--dry-run", action="store_true", help="run nothing, and print the results so far")
    parser.add_argument("--json", action="store_true")
    args = parser.parse_intermixed_args()
    steps = [PACKAGE, *read_steps(args.steps)]
    selected: dict[str, Step] = {}
    for pattern in args.patterns:
        matches = {step.name: step for step in steps if fnmatch(step.name, pattern)}
        if not matches:
            parser.error(f"no step matches {pattern}; choose from: {' '.join(step.name for step in steps)}")
        selected |= matches

    if not args.dry_run:
        if changes := git("status", "--porcelain"):
            sys.exit(f"each result names its commit, so commit or remove these changes first:\n{changes}")
        for number in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
            # nohup must keep working.
            if number != signal.SIGHUP or signal.getsignal(number) != signal.SIG_IGN:
                signal.signal(number, signal.default_int_handler)
        args.out.mkdir(parents=True, exist_ok=True)
        with (args.out / "lock").open("w") as lock, contextlib.suppress(KeyboardInterrupt):
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                sys.exit(f"another run is using {args.out}; --dry-run shows its progress")
            Check(args.gamay, args.out).resume(list(selected.values()), args.again)

    check = Check(args.gamay, args.out)
    rows = [(step, check.status(step)) for step in steps]
    print(json.dumps([asdict(run) | {"build": step.build} for step, run in rows]) if args.json else table(rows))
    return int(any(run.result != PASSED for _, run in rows))


if __name__ == "__main__":
    sys.exit(main())
