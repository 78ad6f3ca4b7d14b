"""Dates, microseconds, codes, delimiters and wrapped records follow the same rules in every format."""

import datetime
import io
import json

import adbc_driver_flightsql.dbapi
import psycopg
import pyarrow.orc
import pyarrow.parquet
from harness import Node, call

from system.files.loading import Loader, checks_of, run_checks
from system.query.postgres_server import port_url

DELIMITERS = ",;|\t"
DAYS = [datetime.date(2024, 2, 28), datetime.date(2024, 3, 31)]
CUT = "digits below the millisecond"


def text_files(rows):
    """The same rows with each delimiter, and as JSON."""
    for delimiter in DELIMITERS:
        yield "input.csv", "".join(delimiter.join(map(str, row)) + "\n" for row in [rows[0], *map(dict.values, rows)])
    yield "input.json", json.dumps(rows, default=str)
    yield "input.jsonl", "\n".join(json.dumps(row, default=str) for row in rows)


def typed_files(rows):
    for name, write in (("input.parquet", pyarrow.parquet.write_table), ("input.orc", pyarrow.orc.write_table)):
        out = io.BytesIO()
        write(pyarrow.Table.from_pylist(rows), out)
        yield name, out.getvalue()


def check_microseconds_are_timestamps(t):
    rows = [{"id": 1, "at": datetime.datetime.fromisoformat("2024-05-01 08:00:00.123456")}]
    for name, content in [*text_files(rows), *typed_files(rows)]:
        t.new_table().load(content, name=name, says=[CUT])
        t.expect([["2024-05-01 08:00:00.123", "2024-05-01 00:00:00.0"]], "at, date_trunc('day', at)")
    t.new_table().load("id,at\n1,2024-05-01 08:00:00.123456\n", "--keep-text")
    t.expect([["2024-05-01 08:00:00.123456"]], "at")


def check_offsets_are_compared_as_instants(t):
    rows = [{"id": 1, "at": "2024-05-01 08:00:00.5+02"}, {"id": 2, "at": "2024-05-01 07:00:00.000001+00:00"}]
    for name, content in text_files(rows):
        t.new_table().load(content, name=name, says=[CUT])
        t.expect([["2024-05-01 06:00:00.5", "2024-05-01 07:00:00.0"]], "min(at), max(at)")
    assert CUT not in t.new_table().load("id,at\n1,2024-05-01 08:00:00.123000\n")


def check_dates_count_days(t):
    rows = [{"id": id, "day": day} for id, day in enumerate(DAYS)]
    for name, content in [*text_files(rows), *typed_files(rows), ("input.csv", "id;day\n0;28.02.2024\n1;31.03.2024\n")]:
        t.new_table().load(content, name=name)
        t.expect([["2024-03-04 00:00:00.0", 32]], "min(day + 5), max(day) - min(day)")


def check_a_date_column_takes_no_time_of_day(t):
    t.load("id,day\n1,2024-02-28\n")
    t.load("id,day\n2,2024-02-29 10:00:00\n", ok=False, says=["time of day", "logicalType"])
    schema = call("GET", f"{t.node.controller}/schemas/{t.table}")[1]
    for field in schema["dimensionFieldSpecs"] + schema.get("dateTimeFieldSpecs", []):
        field.pop("logicalType", None)
    assert call("PUT", f"{t.node.controller}/schemas/{t.table}", schema)[0] == 200
    t.load("id,day\n2,2024-02-29 10:00:00\n")
    t.expect([["2024-02-28 00:00:00.0"], ["2024-02-29 10:00:00.0"]], "day")


def check_an_extra_cell_is_an_error_with_each_delimiter(t):
    for delimiter in DELIMITERS:
        content = "id,name\n1,Ann\n2,Bob,extra\n3,Eve\n".replace(",", delimiter)
        t.new_table().load(content, ok=False, says=["line 3"])
        t.load(content, "--on-error", "reject=rejects")
        t.expect([[1, "Ann"], [3, "Eve"]])
        for rejects in t.folder.glob("rejects*"):
            rejects.unlink()
    t.new_table().load("id\tlast, first\n1\tLee, Ann\n2\tFox, Bob\tx\n", name="input.tsv", ok=False, says=["line 3"])


def check_quoted_codes_stay_text(t):
    for delimiter in DELIMITERS:
        t.new_table().load('id,code\n1,"1234e56"\n2,"7890e12"\n'.replace(",", delimiter), says=["look like codes"])
        t.expect([[1, "1234e56"], [2, "7890e12"]])
    t.new_table().load('"id","code","size"\n"1","1234e56","1e5"\n')
    t.expect([[1, "1234e56", 1e5]])


def check_wrapped_records(t):
    records = [{"id": 1}, {"id": 2}]
    for wrapper in ({"data": records}, {"total": 2, "results": records, "next": None}, {"response": {"docs": records}}):
        for indent in (None, 2):
            t.new_table().load(json.dumps(wrapper, indent=indent), name="input.json", says=["read the records in"])
            t.expect([[1], [2]])
    t.load('{"data": [{"id": 3}]}', name="input.json")
    t.expect([[1], [2], [3]])
    t.load('{"data": [{"id": 4}], "next": ', name="input.json", ok=False)
    t.expect([[3]], "count(*)")
    many = json.dumps({"data": [{"id": id, "name": "x" * 100} for id in range(200_000)]})
    t.new_table().load(many, name="input.json")
    t.expect([[200_000, 199_999]], "count(*), max(id)")


def check_records_with_a_list_stay_rows(t):
    t.load('{"id": 7, "items": [{"sku": "a"}, {"sku": "b"}]}', name="input.json", says=["fieldsToUnnest"])
    t.expect([[1, 7]], "count(*), max(id)")
    pages = '{"data": [{"id": 1}]}\n{"data": [{"id": 2}, {"id": 3}]}\n'
    t.new_table().load(pages, name="input.json", says=["pages of records"])
    t.expect([[2]], "count(*)")
    t.new_table().load('{"data": [{"id": 1}, {"id": 2}]}', "--keep-all-rows", name="input.json")
    t.load('{"data": [{"id": 3}, {"id": 4}]}', name="input.json")
    t.expect([[2]], "count(*)")


def check_only_a_wrapper_is_opened(t):
    records = [{"n": 1}, {"n": 2}]
    for record in (
        {"data": {"errors": [{"m": "x"}], "users": records}},
        {"order": {"id": 1, "lines": records}},
        {"order_id": 7, "items": records},
    ):
        t.new_table().load(json.dumps(record), name="input.json", says=["the file is one row"])
        t.expect([[1]], "count(*)")
    t.new_table().load(json.dumps({"schema": {"fields": [{"name": "n"}]}, "data": records}), name="input.json")
    t.expect([[1], [2]])
    # The table has the columns of the object, which its elements happen to share.
    t.new_table().load('{"name": "q", "items": [{"name": "d"}]}', name="input.jsonl")
    t.load('{"name": "r", "items": [{"name": "e"}, {"name": "f"}]}', name="input.json")
    t.expect([["q"], ["r"]], "name")


def check_an_empty_page_has_no_rows(t):
    t.file('{"count": 1, "results": [{"n": 1}]}', "pages/1.json")
    empty = t.file('{"count": 1, "next": null, "results": []}', "pages/2.json")
    t.ingest(empty.parent)
    t.expect([[1]])


def check_a_query_names_the_format_of_a_spreadsheet(t):
    t.file(b"PK\x03\x04" + bytes(26) + b"[Content_Types].xml", "book.xlsx")
    said = t.run("sql", "SELECT * FROM 'book.xlsx'", ok=False).stderr
    assert ".xlsx (supported: " in said, said


def test_files_of_each_format(args):
    run_checks(args, checks_of(globals()))


def test_a_stored_date_reaches_each_protocol(args, tmp_path):
    with Node(args.gamay, "start", ["--postgres-port", "0", "--flight-port", "0"]) as node:
        t = Loader(args.gamay, node, tmp_path)
        t.load("id,day\n1,2024-02-28\n")
        sql = f"SELECT day, next FROM (SELECT day, coalesce(day + 2, day) AS next FROM {t.table}) q"
        expected = [(DAYS[0], datetime.date(2024, 3, 1))]
        table = node.query(sql)["resultTable"]
        assert table["dataSchema"]["columnDataTypes"] == ["TIMESTAMP"] * 2
        assert table["rows"] == [["2024-02-28 00:00:00.0", "2024-03-01 00:00:00.0"]]
        for database in ("gamay", "gamay_postgres"):
            with psycopg.connect(port_url(node, database)) as connection:
                assert all(connection.execute(sql, binary=binary).fetchall() == expected for binary in (False, True))
                columns = "SELECT data_type FROM information_schema.columns WHERE column_name = 'day'"
                assert connection.execute(columns).fetchall() == [("date",)]
        address = node.wait_for_output(r"grpc://[0-9.:]+")[0]
        with adbc_driver_flightsql.dbapi.connect(address, autocommit=True) as connection, connection.cursor() as cursor:
            cursor.execute(sql)
            assert cursor.fetchall() == expected
            cursor.execute(f"SELECT ? - day FROM {t.table}", DAYS[1:])
            assert cursor.fetchall() == [(32,)]
            assert connection.adbc_get_table_schema(t.table).field("day").type == pyarrow.date32()
