"""One file, one load: files as people and old writers save them."""

import decimal
import io
import json
import math
import pathlib
import re
from functools import partial

from system.files.loading import checks_of, run_checks

MAR25, JAN2 = "2024-03-25 00:00:00.0", "2024-01-02 00:00:00.0"
STOCK = [["bolt", 2, 10], ["nut", 3, 20]]

# Content, expected rows, options.
READ = [
    ("```csv\nitem,n,m\nbolt,2,10\nnut,3,20\n```\n", STOCK),
    ("Stock,,\n,,\nitem,n,m\nbolt,2,10\nnut,3,20\n", STOCK),
    ("Stock, May\nExported;2024-05-01\n\nitem;n;m\nbolt;2;10\nnut;3;20\n", STOCK),
    ("# by hand\r\nitem\tn\tm\r\nbolt\t2\t10\r\nnut\t3\t20\r\n", STOCK),
    (",Stock,,\n,item,n,m\n,bolt,2,10\n,nut,3,20\n", STOCK),
    ("item;n;m;;\nbolt;2;10\nnut;3;20;\n", STOCK),
    ('item,n,m\nbolt,2,10\n\ufeff"Item","N","M"\nnut,3,20\n', STOCK),
    ("item,n,m\nbolt,2,10\nnut,3,20\nTotal,5,\n,,\n", STOCK),
    ("item,n,m\nbolt,2,10\nnut,3,20\nTotal,5,30\n,,\nSource: stock list,,\n", STOCK),
    ("item,n,m\nbolt,2,10\nnut,3,20\nwasher,,\n", [*STOCK, ["washer", None, None]]),
    ("id,a\n1, $2.50 \n2, $-   \n", [[1, 2.5], [2, 0.0]]),
    ("item,n,n\nbolt,2,10\nnut,3,20\n", STOCK, "--skip-lines", "1", "--header", "item,n,m"),
    ("item,n,m\n bolt ,2,10\n,,\nnut,3,20\n,,\n", STOCK, "--trim", "--skip-empty-rows"),
    ("bolt;2;10\nnut;3;20\n", STOCK, "--header", "item,n,m"),
    ("firm,n\nBP,2\nEni,3\nTotal,4\n", [["BP", 2], ["Eni", 3], ["Total", 4]]),
    ("firm,n\nBP,2\nEni,3\nTotal,5\n", [["BP", 2], ["Eni", 3], ["Total", 5]], "--keep-all-rows"),
    ("word\na; b\nword\nx; y\n", [["a; b"], ["word"], ["x; y"]]),
    ('id\tt\n1\t"a\n2\tb"\n', [[1, '"a'], [2, 'b"']], "--quote", "none"),
    ('id,t\n1,"a\n', [[1, '"a']], "--quote", ""),
    ('id\tt\n1\t"a\n2\tb"\n', [[1, "a\n2\tb"]], "--quote", '"'),
    ('id,t\n1,"a\n2,b"\n', [[1, "a\n2,b"]]),
    ('id|t\n1|"a"\n2|"b" c\n', [[1, '"a"'], [2, '"b" c']]),
    ('id\tt\n1\t"a\nb"\n', [[1, "a\nb"]]),
    ("id;a;b\n1;1.234,5;1\u00a0234,5 €\n2;\u22120,5;2,25-\n", [[1, 1234.5, 1234.5], [2, -0.5, -2.25]]),
    ('id,a,b\n1,"$1,234.50",1\'200.5\n2,(8.25),#DIV/0!\n', [[1, 1234.5, 1200.5], [2, -8.25, None]]),
    ("id;a\n1;1.200\n", [[1, 1200]], "--decimal-mark", "comma"),
    ("id;a;b\n1;1.200;0.5\n", [[1, 1.2, 0.5]]),
    (
        "id,ip,phone,v,land,cost\n1,10.100.100.200,555 123 456,1.2.10,NA,$1\n"
        "2,10.100.100.201,555 123 457,1.3.11,DE,€2\n",
        [
            [1, "10.100.100.200", "555 123 456", "1.2.10", "NA", "$1"],
            [2, "10.100.100.201", "555 123 457", "1.3.11", "DE", "€2"],
        ],
    ),
    (
        "id,a,b,c,d\n1,25/03/2024,02/01/2024,25 Mar 2024,2024/03/25\n2,NULL,02/01/2024,2-Jan-24,2024-01-02\n",
        [[1, MAR25, JAN2, MAR25, MAR25], [2, None, JAN2, JAN2, JAN2]],
    ),
    ("id,a\n1,1/2/24 12:00 AM\n", [[1, JAN2]], "--date-order", "mdy"),
    ("id;a;b;c\n1;2024-01-02;9,5;1/2/2024\n", [[1, "2024-01-02", "9,5", "1/2/2024"]], "--keep-text"),
]

# Content, and what the error names.
REFUSED = [
    ("Report,\nname,city\nAnn,Oslo\n", "--skip-lines 1"),
    ("preis\n1,5\n2,25\n", "--delimiter"),
    ("id,price,n\n,$,-\n1,2,3\n2,3,4\n", "line 2", "units"),
    ("2001,Ayr\n2002,Leer\n2003,Brig\n", "--header"),
    ("a,b\n1,2\nb,a\n3,4\n", "line 3", "another order"),
    ("id,day\n1,01/02/2024\n", "line 2", "'day'", "--date-order"),
    ("id;n\n1;1,200\n", "line 2", "--decimal-mark"),
    ('id,a,b\n1,52.520,"1,2"\n', "'a'", "--decimal-mark"),
    ("id;n\n1;1.200\n2;950\n", "line 2", "--decimal-mark"),
    ("Staff\nname;city\nAnn;Oslo\nBob;Rome\n", "--skip-lines 1"),
    ("id,mass,size\n,kg,cm\n1,2,3\n2,3,4\n", "line 2", "units"),
    ("A-1001,ann@example.org\nA-1002,bob@example.org\n", "--header"),
    ("25.03.2024;Ayr\n26.03.2024;Leer\n", "--header"),
]


def read(content, rows, options, t):
    t.load(content, *options)
    t.expect(rows)


def refused(content, says, t):
    t.load(content, ok=False, says=says)


def same(want, got, kind):
    if want is None or got is None or kind == "string":
        return want == got
    if kind == "decimal" or (isinstance(got, str) and not isinstance(want, str)):
        return decimal.Decimal(str(want)) == decimal.Decimal(str(got))
    return math.isclose(want, got) if isinstance(want, float) else want == got


def verify(t, checks):
    for check in checks:
        rows = t.node.rows(re.sub(r"\bFROM t\b", f"FROM {t.table}", check["sql"]))
        assert [len(row) for row in rows] == [len(row) for row in check["rows"]], (check, rows)
        for want, got in zip(check["rows"], rows, strict=True):
            types = check.get("types", [None] * len(want))
            assert all(map(same, want, got, types, strict=True)), (check, rows)


def stored_case(folder, t):
    case = json.loads((folder / "case.json").read_bytes())
    said = t.ingest(folder / case["file"], ok="error" not in case)
    if "error" in case:
        assert all(re.search(pattern, said, re.IGNORECASE) for pattern in case["error"]), said
        assert t.node.query(f"SELECT count(*) FROM {t.table}")["exceptions"], "a failed first load leaves no table"
    else:
        verify(t, case["checks"])
    if "rejects" in case:
        t.new_table().ingest(folder / case["file"], "--on-error", f"reject={t.table}")
        assert len((t.folder / f"{t.table}.reasons").read_bytes().splitlines()) == case["rejects"]["count"]
        verify(t, case["rejects"]["checks"])


def check_evidence_after_the_first_batch(t):
    t.load("id,day\n" + "1,02/01/2024\n" * 17_000 + "NA,25/03/2024\n")
    t.expect([[JAN2], [MAR25]], "DISTINCT day")
    late = "n;price\n" + "1.200;3\n" * 17_000 + "5;9,5\n"
    t.new_table().load(late)
    t.expect([[1200, 9.5]], "max(n), max(price)")
    t.new_table().load("n;price\n0.5;0.5\n")
    t.load(late, ok=False, says=["--decimal-mark"])


def check_dates_in_json(t):
    t.load('{"day": "2024-03-25"}', name="input.json")
    t.expect([[MAR25]])


def check_notes_on_values_that_stay_as_written(t):
    t.load("name,day,share\n Ann ,45376,5%\n", says=["--trim", "date serials", "a unit"])
    t.expect([[" Ann ", 45376, "5%"]])
    t.new_table().load('{"day": "25.03.2024"}', name="input.json", says=["not ISO 8601"])
    t.new_table().load("Report, May 2024\nname,amt\na,1.5\nb,2\n", says=["--skip-lines 1"])


def check_notes_on_rows_that_may_be_totals(t):
    t.load("item,n\nbolt,2\nnut,3\n,5\n", says=["line 4 may hold totals"])
    t.new_table().load("area,n\nEast,2\nEast,3\nEast Total,5\nWest,1\n", says=["line 4 looks like a subtotal"])
    t.expect([[4]], "count(*)")
    assert "total" not in t.new_table().load("film,n\nAlien,2\nTotal Recall,3\nUp,1\n,4\n")


def check_parquet_named_after_its_codec(t):
    import pyarrow.parquet

    out = io.BytesIO()
    pyarrow.parquet.write_table(pyarrow.table({"n": [7]}), out, compression="gzip")
    t.load(out.getvalue(), name="input.parquet.gzip")
    t.expect([[7]])


def check_json_in_a_string_is_unnested(t):
    parse = {"fieldToFunctionMap": {"line": "jsonStringToListOrMap(cart)"}}
    ingestion = {
        "enrichmentConfigs": [{"enricherType": "generateColumn", "preComplexTypeTransform": True, "properties": parse}],
        "complexTypeConfig": {"fieldsToUnnest": ["line"], "delimiter": "_"},
        "transformConfigs": [{"columnName": "item", "transformFunction": "upper(line_sku)"}],
    }
    config = t.file(json.dumps({"tableName": t.table, "tableType": "OFFLINE", "ingestionConfig": ingestion}), "config")
    fields = [{"name": "item", "dataType": "STRING"}]
    schema = t.file(json.dumps({"schemaName": t.table, "dimensionFieldSpecs": fields}), "schema")
    row = json.dumps({"cart": '[{"sku": "a"}, {"sku": "b"}]'})
    assert "enrich" not in t.load(row, "--schema", schema, "--table-config", config, name="input.json")
    t.expect([["A"], ["B"]])
    t.load('{"cart": "[{"}', name="input.json", ok=False, says=["'cart' is not JSON"])


def replace_once(data, old, new):
    assert data.count(old) == 1, (old, data)
    return data.replace(old, new)


def check_parquet_with_a_vendor_field_and_dictionary_offset_zero(t):
    import pyarrow.parquet

    out = io.BytesIO()
    pyarrow.parquet.write_table(pyarrow.table({"n": [7] * 39}), out, use_dictionary=False, write_statistics=False)
    data = out.getvalue()
    start = len(data) - 8 - int.from_bytes(data[-8:-4], "little")
    # After data_page_offset: field 11 is 0, and the list of structs in field 13 moves to field 15.
    footer = replace_once(data[start:-8], b"\x26\x08\x49\x1c", b"\x26\x08\x26\x00\x49\x1c")
    t.load(data[:start] + footer + len(footer).to_bytes(4, "little") + b"PAR1", name="input.parquet")
    t.expect([[39, 273]], "count(*), sum(n)")


def check_orc_from_old_hive(t):
    import pyarrow.orc

    table = pyarrow.table({"d": pyarrow.array([decimal.Decimal("1.25")], pyarrow.decimal128(20, 2))})
    for compression in ("uncompressed", "snappy"):
        out = io.BytesIO()
        pyarrow.orc.write_table(table, out, file_version="0.11", compression=compression)
        # No precision or scale; then a postscript that ends before its version, metadata length and magic.
        data = replace_once(out.getvalue(), b"\x28\x14\x30\x02", b"\x28\x00\x30\x00")
        body, postscript = data[: -1 - data[-1]], data[-1 - data[-1] : -1]
        postscript = postscript[: postscript.index(b"\x22\x02\x00\x0b")]
        for content in (data, body + postscript + bytes([len(postscript)])):
            t.new_table().load(content, name="input.orc")
            t.expect([[1.25]], "CAST(d AS DOUBLE)")


def test_files_as_saved(args):
    folders = sorted(pathlib.Path(__file__).resolve().with_name("file_cases").iterdir())
    run_checks(
        args,
        [
            *((folder.name, partial(stored_case, folder)) for folder in folders),
            *((repr(content), partial(read, content, rows, options)) for content, rows, *options in READ),
            *((repr(content), partial(refused, content, says)) for content, *says in REFUSED),
            *checks_of(globals()),
        ],
    )
