"""Rows of every type, and the documents of their tables, for the tests of the servers' gRPC service."""

import json
import random

START_MS, HOUR_MS = 1_700_000_000_000, 3_600_000
VALUES = {
    "INT": [0, -1, 7, 2**31 - 1],
    "LONG": [0, -5, 2**40, 2**53 + 1],
    "FLOAT": [0.0, -1.5, 1024.25],
    "DOUBLE": [0.0, 0.125, -2.5e9],
    "BOOLEAN": [True, False],
    "TIMESTAMP": [START_MS + 123, START_MS + HOUR_MS],
    "STRING": ["", "a", "Zürich 東京", "long " * 40],
    "JSON": ['{"a":1}', "[1,2]"],
    "BYTES": ["", "00", "ff00a1", "ab" * 40],
    "BIG_DECIMAL": ["0", "-1.25", "1200", "123456789012345678901234567890123456789012.5"],
}
ARRAYS = ["INT", "LONG", "FLOAT", "DOUBLE", "STRING", "BOOLEAN", "TIMESTAMP"]
# `INT[]` is multi-value.
ALL_TYPES = {f"c_{kind.lower()}": kind for kind in VALUES} | {f"m_{kind.lower()}": kind + "[]" for kind in ARRAYS}


def generate(columns, ids, nulls=0.0):
    def value(chance, kind):
        if chance.random() < nulls:
            return None
        if kind.endswith("[]"):
            return chance.choices(VALUES[kind[:-2]], k=chance.randint(1, 3))
        return chance.choice(VALUES[kind])

    chance = random.Random(ids[0])
    return [
        {"id": n, "ts": START_MS + n * HOUR_MS} | {name: value(chance, kind) for name, kind in columns.items()}
        for n in ids
    ]


def json_lines(rows):
    return "\n".join(map(json.dumps, rows)).encode()


def documents(name, columns, halves, replicas=1, flush_rows=150, upsert=False):
    """The body of POST /tableConfigs."""
    fields = [
        {"name": column, "dataType": kind.removesuffix("[]"), "singleValueField": not kind.endswith("[]")}
        for column, kind in {"id": "LONG", **columns}.items()
    ]
    time = {"name": "ts", "dataType": "LONG", "format": "1:MILLISECONDS:EPOCH", "granularity": "1:MILLISECONDS"}
    schema = {"schemaName": name, "dimensionFieldSpecs": fields, "dateTimeFieldSpecs": [time]}
    segments = {"timeColumnName": "ts", "replication": str(replicas)}
    configs = {half: {"tableName": name, "tableType": half.upper(), "segmentsConfig": segments} for half in halves}
    if "realtime" in halves:
        stream = {"streamType": "http", "realtime.segment.flush.threshold.rows": str(flush_rows)}
        configs["realtime"]["ingestionConfig"] = {"streamIngestionConfig": {"streamConfigMaps": [stream]}}
    if upsert:
        schema["primaryKeyColumns"] = ["id"]
        configs["realtime"]["upsertConfig"] = {"mode": "FULL"}
        configs["realtime"]["routing"] = {"instanceSelectorType": "strictReplicaGroup"}
    return {"tableName": name, "schema": schema, **configs}
