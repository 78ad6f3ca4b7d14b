"""The steps of a release check, and what each needs of the machine."""

import os
import shutil
import time
import tomllib
from dataclasses import dataclass, field, replace
from pathlib import Path

BUSY_CORES_MAX = 0.15
IDLE_WAIT_SECONDS = 60


@dataclass(frozen=True)
class Step:
    name: str
    # Arguments of make. {gamay} is the packaged binary, and {seed} a number that is new for each binary.
    make: str
    # Git pathspecs. A change to one of them, as to the binary, outdates the step's result.
    inputs: list[str] = field(default_factory=list)
    # Programs, "root" or "idle".
    needs: list[str] = field(default_factory=list)
    # What the step tests.
    build: str = "package"
    timeout_minutes: float = 240
    seed_offset: int = 0

    def command(self, gamay: Path, checksum: str) -> str:
        # Repeating a failed step must repeat its seed.
        seed = int(checksum[:7] or "0", 16) + self.seed_offset
        return "make " + self.make.format(gamay=gamay, seed=seed)

    def unmet_needs(self) -> list[str]:
        return [need.replace("idle", "an idle machine") for need in self.needs if not is_met(need)]


def read_steps(path: Path) -> list[Step]:
    """Each table is a step. `seeds = N` makes N steps of it, and top-level `inputs` and `needs` apply to all."""
    tables = tomllib.loads(path.read_text())
    inputs, needs = tables.pop("inputs", []), tables.pop("needs", [])
    steps = []
    for name, keys in tables.items():
        seeds = keys.pop("seeds", 0)
        step = Step(name, **keys)
        step = replace(step, inputs=inputs + step.inputs, needs=step.needs + needs)
        steps += [replace(step, name=f"{name}-{n + 1}", seed_offset=n) for n in range(seeds)] or [step]
    return steps


def is_met(need: str) -> bool:
    if need == "root":
        return os.geteuid() == 0
    if need == "idle":
        return any(busy_cores() <= BUSY_CORES_MAX for _ in range(IDLE_WAIT_SECONDS))
    return shutil.which(need) is not None


def busy_cores() -> float:
    """Measures for one second."""

    def ticks() -> int:
        user, nice, system, _idle, iowait = map(int, Path("/proc/stat").read_text().split()[1:6])
        return user + nice + system + iowait

    before = ticks()
    time.sleep(1)
    return (ticks() - before) / os.sysconf("SC_CLK_TCK")
