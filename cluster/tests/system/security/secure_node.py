"""A node with TLS and login, and requests to it."""

import base64
import contextlib
import http.client
import json
import os
import re
import ssl
import subprocess
import tempfile
import time
from pathlib import Path
from typing import NamedTuple

PASSWORD = "correct horse"


def basic(user, password=PASSWORD):
    return "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()


def eventually(condition):
    deadline = time.time() + 120
    while not condition():
        assert time.time() < deadline, "the condition never held"
        time.sleep(0.05)


class Reply(NamedTuple):
    status: int
    text: str
    headers: object

    def ok(self):
        assert self.status == 200, self[:2]
        return json.loads(self.text)


class SecureNode:
    def __init__(self, gamay, *flags):
        self.binary, self.flags = gamay, flags
        self.temporary = tempfile.TemporaryDirectory(prefix="gamay-test-")
        self.folder = Path(self.temporary.name)
        self.data, self.log = self.folder / "data", self.folder / "log"
        self.ca = str(self.data / "tls/ca.pem")

    def __enter__(self):
        ports = [part for name in ("controller", "broker", "postgres", "flight") for part in (f"--{name}-port", "0")]
        self.start(*ports, *self.flags)
        return self

    def __exit__(self, *_):
        self.kill()
        self.temporary.cleanup()

    def start(self, *flags):
        with self.log.open("w") as log:
            self.process = subprocess.Popen(
                [self.binary, "start", "--data-dir", self.data, *flags],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env={**os.environ, "GAMAY_LOG": "warn,cluster=debug"},
            )
        try:
            eventually(lambda: self.process.poll() is not None or re.search(r"(?m)^ready", self.log.read_text()))
            assert self.process.poll() is None, self.log.read_text()
        except AssertionError:
            self.kill()
            raise
        self.ports = {
            name.lower(): int(port)
            for name, port in re.findall(r"(?m)^(\w+).* [\w+]+://[\d.]+:(\d+)", self.log.read_text())
        }
        self.tls = ssl.create_default_context(cafile=self.ca)
        self.tls.verify_flags |= ssl.VERIFY_X509_STRICT

    def kill(self):
        self.process.kill()
        self.process.wait()

    @property
    def admin(self):
        return "Bearer " + (self.data / "admin.token").read_text().strip()

    def url(self, port="controller"):
        return f"https://127.0.0.1:{self.ports[port]}"

    def call(self, who, method, path, body=None, port="controller", headers=()):
        headers = {"Content-Type": "application/json", **({"Authorization": who} if who else {}), **dict(headers)}
        with contextlib.closing(
            http.client.HTTPSConnection("127.0.0.1", self.ports[port], context=self.tls, timeout=120)
        ) as https:
            https.request(method, path, body if body is None or isinstance(body, str) else json.dumps(body), headers)
            response = https.getresponse()
            return Reply(response.status, response.read().decode(errors="replace"), response.headers)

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
        return SecureNode(self.binary, "--join", self.gamay("cluster", "token", "--roles", role, "--zone", "b"))

    def user(self, name, **grants):
        self.call(self.admin, "POST", "/users", {"username": name, "password": PASSWORD, "role": "USER", **grants}).ok()
        return basic(name)


@contextlib.contextmanager
def sample_node(args):
    """`reader` may read the table `visits`, but not `payroll` or `hr.visits`."""
    with SecureNode(args.gamay, "--secure") as node:
        (node.folder / "visits.csv").write_text("n,page\n1,home\n2,shop\n")
        (node.folder / "private.csv").write_text("n,salary\n1,classified\n")
        for file, table in (("visits.csv", "visits"), ("private.csv", "payroll"), ("private.csv", "hr.visits")):
            node.gamay("ingest", file, "--table", table)
        node.user("reader", tables=["visits"], permissions=["READ"])
        yield node
