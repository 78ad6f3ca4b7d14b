"""Bytes never reach a numeric column as their hexadecimal digits."""

import decimal
import json

import fastavro
import pyarrow.parquet
import pytest

from system.files.loading import Loader
from system.streams.changed_rows import field
from system.streams.stream_decoding import FakeRegistry, avro, framed, record, transforms
from system.streams.stream_scenarios import setup
from system.streams.stream_tables import Table, shared_node

# Pinot's layout of a decimal. It is not UTF-8, and all its hexadecimal digits are decimal ones.
VALUE = bytes.fromhex("00020199")
HEX, DECIMAL = VALUE.hex(), str(decimal.Decimal(0x199).scaleb(-2))
SUB = {"b": VALUE, "d": VALUE, "key": b"\x10", "text": "12"}
ROW = {"id": 1, "b": VALUE, "d": VALUE, "raw": VALUE, "sub": SUB, "items": [SUB], "many": [VALUE], "m": {"k": VALUE}}
PROTO = """syntax = "proto3";
message E {
  int64 id = 1; bytes b = 2; bytes d = 3; bytes raw = 4; Sub sub = 5; repeated Sub items = 6; repeated bytes many = 7;
  map<string, bytes> m = 8;
}
message Sub { bytes b = 1; bytes d = 2; bytes key = 3; string text = 4; }"""

# Each case is a column's type, its transform, and its value. With continueOnError, a refused value is NULL.
NESTED = [
    ("LONG", "jsonPathLong(sub, '$.b')", None),
    ("LONG", "jsonPathLong(sub, '$.b', -1)", -1),
    ("DOUBLE", "jsonPathDouble(sub, '$.b') + 1", None),
    ("INT", "jsonExtractScalar(sub, '$.b', 'INT')", None),
    ("LONG", "jsonPathString(sub, '$.b')", None),
    ("LONG", "CAST(jsonPathString(jsonFormat(sub), '$.b') AS LONG)", None),
    ("LONG", "coalesce(jsonPathString(sub, '$.b'), '0')", None),
    ("LONG", "CASE WHEN id = 1 THEN mapItem(sub, 'b') END", None),
    ("LONG[]", "jsonPathArray(items, '$[*].b')", None),
    ("LONG[]", """jsonPathArray(items, '$[?(@.key == "10")].b')""", None),
    ("LONG[]", """jsonPathArray(items, '$[?(@.key == "10")].text')""", [12]),
    ("LONG[]", """jsonPathArray(items, '$[?(@.key == "10")].key')""", None),
    ("LONG[]", "jsonPathArray(items, '$[?(@.key =~ /1./)].text')", [12]),
    ("LONG[]", "jsonPathArray(items, '$[?(@.key == 10)].text')", [12]),
    ("LONG[]", "jsonPathArray(items, '$[?(@.key size 2)].text')", [12]),
    ("LONG[]", """jsonPathArray(items, '$[?(@.b <= "00020199")].text')""", [12]),
    ("LONG[]", "jsonPathArray(items, '$[?($[*].key contains 10)].text')", [12]),
    ("LONG[]", "jsonExtractIndex(items, '$[*].text', 'LONG_ARRAY', '[]', '\"$[*].key\" = ''10''')", [12]),
    ("LONG", "jsonPathLong(sub, '$.text')", 12),
    ("LONG", f"CASE WHEN jsonPathString(sub, '$.b') = '{HEX}' THEN '1' END", 1),
    ("LONG", "length(jsonPathString(sub, '$.b'))", len(HEX)),
    ("LONG", "hexDecimalToLong(jsonPathString(sub, '$.b'))", int(HEX, 16)),
    ("STRING", "jsonPathString(sub, '$.d')", HEX),
    ("BYTES", "jsonPathString(sub, '$.b')", HEX),
    ("BIG_DECIMAL", "bytesToBigDecimal(hexToBytes(jsonPathString(sub, '$.b')))", DECIMAL),
]
STREAM_ONLY = [
    ("LONG", "raw", None),
    ("BOOLEAN", "raw", None),
    ("LONG[]", "many", None),
    ("BIG_DECIMAL", "raw", DECIMAL),
    ("BIG_DECIMAL", "jsonPathString(sub, '$.b')", DECIMAL),
]
LONG_MAP = {
    "name": "m",
    "dataType": "MAP",
    "childFieldSpecs": {"key": {"name": "key", "dataType": "STRING"}, "value": {"name": "value", "dataType": "LONG"}},
}


def avro_schema(**more):
    sub = record("Sub", b="bytes", d="bytes", key="bytes", text="string", **more)
    lists = {"items": {"type": "array", "items": "Sub"}, "many": {"type": "array", "items": "bytes"}}
    return record(
        "E", id="long", b="bytes", d="bytes", raw="bytes", sub=sub, **lists, m={"type": "map", "values": "bytes"}
    )


@pytest.fixture(params=["protobuf", "avro", "recursive avro"])
def stream(args, request):
    """Makes tables on a topic whose one message is ROW."""
    kafka, topic, table = setup(args)
    with FakeRegistry() as registry:
        if request.param == "protobuf":
            registry.register(1, PROTO, "PROTOBUF")
            sub = field(1, VALUE) + field(2, VALUE) + field(3, SUB["key"]) + field(4, b"12")
            values = [VALUE, VALUE, VALUE, sub, sub, VALUE, field(1, b"k") + field(2, VALUE)]
            body = b"\0\x08\x01" + b"".join(field(number, value) for number, value in enumerate(values, 2))
        else:
            schema = avro_schema() if request.param == "avro" else avro_schema(next=["null", "Sub"])
            registry.register(1, json.dumps(schema), "AVRO")
            body = avro(schema, ROW)
        kafka.produce(topic, [framed(1, body)])
        yield lambda **options: table(registry.settings, **options)


def table_options(cases, flattens):
    """Returns the options of a table, and the value of each column."""
    columns = {f"c{n}": case for n, case in enumerate(cases)} | {"b": ("LONG", None, None)}
    ingestion = transforms({name: text for name, (_, text, _) in columns.items() if text}) | {"continueOnError": True}
    if flattens:
        ingestion["complexTypeConfig"] = {"fieldsToUnnest": ["items"]}
        columns |= {"sub.b": ("DOUBLE", None, None), "sub.key": ("STRING", None, "10"), "sub.text": ("INT", None, 12)}
        columns |= {"items.b": ("TIMESTAMP", None, None), "items.d": ("BYTES", None, HEX)}
    types = {name: kind for name, (kind, _, _) in columns.items()}
    options = {"columns": types, "ingestion": ingestion, "schema": {"complexFieldSpecs": [LONG_MAP]}}
    return options, {name: value for name, (_, _, value) in columns.items()} | {"m": None}


def assert_row(table, expected):
    names = ", ".join(f'"{name}"' for name in expected)
    rows = table.query(f"SELECT {names} FROM {table.name}")
    assert rows == [list(expected.values())], (rows, expected, table.system("dead_letters", "reason"))


@pytest.mark.parametrize("flattens", [False, True])
def test_transformed_and_flattened_messages(stream, flattens):
    options, expected = table_options(NESTED + STREAM_ONLY, flattens)
    if flattens:
        options["columns"]["sub.d"], expected["sub.d"] = "BIG_DECIMAL", DECIMAL
    with stream(**options) as events:
        events.await_offset(1)
        assert_row(events, expected)


def test_columns_of_the_same_name(stream):
    columns = {"b": "BYTES", "d": "BIG_DECIMAL", "raw": "STRING", "m": "STRING"}
    with stream(columns=columns) as events, stream(columns={"b": "LONG"}) as numbers:
        events.await_rows("b, d, raw, m", [[HEX, DECIMAL, HEX, f'{{"k":"{HEX}"}}']])
        numbers.await_offset(1)
        reasons = numbers.system("dead_letters", "reason")
        assert len(reasons) == 1 and "not a LONG" in reasons[0][0] and reasons[0][0].isascii(), reasons


def test_a_cast_of_bytes_to_a_number_makes_a_dead_letter(stream):
    with stream(columns={"c": "LONG"}, ingestion=transforms({"c": "CAST(raw AS LONG) + 1"})) as events:
        events.await_offset(1)
        [[reason]] = events.system("dead_letters", "reason")
        assert "bytes" in reason.lower() and "LONG" in reason and reason.isascii(), reason
        assert events.query(f"SELECT count(*) FROM {events.name}") == [[0]]


def test_a_long_list_of_bytes_does_not_stall_the_partition(args):
    kafka, topic, table = setup(args)
    values = [b"\0\0\x01" + n.to_bytes(3, "big") for n in range(100_000)]
    with FakeRegistry() as registry:
        registry.register(1, PROTO, "PROTOBUF")
        kafka.produce(topic, [framed(1, b"\0" + b"".join(field(7, value) for value in values))])
        with table(registry.settings, columns={"c": "BIG_DECIMAL[]"}, ingestion=transforms({"c": "many"})) as events:
            events.await_rows("arrayLength(c)", [[len(values)]])


@pytest.mark.parametrize("flattens", [False, True])
@pytest.mark.parametrize("name", ["input.avro", "input.parquet"])
def test_files(args, tmp_path, name, flattens):
    with open(tmp_path / "input.avro", "wb") as out:
        fastavro.writer(out, avro_schema(), [ROW])
    pyarrow.parquet.write_table(pyarrow.Table.from_pylist([ROW]), tmp_path / "input.parquet")
    options, expected = table_options(NESTED, flattens)
    config = {"tableType": "OFFLINE", "ingestionConfig": options.pop("ingestion")}
    loader = Loader(args.gamay, shared_node(args.gamay), tmp_path)
    with Table(loader.node, {}, config=config, **options) as table:
        loader.table = table.name
        loader.ingest(name)
        assert_row(table, expected)
