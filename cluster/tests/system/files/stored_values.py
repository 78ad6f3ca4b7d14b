"""Loads, streams and reloads store the value that the input means, or refuse the row."""

import datetime
import decimal
import json

import fastavro
import pyarrow.parquet
import pytest
from harness import call

from system.files.file_loads import parquet
from system.files.loading import Loader
from system.streams.stream_tables import Table, shared_node

HTTP = {"streamType": "http"}
REJECT = ("--on-error", "reject=rejects")
COMPACT_DATE = "1:DAYS:SIMPLE_DATE_FORMAT:yyyyMMdd"
PAIR = "ARRAY[id, n]"
MAY_FIRST = datetime.datetime(2024, 5, 1, tzinfo=datetime.UTC)
SECONDS = int(MAY_FIRST.timestamp())


@pytest.fixture
def t(args, tmp_path):
    loader = Loader(args.gamay, shared_node(args.gamay), tmp_path)
    yield loader
    call("DELETE", f"{loader.node.controller}/tables/{loader.table}?retention=0d")


def declare(t, columns=None, schema=None, config=None, **ingestion):
    table = Table(t.node, HTTP, columns, schema=schema, config=config)
    table.config |= {"tableType": "OFFLINE", "ingestionConfig": ingestion}
    status, answer = table.create()
    assert status == 200, answer
    t.table = table.name
    return table


def transforms(**functions):
    return {"transformConfigs": [{"columnName": name, "transformFunction": text} for name, text in functions.items()]}


def time_column(kind, stored, **more):
    return {"dateTimeFieldSpecs": [{"name": "ts", "dataType": kind, "format": stored, "granularity": "1:DAYS", **more}]}


def lines(*rows):
    return "".join(json.dumps(row) + "\n" for row in rows).encode()


def add_derived_list(t, table):
    table.schema["dimensionFieldSpecs"].append({"name": "pair", "dataType": "LONG", "singleValueField": False})
    assert call("PUT", f"{t.node.controller}/schemas/{table.name}", table.schema)[0] == 200
    table.config["ingestionConfig"] |= transforms(pair=PAIR)
    assert table.call("PUT", "", table.config)[0] == 200
    t.run("reload", table.name)


def test_null_in_a_transformed_list(t):
    declare(t, {"n": "LONG", "pair": "LONG[]"}, **transforms(pair=PAIR))
    t.load("id,n\n1,5\n2,\n", ok=False, says=["line 3", "NULL inside a list"])
    t.load("id,n,pair\n1,5,\n2,,7\n")
    t.expect([[1, [1, 5]], [2, [7]]], "id, pair")


def test_null_in_a_list_that_a_reload_computes(t):
    table = declare(t, {"n": "LONG"}, continueOnError=True)
    t.load("id,n\n1,5\n2,\n")
    add_derived_list(t, table)
    table.await_rows("id, pair", [[1, [1, 5]], [2, None]])


def test_a_reload_drops_nulls_from_lists_like_its_stream(t):
    with Table(t.node, HTTP, {"n": "LONG"}) as table:
        table.call("POST", "/rows", lines({"id": 1}))
        table.await_ids([1])
        table.stream("commit")
        add_derived_list(t, table)
        table.await_rows("id, pair", [[1, [1]]])


def test_own_value_beside_a_failing_transform(t):
    ingestion = transforms(n="fromDateTime(raw, 'yyyy-MM-dd')")
    rows = lines({"id": 1, "raw": "unknown", "n": 7}, {"id": 2, "raw": "2024-05-01"}, {"id": 3, "raw": "unknown"})
    expected = [[1, 7], [2, SECONDS * 1000]]
    declare(t, {"n": "LONG"}, **ingestion)
    t.load(rows, *REJECT, name="input.jsonl")
    t.expect(expected)
    with Table(t.node, HTTP, {"n": "LONG"}, ingestion) as table:
        table.call("POST", "/rows", rows)
        table.await_rows("id, n", expected)


def test_own_value_beside_a_field_of_the_wrong_type(t):
    with Table(t.node, HTTP, {"n": "LONG", "m": "LONG"}, transforms(n="arrayLength(a)", m="b + 1")) as table:
        rows = [{"id": 1, "a": True, "b": 1, "n": 7}, {"id": 2, "a": [4, 5], "b": 2}, {"id": 3, "a": True, "b": 3}]
        table.call("POST", "/rows", lines(*rows))
        table.await_offset(3)
        assert table.system("dead_letters", "message_offset") == [[2]], table.system("dead_letters", "reason")
        table.await_rows("id, n, m", [[1, 7, 2], [2, 2, 3]])


@pytest.mark.parametrize("kind", ["TIMESTAMP", "LONG", "STRING"])
def test_digits_that_fail_the_time_pattern(t, kind):
    schema = time_column(kind, "1:MILLISECONDS:EPOCH", inputFormat=COMPACT_DATE)
    declare(t, schema=schema)
    t.load("id,ts\n1,20240501\n2,20241301\n", ok=False, says=["line 3", "20241301", COMPACT_DATE])
    t.ingest(parquet(t, id=[1], ts=[20240230]), ok=False, says=["row 1", COMPACT_DATE])
    t.load(f"id,ts\n1,20240501\n2,2024-05-01\n3,{'' if kind == 'STRING' else 'NA'}\n")
    t.expect([[1, SECONDS * 1000], [2, SECONDS * 1000], [3, None]], "id, CAST(ts AS BIGINT)")
    with Table(t.node, HTTP, schema=schema, ingestion={"continueOnError": True}) as table:
        table.call("POST", "/rows", lines({"id": 1, "ts": 20240501}, {"id": 2, "ts": 20241301}))
        table.await_rows("id, CAST(ts AS BIGINT)", [[1, SECONDS * 1000], [2, None]])


def test_a_date_keeps_its_day_in_a_zoned_column(t):
    stored = f"{COMPACT_DATE} tz(America/Los_Angeles)"
    declare(t, schema=time_column("INT", stored, inputFormat="1:DAYS:SIMPLE_DATE_FORMAT:MM/dd/yyyy"))
    t.ingest(parquet(t, id=[1], ts=[MAY_FIRST.date()]))
    t.load("id,ts\n2,05/01/2024\n3,2024-05-01\n4,2024-05-01T00:00:00Z\n")
    t.ingest(parquet(t, id=[5], ts=[MAY_FIRST]))
    t.expect([[1, 20240501], [2, 20240501], [3, 20240501], [4, 20240430], [5, 20240430]])


def test_times_in_an_avro_union(t):
    declare(t, schema=time_column("LONG", "1:SECONDS:EPOCH", inputFormat=COMPACT_DATE))
    union = ["null", "string", "int", {"type": "long", "logicalType": "timestamp-millis"}]
    schema = {"type": "record", "name": "r", "fields": [{"name": "id", "type": "int"}, {"name": "ts", "type": union}]}
    values = [None, "20240501", 20240501, MAY_FIRST, 20241301]
    with open(t.folder / "input.avro", "wb") as file:
        fastavro.writer(file, schema, [{"id": id, "ts": ts} for id, ts in enumerate(values)])
    t.ingest("input.avro", *REJECT)
    t.expect([[0, None], [1, SECONDS], [2, SECONDS], [3, SECONDS]])


@pytest.mark.parametrize("ingestion", [{}, {"complexTypeConfig": {}}], ids=["plain", "flattened"])
def test_large_floats_keep_their_digits_as_integers(t, ingestion):
    declare(t, {"f": "INT", "list": "LONG[]", "s.d": "LONG"}, **ingestion)
    doubles = [-(2.0**63), -(2.0**60), 3.0, 2.0**53 + 2, 1e18, 2.0**63 - 1024]
    floats = pyarrow.array([2.0**30] * len(doubles), pyarrow.float32())
    t.ingest(parquet(t, id=doubles, f=floats, list=[[d] for d in doubles], s=[{"d": d} for d in doubles]))
    t.expect([[int(d), 2**30, [int(d)], int(d)] for d in doubles], 'id, f, list, "s.d"')
    t.ingest(parquet(t, id=[2.0**63]), ok=False, says=["row 1"])


def test_the_pinot_dialect_truncates_decimals_exactly(t):
    declare(t, config={"metadata": {"customConfigs": {"dialect": "pinot"}}})
    values = [decimal.Decimal("-0.5"), decimal.Decimal("9007199254740993.5")]
    t.ingest(parquet(t, id=values))
    t.expect([[int(value)] for value in values])


def test_bytes_are_not_read_as_their_hexadecimal_digits(t):
    kinds = {"n": "LONG", "d": "DOUBLE", "b": "BIG_DECIMAL", "j": "JSON", "ts": "TIMESTAMP"}
    declare(t, kinds)
    for name in kinds:
        t.ingest(parquet(t, **{name: [b"12"]}), ok=False, says=[f"'{name}'", "binary"])


def test_null_fits_any_max_length(t):
    field = {"name": "code", "dataType": "STRING", "maxLength": 2, "maxLengthExceedStrategy": "ERROR"}
    declare(t, schema={"dimensionFieldSpecs": [field]})
    t.load(lines({"code": "NO"}, {"code": None}), name="input.jsonl")
    t.expect([["NO"], [None]])


@pytest.mark.parametrize("indent", [0, 2])
def test_objects_inside_a_malformed_record_are_not_rows(t, indent):
    declare(t, {"items": "JSON"})
    records = [json.dumps({"id": id, "items": [{"id": 8}, {"id": 9}]}, indent=indent) for id in (1, 2, 3)]
    records[1] = records[1].replace("2", "two")
    t.load("\n".join(records), *REJECT, name="input.json")
    t.expect([[1], [3]], "id")
    assert (t.folder / "rejects").read_text().strip() == records[1]


def test_a_truncated_record_spares_the_next(t):
    declare(t)
    t.load('{"id": 1\n{"id": 2}\n{"id":\n{"id": 4}\n{"id": 5}\n{"id": 6,\n{"id": 7}\n{', *REJECT, name="input.json")
    t.expect([[2], [4], [5], [7]])


def test_a_record_with_a_list_that_the_table_lacks(t):
    declare(t, {"name": "STRING", "total": "LONG"})
    for total, items in enumerate([[], [{"name": "bolt"}]]):
        record = {"name": "order", "total": total, "items": items}
        t.load(lines(record), "--ignore-unknown-columns", name="input.json")
    t.expect([[0, "order"], [1, "order"]], "total, name")


def test_a_page_that_shares_columns_with_the_table(t):
    declare(t, {"status": "STRING", "total": "LONG"})
    t.file(lines({"status": "ok", "total": 1, "results": [{"id": 1}]}), "in/1.json")
    t.file(lines({"status": "ok", "total": 1, "results": []}), "in/2.json")
    t.ingest("in", "--ignore-unknown-columns", ok=False, says=["1.json", "one row or a page"])
    t.ingest("in", ok=False, says=["2.json", "one row or a page"])
    t.ingest("in/1.json")
    t.expect([[1, None]], "id, status")


def test_a_page_whose_records_add_a_column(t):
    declare(t, {"name": "STRING", "total": "LONG"})
    t.load(lines({"name": "page", "total": 2, "items": [{"id": 1}, {"id": 2}]}), name="input.json")
    t.expect([[1], [2]], "id")


def test_a_malformed_line_that_opens_a_list(t):
    declare(t, {"items": "JSON"})
    bad = '{"id": x, "items": ['
    rows = [bad, '{"id": 1}', bad, '{"id": 8},', '{"id": 9}', "]}", bad, '{"id": 9}', "]}", bad, '{\n "id": 2\n}']
    t.load("\n".join(rows), *REJECT, name="input.json")
    t.expect([[1], [2]], "id")


def test_an_unterminated_quote_before_quoted_cells(t):
    declare(t, {"s": "STRING"})
    t.load('id,s\n1,"a\n2,b\n3,"c"\n4,"d\n,"\n', *REJECT)
    t.expect([[2, "b"], [3, "c"], [4, "d\n,"]])


def test_a_given_header_with_a_repeated_name(t):
    declare(t, {"s": "STRING"})
    t.load("1,a,b\n2,c,d\n", "--header", "id,s,s", ok=False, says=["'s'", "twice"])


def test_an_escaped_null_marker_is_text(t):
    declare(t, {"s": "STRING"})
    t.load("id,s\n1,\\N\n2,\\\\N\n", "--escape", "\\", "--null-token", "\\N")
    t.expect([[1, None], [2, "\\N"]])


def test_a_byte_order_mark_overrides_the_given_encoding(t):
    declare(t, {"s": "STRING"})
    for id, encoding in enumerate(["cp1252", "utf-8-sig", "utf-16"]):
        t.load(f"café,{id}\n".encode(encoding), "--header", "s,id", "--encoding", "windows-1252")
    t.expect([[id, "café"] for id in range(3)])


@pytest.mark.parametrize("kind", ["TIMESTAMP", "LONG"])
@pytest.mark.parametrize("pattern", ["yyyyMMdd", "MM/dd/yyyy"])
def test_epoch_numbers_beside_a_time_pattern(t, kind, pattern):
    schema = time_column(kind, "1:MILLISECONDS:EPOCH", inputFormat=f"1:DAYS:SIMPLE_DATE_FORMAT:{pattern}")
    expected = [[id, ts] for id, ts in enumerate([SECONDS * 1000, SECONDS * 1000 + 101, 0, -SECONDS * 1000])]
    rows = lines(*({"id": id, "ts": ts} for id, ts in expected))
    declare(t, schema=schema)
    t.load(rows, name="input.jsonl")
    t.expect(expected, "id, CAST(ts AS BIGINT)")
    with Table(t.node, HTTP, schema=schema) as table:
        table.call("POST", "/rows", rows + lines({"id": 4, "ts": {"long": SECONDS * 1000}}))
        table.await_rows("id, CAST(ts AS BIGINT)", [*expected, [4, SECONDS * 1000]])


def test_times_in_the_stored_pattern(t):
    declare(t, schema=time_column("INT", COMPACT_DATE, inputFormat="1:DAYS:SIMPLE_DATE_FORMAT:MM/dd/yyyy"))
    t.load("id,ts\n1,05/01/2024\n2,20240502\n3,20241301\n", *REJECT)
    t.expect([[1, 20240501], [2, 20240502]])


def test_a_mistyped_date_in_the_range_of_epoch_seconds(t):
    declare(t, schema=time_column("LONG", "1:SECONDS:EPOCH", inputFormat=f"{COMPACT_DATE}HH"))
    t.load("id,ts\n1,2024130100\n", ok=False, says=["does not match"])


def test_many_unterminated_quotes_in_a_row(t):
    declare(t, {"a": "STRING", "b": "STRING"})
    t.load("id,a,b\n" + '1,"a","b\n' * 30_000 + '2,"c","d"\n3,"e","f\n4,"g","h\n', *REJECT)
    t.expect([[2, "c", "d"]], "id, a, b")


def test_a_parquet_page_with_a_wrong_checksum(t):
    declare(t, {"s": "STRING"})
    path, options = t.folder / "input.parquet", {"compression": "none", "write_statistics": False}
    pyarrow.parquet.write_table(pyarrow.table({"s": ["intact"]}), path, write_page_checksum=True, **options)
    t.ingest(path)
    t.load(path.read_bytes().replace(b"intact", b"broken"), name="damaged.parquet", ok=False, says=["checksum"])


def test_a_json_record_without_its_partition_key(t):
    declare(t, {"n": "LONG"})
    t.file(lines({"id": 1}, {"id": 2, "n": 5}, {"id": 3, "n": None}), "in/n=7/a.jsonl")
    t.ingest("in")
    t.expect([[1, 7], [2, 5], [3, None]], "id, n")


@pytest.mark.parametrize("ingestion", [{}, {"complexTypeConfig": {}}], ids=["plain", "flattened"])
def test_an_empty_partition_value(t, ingestion):
    declare(t, {"s": "STRING", "n": "LONG"}, **ingestion)
    t.file(lines({"id": 1}), "in/s=/n=/a.jsonl")
    t.file(lines({"id": 2}, {"id": 3, "s": "x", "n": 5}, {"id": 4, "s": None}), "in/s=/n=/b.jsonl")
    t.ingest("in")
    t.expect([[1, "", None], [2, "", None], [3, "x", 5], [4, None, None]], "id, s, n")


def test_a_flattened_float_keeps_its_digits(t):
    declare(t, {"s.n": "INT", "s.f": "FLOAT"}, complexTypeConfig={})
    floats = pyarrow.array([2.0**30], pyarrow.float32())
    t.ingest(parquet(t, s=pyarrow.StructArray.from_arrays([floats, floats], ["n", "f"])))
    t.expect([[2**30, 2**30]], '"s.n", CAST("s.f" AS BIGINT)')


def test_avro_defaults_of_records_and_nested_fields(t):
    def record(name, *fields):
        return {"type": "record", "name": name, "fields": list(fields)}

    id, x, y = {"name": "id", "type": "int"}, {"name": "x", "type": "int"}, {"name": "y", "type": "int", "default": 5}
    old = record("r", id, {"name": "a", "type": ["null", record("A", x)]})
    new = record(
        "r",
        id,
        {"name": "a", "type": ["null", record("A", x, y)]},
        {"name": "b", "type": "A", "default": {"x": 6}},
        {"name": "c", "type": ["null", "A"], "default": None},
    )
    files = [(old, [{"id": 1, "a": {"x": 1}}, {"id": 2}]), (new, [{"id": 3, "b": {"x": 8, "y": 9}}])]
    for number, (schema, rows) in enumerate(files):
        with open(t.file(b"", f"in/{number}.avro"), "wb") as file:
            fastavro.writer(file, schema, rows)
    declare(t, {f"{outer}.{inner}": "INT" for outer in "abc" for inner in "xy"})
    t.ingest("in")
    t.expect([[1, 5, 6, 5, None], [2, None, 6, 5, None], [3, None, 8, 9, None]], 'id, "a.y", "b.x", "b.y", "c.y"')
