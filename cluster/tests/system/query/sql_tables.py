"""Small offline and real-time tables for the SQL tests."""

import contextlib
import json
import urllib.parse

from harness import call, eventually


def lines(rows):
    return "".join(json.dumps(row) + "\n" for row in rows).encode()


def field(name, kind):
    """`kind` is a type such as INT, STRING[] or MAP<LONG>."""
    if kind.startswith("MAP<"):
        children = {"key": field("key", "STRING"), "value": field("value", kind[4:-1])}
        return {"name": name, "dataType": "MAP", "childFieldSpecs": children}
    return {"name": name, "dataType": kind.removesuffix("[]"), "singleValueField": not kind.endswith("[]")}


class Database(contextlib.ExitStack):
    """Drops its tables after `with`."""

    def __init__(self, node):
        super().__init__()
        self.node = node

    def admin(self, method, path, body=None):
        status, answer = call(method, self.node.controller + path, body)
        assert status == 200, answer
        return answer

    def create(self, name, columns, rows=(), realtime=False, schema=None, config=None):
        fields = [field(*column) for column in columns.items()]
        lists = {
            "dimensionFieldSpecs": [spec for spec in fields if spec["dataType"] != "MAP"],
            "complexFieldSpecs": [spec for spec in fields if spec["dataType"] == "MAP"],
        }
        self.admin("POST", "/schemas", {"schemaName": name, **lists, **(schema or {})})
        self.callback(self.admin, "DELETE", f"/schemas/{name}")
        config = {"tableName": name, "tableType": "REALTIME" if realtime else "OFFLINE", **(config or {})}
        if realtime:
            config["ingestionConfig"] = {"streamIngestionConfig": {"streamConfigMaps": [{"streamType": "http"}]}}
        created = self.admin("POST", "/tables", config)
        self.callback(self.admin, "DELETE", f"/tables/{name}?retention=0d")
        records = [dict(zip(columns, row, strict=True)) for row in rows]
        for part in filter(None, (records[::2], records[1::2])):
            status, answer = self.load(name, part, realtime)
            assert status == 200, answer
        eventually(lambda: self.query(f"SELECT count(*) FROM {name}"), [[len(rows)]])
        return created

    def load(self, name, records, realtime=False):
        if realtime:
            return call("POST", f"{self.node.controller}/tables/{name}/rows", lines(records))
        query = {"tableNameWithType": f"{name}_OFFLINE", "batchConfigMapStr": '{"inputFormat": "json"}'}
        return call("POST", f"{self.node.controller}/ingestFromFile?{urllib.parse.urlencode(query)}", lines(records))

    def response(self, sql):
        body = {"sql": sql, "queryOptions": "useMultistageEngine=true;timeoutMs=60000"}
        return call("POST", self.node.broker + "/query/sql", body)[1]

    def query(self, sql):
        """The rows, or the error message."""
        response = self.response(sql)
        return response["exceptions"][0]["message"] if response["exceptions"] else response["resultTable"]["rows"]

    def check(self, *cases):
        """Each case is a statement with its rows, or with a part of its error message."""
        failures = []
        for sql, expected in cases:
            found = self.query(sql)
            if not (expected in found if isinstance(expected, str) else found == expected):
                failures.append(f"{sql:.400}\n  expected {expected!s:.300}\n  found    {found!s:.400}")
        assert not failures, "\n".join(failures)
