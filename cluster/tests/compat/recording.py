"""Fills a node with tables, and collects the cases of answers.json. Expected values never come from the node."""

import json

from harness import eventually, wait_for

from compat.check import require_answer

DAY = 86_400_000
START = 19_000 * DAY
# A consuming segment must never become old enough for a seal.
NO_SEAL = {"realtime.segment.flush.threshold.time": "36500d"}


def row(key, time=0):
    return {"id": key, "ts": START + time, "n": 1}


def json_lines(rows):
    return "".join(json.dumps(row) + "\n" for row in rows)


def streams(*configs, **more):
    maps = [config | NO_SEAL for config in configs or [{"streamType": "http"}]]
    return {"ingestionConfig": {"streamIngestionConfig": {"streamConfigMaps": maps}, **more}}


def definition(name, columns=(), **halves):
    """The body of POST /tableConfigs for a table with the columns of `row` and further ones."""
    schema = {
        "schemaName": name,
        "primaryKeyColumns": ["id"],
        "dimensionFieldSpecs": [{"name": "id", "dataType": "LONG"}, *columns],
        "metricFieldSpecs": [{"name": "n", "dataType": "LONG"}],
        "dateTimeFieldSpecs": [{"name": "ts", "dataType": "LONG", "format": "EPOCH", "granularity": "1:SECONDS"}],
    }
    usual = {"tableName": name, "segmentsConfig": {"timeColumnName": "ts"}}
    configs = {half: usual | {"tableType": half.upper()} | config for half, config in halves.items()}
    return {"tableName": name, "schema": schema, **configs}


class Recording:
    def __init__(self, node, on):
        """`on` names the files of which the next cases are asked."""
        self.node, self.on, self.cases = node, on, []

    def get(self, path):
        return self.node.call("controller", "GET", path)

    def post(self, path, body=None):
        return self.node.call("controller", "POST", path, body)

    def put(self, path, body):
        return self.node.call("controller", "PUT", path, body)

    def expect_later(self, answer, **request):
        """Adds a case that is first asked of the finished fixture."""
        self.cases.append({"on": self.on, **request, "wait": True, "answer": answer})
        return self.cases[-1]

    def expect_rows(self, sql, rows, **request):
        case = self.expect_later({"rows": rows}, sql=sql, **request)
        case["answer"] = require_answer(self.node, case)

    def expect_body(self, path, body, **request):
        require_answer(self.node, self.expect_later({"status": 200, "body": body}, get=path, **request))

    def await_rows(self, sql, rows):
        require_answer(self.node, {"sql": sql, "wait": True, "answer": {"rows": rows}})

    def await_job(self, job):
        eventually(lambda: self.get(f"/jobs/{job}")["status"], "DONE", lambda: self.get(f"/jobs/{job}"))

    def create(self, name, columns=(), **halves):
        self.post("/tableConfigs", definition(name, columns, **halves))

    def load(self, table, rows):
        (self.node.folder / "rows.jsonl").write_text(json_lines(rows))
        self.node.cli("ingest", "rows.jsonl", "--table", table)

    def append(self, table, *rows):
        """Returns the request as a case has it, and the offset of the first row."""
        request = {"append": table, "lines": json_lines(rows), "key": "{id}-{ts}".format(**rows[0])}
        answer = require_answer(self.node, request | {"wait": True, "answer": {"status": 200}})
        return request, answer["body"]["firstOffset"]

    def commit(self, table, *rows):
        """Makes a segment of the rows."""
        end = self.append(table, *rows)[1] + len(rows)
        self.await_rows(f"SELECT min(current_offset) FROM system.partitions WHERE table_name = '{table}'", [[end]])
        self.node.cli("stream", "commit", table)

    def run_task(self, kind, table):
        [job] = self.post("/tasks/execute", {"taskType": kind, "tableName": table}).values()
        self.await_job(job)

    def take_snapshot(self):
        """No request asks for a Raft snapshot, so this fills the log until one is due."""
        catalog = self.node.folder / "data/catalog"
        before = max(catalog.glob("raft-log-*"))
        for number in range(1000):
            column = {"name": "id", "dataType": "INT", "description": f"{number:0200000}"}
            self.post("/schemas", {"schemaName": "padding", "dimensionFieldSpecs": [column]})
            if (log := max(catalog.glob("raft-log-*"))) != before:
                break
        assert log != before, "the node takes no snapshot"
        self.node.call("controller", "DELETE", "/schemas/padding")
        wait_for("the snapshot", log.with_name(log.name.replace("log", "snapshot")).exists)
