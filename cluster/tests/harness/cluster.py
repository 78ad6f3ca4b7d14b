"""Clusters of real processes: one node, a playground, or hosts in network namespaces."""

import contextlib
import fcntl
import json
import os
import socket
import ssl
import subprocess
import tempfile
from pathlib import Path

from harness.client import request
from harness.node import Node
from harness.process import Process
from harness.wait import wait_for

SHAPE = {"controller": 3, "broker": 2, "server": 6}
# A playground gives each node a block of eight ports, and the node uses at most six.
SPARE_PORT = 7


class Cluster:
    """Nodes are named like `server-1`; `nodes` holds their url, zone, pid and instance name."""

    def __init__(self, gamay, env=(), folder=None):
        """The folder is temporary unless it is given."""
        self.binary, self.nodes, self.headers, self.tls = os.path.abspath(gamay), {}, {}, None
        self.cleanup = contextlib.ExitStack()
        if folder is None:
            temporary = tempfile.TemporaryDirectory(prefix="gamay-cluster-", ignore_cleanup_errors=True)
            folder = self.cleanup.enter_context(temporary)
        self.folder = Path(folder).absolute()
        self.folder.mkdir(parents=True, exist_ok=True)
        self.env = {name: value for name, value in os.environ.items() if not name.startswith(("AWS_", "GAMAY_"))}
        self.env.update(env)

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
        self.cleanup.close()

    def named(self, role):
        return [name for name in self.nodes if name.startswith(role)]

    def gamay(self, *arguments):
        command = [self.binary, *map(str, arguments)]
        done = subprocess.run(command, env=self.env, cwd=self.folder, capture_output=True, text=True, timeout=300)
        if done.returncode:
            raise ChildProcessError(f"{arguments}: {done.stderr}")
        return done.stdout

    def request(self, node, path, body=None, method=None, timeout=60):
        """One attempt: a GET, or a POST if there is a body. Raises OSError unless it succeeds."""
        headers = {"Content-Type": "text/csv" if isinstance(body, bytes) else "application/json", **self.headers}
        method = method or ("GET" if body is None else "POST")
        reply = request(method, self.nodes[node]["url"] + path, body, headers, timeout, self.tls).checked()
        return json.loads(reply.body) if "json" in reply.headers["Content-Type"] else reply.text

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


class SingleNode(Cluster):
    """One process in every role, which a test can kill and start again."""

    def __init__(self, gamay, flags=()):
        super().__init__(gamay)
        self.flags, self.node = list(flags), None
        self.data, self.log = self.folder / "data", self.folder / "node.log"

    @property
    def process(self):
        return self.node.process

    def up(self, **env):
        if self.node:
            self.node.start(*self.flags, **env)
            return
        self.node = Node(self.binary, "start", self.flags, self.data, env=env, log=self.log, environ=self.env)
        self.flags = self.node.flags
        urls = {"controller-1": self.node.controller, "broker-1": self.node.broker, "server-1": self.node.controller}
        self.nodes = {name: {"url": url} for name, url in urls.items()}

    def down(self):
        if self.node:
            self.node.kill()

    def restart(self, **env):
        self.down()
        self.up(**env)


@contextlib.contextmanager
def choosing_ports():
    """Playgrounds that start at the same time could choose the same ports, so they take turns."""
    with open(__file__) as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


class Playground(Cluster):
    def __init__(self, gamay, flags=(), env=(), shape=SHAPE, folder=None):
        super().__init__(gamay, env, folder)
        self.arguments = [*(f"--{role}s={count}" for role, count in shape.items()), "--", *flags]
        self.reserved = set()

    def manage(self, *arguments):
        with choosing_ports() if arguments[0] in ("up", "add") else contextlib.nullcontext():
            status = json.loads(self.gamay("playground", "--dir", self.folder, "--json", *arguments))
            self.nodes = {node["name"]: node for node in status["nodes"]}
            self.reserve_ports()

    def reserve_ports(self):
        """Playgrounds skip a block with a port in use. Otherwise another one could take the ports of a stopped node."""
        for port in {node["ports"]["query"] + SPARE_PORT for node in self.nodes.values()} - self.reserved:
            self.reserved.add(port)
            holder = self.cleanup.enter_context(socket.socket(type=socket.SOCK_DGRAM))
            with contextlib.suppress(OSError):  # Already in use, which serves as well.
                holder.bind(("127.0.0.1", port))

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
        node = Process(log).launch([*command, "--listen", address, *flags], subprocess.PIPE, env=self.env)
        self.processes.append(node)
        node.wait_until(lambda: socket.if_nametoindex(name))
        ip(f"link set {name} master hub up")
        node.process.stdin.write(b"\n")
        node.process.stdin.close()
        node.wait_for_output(r"(?m)^ready$")
        port = {"controller": 9000, "broker": 8099, "server": 8097}[role]
        url = f"https://{address}:{port}"
        if not self.nodes:
            token, ca = (data / "admin.token").read_text().strip(), data / "tls/ca.pem"
            self.env.update(GAMAY_CONTROLLER=url, GAMAY_TOKEN=token, GAMAY_CA_FILE=str(ca))
            self.headers = {"Authorization": f"Bearer {token}"}
            self.tls = ssl.create_default_context(cafile=ca)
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
