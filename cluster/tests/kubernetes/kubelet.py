"""Stands in for the kubelets of all nodes. It pulls no images and enforces no resource limits."""

import http.client
import json
import re
import ssl
import subprocess
import sys
import threading
import time
from pathlib import Path

from harness import HttpError, request

from kubernetes import volumes
from kubernetes.network import inside, resolver

# A field that the chart starts to use must be implemented here before the test passes.
POD_FIELDS = set(
    """affinity automountServiceAccountToken containers dnsPolicy enableServiceLinks hostname nodeName nodeSelector
    preemptionPolicy priority restartPolicy schedulerName securityContext serviceAccount serviceAccountName
    shareProcessNamespace subdomain terminationGracePeriodSeconds tolerations topologySpreadConstraints
    volumes""".split()
)
CONTAINER_FIELDS = set(
    """args command env image imagePullPolicy lifecycle livenessProbe name ports readinessProbe resources
    securityContext startupProbe terminationMessagePath terminationMessagePolicy volumeMounts""".split()
)
# The kubelet does not verify certificates either.
PROBE_TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
PROBE_TLS.check_hostname, PROBE_TLS.verify_mode = False, ssl.CERT_NONE


def expand(text, env):
    return re.sub(r"\$\$|\$\((\w+)\)", lambda found: env.get(found[1], found[0]) if found[1] else "$", text)


class Kubelet:
    def __init__(self, api, network, folder, images):
        """`images` maps each name to a directory of programs."""
        self.api, self.network, self.folder, self.images = api, network, folder, images
        self.workers, self.addresses = {}, {}
        # Pods with these names stay Pending, as during a slow pull.
        self.held = set()
        self.on_stop = None
        api.watch("/api/v1/pods", self.update)

    def host_root(self, node):
        return self.folder / "hosts" / self.addresses[node]

    def add_node(self, name, labels, disks):
        self.addresses[name] = self.network.attach()
        status = {
            "capacity": {"cpu": "64", "memory": "256Gi", "pods": "110"},
            "addresses": [{"type": "InternalIP", "address": self.addresses[name]}],
            "conditions": [{"type": "Ready", "status": "True"}],
        }
        metadata = {"name": name, "labels": {"kubernetes.io/hostname": name, **labels}}
        self.api.call("POST", "/api/v1/nodes", {"metadata": metadata, "status": status})
        self.api.call("PATCH", f"/api/v1/nodes/{name}", {"spec": {"taints": None}})
        here = {"key": "kubernetes.io/hostname", "operator": "In", "values": [name]}
        for disk in range(disks):
            (self.host_root(name) / f"mnt/{disk}/lost+found").mkdir(parents=True)
            spec = {
                "accessModes": ["ReadWriteOnce"],
                "capacity": {"storage": "100Gi"},
                "local": {"path": f"/mnt/{disk}"},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [here]}]}},
                "storageClassName": "local-storage",
            }
            self.api.call("POST", "/api/v1/persistentvolumes", {"metadata": {"name": f"{name}-{disk}"}, "spec": spec})

    def update(self, event, pod):
        uid = pod["metadata"]["uid"]
        if "nodeName" not in pod["spec"]:
            return
        if uid not in self.workers:
            self.workers[uid] = PodWorker(self, pod)
            self.workers[uid].start()
        worker = self.workers[uid]
        if (event == "DELETED" or "deletionTimestamp" in pod["metadata"]) and not worker.deleted.is_set():
            worker.grace = pod["metadata"].get("deletionGracePeriodSeconds", 0)
            worker.deleted.set()


class Probe:
    def __init__(self, worker, kind):
        self.spec, self.due, self.failures, self.passed = worker.container.get(kind), 0, 0, False
        if self.spec:
            get = self.spec["httpGet"]
            port = {port["name"]: port["containerPort"] for port in worker.container["ports"]}[get["port"]]
            self.url = f"{get['scheme'].lower()}://{worker.address}:{port}{get['path']}"

    def result(self):
        """None until it has passed once or has failed too often."""
        if not self.spec:
            return True
        if time.monotonic() >= self.due:
            self.due = time.monotonic() + self.spec["periodSeconds"]
            try:
                request("GET", self.url, timeout=self.spec["timeoutSeconds"], tls=PROBE_TLS).checked()
                self.passed, self.failures = True, 0
            except (OSError, http.client.HTTPException):
                self.failures += 1
        return self.failures < self.spec["failureThreshold"] and (self.passed or None)


class PodWorker(threading.Thread):
    def __init__(self, kubelet, pod):
        self.kubelet, self.pod, self.uid = kubelet, pod, pod["metadata"]["uid"]
        super().__init__(name=pod["metadata"]["name"], daemon=True)
        [self.container] = pod["spec"]["containers"]
        unknown = (set(pod["spec"]) - POD_FIELDS) | (set(self.container) - CONTAINER_FIELDS)
        assert not unknown, unknown
        self.path = f"/api/v1/namespaces/{pod['metadata']['namespace']}/pods/{self.name}"
        self.folder = kubelet.folder / "pods" / self.uid
        self.log = kubelet.folder / f"{self.name}.{len(kubelet.workers):03}.log"
        self.log.touch()
        self.deleted, self.grace = threading.Event(), pod["spec"]["terminationGracePeriodSeconds"]
        self.address = self.process = self.reported = self.volumes = None
        self.restarts = 0

    def run(self):
        self.address = self.pod["status"]["podIP"] = self.kubelet.network.attach()
        for part in ("root", "etc"):
            (self.folder / part).mkdir(parents=True)
        (self.folder / "etc/resolv.conf").write_text(resolver(self.pod["metadata"]["namespace"]))
        (self.folder / "etc/hosts").write_text(f"127.0.0.1 localhost\n{self.address} {self.name}\n")
        while not self.deleted.wait(0.2) and not self.prepare():
            self.report("Pending", {"waiting": {"reason": "ContainerCreating"}})
        while not self.deleted.is_set():
            self.launch()
            self.supervise()
            self.stop()
            if not self.deleted.is_set():
                self.restarts += 1
                self.report("Running", {"waiting": {"reason": "CrashLoopBackOff"}})
                self.deleted.wait(min(300, 5 * 2**self.restarts))

        code = self.process.returncode if self.process else 137
        self.kubelet.network.detach(self.address)
        self.report("Failed" if code else "Succeeded", {"terminated": {"exitCode": code}})
        options = {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}}
        reply = self.kubelet.api.send("DELETE", self.path, options)
        assert reply.status in (200, 404, 409), f"the kubelet's final delete failed: {reply.text}"

    def prepare(self):
        if self.name in self.kubelet.held or self.container["image"] not in self.kubelet.images:
            return False
        api, root = self.kubelet.api, self.kubelet.host_root(self.pod["spec"]["nodeName"])
        try:
            wanted = self.pod["spec"]["volumes"]
            self.volumes = {one["name"]: volumes.prepare(api, self.pod, one, root, self.folder) for one in wanted}
        except HttpError as error:
            self.log.write_text(f"cannot mount the volumes: {error}\n")
        return bool(self.volumes)

    def launch(self):
        env = {}
        for entry in self.container["env"]:
            reference = entry.get("valueFrom")
            env[entry["name"]] = volumes.field(self.pod, reference) if reference else expand(entry["value"], env)
        image = self.kubelet.images[self.container["image"]]
        mounts = [(image, "/usr/local/bin", True), (self.folder / "etc", "/etc", True)]
        for mount in self.container["volumeMounts"]:
            mounts.append((self.volumes[mount["name"]], mount["mountPath"], mount.get("readOnly", False)))
        spec = {
            **self.pod["spec"]["securityContext"],
            **self.container["securityContext"],
            "command": [expand(word, env) for word in self.container["command"] + self.container["args"]],
            "env": env,
            "mounts": mounts,
            "root": self.folder / "root",
        }
        runtime = [sys.executable, "-IS", Path(__file__).with_name("container.py"), json.dumps(spec, default=str)]
        with self.log.open("ab") as log:
            streams = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
            self.process = subprocess.Popen([*inside(self.address), *runtime], start_new_session=True, **streams)

    def supervise(self):
        startup, liveness, readiness = (Probe(self, f"{kind}Probe") for kind in ("startup", "liveness", "readiness"))
        started = None
        while self.process.poll() is None:
            started = started or startup.result()
            if started is False or (started and liveness.result() is False):
                return
            self.report("Running", {"running": {}}, bool(started), bool(started and readiness.result()))
            if self.deleted.wait(0.25):
                if started and (on_stop := self.kubelet.on_stop):
                    on_stop(self)
                return

    def stop(self):
        if self.process.poll() is not None:
            return
        hooks = self.container.get("lifecycle")
        pause = min(self.grace, hooks["preStop"]["sleep"]["seconds"]) if hooks else 0
        time.sleep(pause)
        self.process.terminate()
        try:
            self.process.wait(max(2, self.grace - pause))
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()

    def report(self, phase, state, started=False, ready=False):
        container = {"name": self.container["name"], "image": self.container["image"], "restartCount": self.restarts}
        container |= {"state": state, "started": started, "ready": ready}
        if (phase, container) == self.reported:
            return
        self.reported = phase, container
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        status = {
            "phase": phase,
            "podIP": self.address,
            "podIPs": [{"ip": self.address}],
            "containerStatuses": [container],
            "conditions": [{"type": "Ready", "status": str(ready), "lastTransitionTime": now}],
        }
        reply = self.kubelet.api.send("PATCH", f"{self.path}/status", {"metadata": {"uid": self.uid}, "status": status})
        assert reply.status in (200, 404) or "metadata.uid" in reply.text, reply.text
