"""Turns a loaded table into a real-time table, and sends it rows at a steady rate."""

import json
import time
from collections.abc import Iterator
from itertools import islice
from pathlib import Path

import duckdb
import pyarrow as pa

from .deployment import Deployment

POSTS_PER_SECOND = 50


def segment_names(node: Deployment, table: str) -> list[str]:
    return list(json.loads(node.call("GET", f"/segments/{table}"))[0]["OFFLINE"])


def make_realtime(node: Deployment, table: str, segments: list[str], commit_rows: int) -> None:
    """Replaces the OFFLINE table by a REALTIME table that starts with these of its segments."""
    files = [node.call("GET", f"/segments/{table}_OFFLINE/{name}") for name in segments]
    config = json.loads(node.call("GET", f"/tables/{table}"))["OFFLINE"]
    node.call("DELETE", f"/tables/{table}?type=OFFLINE&retention=0d")
    config.update(tableName=table, tableType="REALTIME")
    stream = {"streamType": "http", "realtime.segment.flush.threshold.rows": str(commit_rows)}
    config["tableIndexConfig"]["streamConfigs"] = stream
    node.call("POST", "/tables", json.dumps(config).encode())
    for file in files:
        node.call("POST", f"/v2/segments?tableName={table}&tableType=REALTIME", file, "application/octet-stream")


def write_lines(rows: pa.Table, file: Path) -> None:
    """JSON lines, with times in epoch milliseconds and decimals as strings, which keep every digit."""

    def encode(values: pa.ChunkedArray) -> pa.ChunkedArray:
        if pa.types.is_temporal(values.type):
            return values.cast(pa.timestamp("ms")).cast(pa.int64())
        return values.cast(pa.string()) if pa.types.is_decimal(values.type) else values

    with duckdb.connect() as connection:
        connection.register("later", pa.table(list(map(encode, rows.columns)), rows.column_names))
        connection.execute("COPY later TO ? (FORMAT json)", [str(file)])


def produce(node: Deployment, table: str, lines: Iterator[bytes], rate: int) -> int:
    """Sends all lines and returns their number."""
    due, per_post, sent = time.monotonic(), max(1, rate // POSTS_PER_SECOND), 0
    # After a slow acknowledgement, the next request also carries the rows that have become due.
    while rows := list(islice(lines, per_post + int(min(max(time.monotonic() - due, 0) * rate, 5000)))):
        node.call("POST", f"/tables/{table}/rows", b"".join(rows), "application/x-ndjson")
        sent += len(rows)
        due += len(rows) / rate
        time.sleep(max(0, due - time.monotonic()))
    return sent
