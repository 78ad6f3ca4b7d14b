"""Later loads into a table, REST uploads, exports, time columns and config files."""

import datetime
import gzip
import json

from system.files.loading import checks_of, run_checks

TIME = ("--time-column", "ts")
SECONDS, TEXT = 1714550400, "2024-05-01 08:00:00.0"
INSTANT = datetime.datetime.fromtimestamp(SECONDS, datetime.UTC)


def parquet(t, **columns):
    import pyarrow.parquet

    pyarrow.parquet.write_table(pyarrow.table(columns), t.folder / "input.parquet")
    return "input.parquet"


def check_times_are_converted_to_the_unit_of_the_column(t):
    t.load(f"id,ts\n1,{SECONDS}\n", *TIME)
    t.ingest(parquet(t, id=[2], ts=[INSTANT]))
    t.load(f"id,ts\n3,{TEXT}\n")
    millis = f"id,ts\n4,{SECONDS}000\n"
    t.load(millis, ok=False, says=["line 2", "unit, seconds", "like milliseconds"])
    t.ingest(parquet(t, id=[4], ts=[SECONDS * 1000]), ok=False, says=["row 1", "like milliseconds"])
    t.load(millis, *TIME, "--time-format", "1:MILLISECONDS:EPOCH")
    t.expect([[n, SECONDS] for n in (1, 2, 3, 4)])
    t.new_table().load("id,ts\n1,20240430\n", *TIME, "--time-format", "1:DAYS:SIMPLE_DATE_FORMAT:yyyyMMdd")
    t.ingest(parquet(t, id=[2], ts=[INSTANT.date()]))
    t.expect([[1, 20240430], [2, 20240501]])


def check_numbers_in_a_timestamp_column(t):
    t.load(f"id,ts\n1,{TEXT}\n", *TIME)
    for value, unit in [(SECONDS, "seconds"), (SECONDS * 10**6, "microseconds"), (20240501, "yyyyMMdd")]:
        t.load(f"id,ts\n2,{value}\n", ok=False, says=["line 2", f"like {unit}", "--allow-any-time"])
    t.load("id,ts\n2,1000\n", "--allow-any-time")
    t.load(f"id,ts\n3,1950-01-01\n4,{SECONDS}000\n")
    t.expect([[1, TEXT], [2, "1970-01-01 00:00:01.0"], [3, "1950-01-01 00:00:00.0"], [4, TEXT]])


def check_leading_zeros_and_missing_columns(t):
    t.load("id,zip\n1,10115\n")
    t.load("id,zip\n2,00123\n", ok=False, says=["line 2", "'zip'", "STRING"])
    t.load('{"id":2,"zip":"00124"}', name="input.json", ok=False, says=["'00124'", "STRING"])
    t.ingest(parquet(t, id=[2], zip=["00125"]), ok=False, says=["'00125'"])
    t.load("id,zip\n2,00123\n", "--drop-leading-zeros")
    t.load("id\n7\n", says=["NULL: 'zip'"])
    t.expect([[1, 10115], [2, 123], [7, None]])


def check_declared_types_and_config_encodings(t):
    for encoding in ("utf-8-sig", "utf-16"):
        t.new_table()
        fields = [
            {"name": name, "dataType": kind} for name, kind in [("zip", "INT"), ("day", "STRING"), ("ts", "TIMESTAMP")]
        ]
        schema = t.file(
            json.dumps({"schemaName": t.table, "dimensionFieldSpecs": fields}).encode(encoding), "schema.json"
        )
        config = {"tableName": t.table, "tableType": "offline", "segmentsConfig": {"replication": "1"}}
        config = t.file(json.dumps(config).encode(encoding), "table.json")
        t.load(
            "zip,day,ts\n00123,01/02/2024,1000\n",
            "--schema",
            schema,
            "--table-config",
            config,
            says=["leading zeros", "1971"],
        )
        t.file("zip,day\n500,2024-01-02\n", "job/a.csv")
        spec = (
            "jobType: SegmentCreationAndTarPush\ninputDirURI: job\nrecordReaderSpec: {dataFormat: csv}\n"
            f"outputDirURI: {t.table}\ntableSpec: {{tableName: {t.table}, schemaURI: schema.json}}\n"
        )
        t.run("ingest", "--job", t.file(spec.encode(encoding), "job.yaml"))
        t.expect([[123, "01/02/2024", "1970-01-01 00:00:01.0"], [500, "2024-01-02", None]])


def check_exports_load_back(t):
    rows = [
        {
            "id": 1,
            "tags": ["a;b", '"c"'],
            "on": [True, False],
            "at": [TEXT],
            "s": " NA ",
            "x": [0.5],
            "j": [{"a": 1}],
            "big": 10**30,
        },
        {"id": 2, "tags": [], "s": ""},
        {"id": 3, "tags": ["[1]"], "s": "=1\n2"},
        {},
    ]
    t.load(json.dumps(rows), name="input.json")
    before = t.rows()
    for name in ("out.csv", "out.json", "out.jsonl", "out.parquet"):
        t.run("sql", f"SELECT * FROM {t.table}", "-o", name)
        t.ingest(name, "--replace")
        t.expect(before)


def check_only_new_files(t):
    t.file("id\n1\n", "in/k=a/1.csv")
    t.file(gzip.compress(b"id\n2\n"), "in/k=a/2.csv.gz")
    t.ingest("in")
    t.file("id\n1\n", "in/k=b/1.csv")
    t.ingest("in", ok=False, says=["--skip-loaded"])
    for _ in range(2):
        t.ingest("in", "--skip-loaded", says=["2.csv.gz"])
        assert sorted(t.rows()) == [[1, "a"], [1, "b"], [2, "a"]]


def check_rest_uploads(t):
    content = "Prices\nid;city;price\n1;Rome;9,5\n"
    schema = t.post(content, "/ingestFromFile/schema")
    assert schema["metricFieldSpecs"][0]["dataType"] == "DOUBLE" and len(schema["notes"]) == 2, schema
    t.load(content, says=[note.partition(": ")[2] for note in schema["notes"]])
    padded = "id,city,price\n2, Oslo ,1\n"
    assert t.post(padded)["notes"] == []
    again = t.post(padded, nullStringValu="x")
    assert again["replaced"] == 1 and "replaced 1 segment" in again["notes"][0], again
    assert "nullStringValu" in again["unusedSettings"][0]["key"], again
    kept = t.post(
        "x\n3; Oslo ;1.200\n",
        ignoreSurroundingSpaces="false",
        skipLines="1",
        header="id,city,price",
        decimalMark="comma",
    )
    assert kept["unusedSettings"] == [], kept
    t.expect([[1, "Rome", 9.5], [2, "Oslo", 1], [3, " Oslo ", 1200]])


def check_text_stays_text_in_a_spreadsheet(t):
    content = "id,=s,n\n1,=1+1,-1\n2,+49 30,-2\n3,-2+3,-3\n4,@home,-99999999999999999999\n"
    escaped = "\ufeffid,'=s,n\n1,'=1+1,-1\n2,'+49 30,-2\n3,'-2+3,-3\n4,'@home,-99999999999999999999\n"
    t.load(content)
    sql = ("sql", f"SELECT * FROM {t.table} ORDER BY id")
    for options, expected in [((), content), (("--spreadsheet",), escaped)]:
        printed, saved = t.run(*sql, "--csv", *options), t.run(*sql, "-o", "out.csv", *options)
        assert printed.stdout == (t.folder / "out.csv").read_bytes().decode() == expected, printed.stdout
        assert all(("--spreadsheet" in done.stderr) == (not options) for done in (printed, saved))


def check_a_file_query_keeps_the_column_order(t):
    t.file("id;amount;quantity\n1;2,5;3\n")
    assert t.run("sql", "SELECT * FROM 'input.csv'", "--csv").stdout == "id,amount,quantity\n1,2.5,3\n"


def check_time_formats(t):
    for options in [(), ("--time-format", "1:SECONDS:EPOCH")]:
        assert "no effect" not in t.new_table().load(f"id,ts\n1,{SECONDS}.25\n", *TIME, *options)
        t.ingest(parquet(t, id=[2], ts=[float(SECONDS)]))
        t.load(f"id,ts\n3,{SECONDS}000\n", ok=False, says=["line 2"])
        t.expect([[1, "2024-05-01 08:00:00.25"], [2, TEXT]])
    t.new_table().load("id,ts\n1,2024050108\n2,2024050109\n", *TIME, ok=False, says=["--time-format", "yyyyMMddHH"])
    t.load("id,ts\n1,12/25/2023\n", *TIME, "--time-format", "1:DAYS:SIMPLE_DATE_FORMAT:MM/dd/yyyy")
    t.load("id,ts\n2,01/05/2024\n")
    t.load("id,ts\n3,25/12/2024\n", ok=False, says=["line 2"])
    t.expect([[1, "2023-12-25 00:00:00.0"], [2, "2024-01-05 00:00:00.0"]])


def test_loads_and_exports(args):
    run_checks(args, checks_of(globals()))
