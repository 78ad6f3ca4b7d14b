#!/usr/bin/env python3
"""Moves a node from its systemd service into a pod on the same host and data directory, or back.

Run it as the command of an in-place migration:

    gamay migrate start --mode in-place --roles server --exec './migrate-host.py {action} {nodeId}'

It needs gamay, kubectl and ssh, and is safe to run again after an interruption.
"""

import argparse
import json
import os
import shlex
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

Json = dict[str, Any]
HOST_SCRIPT = Path(__file__).resolve().with_name("host-service.sh")
# No StorageClass has this name, so its claims wait for the volumes that this script creates.
STORAGE_CLASS = "gamay-migrated"
NODE_LABEL = "gamay/node-id"
ROLES = ("controller", "broker", "server", "minion")
SCALES = {"": 1, "m": 1e-3, "k": 1e3, "M": 1e6, "G": 1e9, "T": 1e12, "Ki": 2**10, "Mi": 2**20, "Gi": 2**30, "Ti": 2**40}


class Failure(Exception):
    pass


def run(*command: str, stdin: str = "") -> str:
    done = subprocess.run(command, input=stdin, capture_output=True, text=True)
    if done.returncode:
        raise Failure(f"{command[0]} failed: {done.stderr.strip()}")
    return done.stdout


def name_of(resource: Json) -> str:
    return str(resource["metadata"]["name"])


def pod_of(volume_claim: Json) -> str:
    return name_of(volume_claim).removeprefix("data-")


def addresses(machine: Json) -> list[str]:
    return [entry["address"] for entry in machine["status"].get("addresses", []) if entry["type"] == "InternalIP"]


def quantity(text: str) -> float:
    number = text.rstrip("mkKMGTi")
    return float(number) * SCALES[text.removeprefix(number)]


def requested(pod: Json, resource: str) -> float:
    given = [container.get("resources", {}) for container in pod["spec"]["containers"]]
    return sum(quantity((one.get("limits", {}) | one.get("requests", {})).get(resource, "0")) for one in given)


def tolerates(toleration: Json, taint: Json) -> bool:
    applies = all(toleration.get(field) in (None, taint[field]) for field in ("key", "effect"))
    return applies and (toleration.get("operator") == "Exists" or toleration.get("value") == taint.get("value"))


class Step:
    """`node` is the Gamay node, and `machine` is the Kubernetes Node of its host."""

    def __init__(self, args: argparse.Namespace) -> None:
        self.args = args
        self.selector = f"{NODE_LABEL}={args.node_id}"
        controllers = os.environ.get("GAMAY_TASK_CONTROLLERS")
        status = run("gamay", "cluster", "status", "--json", *(["--controller", controllers] if controllers else []))
        self.nodes: dict[int, Json] = {node["id"]: node for node in json.loads(status)["nodes"]}
        if args.node_id not in self.nodes:
            raise Failure(f"the cluster has no node {args.node_id}; see `gamay cluster status --json`")
        self.node = self.nodes[args.node_id]
        self.machine = self.find_machine()
        self.directory = self.on_host("check").splitlines()[-1]

    def kubectl(self, *arguments: str, stdin: str = "") -> str:
        return run("kubectl", f"--namespace={self.args.namespace}", *arguments, stdin=stdin)

    def find(self, kind: str, selector: str = "") -> list[Json]:
        return list(json.loads(self.kubectl("get", kind, f"--selector={selector}", "--output=json"))["items"])

    def pod(self, name: str) -> Json:
        return dict(json.loads(self.kubectl("get", "pod", name, "--ignore-not-found", "--output=json") or "{}"))

    def on_host(self, action: str, user: int = 0) -> str:
        words = [action, self.args.data_dir, self.args.unit, str(self.args.node_id), str(user)]
        command = [*shlex.split(self.args.sudo), "sh", "-c", HOST_SCRIPT.read_text(), HOST_SCRIPT.name, *words]
        address = (addresses(self.machine) or [name_of(self.machine)])[0]
        return run(*shlex.split(self.args.ssh), address, shlex.join(command))

    def wait(self, what: str, condition: Callable[[], bool]) -> None:
        deadline = time.monotonic() + self.args.timeout_seconds
        while not condition():
            if time.monotonic() > deadline:
                raise Failure(f"timed out waiting for {what}")
            time.sleep(1)

    def find_machine(self) -> Json:
        known = {self.node["hostId"], self.node["instance"].split("_")[1]}
        found = [machine for machine in self.find("nodes") if known & {name_of(machine), *addresses(machine)}]
        if len(found) != 1:
            raise Failure(f"{len(found)} Kubernetes nodes are {' or '.join(known)}; add the host to Kubernetes first")
        return found[0]

    def check_machine(self) -> None:
        name, host_id = name_of(self.machine), self.node["hostId"]
        conditions = {entry["type"]: entry["status"] for entry in self.machine["status"].get("conditions", [])}
        if conditions.get("Ready") != "True" or self.machine["spec"].get("unschedulable"):
            raise Failure(f"Kubernetes node {name} is cordoned or not ready")
        if host_id != name and sum(node["hostId"] == host_id for node in self.nodes.values()) > 1:
            raise Failure(f"the pod and the host's other nodes would count as two hosts; give all --host-id {name}")

    def check_schedulable(self, template: Json) -> None:
        name = name_of(self.machine)
        for taint in self.machine["spec"].get("taints", []):
            is_tolerated = any(tolerates(entry, taint) for entry in template["spec"].get("tolerations", []))
            if taint["effect"] != "PreferNoSchedule" and not is_tolerated:
                raise Failure(f"{name} has the taint {taint['key']}; add it to the pool's tolerations")

        active = f"--field-selector=spec.nodeName={name},status.phase!=Succeeded,status.phase!=Failed"
        pods = json.loads(self.kubectl("get", "pods", "--all-namespaces", active, "--output=json"))["items"]
        for resource in ("cpu", "memory"):
            needed = sum(requested(pod, resource) for pod in [template, *pods])
            if round(needed, 3) > round(quantity(self.machine["status"]["allocatable"][resource]), 3):
                raise Failure(f"{name} has too little {resource} left for the pod; lower the pool's resources")
        if self.node["sku"] not in self.machine["metadata"]["labels"].values():
            print(f"warning: any SKU label of {name} replaces the node's SKU, {self.node['sku']}", file=sys.stderr)

    def fits(self, template: Json) -> bool:
        labels = template["metadata"]["labels"]
        return bool(
            {role for role in ROLES if f"gamay/{role}" in labels} == set(self.node["roles"])
            and labels["gamay/zone"] == self.node["zone"]
            and self.args.pool in (None, labels["gamay/pool"])
            and template["spec"]["nodeSelector"].items() <= self.machine["metadata"]["labels"].items()
        )

    def reserve(self) -> tuple[Json, Json]:
        """Returns the PersistentVolumeClaim of a pod that fits the host, and the pod's template."""
        release = f"gamay/release={self.args.release}"
        sets = [entry for entry in self.find("statefulsets", release) if self.fits(entry["spec"]["template"])]
        pods = {f"{name_of(s)}-{n}": s["spec"]["template"] for s in sets for n in range(s["spec"]["replicas"])}
        for claim in self.find("pvc", self.selector):
            if pod_of(claim) not in pods or "deletionTimestamp" in claim["metadata"]:
                raise Failure(f"{name_of(claim)} is reserved for this node but no longer fits it; roll back first")
            return claim, pods[pod_of(claim)]

        for claim in self.find("pvc", f"{release},!{NODE_LABEL}"):
            is_free = claim["spec"]["storageClassName"] == STORAGE_CLASS and not claim["spec"].get("volumeName")
            if is_free and pod_of(claim) in pods and (self.args.dry_run or self.try_reserve(claim)):
                return claim, pods[pod_of(claim)]
        raise Failure(
            f"no pod waits for a {','.join(self.node['roles'])} in zone {self.node['zone']} with the labels of "
            f"{name_of(self.machine)}; add one to a pool whose storage.className is {STORAGE_CLASS}"
        )

    def try_reserve(self, claim: Json) -> bool:
        """False if the step of another host was faster."""
        version = f"--resource-version={claim['metadata']['resourceVersion']}"
        try:
            self.kubectl("label", "pvc", name_of(claim), self.selector, version)
        except Failure as error:
            if "has been modified" in str(error) or "already has a value" in str(error):
                return False
            raise
        return True

    def volume(self, claim: Json) -> Json:
        key = "kubernetes.io/hostname"
        host = {"key": key, "operator": "In", "values": [self.machine["metadata"]["labels"][key]]}
        return {
            "apiVersion": "v1",
            "kind": "PersistentVolume",
            "metadata": {"name": f"gamay-{self.args.node_id}", "labels": {NODE_LABEL: str(self.args.node_id)}},
            "spec": {
                "accessModes": ["ReadWriteOnce"],
                "capacity": claim["spec"]["resources"]["requests"],
                "claimRef": {field: claim["metadata"][field] for field in ("namespace", "name", "uid")},
                "local": {"path": self.directory},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [host]}]}},
                "persistentVolumeReclaimPolicy": "Retain",
                "storageClassName": STORAGE_CLASS,
            },
        }

    def migrate(self) -> str:
        self.check_machine()
        claim, template = self.reserve()
        pod, volume = pod_of(claim), json.dumps(self.volume(claim))
        is_repeated = bool(self.find("pv", self.selector))
        if not is_repeated:
            self.check_schedulable(template)
            self.kubectl("create", "--filename=-", "--dry-run=server", stdin=volume)
        if self.args.dry_run:
            return pod

        run("gamay", "migrate", "may-stop", "--wait")
        if is_repeated:
            # Every attempt of a step must restart the node.
            self.delete_pod(pod)
        else:
            self.on_host("release", template["spec"]["securityContext"]["runAsUser"])
            self.kubectl("create", "--filename=-", stdin=volume)
        self.wait(f"pod {pod} to start; see `kubectl describe pod {pod}`", lambda: self.has_started(pod))
        return pod

    def has_started(self, pod: str) -> bool:
        containers = self.pod(pod).get("status", {}).get("containerStatuses", [])
        return any(container["name"] == "gamay" and container.get("started") for container in containers)

    def delete_pod(self, pod: str) -> None:
        self.kubectl("delete", "pod", pod, "--ignore-not-found", f"--timeout={self.args.timeout_seconds}s")

    def rollback(self) -> str | None:
        claims = self.find("pvc", self.selector)
        pod = pod_of(claims[0]) if claims else None
        if not self.args.skip_version_check:
            self.on_host("check-restore")
        if self.args.dry_run:
            return pod

        run("gamay", "migrate", "may-stop", "--wait")
        if pod:
            # The claim first, so that the StatefulSet's next pod cannot take the directory again.
            self.kubectl("delete", "pvc", f"--selector={self.selector}", "--wait=false")
            self.delete_pod(pod)
            self.wait(f"the deletion of data-{pod}", lambda: not self.find("pvc", self.selector))
        self.kubectl("delete", "pv", f"--selector={self.selector}", f"--timeout={self.args.timeout_seconds}s")
        self.on_host("restore")
        return pod


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("action", choices=["migrate", "rollback"])
    parser.add_argument("node_id", type=int)
    for flag, default, meaning in [
        ("--namespace", "gamay", "namespace of the Helm release"),
        ("--release", "gamay", "name of the Helm release"),
        ("--data-dir", "/var/lib/gamay", "data directory on the host"),
        ("--unit", "gamay.service", "systemd service on the host"),
        ("--ssh", "ssh -o BatchMode=yes", "command that takes an address and a shell command"),
        ("--sudo", "sudo -n", "command that gains root on the host; may be empty"),
    ]:
        parser.add_argument(flag, default=default, help=f"{meaning} (default: {default})")
    parser.add_argument("--pool", help="use only this pool (default: any that fits the host)")
    parser.add_argument("--timeout-seconds", type=int, default=900, help="for a pod to start or stop (default: 900)")
    parser.add_argument("--skip-version-check", action="store_true", help="a rollback trusts the host's binary")
    parser.add_argument("--dry-run", action="store_true", help="run the checks and change nothing")
    parser.add_argument("--json", action="store_true", help="print JSON")
    args = parser.parse_args()
    if not args.dry_run and "GAMAY_TASK" not in os.environ:
        parser.error("the host must be claimed first: run this through `gamay migrate --exec`, or pass --dry-run")
    return args


def main() -> int:
    args = parse_arguments()
    try:
        step = Step(args)
        pod = step.migrate() if args.action == "migrate" else step.rollback()
    except (Failure, OSError) as error:
        print(f"error: {error}", file=sys.stderr)
        return 1

    host = name_of(step.machine)
    if args.json:
        print(json.dumps({"host": host, "dataDir": step.directory, "pod": pod, "dryRun": args.dry_run}))
    else:
        target = f"pod {pod}" if args.action == "migrate" else args.unit
        print(f"{'would move' if args.dry_run else 'moved'} {step.directory} on {host} to {target}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
