"""A table whose schema and config a test edits, and queries that must not notice."""

import contextlib
import json
import time
import urllib.parse
from concurrent.futures import ThreadPoolExecutor

from harness import wait_for

from system.streams.consumer_fixture import field

DAY = 86_400_000
JANUARY = 1_767_225_600_000


class ChangingTable:
    """Every table has the time column `ts`. In paths and SQL, `@` stands for its name."""

    def __init__(self, cluster, name, columns, stream=False, replicas=1, **config):
        self.cluster, self.name, self.controller = cluster, name, "controller-1"
        self.fields = {column: field(column, kind) for column, kind in columns.items()}
        self.time = {"name": "ts", "dataType": "LONG", "format": "EPOCH|MILLISECONDS", "granularity": "1:MILLISECONDS"}
        self.index = {"streamConfigs": {"streamType": "http"}} if stream else {}
        self.config = {
            "tableName": name,
            "tableType": "REALTIME" if stream else "OFFLINE",
            "segmentsConfig": {"timeColumnName": "ts", "replication": replicas},
            "tableIndexConfig": self.index,
            **config,
        }
        self.call("/schemas", self.schema())
        self.call("/tables", self.config)

    def schema(self):
        fields = {"dimensionFieldSpecs": list(self.fields.values()), "dateTimeFieldSpecs": [self.time]}
        return {"schemaName": self.name, "primaryKeyColumns": ["id"], **fields}

    def call(self, path, body=None, method="POST"):
        return self.cluster.request(self.controller, path.replace("@", self.name), body, method)

    def get(self, path):
        return self.call(path, method="GET")

    def cli(self, *arguments):
        url = self.cluster.nodes[self.controller]["url"]
        return json.loads(self.cluster.gamay(*arguments, "--json", "--controller", url))

    def alter(self, query="", **columns):
        """A type of None drops the column."""
        self.fields |= {name: field(name, kind) for name, kind in columns.items() if kind}
        self.fields = {name: spec for name, spec in self.fields.items() if columns.get(name, True)}
        return self.call(f"/schemas/@?{query}", self.schema(), "PUT")

    def configure(self, **index):
        self.index.update(index)
        self.call("/tables/@", self.config, "PUT")

    def derive(self, **functions):
        transforms = [{"columnName": name, "transformFunction": text} for name, text in functions.items()]
        self.config["ingestionConfig"] = {"transformConfigs": transforms}
        self.configure()

    def load(self, rows, **options):
        rows = [{"ts": JANUARY, **row} for row in rows]
        if "streamConfigs" in self.index:
            return self.call("/tables/@/rows", "\n".join(map(json.dumps, rows)).encode())
        options = urllib.parse.quote(json.dumps({"inputFormat": "json", **options}))
        return self.call(f"/ingestFromFile?tableNameWithType=@_OFFLINE&batchConfigMapStr={options}", rows)

    def commit(self):
        job = self.call("/tables/@/forceCommit")["forceCommitJobId"]
        wait_for("a commit", lambda: not self.get(f"/tables/forceCommitStatus/{job}")["segmentsYetToBeCommitted"])

    def query(self, sql):
        answer = self.cluster.request("broker-1", "/query/sql", {"sql": sql.replace("@", self.name)})
        if answer["exceptions"]:
            raise OSError(f"{sql}: {answer['exceptions']}")
        return answer

    def rows(self, sql):
        return self.query(sql)["resultTable"]["rows"]

    def expect(self, sql, expected):
        def matches():
            if (found := self.rows(sql)) != expected:
                raise OSError(str(found)[:500])
            return True

        wait_for(f"{sql} to return {str(expected)[:500]}", matches, 60)

    def segments(self):
        return sorted(self.get("/segments/@/crc"))

    def changes(self):
        return {change for all in self.cli("reload", self.name, "--dry-run").values() for change in all.split("; ")}

    def reload(self, *flags):
        [job] = self.cli("reload", self.name, *flags).values()
        return self.get(f"/segments/segmentReloadStatus/{job['jobId']}")

    def unchanged(self, *queries):
        before = {sql: self.rows(sql) for sql in queries}

        def check():
            for sql, rows in before.items():
                assert (found := self.rows(sql)) == rows, (sql, found, rows)

        return meanwhile(check, 0.03)


@contextlib.contextmanager
def meanwhile(check, pause):
    """Repeats `check` until the block ends, and once more then."""

    def repeat():
        while running:
            check()
            time.sleep(pause)

    running = True
    with ThreadPoolExecutor() as pool:
        checking = pool.submit(repeat)
        try:
            yield
        finally:
            running = False
        checking.result()
    check()
