"""A node with TLS and login, and requests to it."""

import base64
import contextlib
import os
import re
import ssl
import subprocess
import tempfile
from pathlib import Path

from harness import Node, free_ports, request

PASSWORD = "correct horse"


def basic(user, password=PASSWORD):
    return "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()


class SecureNode(Node):
    """`folder` holds the data directory, the log, and with `shared_store` a deep store."""

    def __init__(self, gamay, *flags, shared_store=False):
        self.temporary = tempfile.TemporaryDirectory(prefix="gamay-test-")
        self.folder = Path(self.temporary.name)
        self.data = self.folder / "data"
        self.ca = str(self.data / "tls/ca.pem")
        flags = ["--postgres-port=0", "--flight-port=0", *flags]
        if shared_store:
            (self.folder / "store").mkdir()
            flags += ["--deep-store", (self.folder / "store").as_uri()]
        super().__init__(
            gamay, "start", flags, self.data, env={"GAMAY_LOG": "warn,cluster=debug"}, log=self.folder / "log"
        )

    def __exit__(self, *_):
        self.kill()
        self.temporary.cleanup()

    def is_ready(self):
        return re.search(r"(?m)^ready", self.output())

    def start(self, *flags, **env):
        super().start(*flags, **env)
        addresses = re.findall(r"(?m)^(\w+).* [\w+]+://[\d.]+:(\d+)", self.output())
        self.ports = {name.lower(): int(port) for name, port in addresses}
        self.tls = ssl.create_default_context(cafile=self.ca)
        self.tls.verify_flags |= ssl.VERIFY_X509_STRICT

    @property
    def admin(self):
        return "Bearer " + (self.data / "admin.token").read_text().strip()

    def url(self, port="controller"):
        return f"https://127.0.0.1:{self.ports[port]}"

    def call(self, who, method, path, body=None, port="controller", headers=()):
        headers = {**({"Authorization": who} if who else {}), **dict(headers)}
        return request(method, self.url(port) + path, body, headers, 120, self.tls)

    def sql(self, who, sql, path="/query", headers=()):
        return self.call(who, "POST", path, {"sql": sql}, "broker", headers).ok()

    def gamay(self, *arguments, fails=False, stdin="", **variables):
        env = {
            **os.environ,
            "GAMAY_CONTROLLER": self.url(),
            "GAMAY_BROKER": self.url("broker"),
            "GAMAY_CA_FILE": self.ca,
            "GAMAY_TOKEN": self.admin.split()[1],
            **variables,
        }
        run = subprocess.run(
            [self.binary, *arguments],
            env=env,
            input=stdin,
            cwd=self.folder,
            capture_output=True,
            text=True,
            timeout=300,
            check=False,
        )
        assert (run.returncode != 0) == fails, (arguments, run.stdout, run.stderr)
        return run.stderr if fails else run.stdout.strip()

    def joiner(self, role):
        flags = ["--join", self.gamay("cluster", "token", "--roles", role, "--zone", "b")]
        if role in ("server", "minion"):
            flags.append(f"--server-port={free_ports(1)[0]}")
        return SecureNode(self.binary, *flags)

    def user(self, name, **grants):
        self.call(self.admin, "POST", "/users", {"username": name, "password": PASSWORD, "role": "USER", **grants}).ok()
        return basic(name)


@contextlib.contextmanager
def sample_node(args, quic=False):
    """`reader` may read the table `visits`, but not `payroll` or `hr.visits`."""
    with SecureNode(args.gamay, "--secure", *([f"--quic-port={free_ports(1)[0]}"] if quic else [])) as node:
        (node.folder / "visits.csv").write_text("n,page\n1,home\n2,shop\n")
        (node.folder / "private.csv").write_text("n,salary\n1,classified\n")
        for file, table in (("visits.csv", "visits"), ("private.csv", "payroll"), ("private.csv", "hr.visits")):
            node.gamay("ingest", file, "--table", table)
        node.user("reader", tables=["visits"], permissions=["READ"])
        yield node
