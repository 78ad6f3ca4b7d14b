"""Events that Pinot keeps: Debezium's schemas, converted values, binary keys and nested times. Also rollups."""

import datetime
import decimal
import io
import json
import re
import subprocess
import tempfile
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import fastavro
from harness import Node, eventually

from system.streams.stream_embedded import HTTP, post
from system.streams.stream_formats import decoder
from system.streams.stream_scenarios import setup
from system.streams.stream_tables import Table, ids, shared_node

GOOGLE_TYPES = {
    "calendar_period": "CalendarPeriod",
    "color": "Color",
    "date": "Date",
    "datetime": "DateTime",
    "dayofweek": "DayOfWeek",
    "decimal": "Decimal",
    "expr": "Expr",
    "fraction": "Fraction",
    "interval": "Interval",
    "latlng": "LatLng",
    "money": "Money",
    "month": "Month",
    "phone_number": "PhoneNumber",
    "postal_address": "PostalAddress",
    "quaternion": "Quaternion",
    "timeofday": "TimeOfDay",
}
ENVELOPE = """syntax = "proto3";
package shop.orders;
import "confluent/meta.proto";
import "confluent/type/decimal.proto";
import "google/protobuf/wrappers.proto";
IMPORTS
option (confluent.file_meta).doc = "orders";
message Envelope {
  option (confluent.message_meta) = { rules: [{ name: "positive", expr: "this.id > 0" }] };
  message Value {
    .confluent.type.Decimal price = 1 [(confluent.field_meta) = {
      params: [{ value: "30", key: "connect.decimal.precision" }, { value: "2", key: "scale" }]
    }];
    google.type.Date day = 2;
  }
  enum Op { CREATE = 0 [(confluent.enum_value_meta) = { tags: ["c"] }]; }
  int64 id = 1; Value after = 2; confluent.type.Decimal total = 3; google.protobuf.Int64Value wrapped = 4;
  double ts = 5; uint64 unsigned = 6; repeated int32 one = 7 [packed = false]; int32 large = 8;
  FIELDS
}"""
# The same bytes, for a protoc that has none of the imports.
PLAIN_ENVELOPE = """syntax = "proto3";
message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }
message Date { int32 year = 1; }
message Wrapper { int64 value = 1; }
message Value { Decimal price = 1; Date day = 2; }
message Envelope {
  int64 id = 1; Value after = 2; Decimal total = 3; Wrapper wrapped = 4;
  double ts = 5; uint64 unsigned = 6; repeated int32 one = 7; int32 large = 8;
}"""


class FakeRegistry(ThreadingHTTPServer):
    """Answers like Confluent's registry, from `schemas`, which a test may change."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            found = self.server.schemas.get(self.path)
            self.send_response(200 if found else 404)
            self.end_headers()
            self.wfile.write(json.dumps(found or {"error_code": 40403, "message": "Schema not found"}).encode())

        def log_message(self, *_):
            pass

    def __init__(self):
        super().__init__(("127.0.0.1", 0), self.Handler)
        self.schemas = {}
        url = {"schema.registry.rest.url": f"http://127.0.0.1:{self.server_port}"}
        self.settings = decoder("avro.confluent.KafkaConfluentSchemaRegistryAvro", url)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def register(self, number, schema, kind):
        self.schemas[f"/schemas/ids/{number}"] = {"schema": schema, "schemaType": kind}


def framed(number, body):
    return b"\0" + number.to_bytes(4, "big") + body


def transforms(functions):
    return {"transformConfigs": [{"columnName": name, "transformFunction": text} for name, text in functions.items()]}


def record(name, **fields):
    return {"type": "record", "name": name, "fields": [{"name": key, "type": kind} for key, kind in fields.items()]}


def avro(schema, value):
    out = io.BytesIO()
    fastavro.schemaless_writer(out, schema, value)
    return out.getvalue()


def test_protobuf_with_the_registrys_built_in_imports(args):
    kafka, topic, table = setup(args)
    imports = "".join(f'import "google/type/{file}.proto";' for file in GOOGLE_TYPES)
    fields = "".join(f"google.type.{name} f{n} = {n};" for n, name in enumerate(GOOGLE_TYPES.values(), 20))
    price = "".join(f"\\{byte:03o}" for byte in (-12345678901234567890123).to_bytes(10, "big", signed=True))
    text = rf"""id: 1 after {{ price {{ value: "{price}" scale: 2 }} day {{ year: 2024 }} }}
        total {{ value: "\004\322" scale: 1 }} wrapped {{ value: 5 }}
        ts: 1700000000000.5 unsigned: 18446744073709551615 one: 7 large: 16777217"""
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "e.proto").write_text(PLAIN_ENVELOPE)
        body = subprocess.check_output(["protoc", "--encode=Envelope", "e.proto"], input=text.encode(), cwd=folder)
    kafka.produce(topic, [framed(1, b"\0" + body)])
    columns = {"after.price": "BIG_DECIMAL", "price": "BIG_DECIMAL", "after.day.year": "INT", "total": "DOUBLE"}
    columns |= {"wrapped": "LONG", "ts": "LONG", "unsigned": "LONG", "one": "INT", "large": "FLOAT"}
    exact = "-123456789012345678901.23"
    with FakeRegistry() as registry:
        registry.register(1, ENVELOPE.replace("IMPORTS", imports).replace("FIELDS", fields), "PROTOBUF")
        ingestion = {**transforms({"price": "jsonPathString(after, '$.price')"}), "complexTypeConfig": {}}
        with table(registry.settings, columns=columns, ingestion=ingestion) as events:
            expected = [exact, exact, 2024, 123.4, 5, 1_700_000_000_000, -1, 7, 16777216]
            events.await_rows(", ".join(f'"{name}"' for name in columns), [expected])


def test_a_missing_or_unusable_schema_stalls_at_its_message(args):
    kafka, topic, table = setup(args)
    schema = record("Event", id="long", parent=["null", "Event"])
    numbers = [1, 1, 2, 1, 3, 4, 1]
    kafka.produce(topic, [framed(number, avro(schema, {"id": n, "parent": None})) for n, number in enumerate(numbers)])
    with FakeRegistry() as registry:
        registry.register(1, json.dumps(schema), "AVRO")
        registry.register(3, json.dumps(record("Event", id="Undefined")), "AVRO")
        registry.register(4, 'syntax = "proto3"; import "nowhere.proto";', "PROTOBUF")
        with table(registry.settings) as events:
            events.await_stall("offset 2: schema id 2 is not in the schema registry%--partitions 0 --to 3")
            events.await_ids([0, 1])
            registry.register(2, json.dumps(schema), "AVRO")
            events.await_stall("offset 4: schema id 3 cannot be used%Undefined")
            events.await_ids(range(4))
            [[advice]] = events.system("partitions", "error")
            assert f"`gamay stream reset {events.name} --partitions 0 --to 5`" in advice, advice
            events.stream("reset", "--partitions", "0", "--to", "5")
            events.await_stall("offset 5: schema id 4 cannot be used%nowhere.proto")
            events.stream("reset", "--partitions", "0", "--to", "6")
            events.await_ids([0, 1, 2, 3, 6])
            events.await_dead_letters({})


def test_keys_and_headers_keep_their_bytes(args):
    kafka, topic, table = setup(args)
    for n, value in enumerate([b"cafe", b"\xff\0", None]):
        kafka.produce(topic, [{"id": n}], key=value, headers={"h": value, "text": "é"} if value else {})
    settings = {"stream.kafka.metadata.populate": "true"}
    expected = [[0, "63616665", "63616665"], [1, "ff00", "ff00"], [2, None, None]]
    with table(settings, columns={"__key": "BYTES", "__header$h": "BYTES"}) as events:
        events.await_rows('id, __key, "__header$h"', expected)
    functions = {"k": "__key", "h": '"__header$h"', "word": 'fromUtf8("__header$text")'}
    columns = {"k": "BYTES", "h": "BYTES", "word": "STRING"}
    with table(settings, columns=columns, ingestion=transforms(functions)) as events:
        events.await_rows("id, k, h", expected)
        events.await_rows("id, word", [[0, "é"], [1, "é"], [2, None]])


def test_times_inside_avro_records(args):
    kafka, topic, table = setup(args)
    logical = {"at": ("long", "timestamp-millis"), "fine": ("long", "timestamp-micros"), "day": ("int", "date")}
    logical["clock"] = ("long", "time-micros")
    types = {name: {"type": kind, "logicalType": meaning} for name, (kind, meaning) in logical.items()}
    price = {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}
    schema = record("Event", id="long", before=["null", record("Value", **types, price=price)], after=["null", "Value"])
    millis = 1_700_000_000_123
    after = {"at": millis, "fine": millis * 1000 + 456, "day": datetime.date(2024, 1, 31), "clock": 61_500_000}
    after["price"] = decimal.Decimal("1.25")
    kafka.produce(topic, [avro(schema, {"id": n, "before": None, "after": row}) for n, row in enumerate([after, None])])
    settings = decoder("avro.SimpleAvro", {"schema": json.dumps(schema)})
    cases = [
        ("LONG", "jsonPathLong(after, '$.at', 0)", millis, 0),
        ("LONG", "jsonPathLong(after, '$.fine', 0)", millis, 0),
        ("STRING", "jsonPathString(after, '$.at', '')", str(millis), ""),
        ("INT", "jsonPathLong(after, '$.day', 0) + 1", 19_754, 1),
        ("STRING", "jsonPathString(after, '$.day', '')", "2024-01-31", ""),
        ("DOUBLE", "jsonPathDouble(after, '$.clock', 0)", 61_500, 0),
        ("STRING", "jsonPathString(after, '$.clock', '')", "00:01:01.500", ""),
        ("DOUBLE", "jsonPathDouble(after, '$.price', 0)", 1.25, 0),
    ]
    columns = {f"c{n}": case[0] for n, case in enumerate(cases)}
    ingestion = transforms({f"c{n}": case[1] for n, case in enumerate(cases)})
    expected = [[n, *(case[2 + n] for case in cases)] for n in range(2)]
    with table(settings, columns=columns, ingestion=ingestion) as events:
        events.await_rows(f"id, {', '.join(columns)}", expected)
    with table(settings, columns={**columns, "after": "JSON"}, ingestion=ingestion) as events:
        events.await_rows(f"id, {', '.join(columns)}", expected)
        events.await_rows("id, jsonPathLong(\"after\", '$.at', 0)", [[0, millis], [1, 0]])

    flattened = {"after.day": "INT", "after.clock": "LONG"}
    seconds = {"name": "after.at", "dataType": "LONG", "format": "EPOCH|SECONDS", "granularity": "1:SECONDS"}
    with table(
        settings,
        columns={**columns, **flattened},
        ingestion={**ingestion, "complexTypeConfig": {}},
        schema={"dateTimeFieldSpecs": [seconds]},
    ) as events:
        events.await_rows(f"id, {', '.join(columns)}", expected)
        events.await_rows('"after.day", "after.clock", "after.at"', [[19_753, 61_500, millis // 1000]], "WHERE id = 0")


def test_results_of_transforms_are_converted(args):
    columns = {"n": "INT", "flag": "BOOLEAN", "tags": "STRING[]", "first": "LONG", "items": "STRING[]"}
    functions = {"n": "a", "flag": "b", "tags": "c", "first": "d", "items": "jsonPathArray(e, '$.x')"}
    rows = [
        {"id": 0, "a": 2**32 + 5, "b": "yes", "c": "one", "d": [7], "e": {"x": ["a", None]}},
        {"id": 1, "a": 1, "b": True, "c": ["a", None], "d": [None]},
        {"id": 2},
        {"id": 3, "d": [1, 2]},
    ]
    with Table(shared_node(args.gamay), HTTP, columns, transforms(functions)) as table:
        post(table, rows, "rows")
        expected = [[0, 5, False, ["one"], 7, ["a"]], [1, 1, True, ["a"], None, None], [2, *[None] * 5]]
        table.await_rows('id, n, flag, tags, "first", items', expected)
        table.await_dead_letters({3: "2 values"})


def test_a_high_share_of_dead_letters_is_degraded(args):
    node = shared_node(args.gamay)

    def problems(table):
        status = subprocess.check_output([args.gamay, "status", "--broker", node.broker], text=True)
        return [line for line in status.splitlines() if line.startswith("degraded") and table.name in line]

    with Table(node, HTTP) as table:
        post(table, [*ids(99), {"id": "x"}], "few")
        table.await_offset(100)
        assert problems(table) == []
        post(table, [{"id": "x"}] * 100, "many")
        table.await_offset(200)
        [problem] = problems(table)
        assert "50% of the messages" in problem, problem
        gauge = rf"gamay_realtime_rejected_ratio\S*{table.name}\S* (\S+)"
        assert re.findall(gauge, Node.text("GET", node.controller + "/metrics")) == ["0.505"]
        post(table, ids(100, 2100), "good")
        eventually(lambda: problems(table), [])


def test_follow_does_not_truncate_values_to_a_guessed_type(args, tmp_path):
    path = tmp_path / "config.json"
    for options in [], ["--table-config", path]:
        table = Table(shared_node(args.gamay), HTTP)
        config = {"tableName": table.name, "tableType": "REALTIME", "tableIndexConfig": {"streamConfigs": HTTP}}
        path.write_text(json.dumps(config))
        command = [args.gamay, "ingest", "-", "--follow", "--table", table.name, "--controller", table.node.controller]
        for line, more in (b'{"id": 1}', options), (b'{"id": 2.5}', []):
            subprocess.run(command + more, input=line, capture_output=True, check=True, timeout=60)
        table.await_dead_letters({1: "fraction"})
        table.call("DELETE", "?retention=0d")


def test_aggregation_configs_merge_rows_at_the_commit(args):
    functions = {"total": "SUM(v)", "exact": "SUM(v)", "half": "SUM(v / 2.0)", "low": "MIN(v)", "high": "MAX(v)"}
    functions["n"] = "COUNT(*)"
    columns = {"city": "STRING", "tags": "STRING[]", "total": "LONG", "exact": "BIG_DECIMAL", "half": "DOUBLE"}
    columns |= {"low": "INT", "high": "FLOAT", "n": "LONG"}
    ingestion = {"aggregationConfigs": [{"columnName": c, "aggregationFunction": f} for c, f in functions.items()]}
    rows = [
        {"id": n % 2, "city": ["a", "b", None][n % 3], "tags": ["x"] * (1 + n % 5 // 4), "v": n if n % 7 else None}
        for n in range(70_000)
    ]
    totals = 'id, city, arrayLength(tags), sum(total), sum("exact"), sum(half), min(low), max(high), sum(n)'
    grouped = "GROUP BY 1, 2, 3 ORDER BY 1, 2, 3 LIMIT 100"
    config = {"tableIndexConfig": {"sortedColumn": ["city"]}}
    with Table(shared_node(args.gamay), HTTP, columns, ingestion, config=config) as table:
        assert table.created["unusedSettings"] == [], table.created
        post(table, rows, "first")
        table.await_rows("count(*), sum(total)", [[70_000, sum(row["v"] or 0 for row in rows)]], "")
        before = table.query(f"SELECT {totals} FROM {table.name} {grouped}")
        assert len(before) == 12, before
        table.stream("commit")
        table.await_rows("count(*)", [[12]], "")
        table.await_rows(totals, before, grouped)
        post(table, rows[:2], "second")
        table.await_rows("count(*), sum(n)", [[14, 70_002]], "")
        command = [args.gamay, "sql", f"DELETE FROM {table.name} WHERE id = 0", "--broker", table.node.broker]
        subprocess.run(command, capture_output=True, check=True, timeout=120)
        table.await_rows("count(*), sum(n)", [[7, 35_001]], "")
