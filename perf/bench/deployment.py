"""A running node or local cluster: starts it, loads files into it and queries it."""

import contextlib
import json
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from . import engines


@dataclass
class Deployment:
    gamay: str | Path
    controller: str
    broker: str
    pids: dict[str, int] = field(default_factory=dict)

    def client(self) -> "contextlib.closing[engines.Http]":
        return contextlib.closing(engines.Http(self.broker, f"{engines.OPTIONS};timeoutMs={engines.QUERY_TIMEOUT_MS}"))

    def run(self, queries: list[str]) -> list[float]:
        """Returns each query's latency in milliseconds."""
        with self.client() as client:
            return [client.ask(sql)[0] for sql in queries]

    def call(self, method: str, path: str, body: bytes | None = None, kind: str = "application/json") -> bytes:
        """A request to the controller."""
        request = urllib.request.Request(self.controller + path, body, {"Content-Type": kind}, method=method)
        try:
            with urllib.request.urlopen(request, timeout=120) as response:
                return bytes(response.read())
        except urllib.error.HTTPError as error:
            raise engines.Failed(f"{method} {path}: {error.code} {error.read().decode()}") from error

    def ingest(self, table: str, file: Path, *options: str) -> None:
        command = [str(self.gamay), "ingest", str(file), "--table", table, "--controller", self.controller, *options]
        done = subprocess.run(command, check=False, capture_output=True, text=True)
        if done.returncode:
            raise engines.Failed(f"loading {file}: {done.stderr}")

    def await_rows(self, table: str, rows: int) -> None:
        deadline, found = time.monotonic() + 120, None
        with self.client() as client:
            while time.monotonic() < deadline:
                try:
                    found = client.ask(f"SELECT COUNT(*) FROM {table}")[1][0][0]
                except engines.Failed as error:
                    found = error
                if found == rows:
                    return
                time.sleep(0.05)
        raise engines.Failed(f"expected {rows} rows in {table}, got {found}")


@contextlib.contextmanager
def single_node(gamay: str | Path, folder: Path, flags: Sequence[str] = ()) -> Iterator[Deployment]:
    """The folder holds the node's data directory and its log."""
    folder.mkdir(parents=True, exist_ok=True)
    ports = [f"--{name}-port=0" for name in ("controller", "broker", "postgres", "flight")]
    command = [str(gamay), "start", "--data-dir", str(folder / "data"), *ports, *flags]
    with (
        (folder / "log").open("w") as log,
        subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, text=True) as process,
    ):
        try:
            urls = {}
            for line in process.stdout or ():
                role, *rest = line.split()
                if role == "ready":
                    break
                urls[role] = rest[0]
            else:
                raise engines.Failed(f"the node did not start: {Path(log.name).read_text()[-600:]}")
            yield Deployment(gamay, urls["controller"], urls["broker"], {"server": process.pid})
        finally:
            process.terminate()


@contextlib.contextmanager
def playground(gamay: str | Path, folder: Path, servers: int, flags: Sequence[str] = ()) -> Iterator[Deployment]:
    """A cluster of processes on this machine. Every node gets the flags."""
    command = [str(gamay), "playground", "--dir", str(folder), "--json"]
    try:
        nodes = json.loads(subprocess.check_output([*command, "up", f"--servers={servers}", "--", *flags]))["nodes"]
        urls, pids = ({node["name"]: node[key] for node in nodes} for key in ("url", "pid"))
        yield Deployment(gamay, urls["controller-1"], urls["broker-1"], pids)
    finally:
        subprocess.check_output([*command, "down"])
