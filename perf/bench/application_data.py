"""The tables of the application suite: orders, metrics, logs and product events, each in the order of its time."""

import json
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from .deployment import Deployment
from .serving_data import COUNTRIES, DAY_MS, DAYS, START_MS

STATUSES = ("paid", "shipped", "delivered", "returned", "cancelled")
TIERS = ("free", "plus", "pro", "team")
LEVELS = ("INFO", "DEBUG", "WARN", "ERROR")
ACTIONS = ("view", "search", "cart", "checkout", "buy", "share")
DEVICES = ("android", "ios", "web")
WORDS = ("timeout", "refused", "retry", "cache", "miss", "upstream", "token", "expired", "queue", "commit", "slow")
SHOPS, SENSORS, SERVICES, PAGES, TAGS, ROUTES = 500, 400, 40, 2000, 60, 300
# Each is a slice of time, as a stream cuts them.
SEGMENTS = 24


class Columns:
    """Random columns of one length."""

    def __init__(self, seed: int, rows: int) -> None:
        self.random, self.rows = np.random.default_rng(seed), rows

    def uniform(self, values: int) -> Any:
        return self.random.integers(0, values, self.rows, dtype=np.int64)

    def skewed(self, values: int) -> Any:
        return (self.random.random(self.rows) ** 2 * values).astype(np.int64)

    def choice(self, values: Sequence[str]) -> pa.Array:
        return pa.array(values).take(self.skewed(len(values)))

    def times(self) -> Any:
        return START_MS + np.arange(self.rows, dtype=np.int64) * (DAYS * DAY_MS // self.rows)

    def hexadecimal(self) -> pa.Array:
        digits = self.random.bytes(16 * self.rows).hex().encode()
        return pa.FixedSizeBinaryArray.from_buffers(pa.binary(32), self.rows, [None, pa.py_buffer(digits)]).cast("str")

    def tags(self) -> pa.Array:
        """One to four different ones for each row."""
        lengths = 1 + self.uniform(4)
        offsets = np.concatenate([[0], np.cumsum(lengths)])
        steps = np.arange(offsets[-1]) - np.repeat(offsets[:-1], lengths)
        numbers = (np.repeat(self.skewed(TAGS), lengths) + 7 * steps) % TAGS
        return pa.ListArray.from_arrays(pa.array(offsets, pa.int32()), joined("tag", numbers))


def joined(*parts: Any) -> pa.Array:
    return pc.binary_join_element_wise(*(p if isinstance(p, str) else pa.array(p).cast("str") for p in parts), "")


def users(scale: float) -> int:
    return max(int(100_000 * scale), 10)


def orders(c: Columns, scale: float) -> dict[str, Any]:
    return {
        "id": np.arange(c.rows, dtype=np.int64),
        "customer": c.uniform(users(scale)),
        "shop": c.skewed(SHOPS).astype(np.int32),
        "status": c.choice(STATUSES),
        "country": c.choice(COUNTRIES),
        "cents": (100 + c.skewed(50_000)).astype(np.int32),
        "ts": c.times(),
    }


def customers(c: Columns, _scale: float) -> dict[str, Any]:
    return {"customer": np.arange(c.rows, dtype=np.int64), "tier": c.choice(TIERS), "city": c.uniform(1000)}


def metrics(c: Columns, _scale: float) -> dict[str, Any]:
    sensor = c.uniform(SENSORS)
    x = np.round(sensor % 50 + c.random.normal(20, 5, c.rows), 2)
    return {"sensor": joined("sensor-", sensor), "site": joined("site-", sensor % 12), "x": x, "ts": c.times()}


def logs(c: Columns, scale: float) -> dict[str, Any]:
    trace, millis = c.hexadecimal(), 1 + c.skewed(2000)
    status = np.array([200, 204, 302, 404, 500, 503])[c.skewed(6)]
    request = ('{"http":{"method":"', c.choice(("GET", "POST", "PUT")), '","route":"/api/', c.skewed(ROUTES))
    response = ('","status":', status, ',"bytes":', c.skewed(100_000), '},"user":{"id":', c.uniform(users(scale)))
    rest = (',"tier":"', c.choice(TIERS), '"},"seconds":', millis / 1000, ',"span":"', trace, '"}')
    return {
        "service": joined("service-", c.skewed(SERVICES)),
        "level": c.choice(LEVELS),
        "millis": millis.astype(np.int32),
        "trace": trace,
        "message": joined(
            c.choice(WORDS),
            " while calling /api/",
            c.skewed(ROUTES),
            ": ",
            c.choice(WORDS),
            " after ",
            millis,
            " ms on host-",
            c.uniform(200),
        ),  # fmt: skip
        "doc": joined(*request, *response, *rest),
        "ts": c.times(),
    }


def events(c: Columns, scale: float) -> dict[str, Any]:
    return {
        "usr": c.skewed(users(scale)),
        "action": c.choice(ACTIONS),
        "page": joined("/page/", c.skewed(PAGES)),
        "device": c.choice(DEVICES),
        "tags": c.tags(),
        "ts": c.times(),
    }


@dataclass(frozen=True)
class Table:
    name: str
    rows: int
    columns: Callable[[Columns, float], dict[str, Any]]
    # The order within each slice of time.
    sort: tuple[str, ...]
    json_columns: tuple[str, ...] = ()

    def file(self, cache: Path, scale: float) -> Path:
        """Written on first use. A row's slice of time is in the column `slice`, which only the peers load."""
        file = cache / f"applications-{scale:g}" / f"{self.name}.parquet"
        if not file.exists():
            rows = self.count(scale)
            table = pa.table(self.columns(Columns(TABLES.index(self), rows), scale))
            table = table.append_column("slice", pa.array(np.arange(rows) // self.rows_per_segment(rows)))
            file.parent.mkdir(parents=True, exist_ok=True)
            pq.write_table(table.sort_by([(name, "ascending") for name in self.order]), file.with_suffix(".part"))
            file.with_suffix(".part").rename(file)
        return file

    def zstd_parquet_bytes(self, file: Path) -> int:
        """Of the same rows in the same order, with a row group for each segment."""
        rows, sink = pq.read_table(file).drop_columns("slice"), pa.MockOutputStream()
        group_rows = self.rows_per_segment(len(rows))
        pq.write_table(rows, sink, compression="zstd", compression_level=3, row_group_size=group_rows)
        return int(sink.size())

    def count(self, scale: float) -> int:
        return max(int(self.rows * scale), 10)

    @property
    def order(self) -> tuple[str, ...]:
        return ("slice", *self.sort)

    def rows_per_segment(self, rows: int) -> int:
        return -(-rows // SEGMENTS) if "ts" in self.sort else rows

    def load(self, node: Deployment, file: Path, scratch: Path) -> None:
        rows = pq.read_table(file).drop_columns("slice")
        types = {pa.int32(): "INT", pa.int64(): "LONG", pa.float64(): "DOUBLE"}
        fields = [
            {
                "name": field.name,
                "dataType": "JSON" if field.name in self.json_columns else types.get(field.type, "STRING"),
                "singleValueField": not pa.types.is_list(field.type),
            }
            for field in rows.schema
        ]
        node.call("POST", "/schemas", json.dumps({"schemaName": self.name, "dimensionFieldSpecs": fields}).encode())
        config = {"tableName": self.name, "tableType": "OFFLINE", "segmentsConfig": {"replication": "1"}}
        node.call("POST", "/tables", json.dumps(config).encode())
        pq.write_table(rows, scratch / file.name)
        node.ingest(self.name, scratch / file.name, f"--rows-per-segment={self.rows_per_segment(len(rows))}")
        node.await_rows(self.name, len(rows))


TABLES = (
    Table("orders", 2_000_000, orders, ("customer", "ts")),
    Table("customers", 100_000, customers, ("customer",)),
    Table("metrics", 4_000_000, metrics, ("sensor", "ts")),
    Table("logs", 1_000_000, logs, ("service", "ts"), ("doc",)),
    Table("events", 2_000_000, events, ("usr", "ts")),
)
