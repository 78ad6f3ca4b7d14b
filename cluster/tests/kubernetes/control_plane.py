"""The real etcd, API server, controller manager and scheduler."""

import http.client
import json
import os
import secrets
import ssl
import threading
import time

from harness import Process, request, wait_for

from kubernetes.network import GATEWAY, SERVICES, run

ADDRESS = f"{GATEWAY}:6443"


class ControlPlane:
    """Its processes end with the test's PID namespace."""

    def __init__(self, folder):
        self.folder, token = folder, secrets.token_hex()
        self.headers = {"Authorization": f"Bearer {token}"}
        ca, key, config = folder / "certs/apiserver.crt", folder / "accounts.key", folder / "kubeconfig"
        (folder / "tokens.csv").write_text(f"{token},admin,admin,system:masters\n")
        run("openssl", "genrsa", "-out", key, 2048)
        settings = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "t", "cluster": {"server": f"https://{ADDRESS}", "certificate-authority": str(ca)}}],
            "users": [{"name": "t", "user": {"token": token}}],
            "contexts": [{"name": "t", "context": {"cluster": "t", "user": "t"}}],
            "current-context": "t",
        }
        config.touch(0o600)
        config.write_text(json.dumps(settings))
        os.environ["KUBECONFIG"] = str(config)

        etcd = "http://127.0.0.1:2379"
        self.start("etcd", "--data-dir=etcd", f"--listen-client-urls={etcd}", f"--advertise-client-urls={etcd}")
        server = self.start(
            "kube-apiserver",
            f"--etcd-servers={etcd}",
            f"--cert-dir={ca.parent}",
            f"--bind-address={GATEWAY}",
            f"--advertise-address={GATEWAY}",
            "--token-auth-file=tokens.csv",
            "--authorization-mode=RBAC",
            f"--service-cluster-ip-range={SERVICES}",
            f"--service-account-key-file={key}",
            f"--service-account-signing-key-file={key}",
            "--service-account-issuer=https://kubernetes.default.svc",
        )
        server.wait_for_output("Serving securely")
        self.tls = ssl.create_default_context(cafile=ca)
        wait_for("the API server", lambda: self.send("GET", "/readyz").checked(), pause=0.5)
        common = [f"--kubeconfig={config}", "--secure-port=0", "--leader-elect=false"]
        self.start("kube-scheduler", *common)
        self.start(
            "kube-controller-manager",
            *common,
            # The stand-in for the kubelet sends no heartbeats.
            "--controllers=*,-nodelifecycle",
            "--use-service-account-credentials",
            "--kube-api-qps=200",
            f"--flex-volume-plugin-dir={folder}/plugins",
            f"--service-account-private-key-file={key}",
            f"--root-ca-file={ca}",
        )

    def start(self, *command):
        return Process(self.folder / f"{command[0]}.log").launch(command, cwd=self.folder, start_new_session=True)

    def send(self, method, path, body=None):
        kind = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
        return request(method, f"https://{ADDRESS}{path}", body, {**self.headers, "Content-Type": kind}, tls=self.tls)

    def call(self, method, path, body=None):
        return json.loads(self.send(method, path, body).checked().body)

    def watch(self, path, handle):
        def follow():
            version = "0"
            while True:
                connection = http.client.HTTPSConnection(ADDRESS, context=self.tls)
                connection.request("GET", f"{path}?watch=true&resourceVersion={version}", headers=self.headers)
                for event in map(json.loads, connection.getresponse()):
                    assert event.get("type") in ("ADDED", "MODIFIED", "DELETED"), event
                    version = event["object"]["metadata"]["resourceVersion"]
                    handle(event["type"], event["object"])
                time.sleep(1)

        threading.Thread(target=follow, daemon=True).start()
