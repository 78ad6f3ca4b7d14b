"""Boots the guest three times: to install it, after a reboot, and after its system disk was replaced. Needs root."""

import argparse
import json
import os
import random
import tempfile
from pathlib import Path

import yaml
from harness import Node
from system.packaging.packages import run

from numa.machine import REPOSITORY, Machine

ROWS = 800_000
SEGMENTS = 8


def load_table(gamay, machine):
    """On this machine, because a load is slow under emulation. Returns the expected result of the guest's query."""
    generator = random.Random(1)
    values = [generator.randrange(1 << 32) for _ in range(ROWS)]
    file = machine.folder / "t.csv"
    file.write_text("n\n" + "".join(f"{value}\n" for value in values))
    with Node(gamay, "start", data_dir=machine.files / "data") as node:
        run(gamay, "ingest", file, "-t", "t", f"--rows-per-segment={ROWS // SEGMENTS}", "--controller", node.controller)
    return [[sum(value for value in values if value > 10**9)]]


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gamay", required=True, type=os.path.abspath)
    parser.add_argument("--cache", required=True, type=lambda path: Path(path).resolve())
    args = parser.parse_args()
    if os.geteuid() != 0:
        parser.error("building the guest's disk needs root")
    args.cache.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=args.cache) as folder:
        machine = Machine(args.cache, Path(folder), args.gamay)
        tuning = yaml.safe_load((REPOSITORY / "ansible/roles/host_tuning/defaults/main.yml").read_text())
        (machine.files / "inputs.json").write_text(json.dumps({**tuning, "rows": load_table(args.gamay, machine)}))
        machine.install_system()
        machine.boot("install")
        machine.boot("reboot")
        machine.remove_mdadm()
        machine.install_system()
        machine.boot("reinstall")


main()
