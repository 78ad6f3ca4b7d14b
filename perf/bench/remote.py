"""Loads and queries the cluster that the CLI's environment variables name."""

import contextlib
import http.client
import json
import os
import ssl
import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence
from typing import Any

from harness import wait_for

TIMEOUT_SECONDS = 120


class ClusterError(Exception):
    pass


def brokers() -> list[str]:
    urls = os.environ.get("GAMAY_BROKER", "").replace(",", " ").split()
    if not urls or not all(url.startswith(("http://", "https://")) for url in urls):
        raise ClusterError("set GAMAY_BROKER to the URLs of the brokers, with http:// or https://")
    return urls


class Broker:
    def __init__(self, url: str, database: str) -> None:
        scheme, address = url.rstrip("/").split("://")
        self.headers = {"Database": database}
        self.connection = http.client.HTTPConnection(address, timeout=TIMEOUT_SECONDS)
        if scheme == "https":
            tls = ssl.create_default_context(cafile=os.environ.get("GAMAY_CA_FILE"))
            self.connection = http.client.HTTPSConnection(address, timeout=TIMEOUT_SECONDS, context=tls)
            self.headers["Authorization"] = f"Bearer {os.environ.get('GAMAY_TOKEN', '').strip()}"

    def query(self, sql: str) -> tuple[float, list[list[Any]]]:
        """The latency in milliseconds, and the rows."""
        body = json.dumps({"sql": sql, "queryOptions": f"timeoutMs={TIMEOUT_SECONDS * 1000}"}).encode()
        started = time.perf_counter()
        self.connection.request("POST", "/query", body, self.headers)
        response = self.connection.getresponse()
        content = response.read()
        latency = (time.perf_counter() - started) * 1000
        if response.status != 200:
            raise ClusterError(f"HTTP {response.status}: {content[:300]!r}")
        result = json.loads(content)
        if result["exceptions"] or result["partialResult"]:
            raise ClusterError(f"{sql}: {result['exceptions'] or 'partial result'}")
        return latency, result["resultTable"]["rows"]

    def await_rows(self, table: str, rows: int) -> None:
        """A broker learns of a load shortly after it is acknowledged."""
        sql = f"SELECT count(*) FROM {table}"
        try:
            wait_for(f"{rows} rows in {table}", lambda: self.query(sql)[1] == [[rows]], TIMEOUT_SECONDS, ClusterError)
        except AssertionError as error:
            raise ClusterError(str(error)) from None

    def close(self) -> None:
        self.connection.close()


class Tenant:
    def __init__(self, cli: str, name: str) -> None:
        self.cli, self.name = cli, name
        nodes = self.gamay("cluster", "status")["nodes"]
        servers = [node for node in nodes if f"{name}_OFFLINE" in node["tags"] and node["enabled"]]
        skus = sorted({node["sku"] or "" for node in servers})
        if len(skus) != 1 or not skus[0].strip("."):
            raise ClusterError(f"the servers of {name} must have one SKU, but have {skus}; choose another --tenant")
        if unavailable := [node["instance"] for node in servers if node["state"] != "up" or node["claimId"]]:
            raise ClusterError(f"down or in maintenance: {', '.join(unavailable)}; measure when they are back")
        self.sku, self.servers = skus[0], len(servers)

    def gamay(self, *arguments: str) -> Any:
        done = subprocess.run([self.cli, *arguments, "--json"], capture_output=True, text=True)
        if done.returncode:
            raise ClusterError(f"gamay {' '.join(arguments)}: {done.stderr.strip()}")
        return json.loads(done.stdout)

    @contextlib.contextmanager
    def table(self, name: str, file: str, sort: Sequence[str], segment_rows: int) -> Iterator[None]:
        try:
            with tempfile.NamedTemporaryFile("w", suffix=".json") as config:
                json.dump({"tableName": name, "tableType": "OFFLINE", "tenants": {"server": self.name}}, config)
                config.flush()
                layout = [f"--sort={','.join(sort)}", f"--rows-per-segment={segment_rows}"]
                self.gamay("ingest", file, f"--table={name}", f"--table-config={config.name}", *layout)
            yield
        finally:
            if name in json.dumps(self.gamay("table", "list")):
                self.gamay("table", "drop", name, "--yes")
                self.gamay("table", "purge", name, "--yes")
