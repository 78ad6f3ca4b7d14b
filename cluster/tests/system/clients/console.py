"""The console in a real browser: each function of console_pages.js is a check, on one node with the sample data."""
import os
import shutil
import subprocess

from system.clients.clients import sample_node

HERE = os.path.dirname(os.path.abspath(__file__))


def test_pages(args):
    assert args.node_modules, "the console's tests need --node-modules (make system gives it)"
    browser = shutil.which("chromium") or shutil.which("google-chrome")
    assert browser, "no chromium was found; .ci/packages test installs it"
    with sample_node(args) as node:
        env = {**os.environ, "NODE_PATH": os.path.join(args.node_modules, "node_modules"), "CONTROLLER": node.controller, "BROWSER": browser,
               "WORK": os.path.join(node.data_dir, "work")}
        run = subprocess.run(["node", os.path.join(HERE, "console_pages.js")], env=env, capture_output=True, text=True, timeout=600)
        assert run.returncode == 0, run.stdout + run.stderr
        print(run.stdout, end="")
