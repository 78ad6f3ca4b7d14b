"""Pinot's segments in loads, pushes and file queries. `make test-pinot-segments` runs this on newly built ones."""

import argparse
import dataclasses
import gzip
import json
import shutil
import struct
import tarfile
from datetime import datetime, timedelta
from decimal import Decimal
from pathlib import Path

import pyarrow as pa
import pytest
from harness import SingleNode, request
from pinot_segments import cases

FIXTURES = Path(__file__).resolve().parents[3] / "data/pinot/tests/segments"
SMALL = FIXTURES / "1.5.1-small.tar.gz"
SMALL_ROWS = [[1, ["a", "b"]], [None, None]]


def case_of(archive):
    contents = json.loads(gzip.decompress(archive.with_name(archive.name.replace(".tar.", ".json.")).read_bytes()))
    return cases.Case(archive.name.removesuffix(".tar.gz"), [cases.Column(**each) for each in contents["columns"]])


def comparable(kind, value):
    """Of a value that went in, or one of a query result."""
    if value is None:
        return None
    if isinstance(value, list):
        return [comparable(kind, item) for item in value]
    match kind:
        case "TIMESTAMP" if " " in value:
            return (datetime.fromisoformat(value) - datetime(1970, 1, 1)) // timedelta(milliseconds=1)
        case "INT" | "LONG" | "TIMESTAMP" | "BIG_DECIMAL":
            return Decimal(value)
        case "FLOAT" | "DOUBLE":
            return struct.pack(kind[0].lower(), float(value))
        case "BOOLEAN":
            return str(value).lower()
        case "MAP" if isinstance(value, str):
            return json.loads(value)
    return value


class Site(SingleNode):
    def ingest(self, table, *arguments):
        output = self.gamay("ingest", *arguments, "--table", table, "--controller", self.node.controller, "--json")
        return json.loads(output)

    def create(self, table, case, **sections):
        config = {"tableName": table, "tableType": "OFFLINE", **sections}
        schema = cases.schema(case) | {"schemaName": table}
        self.request("controller-1", "/tableConfigs", {"tableName": table, "schema": schema, "offline": config})

    def push(self, table, body):
        return request("POST", self.node.controller + "/v2/segments" + (f"?tableName={table}" if table else ""), body)

    def check_rows(self, table, case):
        names = ", ".join(f'"{column.name}"' for column in case.columns)
        rows = self.node.rows(f"SELECT {names} FROM {table} ORDER BY $docId LIMIT 100000", "timeoutMs=60000")
        for at, column in enumerate(case.columns):
            for row, expected in zip(rows, column.values, strict=True):
                is_equal = comparable(column.type, row[at]) == comparable(column.type, expected)
                assert is_equal, (case.name, table, column.name, row[at], expected)
        return len(rows) * len(case.columns)


def check_archives(gamay, archives):
    """Pushes each into a declared schema, and loads it into an inferred one."""
    cells = 0
    with Site(gamay) as site:
        for number, archive in enumerate(archives):
            case, pushed, loaded = case_of(archive), f"pushed{number}", f"loaded{number}"
            for at, column in enumerate(column for column in case.columns if column.refused):
                site.create(f"refused{number}_{at}", cases.Case("", [column]))
                reply = site.push(f"refused{number}_{at}", archive.read_bytes())
                assert reply.status == 400 and column.refused in reply.text and column.name in reply.text, reply
            readable = cases.Case(case.name, [column for column in case.columns if not column.refused])
            site.create(pushed, readable)
            site.push(pushed, archive.read_bytes()).ok()
            assert site.request("controller-1", f"/segments/{pushed}") == [{"OFFLINE": [case.name]}]
            cells += site.check_rows(pushed, readable)
            if readable == case and case.columns[0].values:
                site.ingest(loaded, archive)
                site.check_rows(loaded, case)
    assert cells
    print(f"ok   {len(archives)} segments, {cells} cells, pushed and loaded")


def test_the_rows_that_went_in(args):
    names = ["0.11.0-types", "1.5.1-types", "1.5.1-empty", "1.5.1-refused", "0.11.0-text", "1.5.1-text"]
    check_archives(args.gamay, [FIXTURES / f"{name}.tar.gz" for name in names])


def test_a_placeholder_for_text_is_refused_without_a_table_config(args):
    with Site(args.gamay) as site, tarfile.open(FIXTURES / "1.5.1-text.tar.gz") as archive:
        archive.extractall(site.folder / "server")
        with pytest.raises(ChildProcessError, match="noRawDataForTextIndex"):
            site.ingest("t", "server")


def test_archives_directories_and_folders(args):
    with Site(args.gamay) as site:
        tar = gzip.decompress(SMALL.read_bytes())
        for folder in ("store", "mixed"):
            (site.folder / folder).mkdir()
        forms = {"a.tar": tar, "b.tar.lz4": pa.compress(tar, "lz4"), "t__0__1__2Z.tar.gz": pa.compress(tar, "zstd")}
        for name, contents in (forms | {"store/bare": SMALL.read_bytes(), "mixed/a.csv": b"x\n1\n"}).items():
            (site.folder / name).write_bytes(contents)
        with tarfile.open(SMALL) as archive:
            archive.extractall(site.folder / "server")
        for folder in ("server", "mixed"):
            shutil.copy(SMALL, site.folder / folder)

        for number, source in enumerate([*([name] for name in forms), ["server"], ["store", "--format=pinot"]]):
            site.ingest(f"t{number}", *source)
            site.check_rows(f"t{number}", case_of(SMALL))
            assert site.ingest(f"t{number}", *source, "--skip-loaded")["rows"] == 0
        assert site.ingest("csv", "mixed")["rows"] == 1
        assert site.ingest("archives", "mixed", "--format=pinot")["rows"] == 2
        sql = "SELECT * FROM 't__0__1__2Z.tar.gz' UNION ALL SELECT * FROM 'server/1.5.1-small/'"
        rows = json.loads(site.gamay("sql", "--json", sql))["resultTable"]["rows"]
        assert sorted(rows, key=str) == sorted(SMALL_ROWS * 2, key=str)


def test_a_push_stores_the_rows_as_they_are(args):
    case = case_of(SMALL)
    number, strings = (column.name for column in case.columns)
    case.columns.append(cases.Column("LONG", name="added", values=["10", None]))
    functions = {number: "coalesce(source_field, 7)", "added": f"{number} * 10"}
    ingestion = {
        "transformConfigs": [{"columnName": name, "transformFunction": sql} for name, sql in functions.items()],
        "filterConfig": {"filterFunction": "source_field IS NULL"},
    }
    with Site(args.gamay) as site:
        site.create("t", case, ingestionConfig=ingestion)
        site.push(None, SMALL.read_bytes()).ok()
        # Pinot's jobs repeat the parameter.
        assert [site.push(f"t&tableName={name}", SMALL.read_bytes()).status for name in "tu"] == [200, 400]
        site.check_rows("t", case)

        (site.folder / "out").mkdir()
        shutil.copy(SMALL, site.folder / "out")
        job = {"jobType": "SegmentTarPush", "outputDirURI": "out", "tableSpec": {"tableName": "t"}}
        (site.folder / "job.yaml").write_text(json.dumps(job))
        site.gamay("ingest", "--job", "job.yaml", "--controller", site.node.controller)
        for body, reason in ((SMALL.read_bytes()[:-9], "truncated"), (gzip.compress(b"a,b\n" * 999), "not a Pinot")):
            reply = site.push("t", body)
            assert reply.status == 400 and reason in reply.text, reply
        site.check_rows("t", case)

        site.create("other", cases.Case("", case.columns[-1:]))
        assert "no column of" in site.push("other", SMALL.read_bytes()).text
        site.create("text", case, fieldConfigList=[{"name": strings, "properties": {"noRawDataForTextIndex": "true"}}])
        assert "noRawDataForTextIndex" in site.push("text", SMALL.read_bytes()).text
        with pytest.raises(ChildProcessError, match="noRawDataForTextIndex"):
            site.ingest("text", SMALL)


def test_a_segment_is_loaded_once_in_any_form(args):
    with Site(args.gamay) as site:
        with tarfile.open(SMALL) as archive:
            archive.extractall(site.folder / "server")
        site.create("pushed", case_of(SMALL))
        site.push("pushed", gzip.decompress(SMALL.read_bytes())).ok()
        site.ingest("loaded", SMALL)
        for table, source in (("pushed", SMALL), ("pushed", "server"), ("loaded", "server")):
            with pytest.raises(ChildProcessError, match="--append"):
                site.ingest(table, source)
            assert site.ingest(table, source, "--skip-loaded")["rows"] == 0
            site.check_rows(table, case_of(SMALL))
        assert site.ingest("pushed", FIXTURES / "0.11.0-small.tar.gz")["rows"] == 2


def test_a_push_casts_only_without_loss(args):
    archive = FIXTURES / "1.5.1-types.tar.gz"
    columns = case_of(archive).columns
    lossy = ["LONG INT", "LONG DOUBLE", "DOUBLE LONG", "DOUBLE FLOAT", "INT BOOLEAN", "BIG_DECIMAL DOUBLE"]
    with Site(args.gamay) as site:
        # Its loads cast as Java does.
        site.request("controller-1", "/cluster/configs", {"gamay.dialect": "pinot"})
        for number, pair in enumerate([*lossy, "INT LONG"]):
            stored, declared = pair.split()
            column = next(column for column in columns if column.type == stored)
            site.create(f"t{number}", cases.Case("", [dataclasses.replace(column, type=declared)]))
            reply = site.push(f"t{number}", archive.read_bytes())
            assert (reply.status, column.name in reply.text) == ((400, True) if pair in lossy else (200, False)), pair


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gamay", required=True)
    parser.add_argument("folder", type=Path)
    options = parser.parse_args()
    check_archives(options.gamay, sorted(options.folder.absolute().glob("*.tar.gz")))
