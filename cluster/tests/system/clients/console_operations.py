"""Streams, rebalances, claims and migrations in the console. CONSOLE_DEV_PORT serves it from its sources instead."""

import json
import os
import shutil
import subprocess
from pathlib import Path

from harness import Playground


def test_operations(args):
    browser = shutil.which("chromium") or shutil.which("google-chrome")
    assert browser and args.node_modules, "this test needs chromium and --node-modules"
    with Playground(os.path.abspath(args.gamay), shape={"controller": 1, "broker": 1, "server": 2}) as cluster:
        modules = os.path.abspath(os.path.join(args.node_modules, "node_modules"))
        env = {**os.environ, "NODES": json.dumps(cluster.nodes), "BROWSER": browser, "NODE_PATH": modules}
        subprocess.run(["node", Path(__file__).with_suffix(".js")], env=env, timeout=300, check=True)
