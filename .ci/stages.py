"""Runs make targets as stages, and prints the time of each and the slowest tests.

  stages.py LOG_FOLDER "build" "unit system" ...

Arguments run in order, and the targets of one argument side by side. A stage's output is printed when it ends, and can
be followed in LOG_FOLDER until then. A failure in the first argument ends the run, because the others need its results.
A signal interrupts the running stages, which then print the failures that they have seen so far.
"""

import contextlib
import os
import re
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor, as_completed
from dataclasses import dataclass, field
from pathlib import Path

SLOWEST = 20
# As libtest's --report-time and pytest's --durations print them.
TEST_TIMES = (
    re.compile(r"^test (?P<name>\S+) .*\.\.\. \w+ <(?P<seconds>[\d.]+)s>$", re.M),
    re.compile(r"^(?P<seconds>[\d.]+)s call +(?P<name>\S+)$", re.M),
)


@dataclass
class Stage:
    target: str
    passed: bool
    seconds: float
    cpu_seconds: float
    output: str


@dataclass
class Sessions:
    """The running stages. Each is a session, which signals to this process's group do not reach."""

    leaders: set[int] = field(default_factory=set)
    interrupted: bool = False

    def interrupt(self, *_: object) -> None:
        number = signal.SIGKILL if self.interrupted else signal.SIGINT
        self.interrupted = True
        for leader in list(self.leaders):
            with contextlib.suppress(ProcessLookupError):
                os.killpg(leader, number)


def run(target: str, logs: Path, done: list[str], sessions: Sessions) -> Stage:
    log = logs / f"{target}.log"
    print(f"--- {target}: started, writing to {log}", flush=True)
    # Stages that run side by side must not remake a prerequisite under each other.
    command = ["make", "--no-print-directory", *(f"--assume-old={name}" for name in done), target]
    started = time.monotonic()
    with log.open("w") as file:
        # Linux shares the CPUs between sessions before it looks at nice values. In a common session, the compilers of
        # other stages would starve the low-priority threads on which a node plans, scans and builds.
        process = subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=file, stderr=subprocess.STDOUT, start_new_session=True
        )
        sessions.leaders.add(process.pid)
        _, status, usage = os.wait4(process.pid, 0)
        sessions.leaders.remove(process.pid)
    process.returncode = os.waitstatus_to_exitcode(status)
    seconds = time.monotonic() - started
    cpu_seconds = usage.ru_utime + usage.ru_stime
    return Stage(target, process.returncode == 0, seconds, cpu_seconds, log.read_text(errors="replace"))


def minutes(seconds: float) -> str:
    return f"{int(seconds) // 60:3}:{int(seconds) % 60:02}"


def summarize(stages: list[Stage], seconds: float) -> None:
    found = [match for stage in stages for pattern in TEST_TIMES for match in pattern.finditer(stage.output)]
    if found:
        print("\nSlowest tests:")
    for match in sorted(found, key=lambda match: -float(match["seconds"]))[:SLOWEST]:
        print(f"{minutes(float(match['seconds']))}  {match['name']}")
    print("\nStages (elapsed time, CPU time):")
    for stage in stages:
        verdict = "ok  " if stage.passed else "FAIL"
        print(f"{minutes(stage.seconds)} {minutes(stage.cpu_seconds)}  {verdict}  {stage.target}")
    print(f"{minutes(seconds)} {minutes(sum(stage.cpu_seconds for stage in stages))}  in all")


def main() -> int:
    logs, groups = Path(sys.argv[1]), [argument.split() for argument in sys.argv[2:]]
    logs.mkdir(parents=True, exist_ok=True)
    started = time.monotonic()
    stages: list[Stage] = []
    sessions = Sessions()
    for number in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
        # nohup must keep working. SIGINT needs a handler in any case, or the stages would inherit that it is ignored.
        if number == signal.SIGINT or signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, sessions.interrupt)
    for group in groups:
        done = [stage.target for stage in stages]
        with ThreadPoolExecutor(len(group)) as pool:
            for future in as_completed([pool.submit(run, target, logs, done, sessions) for target in group]):
                stage = future.result()
                stages.append(stage)
                print(f"--- {stage.target}: {'passed' if stage.passed else 'FAILED'}\n{stage.output}", flush=True)
        if sessions.interrupted or (group is groups[0] and not all(stage.passed for stage in stages)):
            break
    summarize(stages, time.monotonic() - started)
    return int(sessions.interrupted or not all(stage.passed for stage in stages))


if __name__ == "__main__":
    sys.exit(main())
