"""A Helm release, and the Gamay cluster that it is part of."""

import base64
import contextlib
import json
import ssl
from pathlib import Path

from harness import Cluster, wait_for

from kubernetes.network import run

CHART = Path(__file__).resolve().parents[2] / "package/helm/gamay"
ZONE_LABEL, SKU_LABEL = "topology.kubernetes.io/zone", "node.kubernetes.io/instance-type"


def wait(what, condition, seconds=60):
    return wait_for(what, condition, seconds, pause=0.5)


def base_values():
    # The stand-in enforces no limits, so the flags keep the nodes small.
    flags = {"memory-mib": 1024, "shards": 1}
    return {"image": {"repository": "gamay", "tag": "1"}, "zones": ["a", "b", "c"], "defaults": {"flags": flags}}


def is_ready(pod):
    conditions = {entry["type"]: entry["status"] for entry in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]


class Release(Cluster):
    def __init__(self, kubelet, namespace, values):
        super().__init__(kubelet.images["gamay:1"] / "gamay", folder=kubelet.folder / namespace)
        self.kubelet, self.api, self.namespace, self.values = kubelet, kubelet.api, namespace, base_values() | values
        self.path = f"/api/v1/namespaces/{namespace}"
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        self.api.call("POST", "/api/v1/namespaces", {"metadata": {"name": namespace, "labels": labels}})

    def kubectl(self, *arguments, **options):
        return run("kubectl", f"--namespace={self.namespace}", *arguments, timeout=300, **options)

    def helm(self, *arguments, **options):
        return run("helm", f"--namespace={self.namespace}", *arguments, timeout=600, **options)

    def apply(self, *flags):
        self.helm("upgrade", "--install", "gamay", CHART, "--values=-", *flags, stdin=json.dumps(self.values))

    def secret(self, name):
        data = self.api.call("GET", f"{self.path}/secrets/{name}").get("data", {})
        return {key: base64.b64decode(value).decode() for key, value in data.items()}

    def log_in(self, ca, token, controller, broker):
        (self.folder / "ca.pem").write_text(ca)
        self.tls, self.headers = ssl.create_default_context(cadata=ca), {"Authorization": f"Bearer {token}"}
        self.nodes = {"controller": {"url": f"https://{controller}:9000"}, "broker": {"url": f"https://{broker}:8099"}}
        self.env |= {"GAMAY_CA_FILE": str(self.folder / "ca.pem"), "GAMAY_TOKEN": token}
        self.env |= {f"GAMAY_{role.upper()}": node["url"] for role, node in self.nodes.items()}

    def pods(self, selector="gamay/release"):
        found = self.api.call("GET", f"{self.path}/pods?labelSelector={selector}")["items"]
        return {pod["metadata"]["name"]: pod for pod in found}

    def uids(self, selector="gamay/release"):
        return {name: pod["metadata"]["uid"] for name, pod in self.pods(selector).items()}

    def worker(self, pod):
        """The kubelet's view of the present pod of that name."""

        def find():
            worker = self.kubelet.workers.get(self.uids().get(pod))
            return worker and worker.address and not worker.deleted.is_set() and worker

        return wait(f"{pod} to be scheduled", find)

    def await_log(self, pod, text):
        wait(f"{pod} to log `{text}`", lambda: text in self.worker(pod).log.read_text())

    def await_event(self, text):
        wait(f"the event `{text}`", lambda: text in self.api.send("GET", f"{self.path}/events").text)

    def evict(self, pod):
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
        return self.api.send("POST", f"{self.path}/pods/{pod}/eviction", eviction)

    def delete_unchecked(self, *pods):
        self.kubectl("label", "pod", *pods, "gamay/skip-gate=true")
        self.kubectl("delete", "pod", *pods)

    def status(self):
        return self.request("controller", "/cluster/status", timeout=10)

    def members(self):
        return {node["id"]: node for node in self.status()["nodes"]}

    def node_in(self, pod):
        address = self.worker(pod).address
        return next((node for node in self.members().values() if f"_{address}_" in node["instance"]), None)

    def claims(self):
        return self.request("controller", "/maintenance/claims", timeout=10)["claims"]

    def await_pods(self, seconds=90):
        def unfinished():
            sets = self.api.call("GET", f"/apis/apps/v1/namespaces/{self.namespace}/statefulsets")["items"]
            names = {name for name, pod in self.pods("").items() if not is_ready(pod)}
            for one in sets:
                counts = {one["status"].get(key, 0) for key in ("replicas", "readyReplicas", "updatedReplicas")}
                is_current = one["status"].get("observedGeneration") == one["metadata"]["generation"]
                if counts != {one["spec"]["replicas"]} or not is_current:
                    names.add(one["metadata"]["name"])
            return sorted(names)

        wait_for(unfinished, lambda: not unfinished(), seconds, pause=1)

    def await_health(self):
        def is_healthy():
            status = self.status()
            return status["healthy"] and all(n["raft"] != "observer" and not n["claimId"] for n in status["nodes"])

        wait(lambda: f"a healthy cluster without claims: {self.status()}", is_healthy)

    @contextlib.contextmanager
    def without_operator(self):
        replicas = len(self.pods("gamay/operator"))
        self.kubectl("scale", "deployment/gamay-operator", "--replicas=0")
        wait("the operator to stop", lambda: not self.pods("gamay/operator"))
        yield
        self.kubectl("scale", "deployment/gamay-operator", f"--replicas={replicas}")
        wait("the operator", lambda: sum(map(is_ready, self.pods("gamay/operator").values())) == replicas)

    @contextlib.contextmanager
    def gated(self):
        """Checks that each pod stops under a claim and while all other zones are ready. Yields the pods' names."""
        stopped, problems = [], []

        def check(worker):
            if zone := worker.pod["metadata"]["labels"].get("gamay/zone"):
                stopped.append(worker.name)
                claims = self.claims()
                if not any(worker.uid in claim["reason"] and claim["approved"] for claim in claims):
                    problems.append(f"{worker.name} stopped without a claim: {claims}")
                others = self.pods(f"gamay/zone,gamay/zone!={zone}")
                problems.extend(f"{worker.name} stopped with {name}" for name in others if not is_ready(others[name]))

        self.kubelet.on_stop = check
        yield stopped
        self.kubelet.on_stop = None
        assert not problems, problems
