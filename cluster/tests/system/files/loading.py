"""A node and a scratch directory for tests that load files."""

import itertools
import json
import os
import pathlib
import subprocess
import tempfile
import traceback
import urllib.parse
import urllib.request

from harness import Node, request


class Loader:
    def __init__(self, gamay, node, folder):
        self.gamay, self.node, self.folder = gamay, node, pathlib.Path(folder)
        self.names = (f"t{n}" for n in itertools.count())
        self.new_table()

    def new_table(self):
        self.table = next(self.names)
        return self

    def file(self, content, name="input.csv"):
        path = self.folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content if isinstance(content, bytes) else content.encode())
        return path

    def run(self, *arguments, ok=True, env=None):
        inherited = {
            k: v for k, v in os.environ.items() if not k.startswith("AWS_") and not k.lower().endswith("_proxy")
        }
        env = {**inherited, "GAMAY_CONTROLLER": self.node.controller, "GAMAY_BROKER": self.node.broker, **(env or {})}
        done = subprocess.run(
            [self.gamay, *arguments], cwd=self.folder, env=env, capture_output=True, text=True, timeout=120, check=False
        )
        assert done.returncode == (0 if ok else 1), (arguments, done.stderr)
        return done

    def ingest(self, source, *options, ok=True, says=(), env=None):
        said = self.run("ingest", source, "--table", self.table, *options, ok=ok, env=env).stderr
        assert all(text in said for text in says), (says, said)
        return said

    def load(self, content, *options, name="input.csv", **expected):
        return self.ingest(self.file(content, name), *options, **expected)

    def post(self, content, path="/ingestFromFile", **properties):
        config = {"inputFormat": "csv", **{f"recordReader.prop.{key}": value for key, value in properties.items()}}
        table = {"tableName": self.table} if path.endswith("schema") else {"tableNameWithType": f"{self.table}_OFFLINE"}
        query = urllib.parse.urlencode({**table, "batchConfigMapStr": json.dumps(config)})
        reply = request("POST", f"{self.node.controller}{path}?{query}", content, {"Content-Type": "text/csv"})
        return reply.ok()

    def rows(self, columns="*"):
        return self.node.rows(f"SELECT {columns} FROM {self.table} ORDER BY 1 LIMIT 100")

    def expect(self, rows, columns="*"):
        found = self.rows(columns)
        assert found == rows, (found, rows)


def run_checks(args, checks):
    """Runs (name, function) pairs on one node, each with a new table, and reports every failure."""
    failures = []
    with Node(args.gamay, "start") as node, tempfile.TemporaryDirectory() as folder:
        loader = Loader(args.gamay, node, folder)
        for name, check in checks:
            try:
                check(loader.new_table())
            except (AssertionError, ArithmeticError, LookupError, OSError):
                failures.append(f"{name}: {traceback.format_exc()}")
    assert checks and not failures, "\n".join(failures)


def checks_of(namespace):
    return [(name, check) for name, check in namespace.items() if name.startswith("check_")]
