"""The console on one node that waits for an executor, and on a synthetic fleet of 5,000 hosts."""

import os
import shutil
import subprocess
from pathlib import Path

from harness import Node


def test_fleet(args):
    browser = shutil.which("chromium") or shutil.which("google-chrome")
    assert browser and args.node_modules, "this test needs chromium and --node-modules"
    with Node(args.gamay, "start", ["--zone", "a"]) as node:
        modules = os.path.join(args.node_modules, "node_modules")
        env = {**os.environ, "CONTROLLER": node.controller, "BROWSER": browser, "NODE_PATH": modules}
        subprocess.run(["node", Path(__file__).with_suffix(".js")], env=env, timeout=300, check=True)
