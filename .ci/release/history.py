"""The stored runs of a release check, and the table that they give."""

import json
import subprocess
from dataclasses import asdict, dataclass
from pathlib import Path

from steps import Step

PASSED, FAILED, NOT_RUN = "passed", "FAILED", "not run"


@dataclass
class Run:
    step: str
    command: str
    commit: str = ""
    # SHA-256 of the packaged binary.
    checksum: str = ""
    result: str = NOT_RUN
    detail: str = ""
    seconds: int = 0
    log: str = ""


class History:
    def __init__(self, path: Path) -> None:
        self.path = path
        self.runs = [Run(**run) for run in json.loads(path.read_text())] if path.exists() else []

    def save(self) -> None:
        new = self.path.with_suffix(".new")
        new.write_text(json.dumps([asdict(run) for run in self.runs], indent=1))
        new.replace(self.path)

    def status(self, step: Step, command: str, checksum: str) -> Run:
        """The step's last run, if that still applies to this binary and working tree."""
        runs = [run for run in self.runs if run.step == step.name]
        current = [
            run
            for run in runs
            if (run.command, run.checksum) == (command, checksum) and is_unchanged(run.commit, step.inputs)
        ]
        if not current:
            detail = f"outdated since its run at {runs[-1].commit[:8]}" if runs else ""
            return Run(step.name, command, detail=detail)
        last = Run(**asdict(current[-1]))
        # A flaky step must not disappear behind its next run.
        if failures := sum(run.result == FAILED for run in current[:-1]):
            last.detail = f"earlier failures: {failures}; {last.detail}"
        return last


def is_unchanged(commit: str, paths: list[str]) -> bool:
    return subprocess.run(["git", "diff", "--quiet", commit, "--", *paths], capture_output=True).returncode == 0


def table(rows: list[tuple[Step, Run]]) -> str:
    lines = [["Step", "Build", "Result", "Commit", "Time", "Detail"]]
    for step, run in rows:
        time = "" if run.result == NOT_RUN else f"{run.seconds // 60}:{run.seconds % 60:02}"
        lines.append([step.name, step.build, run.result, run.commit[:8], time, run.detail])
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    text = ["  ".join(map(str.ljust, line, widths, strict=True)).rstrip() for line in lines]
    results = [run.result for _, run in rows]
    totals = ", ".join(f"{results.count(result)} {result.lower()}" for result in (PASSED, FAILED, NOT_RUN))
    return "\n".join([*text, totals])
