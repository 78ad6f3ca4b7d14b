"""The tables of the serving benchmark: the same events in each layout that production has."""

import json
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from . import streaming
from .deployment import Deployment

START_MS, DAY_MS, DAYS = 1_735_689_600_000, 86_400_000, 30
KINDS = ("view", "click", "cart", "buy", "refund", "review")
COUNTRIES = ("BR", "DE", "FR", "IN", "JP", "NG", "US")
SHOPS, ROWS_PER_USER, ROWS_PER_SKU = 2000, 40, 20
COMMITS = 66
# An upsert table first gets an older version of one row in this many.
REPLACED_EVERY = 10
OFFLINE_DAYS = 27
ROWS_PER_POST = 20_000


@dataclass(frozen=True)
class Data:
    """Events in the order of their time, and two dimension tables."""

    events: pa.Table
    users: pa.Table
    shops: pa.Table

    @staticmethod
    def generate(rows: int) -> Data:
        random = np.random.default_rng(0)
        users = max(rows // ROWS_PER_USER, 1)

        def choice(values: tuple[str, ...], count: int) -> pa.Array:
            return pa.array(values).take(random.integers(0, len(values), count))

        def named(prefix: str, numbers: Any) -> pa.Array:
            return pc.binary_join_element_wise(prefix, pa.array(numbers).cast(pa.string()), "")

        events = {
            "id": np.arange(rows, dtype=np.int64),
            "usr": random.integers(0, users, rows, dtype=np.int64),
            "shop": random.integers(0, SHOPS, rows, dtype=np.int32),
            "kind": choice(KINDS, rows),
            "sku": named("a-", random.integers(0, max(rows // ROWS_PER_SKU, 1), rows)),
            "cents": random.integers(1, 10_000, rows, dtype=np.int32),
            "ts": START_MS + np.arange(rows, dtype=np.int64) * (DAYS * DAY_MS // rows),
        }
        user_table = {"usr": np.arange(users, dtype=np.int64), "country": choice(COUNTRIES, users)}
        shop_table = {"shop": np.arange(SHOPS, dtype=np.int32), "region": named("r", random.integers(0, 12, SHOPS))}
        return Data(pa.table(events), pa.table(user_table), pa.table(shop_table))


def schema(table: str, *, primary_key: bool = False) -> dict[str, Any]:
    types = {"id": "LONG", "usr": "LONG", "shop": "INT", "kind": "STRING", "sku": "STRING", "cents": "INT"}
    time = {"name": "ts", "dataType": "LONG", "format": "1:MILLISECONDS:EPOCH", "granularity": "1:MILLISECONDS"}
    return {
        "schemaName": table,
        "dimensionFieldSpecs": [{"name": name, "dataType": kind} for name, kind in types.items()],
        "dateTimeFieldSpecs": [time],
        **({"primaryKeyColumns": ["id"]} if primary_key else {}),
    }


def config(table: str, table_type: str, replication: int = 1) -> dict[str, Any]:
    return {
        "tableName": table,
        "tableType": table_type,
        "segmentsConfig": {"timeColumnName": "ts", "replication": str(replication)},
        "tableIndexConfig": {"sortedColumn": ["usr"], "invertedIndexColumns": ["shop"]},
    }


def post(node: Deployment, path: str, body: dict[str, Any]) -> None:
    node.call("POST", path, json.dumps(body).encode())


def push_slices(node: Deployment, table: str, events: pa.Table, segments: int, replication: int = 1) -> None:
    """Each segment is a slice of time, sorted by user, as a stream cuts them."""
    rows = -(-len(events) // segments)
    sliced = events.append_column("slice", pa.array(np.arange(len(events)) // rows))
    ordered = sliced.sort_by([("slice", "ascending"), ("usr", "ascending")]).drop_columns("slice")
    unsorted = config(table, "OFFLINE", replication)
    # With the sorted column declared, the load would sort the whole table.
    del unsorted["tableIndexConfig"]["sortedColumn"]
    post(node, "/schemas", schema(table))
    post(node, "/tables", unsorted)
    with tempfile.TemporaryDirectory() as folder:
        pq.write_table(ordered, file := Path(folder, "events.parquet"))
        node.ingest(table, file, f"--rows-per-segment={rows}")


def lines(events: pa.Table) -> Iterator[bytes]:
    with tempfile.TemporaryDirectory() as folder:
        streaming.write_lines(events, file := Path(folder, "events.json"))
        with file.open("rb") as opened:
            yield from opened


def stream(node: Deployment, table: str, events: pa.Table, commit_rows: int, *, upsert: bool = False) -> None:
    create_stream(node, table, commit_rows, upsert=upsert)
    send(node, table, lines(events))


def create_stream(
    node: Deployment, table: str, commit_rows: int, *, upsert: bool = False, replication: int = 1
) -> None:
    realtime = config(table, "REALTIME", replication)
    options = {"streamType": "http", "realtime.segment.flush.threshold.rows": str(commit_rows)}
    realtime["tableIndexConfig"]["streamConfigs"] = options
    if upsert:
        realtime["upsertConfig"] = {"mode": "FULL"}
    post(node, "/schemas", schema(table, primary_key=upsert))
    post(node, "/tables", realtime)


def send(node: Deployment, table: str, remaining: Iterator[bytes]) -> None:
    while rows := list(islice(remaining, ROWS_PER_POST)):
        node.call("POST", f"/tables/{table}/rows", b"".join(rows), "application/x-ndjson")


def load_events(node: Deployment, layout: str, events: pa.Table, replication: int = 1) -> None:
    """Loads the table of that name: `segments_N`, `realtime`, `consuming`, `upsert` or `hybrid`."""
    rows = len(events)
    commit_rows = 2 * rows // (2 * COMMITS + 1)
    if layout.startswith("segments_"):
        push_slices(node, layout, events, int(layout.removeprefix("segments_")), replication)
    elif layout == "realtime":
        stream(node, layout, events, commit_rows)
    elif layout == "consuming":
        stream(node, layout, events, 2 * rows)
    elif layout == "upsert":
        older = events.take(np.arange(0, rows, REPLACED_EVERY))
        older = older.set_column(older.column_names.index("cents"), "cents", pc.negate(older["cents"]))
        older = older.set_column(older.column_names.index("ts"), "ts", pc.subtract(older["ts"], DAY_MS))
        stream(node, layout, pa.concat_tables([older, events]).sort_by("ts"), commit_rows, upsert=True)
    else:
        assert layout == "hybrid", layout
        push_slices(node, layout, events.slice(0, rows * OFFLINE_DAYS // DAYS), 4)
        # The halves overlap by two days.
        stream(node, layout, events.slice(rows * (OFFLINE_DAYS - 2) // DAYS), commit_rows)
    node.await_rows(layout, rows)


def load_dimensions(node: Deployment, data: Data) -> None:
    with tempfile.TemporaryDirectory() as folder:
        for name, table in (("users", data.users), ("shops", data.shops)):
            pq.write_table(table, file := Path(folder, f"{name}.parquet"))
            node.ingest(name, file, f"--sort={table.column_names[0]}")


def unrelated_row(number: int) -> bytes:
    """A new row that no query of the benchmark selects."""
    row = {"id": -1 - number, "usr": -1, "shop": -1, "kind": "view", "sku": "a-0", "cents": 1}
    return json.dumps({**row, "ts": START_MS + DAYS * DAY_MS + number}).encode() + b"\n"
