"""Keeps the Helm chart in step with the binary. `make test-kubernetes` runs it."""

import json
import re
import subprocess
from pathlib import Path

CHART = Path(__file__).resolve().parents[3] / "package/helm/gamay"


def output(args, *command):
    return subprocess.run([args.gamay, *command], capture_output=True, text=True, check=True).stdout


def test_the_chart_passes_only_flags_that_exist(args):
    entrypoint, node = (CHART / "templates/statefulsets.yaml").read_text().split("- --\n")
    pool = json.loads((CHART / "values.schema.json").read_text())["definitions"]["pool"]
    node += "".join(f" --{flag}" for flag in pool["properties"]["flags"]["properties"])
    operator = (CHART / "templates/operator.yaml").read_text()
    for command, template in [("kubernetes start", entrypoint), ("start", node), ("kubernetes operator", operator)]:
        known = set(re.findall(r"(?m)^ +--([a-z-]+)", output(args, *command.split(), "--help")))
        passed = set(re.findall(r"--([a-z][a-z-]+)", template))
        assert passed and passed <= known, (command, passed - known)


def test_the_default_image_tag_is_this_version(args):
    assert f"\nappVersion: {output(args, '--version').split()[1]}\n" in (CHART / "Chart.yaml").read_text()
