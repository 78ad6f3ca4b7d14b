"""Runs the commands of cluster/docs/operate/cluster.md, with loopback addresses in place of the three hosts."""

import contextlib
import os
import re
import signal
import subprocess
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[4]


def run_section(gamay, heading, ending=""):
    section = (ROOT / "cluster/docs/operate/cluster.md").read_text().split(f"## {heading}\n")[1].split("\n## ")[0]
    script = "".join(re.findall(r"```sh\n(.*?)```", section, re.S)) + ending
    network = f"127.{1 + os.getpid() % 250}.0."
    script = script.replace("--data-dir a &", "--data-dir a --listen 10.0.0.1 &", 1).replace("10.0.0.", network)
    # On loopback, TLS and login have to be requested.
    script = script.replace("--zone a &", "--zone a --secure &")
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder, open(f"{folder}/out", "a+") as out:
        os.symlink(ROOT / "perf", f"{folder}/perf")
        os.symlink(gamay, f"{folder}/gamay")
        env = {**os.environ, "PATH": f"{folder}:{os.environ['PATH']}"}
        env.update(GAMAY_CONTROLLER=f"http://{network}1:9000", GAMAY_BROKER=f"http://{network}1:8099")
        command = ["bash", "-e", "-o", "pipefail", "-c", script]
        shell = subprocess.Popen(command, cwd=folder, env=env, stdout=out, stderr=out, start_new_session=True)
        with contextlib.suppress(subprocess.TimeoutExpired):
            shell.wait(timeout=240)
        subprocess.run(["pkill", f"-{signal.SIGKILL:d}", "--session", str(shell.pid)])
        out.seek(0)
        output = out.read()
        assert shell.wait() == 0, output[-6000:]
        return output


def counts(output):
    return re.findall(r"(?m)^\W*336,?776\W*$", output)


def test_playground(args):
    output = run_section(args.gamay, "Try it on one machine")
    assert len(counts(output)) == 2, output


def test_from_one_node_to_three_zones(args):
    ask_zone_a = 'until gamay sql --broker https://10.0.0.1:8099 "SELECT count(*) FROM flights"; do sleep 1; done'
    output = run_section(args.gamay, "From one node to three zones", ask_zone_a)
    assert len(counts(output)) == 2, output
