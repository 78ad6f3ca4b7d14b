"""Starts the `gamay` binary as a person would, and talks to it over HTTP."""

import json
import os
import shutil
import tempfile

from harness.client import request
from harness.ports import free_ports
from harness.process import Process

# With these a node opens cluster ports, and needs the same ones again after a restart.
MEMBER_FLAGS = {"--secure", "--join", "--zone", "--deep-store"}


class Node(Process):
    """One running node. `verb` is start or quickstart; `wrap` a command in front (taskset, prlimit ...).

    `env` is added to `environ`. stop() deletes the data directory and the log, unless they were given.
    """

    def __init__(
        self, gamay, verb, args=(), data_dir=None, wrap=(), env=None, preexec=None, log=None, environ=os.environ
    ):
        self.own_dir, self.own_log = data_dir is None, log is None
        self.data_dir = str(data_dir or tempfile.mkdtemp(prefix="gamay-test-"))
        super().__init__(log or self.data_dir.rstrip("/") + ".log")
        self.binary, self.preexec = gamay, preexec
        self.env = {**environ, **(env or {})}
        self.command = [*wrap, gamay, verb, "--data-dir", self.data_dir]

        names = ["controller", "broker"]
        if MEMBER_FLAGS & {flag.partition("=")[0] for flag in args}:
            names += ["query", "control", "bulk"]
        ports = dict(zip(names, free_ports(len(names)), strict=True))
        self.controller = f"http://127.0.0.1:{ports['controller']}"
        self.broker = f"http://127.0.0.1:{ports['broker']}"
        self.flags = [*(f"--{name}-port={port}" for name, port in ports.items()), *args]
        self.start(*self.flags)

    def start(self, *flags, **env):
        """Starts the stopped node with only these flags, and more environment variables."""
        self.launch([*self.command, *flags], env=self.env | env, preexec_fn=self.preexec)
        try:
            self.wait_until(self.is_ready)
        except BaseException:
            self.kill()
            raise

    def is_ready(self):
        return self.text("GET", self.broker + "/health") == "OK"

    @staticmethod
    def text(method, url, body=None, headers=None, timeout=60):
        return request(method, url, body, headers, timeout).checked().text

    def query(self, sql, options=None, path="/query/sql", timeout=60):
        body = {"sql": sql}
        if options:
            body["queryOptions"] = options
        return json.loads(self.text("POST", self.broker + path, body, timeout=timeout))

    def rows(self, sql, options=None):
        answer = self.query(sql, options)
        assert answer["exceptions"] == [], answer["exceptions"]
        return answer["resultTable"]["rows"]

    def stop(self, wait_s=20):
        """SIGTERM, and the exit code."""
        try:
            return self.terminate(wait_s)
        finally:
            if self.own_dir:
                shutil.rmtree(self.data_dir, ignore_errors=True)
            if self.own_log:
                self.log.unlink(missing_ok=True)

    def __exit__(self, *_):
        self.stop()


def supported_feature_level(gamay):
    """The newest level of a binary, at which it founds a cluster."""
    with Node(gamay, "start") as node:
        return request("GET", node.controller + "/cluster/versions").ok()["featureLevel"]
