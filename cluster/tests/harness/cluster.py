"""Clusters of real processes for the fault tests: a playground, or hosts in network namespaces."""

import json
import os
import signal
import socket
import ssl
import subprocess
import tempfile
import time
import urllib.error
import urllib.request
from pathlib import Path

SHAPE = {"controller": 3, "broker": 2, "server": 6}


def wait_for(what, condition, seconds=120):
    deadline = time.monotonic() + seconds
    while True:
        try:
            if found := condition():
                return found
        except OSError as error:
            found = error
        assert time.monotonic() < deadline, f"timed out waiting for {what}: {found}"
        time.sleep(0.05)


class Cluster:
    """Nodes are named like `server-1`; `nodes` holds their url, zone, pid and instance name."""

    def __init__(self, gamay, env=()):
        self.binary, self.nodes, self.headers, self.handlers = gamay, {}, {}, [urllib.request.ProxyHandler({})]
        self.temporary = tempfile.TemporaryDirectory(prefix="gamay-cluster-", ignore_cleanup_errors=True)
        self.folder = Path(self.temporary.name)
        self.env = {name: value for name, value in os.environ.items() if not name.startswith(("AWS_", "GAMAY_"))}
        self.env.update(env)
        self.opener = urllib.request.build_opener(*self.handlers)

    def __enter__(self):
        try:
            self.up()
        except BaseException as error:
            self.__exit__(error)
            raise
        return self

    def __exit__(self, failure, *_):
        self.down()
        for log in sorted(self.folder.glob("*.log")) if failure else []:
            print(f"--- {log.name}", *log.read_text().splitlines()[-12:], sep="\n")
        self.temporary.cleanup()

    def named(self, role):
        return [name for name in self.nodes if name.startswith(role)]

    def gamay(self, *arguments):
        command = [self.binary, *map(str, arguments)]
        done = subprocess.run(command, env=self.env, cwd=self.folder, capture_output=True, text=True, timeout=300)
        if done.returncode:
            raise ChildProcessError(f"{arguments}: {done.stderr}")
        return done.stdout

    def request(self, node, path, body=None, method=None, timeout=60):
        """One attempt. Raises OSError unless the status is 200."""
        data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        headers = {"Content-Type": "text/csv" if isinstance(body, bytes) else "application/json", **self.headers}
        request = urllib.request.Request(self.nodes[node]["url"] + path, data, headers, method=method)
        try:
            with self.opener.open(request, timeout=timeout) as response:
                return json.load(response) if "json" in response.headers["Content-Type"] else response.read().decode()
        except urllib.error.HTTPError as error:
            raise OSError(f"{node} {path}: {error.code} {error.read().decode()}") from None

    def leader(self, seen_by="controller-1"):
        status = self.request(seen_by, "/cluster/status")
        leaders = [node["instance"] for node in status["nodes"] if node["raft"] == "leader"]
        return next((name for name, node in self.nodes.items() if node["instance"] in leaders), None)

    def await_health(self):
        def healthy(controller):
            status = self.request(controller, "/cluster/status")
            return status["healthy"] and sum(node["raft"] in ("leader", "voter") for node in status["nodes"]) == 3

        wait_for("a healthy cluster", lambda: all(map(healthy, self.named("controller"))))

    def signal(self, names, number):
        for name in names:
            os.kill(self.nodes[name]["pid"], number)


class Playground(Cluster):
    def __init__(self, gamay, flags=(), env=(), shape=SHAPE):
        super().__init__(gamay, env)
        self.arguments = [*(f"--{role}s={count}" for role, count in shape.items()), "--", *flags]

    def manage(self, *arguments):
        status = json.loads(self.gamay("playground", "--dir", self.folder, "--json", *arguments))
        self.nodes = {node["name"]: node for node in status["nodes"]}

    def up(self):
        self.manage("up", *self.arguments)

    def start(self, names):
        for name in names:
            self.manage("start", name)

    def down(self):
        if (self.folder / "playground.json").exists():
            self.manage("down")


def ip(command):
    subprocess.run(["ip", *command.split()], check=True)


class Hosts(Cluster):
    """One network namespace per node, with TLS and login. The caller must be in a network namespace of its own."""

    def up(self):
        self.processes = []
        assert not subprocess.check_output(["ip", "-o", "address"]), "this is not an empty network namespace"
        for command in ("link add hub type bridge", "address add 192.0.2.254/24 dev hub", "link set hub up"):
            ip(command)
        for role, count in SHAPE.items():
            for number in range(count):
                self.add(f"{role}-{number + 1}", role, "abc"[number % 3])
        self.await_health()

    def add(self, name, role, zone):
        address, data, log = f"192.0.2.{len(self.nodes) + 1}", self.folder / name, self.folder / f"{name}.log"
        flags = ["--roles", role, "--zone", zone]
        if self.nodes:
            flags = ["--join", self.gamay("cluster", "token", *flags).strip()]
        script = f"""set -e; ip link add eth0 type veth peer name {name} netns {os.getpid()}
            ip address add {address}/24 dev eth0; ip link set eth0 up; ip link set lo up; read go; exec "$@" """
        command = ["unshare", "--net", "sh", "-c", script, "-", self.binary, "start", "--data-dir", data]
        with log.open("w") as out:
            process = subprocess.Popen(
                [*command, "--listen", address, *flags], env=self.env, stdin=subprocess.PIPE, stdout=out, stderr=out
            )
        self.processes.append(process)
        wait_for("the node's link", lambda: socket.if_nametoindex(name))
        ip(f"link set {name} master hub up")
        process.stdin.write(b"\n")
        process.stdin.close()
        wait_for(f"{name} to start", lambda: "ready" in log.read_text().splitlines())
        port = {"controller": 9000, "broker": 8099, "server": 8097}[role]
        url = f"https://{address}:{port}"
        if not self.nodes:
            token, ca = (data / "admin.token").read_text().strip(), data / "tls/ca.pem"
            self.env.update(GAMAY_CONTROLLER=url, GAMAY_TOKEN=token, GAMAY_CA_FILE=str(ca))
            self.headers = {"Authorization": f"Bearer {token}"}
            tls = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=ca))
            self.opener = urllib.request.build_opener(*self.handlers, tls)
        self.nodes[name] = {"url": url, "zone": zone, "instance": f"{role.title()}_{address}_{port}"}

    def partition(self, names, cut):
        """Drops all packets between these nodes and the others. Clients still reach both sides."""
        rules = "flush ruleset"
        if cut:
            side = "{" + ",".join(f'"{name}"' for name in names) + "}"
            rules = f"""table bridge cut {{ chain forward {{ type filter hook forward priority 0
                iifname {side} oifname != {side} drop
                iifname != {side} oifname {side} drop; }}; }}"""
        subprocess.run(["nft", "-f", "-"], input=rules, text=True, check=True)

    def down(self):
        for process in self.processes:
            process.kill()
            process.wait()


class SeaweedFS:
    """An S3 server on loopback with the bucket `gamay`."""

    def __init__(self, weed):
        self.folder = tempfile.TemporaryDirectory(ignore_cleanup_errors=True)
        names = [f"{part}.port{kind}" for part in ("s3", "master", "volume", "filer") for kind in ("", ".grpc")]
        # Below the playground's ports and the kernel's ephemeral ones, so that they stay free during an outage.
        ports = dict(zip(names, filter(is_free, range(9300, 10000)), strict=False))
        self.env = {
            "AWS_ACCESS_KEY_ID": "test",
            "AWS_SECRET_ACCESS_KEY": "testsecret",
            "AWS_REGION": "us-east-1",
            "AWS_ENDPOINT": f"http://127.0.0.1:{ports['s3.port']}",
        }
        self.command = [weed, "server", f"-dir={self.folder.name}", "-ip=127.0.0.1", "-s3", "-s3.port.iceberg=0"]
        self.command += ["-master.telemetry=false", "-master.volumeSizeLimitMB=64", "-volume.max=64"]
        self.command += [f"-{name}={port}" for name, port in ports.items()]

    def s3(self, method, path):
        signed = ["--aws-sigv4", "aws:amz:us-east-1:s3", "-u", "test:testsecret", "--noproxy", "*"]
        command = ["curl", "-sfm", "10", *signed, "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "-X", method]
        done = subprocess.run([*command, f"{self.env['AWS_ENDPOINT']}/{path}"], capture_output=True, text=True)
        return not done.returncode and (done.stdout or "OK")

    def start(self):
        quiet = subprocess.DEVNULL
        self.process = subprocess.Popen(self.command, env=self.env, cwd=self.folder.name, stdout=quiet, stderr=quiet)
        wait_for("SeaweedFS", lambda: self.s3("PUT", "gamay") or self.s3("GET", "gamay"))

    def kill(self):
        self.process.send_signal(signal.SIGKILL)
        self.process.wait()


def is_free(port):
    with socket.socket() as probe:
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True
