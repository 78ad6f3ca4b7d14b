"""CPU time and resident memory of running processes, from Linux."""

import re
import time
from collections.abc import Iterable
from pathlib import Path


def family(pid: int) -> list[int]:
    """The process and its descendants; none if it has ended."""
    try:
        children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    except FileNotFoundError:
        return []
    return [pid, *(descendant for child in children for descendant in family(int(child)))]


def cpu_ms(pids: Iterable[int]) -> float:
    """User and system time, ended threads included."""
    # The clock id that clock_getcpuclockid(3) returns.
    return sum(time.clock_gettime((~pid << 3) | 2) for pid in pids) * 1000


def reset_peak(pids: Iterable[int]) -> None:
    for pid in pids:
        Path(f"/proc/{pid}/clear_refs").write_text("5")


def peak_mib(pids: Iterable[int]) -> float:
    """The sum of each process's largest resident size since `reset_peak`."""
    status = "".join(Path(f"/proc/{pid}/status").read_text() for pid in pids)
    return sum(map(int, re.findall(r"^VmHWM:\s*(\d+)", status, re.M))) / 1024
