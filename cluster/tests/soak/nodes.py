"""A cluster in which each node has its own loopback address, disk and clock.

The caller must be in network and mount namespaces of its own.
"""

import ctypes
import http.client
import itertools
import mmap
import shutil
import subprocess
from pathlib import Path

from harness import Cluster, Process, request, wait_for

ALL_ROLES = "controller,broker,server"
# The roles of each node. Nodes of the same roles go to the zones in turn.
SHAPES = {
    "combined": [ALL_ROLES] * 3,
    "separate": ["controller"] * 3 + ["broker"] * 2 + ["server"] * 3,
    "one-controller": ["controller", "broker"] + ["server"] * 3,
}
HTTP_PORTS = {"controller": 9000, "broker": 8099, "server": 8097}
PLANES = {"query": 8098, "control": 8095, "bulk": 8096}
NODE_FLAGS = ["--shards=1", "--memory-mib=1024", "--disk-reserve-mib=8"]
# A server gains about 15 MiB a minute.
DISK_SIZE = "384m"
SUBSCRIPTIONS = "controller.catalog.subscriptions"
TIER_TAG = "cold_OFFLINE"
SERVER_TAGS = f"DefaultTenant_OFFLINE,DefaultTenant_REALTIME,{TIER_TAG}"
REQUEST_ERRORS = (OSError, http.client.HTTPException)


class Control(ctypes.Structure):
    """Shared with preload.c."""

    _fields_ = [
        (name, ctypes.c_int64) for name in ("clock_offset_seconds", "syncs_to_fail", "hang_syncs", "syncs_affected")
    ]


def run(*command, **options):
    subprocess.run(list(map(str, command)), check=True, text=True, **options)


class SoakNode:
    def __init__(self, cluster, name, roles, zone):
        self.cluster, self.name, self.roles, self.zone = cluster, name, roles.split(","), zone
        self.address, self.boots, self.process = cluster.new_address(), itertools.count(1), None
        self.disk, self.control_file = cluster.folder / name, cluster.folder / f"{name}.control"
        self.data = self.disk / "data"
        self.disk.mkdir()
        run("mount", "-t", "tmpfs", "-o", f"size={DISK_SIZE}", "tmpfs", self.disk)
        cluster.cleanup.callback(run, "umount", self.disk)
        self.control_file.write_bytes(bytes(ctypes.sizeof(Control)))
        with self.control_file.open("r+b") as file:
            self.control = Control.from_buffer(mmap.mmap(file.fileno(), 0))
        # When the node was last unable to hear from its peers, on the monotonic clock. Infinite while it is.
        self.cut_off_until = 0.0

    def __str__(self):
        return self.name

    def url(self, role):
        return f"http://{self.address}:{HTTP_PORTS[role]}"

    def start(self, *flags):
        command = [self.cluster.binary, "start", "--data-dir", self.data, "--listen", self.address, *NODE_FLAGS, *flags]
        env = {**self.cluster.env, "LD_PRELOAD": str(self.cluster.preload), "SOAK_CONTROL": str(self.control_file)}
        log = self.cluster.folder / f"{self.name}.{next(self.boots)}.log"
        self.process = Process(log).launch(command, env=env)
        self.cluster.processes.append(self.process)

    def await_ready(self):
        self.process.wait_for_output(r"(?m)^ready$", 30)

    def exit_code(self):
        return self.process.process.poll()

    def signal(self, number):
        self.process.process.send_signal(number)

    def save_stacks(self):
        """Shows a deadlock, if gdb is installed."""
        if shutil.which("gdb") and self.exit_code() is None:
            command = ["gdb", "--batch", f"--pid={self.process.process.pid}", "--eval-command=thread apply all bt 30"]
            with (self.cluster.folder / f"{self.name}.stacks").open("w") as out:
                subprocess.run(command, stdout=out, stderr=out)

    def kill(self):
        if self.process:
            self.process.kill()


class SoakCluster(Cluster):
    """`members` are the nodes that clients know of. Faults change the list from one thread, by replacing it."""

    def __init__(self, gamay, folder, shape, deep_store=None, env=()):
        super().__init__(gamay, env, folder)
        self.shape, self.deep_store, self.has_subscriptions = shape, deep_store, False
        self.members, self.created, self.processes = [], [], []
        self.file_numbers = itertools.count(1)
        self.addresses, self.preload = itertools.count(2), self.folder / "preload.so"

    def up(self):
        run("cc", "-std=gnu23", "-shared", "-fPIC", "-O2", "-o", self.preload, Path(__file__).with_name("preload.c"))
        first_roles, *others = SHAPES[self.shape]
        first = self.create(first_roles, "a")
        store = ["--deep-store", self.deep_store] if self.deep_store else []
        first.start("--roles", first_roles, "--zone=a", f"--host-id={first}", *store)
        first.await_ready()
        self.members = [first]
        for roles in others:
            self.join(roles, "abc"[sum(node.roles == roles.split(",") for node in self.members)])
        voters = len(self.having("controller"))
        wait_for("every voter", lambda: sum(map(is_voter, self.status(first)["nodes"])) == voters, 30)

    def down(self):
        for node in self.created:
            node.kill()

    def __exit__(self, *_):
        # A failed run prints its timeline instead of the logs.
        super().__exit__(None)

    def new_address(self):
        number = next(self.addresses)
        return f"127.0.{1 + number // 250}.{1 + number % 250}"

    def seeds(self):
        return ["--seeds", ",".join(node.address for node in self.having("controller"))]

    def create(self, roles, zone):
        name = f"{'node' if ',' in roles else roles}-{len(self.created) + 1}"
        self.created.append(SoakNode(self, name, roles, zone))
        return self.created[-1]

    def join(self, roles, zone):
        token = self.administer("cluster", "token", "--roles", roles, "--zone", zone).strip()
        node = self.create(roles, zone)
        # The first server is outside the tier, so that segments have to move there.
        in_tier = "server" in node.roles and any("server" in other.roles for other in self.members)
        tags = [f"--tags={SERVER_TAGS}{',DefaultTenant_BROKER' * ('broker' in node.roles)}"] if in_tier else []
        node.start("--join", token, f"--host-id={node}", *tags)
        node.await_ready()
        self.members = [*self.members, node]
        return node

    def set_subscriptions(self, is_on):
        url = self.having("controller")[0].url("controller")
        request("POST", f"{url}/cluster/configs", {SUBSCRIPTIONS: is_on}, timeout=20).checked()
        self.has_subscriptions = is_on

    def forget(self, node):
        self.members = [member for member in self.members if member is not node]

    def having(self, role):
        return [node for node in self.members if role in node.roles]

    def command(self, controllers, *arguments, timeout):
        """Runs the CLI once. Raises OSError if it fails or is killed at the timeout."""
        urls = {"GAMAY_CONTROLLER": [node.url("controller") for node in controllers]}
        urls["GAMAY_BROKER"] = [node.url("broker") for node in self.having("broker")]
        env = self.env | {name: ",".join(values) for name, values in urls.items()}
        words = [self.binary, *map(str, arguments)]
        try:
            done = subprocess.run(words, env=env, cwd=self.folder, capture_output=True, text=True, timeout=timeout)
        except subprocess.TimeoutExpired:
            raise TimeoutError(f"no result in {timeout} s") from None
        if done.returncode:
            raise ChildProcessError(done.stderr.strip())
        return done.stdout

    def administer(self, *arguments):
        return self.command(self.having("controller"), *arguments, timeout=20)

    def status(self, controller):
        return request("GET", controller.url("controller") + "/cluster/status", timeout=3).checked().ok()

    def registration(self, node):
        """The node's entry in the status, or None once it has been removed."""
        status = self.status(next(other for other in self.having("controller") if other is not node))
        return next((entry for entry in status["nodes"] if entry["hostId"] == node.name), None)


def is_voter(entry):
    return entry["raft"] in ("leader", "voter")
