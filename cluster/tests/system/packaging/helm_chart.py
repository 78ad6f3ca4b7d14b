"""Keeps the Helm chart in step with the binary. `make test-kubernetes` runs it."""

import json
import re
import runpy
import subprocess
from pathlib import Path
from types import SimpleNamespace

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


def test_the_chart_knows_the_built_in_profiles(args):
    names = json.loads((CHART / "values.schema.json").read_text())["definitions"]["profile"]["else"]["enum"]
    assert names == sorted(profile["name"] for profile in json.loads(output(args, "profile", "list", "--json")))


def test_the_help_says_that_a_missing_secret_allows_founding(args):
    assert "Secret is missing or empty" in output(args, "kubernetes", "operator", "--help")


def test_the_default_image_tag_is_this_version(args):
    assert f"\nappVersion: {output(args, '--version').split()[1]}\n" in (CHART / "Chart.yaml").read_text()


def test_a_host_is_not_migrated_if_its_pod_could_not_be_scheduled():
    executor = runpy.run_path(str(CHART.parent / "migrate-host.py"))
    neighbour = {"spec": {"containers": [{"resources": {"requests": {"cpu": "500m"}}}, {}]}}
    machine = {
        "metadata": {"name": "host", "labels": {"sku": "large"}},
        "spec": {"taints": [{"key": "only", "value": "gamay", "effect": "NoSchedule"}]},
        "status": {"allocatable": {"cpu": "4", "memory": "16777216Ki"}},
    }
    step = SimpleNamespace(machine=machine, node={"sku": "large"})
    step.kubectl = lambda *_: json.dumps({"items": [neighbour]})

    def refusal(toleration, **limits):
        template = {"spec": {"tolerations": [toleration], "containers": [{"resources": {"limits": limits}}]}}
        try:
            executor["Step"].check_schedulable(step, template)
        except executor["Failure"] as error:
            return str(error)

    assert refusal({"key": "only", "value": "gamay"}, cpu="3500m", memory="16Gi") is None
    assert "taint only" in refusal({"key": "only", "value": "other"})
    assert "too little cpu" in refusal({"operator": "Exists"}, cpu="4")
    assert "too little memory" in refusal({"operator": "Exists"}, memory="18G")
