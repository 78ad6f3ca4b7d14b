"""One short seed of the soak test."""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

SEED, SECONDS = 2, 20


def test_a_short_seed_passes(args):
    probe = ["unshare", "--net", "--mount-proc", "--pid", "--fork", *(["--map-root-user"] if os.geteuid() else [])]
    if subprocess.run([*probe, "true"], capture_output=True, check=False).returncode:
        return "it needs root or user namespaces"
    with tempfile.TemporaryDirectory() as out:
        options = [f"--gamay={args.gamay}", f"--out={out}", f"--seed={SEED}", f"--seconds={SECONDS}"]
        # Kafka would take too much of two cores from the unoptimised nodes, whose answers are timed.
        options.append("--sources=embedded")
        command = [sys.executable, "-m", "soak", *options, "--shape=combined", "--deep-store=default"]
        done = subprocess.run(command, cwd=Path(__file__).parents[2], capture_output=True, text=True, check=False)
    assert done.returncode == 0 and " fault " in done.stdout, done.stdout + done.stderr
    return None
