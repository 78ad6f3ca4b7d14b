"""Runs every playbook against three zones of two hosts. Needs root.

Without STEP it runs all steps and removes the hosts. Named steps or groups leave the hosts up: start with `up site`,
and end with `down`. The groups after `upgrades` need its step `upgrade`.
"""

import argparse
import os
import sys
import time
from pathlib import Path

from deployment import Deployment
from hosts import Hosts
from steps import diagnostics, disasters, first_deployment, fleet, lifecycle, packages, restarts, settings, upgrades

GROUPS = {
    module.__name__.removeprefix("steps."): module.STEPS
    for module in (first_deployment, settings, restarts, upgrades, fleet, disasters, diagnostics, packages)
}
ALL = [lifecycle.up, *(step for group in GROUPS.values() for step in group), lifecycle.down]


def main():
    steps = GROUPS | {step.__name__: [step] for step in ALL}
    parser = argparse.ArgumentParser(description=__doc__)
    for name, meaning in {
        "package": "a .deb, whose binary is replaced",
        "gamay": "the new binary",
        "old-gamay": "an older binary, of the same or a lower feature level",
        "bench-python": "a Python with DuckDB",
        "cache": "a directory for the hosts",
    }.items():
        parser.add_argument(f"--{name}", required=True, type=os.path.abspath, help=meaning)
    parser.add_argument("steps", nargs="*", metavar="STEP", help=", ".join(steps))
    args = parser.parse_args()
    if os.geteuid() != 0 or not set(args.steps) <= set(steps):
        parser.error(f"run it as root, with any of these steps: {', '.join(steps)}")
    cluster = Deployment(args, Hosts(Path(args.cache)))
    for step in [step for name in args.steps for step in steps[name]] or ALL:
        name = step.__name__
        started = time.monotonic()
        if name not in ("up", "down"):
            cluster.hosts.enter_network()
        try:
            step(cluster)
        except BaseException:
            print(f"FAIL {name}; the hosts stay up until `make test-ansible ARGS=down`", file=sys.stderr)
            raise
        print(f"ok   {name} ({time.monotonic() - started:.0f} s)", flush=True)


if __name__ == "__main__":
    main()
