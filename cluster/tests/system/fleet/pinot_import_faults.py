"""`gamay import-pinot --data` against a mock controller, for faults that a real Pinot cannot be told to have."""

import json
import subprocess
import tarfile
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from harness import Node, request
from pinot_segments import cases

from system.clients.scan_tables import documents
from system.files.pinot_segment_loads import FIXTURES, SMALL, case_of

OLD, NEW = "0.11.0-small", "1.5.1-small"


class Handler(BaseHTTPRequestHandler):
    """Has no method that writes."""

    def do_GET(self):
        found = self.server.routes.get(self.path.partition("?")[0])
        found = found() if callable(found) else found
        body = found if isinstance(found, bytes) else json.dumps(found).encode()
        self.send_response(404 if found is None else 200)
        self.send_header("Connection", "close")
        self.end_headers()
        self.wfile.write(body)


def routes_of(listed):
    tasks = {"MergeRollupTask": {"schedule": "0 0 0 * * ?", "all.bucketTimePeriod": "1d", "all.bufferTimePeriod": "1d"}}
    tasks["SegmentGenerationAndPushTask"] = {
        "schedule": "0 0 0 * * ?",
        "inputDirURI": FIXTURES.as_uri(),
        "inputFormat": "csv",
    }
    config = {"tableName": "t", "tableType": "OFFLINE", "task": {"taskTypeConfigsMap": tasks}}
    case = case_of(SMALL)
    case.columns.append(cases.Column("TIMESTAMP", name="ts"))
    routes = {
        "/tables": {"tables": ["t"]},
        "/tables/t": {"OFFLINE": config | {"segmentsConfig": {"timeColumnName": "ts"}}},
        "/schemas/t": cases.schema(case),
        "/segments/t": [{"OFFLINE": listed}],
    }
    for name in (OLD, NEW):
        with tarfile.open(FIXTURES / f"{name}.tar.gz") as archive:
            crc = int.from_bytes(archive.extractfile(f"{name}/v3/creation.meta").read(8))
        routes[f"/segments/t/{name}"] = (FIXTURES / f"{name}.tar.gz").read_bytes()
        routes[f"/segments/t_OFFLINE/{name}/metadata"] = {
            "segment.crc": str(crc),
            "segment.total.docs": "2",
            "segment.creation.time": "1",
        }
    return routes


def check_removed_keys(routes, run):
    deletes = {"deleteRecordColumn": "gone"}
    consistent, in_order = deletes | {"enableDeletedKeysCompactionConsistency": True}, {"dropOutOfOrderRecord": True}
    task = {"task": {"taskTypeConfigsMap": {"UpsertCompactionTask": {}}}}
    compacted = {"custom.map": '{"UpsertCompactionTask.time":"1"}'}
    table = documents("u", {"gone": "BOOLEAN"}, ["realtime"], upsert=True)
    routes |= {"/tables": {"tables": ["u"]}, "/schemas/u": table["schema"]}
    for upsert, config, metadata, sequences, is_safe in (
        (deletes, {}, {}, [0, 1], True),
        ({}, task, compacted, [0, 1], True),
        (deletes, task, {}, [0, 1], False),
        (deletes, {}, compacted, [0, 1], False),
        (consistent, task, compacted, [0, 1], True),
        (in_order, {}, {}, [1, 2], True),
        (in_order, {}, {}, [0, 2], False),
        ({}, {}, {}, [1, 2], False),
    ):
        routes["/tables/u"] = {"REALTIME": table["realtime"] | config | {"upsertConfig": {"mode": "FULL"} | upsert}}
        routes["/segments/u"] = [{"REALTIME": [f"u__0__{n}__0Z" for n in sequences]}]
        for n in sequences:
            keys = {"realtime.status": "DONE", "realtime.startOffset": n, "realtime.endOffset": n + 1}
            keys |= {"total.docs": 1, "crc": 1, "creation.time": 1}
            listed = {f"segment.{key}": str(value) for key, value in keys.items()}
            routes[f"/segments/u_REALTIME/u__0__{n}__0Z/metadata"] = listed | metadata
        assert ("--allow-removed-keys" not in run("--data", "--dry-run", code=int(not is_safe))) == is_safe
    assert "could return" in run("--data", "--dry-run", "--allow-removed-keys")


def test_a_failed_import_keeps_its_rows_and_resumes(args):
    def run(*flags, code=0):
        command = [args.gamay, "import-pinot", "--controller", url, "--to", node.controller, *flags]
        done = subprocess.run(command, capture_output=True, text=True, timeout=120)
        assert done.returncode == code, done
        return done.stdout

    def segments():
        return dict(node.rows("SELECT $segmentName, count(*) FROM t GROUP BY 1"))

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server, Node(args.gamay, "start") as node:
        listed, url = [OLD, NEW], f"http://127.0.0.1:{server.server_port}"
        routes = server.routes = routes_of(listed)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            routes[f"/segments/t/{NEW}"] = SMALL.read_bytes()[:-20]
            assert "truncated" in run("--data", code=1) and segments() == {OLD: 2}
            assert "schedule" not in request("GET", node.controller + "/tables/t").text

            # The controller has another file than the one that its metadata names.
            routes[f"/segments/t/{NEW}"] = routes[f"/segments/t/{OLD}"]
            routes[f"/segments/t_OFFLINE/{NEW}/metadata"]["segment.download.url"] = SMALL.as_uri()
            assert "1 copied (2 rows), 1 unchanged" in run("--data") and segments() == {OLD: 2, NEW: 2}

            load = [args.gamay, "ingest", SMALL, "--table=t", "--controller", node.controller]
            assert "--append" in subprocess.run(load, capture_output=True, text=True).stderr

            # A refreshed segment is deleted between the listing and its download.
            routes[f"/segments/t_OFFLINE/{OLD}/metadata"]["segment.crc"] = "7"
            routes[f"/segments/t/{OLD}"] = lambda: listed.remove(OLD)
            assert "1 deleted" in run("--data") and segments() == {NEW: 2}

            # With masked secrets the existing definition is kept, so only Pinot's has the setting.
            original = routes["/tables/t"]["OFFLINE"]
            for column, code in ((case_of(SMALL).columns[1].name, 1), ("not_copied", 0)):
                field = {"name": column, "properties": {"noRawDataForTextIndex": "true", "password": "*****"}}
                routes["/tables/t"]["OFFLINE"] = original | {"fieldConfigList": [field]}
                assert ("noRawDataForTextIndex" in run("--data", code=code)) == bool(code)
            routes["/tables/t"]["OFFLINE"] = original

            listed.clear()
            assert "were kept" in run("--data", code=1) and segments() == {NEW: 2}
            run("--overwrite")
            tasks = request("GET", node.controller + "/tables/t").ok()["OFFLINE"]["task"]["taskTypeConfigsMap"]
            assert [name for name, settings in tasks.items() if "schedule" in settings] == ["MergeRollupTask"]

            routes["/tables/t"]["OFFLINE"]["upsertConfig"] = {"mode": "FULL"}
            assert "upsert on an OFFLINE" in run("--data", "--overwrite", code=1)
            check_removed_keys(routes, run)
            url = node.controller
            assert run("--verify", code=1) == "", "a cluster is not compared with itself"
        finally:
            server.shutdown()
