"""A running node or local cluster: starts it, loads files into it and queries it."""

import contextlib
import os
import subprocess
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from harness import Node, Playground, request, wait_for

from . import engines

STOP_SECONDS = 300


@dataclass
class Deployment:
    gamay: str | Path
    controller: str
    broker: str
    pids: dict[str, int] = field(default_factory=dict)

    def client(self) -> contextlib.closing[engines.Http]:
        return contextlib.closing(engines.Http(self.broker, f"{engines.OPTIONS};timeoutMs={engines.QUERY_TIMEOUT_MS}"))

    def run(self, queries: list[str], expected: Sequence[object] = ()) -> list[float]:
        """Returns each query's latency in milliseconds. `expected` has the rows of each, if they are known."""
        with self.client() as client:
            found = [client.ask(sql) for sql in queries]
        for sql, (_, rows), wanted in zip(queries, found, expected, strict=bool(expected)):
            if rows != wanted:
                raise engines.Failed(f"INCORRECT {sql}: expected {wanted}, got {rows}")
        return [ms for ms, _ in found]

    def call(self, method: str, path: str, body: bytes | None = None, kind: str = "application/json") -> bytes:
        """A request to the controller."""
        reply = request(method, self.controller + path, body, {"Content-Type": kind}, timeout=120)
        if reply.status >= 300:
            raise engines.Failed(f"{method} {path}: {reply.status} {reply.text}")
        return bytes(reply.body)

    def ingest(self, table: str, file: Path, *options: str) -> None:
        command = [str(self.gamay), "ingest", str(file), "--table", table, "--controller", self.controller, *options]
        done = subprocess.run(command, check=False, capture_output=True, text=True)
        if done.returncode:
            raise engines.Failed(f"loading {file}: {done.stderr}")

    def await_rows(self, table: str, rows: int) -> None:
        def has_all_rows() -> bool:
            found = client.ask(f"SELECT COUNT(*) FROM {table}")[1][0][0]
            if found != rows:
                raise engines.Failed(f"it has {found}")
            return True

        with self.client() as client:
            try:
                wait_for(f"{rows} rows in {table}", has_all_rows, retried=engines.Failed)
            except AssertionError as error:
                raise engines.Failed(str(error)) from None


@contextlib.contextmanager
def single_node(gamay: str | Path, folder: Path, flags: Sequence[str] = ()) -> Iterator[Deployment]:
    """The folder holds the node's data directory and its log."""
    folder.mkdir(parents=True, exist_ok=True)
    node = Node(gamay, "start", ["--postgres-port=0", "--flight-port=0", *flags], folder / "data", log=folder / "log")
    try:
        yield Deployment(gamay, node.controller, node.broker, {"server": node.process.pid})
    finally:
        node.stop(STOP_SECONDS)


@contextlib.contextmanager
def playground(gamay: str | Path, folder: Path, servers: int, flags: Sequence[str] = ()) -> Iterator[Deployment]:
    """A cluster of processes on this machine. Every node gets the flags."""
    with Playground(gamay, flags, os.environ, {"server": servers}, folder) as cluster:
        pids = {name: node["pid"] for name, node in cluster.nodes.items()}
        if counts := os.environ.get("LLVM_PROFILE_FILE"):
            # train_profile.py knows a killed node by its empty file, which the child of an instrumented process lacks.
            for pid in pids.values():
                Path(counts.replace("%p", str(pid))).touch()
        yield Deployment(gamay, cluster.nodes["controller-1"]["url"], cluster.nodes["broker-1"]["url"], pids)
