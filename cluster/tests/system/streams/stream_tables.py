"""Real-time tables on one node that the stream tests share."""

import atexit
import functools
import subprocess
import uuid

from harness import Node, call, eventually


@functools.cache
def shared_node(gamay):
    node = Node(gamay, "start", ["--postgres-port", "0", "--flight-port", "0"])
    atexit.register(node.stop)
    return node


def ids(*bounds):
    return [{"id": n} for n in range(*bounds)]


class Table:
    """Has a LONG column `id`, and `columns` as {name: type}; `STRING[]` is multi-value. Dropped after `with`."""

    def __init__(self, node, stream, columns=None, ingestion=None, schema=None, config=None):
        self.node, self.name = node, f"t{uuid.uuid4().hex[:10]}"
        fields = [
            {"name": name, "dataType": kind.removesuffix("[]"), "singleValueField": not kind.endswith("[]")}
            for name, kind in {"id": "LONG", **(columns or {})}.items()
        ]
        self.schema = {"schemaName": self.name, "dimensionFieldSpecs": fields, **(schema or {})}
        ingestion = {"streamIngestionConfig": {"streamConfigMaps": [stream]}, **(ingestion or {})}
        self.config = {"tableName": self.name, "tableType": "REALTIME", "ingestionConfig": ingestion, **(config or {})}

    def create(self):
        stored = call("POST", self.node.controller + "/schemas", self.schema)
        assert stored[0] == 200, stored
        return call("POST", self.node.controller + "/tables", self.config)

    def __enter__(self):
        status, self.created = self.create()
        assert status == 200, self.created
        return self

    def __exit__(self, *_):
        self.call("DELETE", "?retention=0d")

    def call(self, method, path, body=None, headers=None):
        return call(method, f"{self.node.controller}/tables/{self.name}{path}", body, headers)

    def query(self, sql):
        answer = call("POST", self.node.broker + "/query/sql", {"sql": sql})[1]
        return answer["exceptions"] or answer["resultTable"]["rows"]

    def system(self, table, columns):
        return self.query(
            f"SELECT {columns} FROM system.{table} WHERE table_name LIKE '{self.name}%' ORDER BY 1 LIMIT 100"
        )

    def await_rows(self, columns, expected, rest="ORDER BY 1 LIMIT 100"):
        eventually(
            lambda: self.query(f"SELECT {columns} FROM {self.name} {rest}"),
            expected,
            lambda: (self.system("partitions", "*"), self.system("dead_letters", "*")),
        )

    def await_ids(self, expected):
        self.await_rows("count(*), count(DISTINCT id), sum(id)", [[len(expected), len(expected), sum(expected)]], "")

    def await_system(self, table, columns, expected):
        eventually(lambda: self.system(table, columns), expected, lambda: self.system("partitions", "*"))

    def await_offset(self, offset):
        self.await_system("partitions", "current_offset, offset_lag, state", [[offset, 0, "consuming"]])

    def await_stall(self, reason):
        self.await_system("partitions", f"state, error LIKE '%{reason}%'", [["stalled", True]])

    def await_dead_letters(self, reasons):
        """`reasons` maps each offset to a part of its reason."""
        self.await_system("dead_letters", "message_offset", [[offset] for offset in reasons])
        for offset, reason in self.system("dead_letters", "message_offset, reason"):
            assert reasons[offset] in reason, (offset, reason)

    def stream(self, verb, *options):
        command = [self.node.binary, "stream", verb, self.name, "--controller", self.node.controller, *options]
        done = subprocess.run(command, capture_output=True, text=True, timeout=120)
        assert done.returncode == 0, done.stderr

    def crash(self, meanwhile=str):
        """Kills the node and starts it again on the same ports."""
        self.node.kill()
        try:
            meanwhile()
        finally:
            self.node.start(*self.node.flags)
        self.node.wait_until(lambda: Node.text("GET", self.node.controller + "/health/readiness") == "OK", 120)
