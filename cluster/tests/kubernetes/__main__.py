"""Runs the Helm chart on a real control plane, in network, mount and PID namespaces of its own. Needs root."""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
import threading
import traceback
from pathlib import Path

from kubernetes import chart, lifecycle, migration, unreplicated
from kubernetes.control_plane import ControlPlane
from kubernetes.kubelet import Kubelet
from kubernetes.network import Network, run
from kubernetes.release import SKU_LABEL, ZONE_LABEL

NAMES = ["values", *(step.__name__ for step in lifecycle.STEPS), "migrate", "unreplicated"]


def start_kubernetes(args, folder):
    programs = shutil.copytree(Path(__file__).with_name("host_tools"), folder / "bin")
    shutil.copy(args.gamay, programs / "gamay")
    # No kubeconfig, proxy or Gamay setting of the caller may apply.
    path = f"{programs}:{args.tools.absolute()}:{os.environ['PATH']}"
    os.environ.clear()
    os.environ.update(PATH=path, HOME=str(folder))

    network = Network(folder)
    api = ControlPlane(folder)
    network.follow(api)
    local = {"provisioner": "kubernetes.io/no-provisioner", "volumeBindingMode": "WaitForFirstConsumer"}
    api.call("POST", "/apis/storage.k8s.io/v1/storageclasses", {"metadata": {"name": "local-storage"}, **local})
    kubelet = Kubelet(api, network, folder, {"gamay:1": programs, "gamay:2": programs})
    for zone in "abc":
        for sku, disks in (("general", "small"), ("storage", "large")):
            kubelet.add_node(f"{sku}-{zone}", {ZONE_LABEL: zone, SKU_LABEL: sku, "disks": disks}, disks=3)
    return kubelet


def prove(args, folder):
    kubelet = start_kubernetes(args, folder)
    if "values" in args.steps:
        run("kubectl", "create", "--dry-run=server", "--filename=-", stdin=chart.check_values())
        print(f"     values: {len(chart.WRONG)} mistakes refused, and the API server accepts the options", flush=True)
    if steps := [step for step in lifecycle.STEPS if step.__name__ in args.steps]:
        lifecycle.prove(kubelet, steps)
    if "migrate" in args.steps:
        migration.prove(kubelet)
    if "unreplicated" in args.steps:
        unreplicated.prove(kubelet)


def fail(folder, error):
    traceback.print_exception(error)
    if (folder / "kubeconfig").exists():
        flags = [f"--kubeconfig={folder}/kubeconfig", "--all-namespaces", "--output=wide", "--request-timeout=5s"]
        (folder / "objects.log").write_text(run("kubectl", "get", "pods,pvc,events", *flags, check=False).stdout)
    print(f"the logs are in {folder}", flush=True)
    os._exit(1)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gamay", required=True)
    parser.add_argument("--tools", type=Path, required=True, help="directory with Kubernetes, etcd and Helm")
    parser.add_argument("--isolated", type=Path, help=argparse.SUPPRESS)
    parser.add_argument("steps", nargs="*", default=NAMES, help=f"default: {' '.join(NAMES)}")
    args = parser.parse_args()
    if not set(args.steps) <= set(NAMES):
        parser.error(f"choose from: {' '.join(NAMES)}")
    if os.geteuid():
        parser.error("it needs root, to run the pods as other users")

    if args.isolated:
        threading.excepthook = lambda failure: fail(args.isolated, failure.exc_value)
        try:
            prove(args, args.isolated)
        except BaseException as error:
            fail(args.isolated, error)
        return 0

    os.umask(0o022)
    folder = Path(tempfile.mkdtemp(prefix="gamay-kubernetes-"))
    folder.chmod(0o711)
    # When the first process of a PID namespace ends, the kernel ends all the others.
    isolate = ["unshare", "--net", "--mount", "--pid", "--mount-proc", "--kill-child"]
    if subprocess.run([*isolate, sys.executable, "-m", "kubernetes", *sys.argv[1:], f"--isolated={folder}"]).returncode:
        return 1
    shutil.rmtree(folder)
    print(f"{len(args.steps)} passed, 0 failed")
    return 0


if __name__ == "__main__":
    sys.exit(main())
