"""A real PostgreSQL server in a temporary folder, and connections that return values as the server wrote them."""

import contextlib
import glob
import os
import re
import shutil
import subprocess
import tempfile
from pathlib import Path
from typing import NamedTuple

import psycopg
from harness import Process, free_ports, wait_for


def binaries(folder):
    """Without an installed server, Debian's package is unpacked: installing it would start a service on port 5432."""
    if not glob.glob("/usr/lib/postgresql/*/bin/initdb"):
        version = re.search(r"\d+", subprocess.check_output(["psql", "--version"], text=True))[0]
        download = f"apt-get download -qq postgresql-{version}"
        unpack = f"{{ {download} || {{ apt-get update -qq && {download}; }}; }} && dpkg-deb -x postgresql-*.deb ."
        subprocess.run(["sh", "-c", unpack], cwd=folder, check=True)
    found = [*Path(folder).glob("usr/lib/postgresql/*/bin/initdb"), *Path("/").glob("usr/lib/postgresql/*/bin/initdb")]
    return found[0].parent


@contextlib.contextmanager
def postgres_server():
    """Yields its URL."""
    with tempfile.TemporaryDirectory(prefix="gamay-postgres-") as folder:
        programs, [port], user = binaries(folder), free_ports(1), {}
        if os.getuid() == 0:
            user = {"user": "nobody"}
            shutil.chown(folder, **user)
        init = [
            programs / "initdb",
            "-D",
            "data",
            "--locale=C.UTF-8",
            "--auth=trust",
            "--username=postgres",
            "--no-sync",
        ]
        subprocess.run(init, cwd=folder, check=True, stdout=subprocess.DEVNULL, **user)
        settings = [
            "-p",
            str(port),
            "-k",
            folder,
            "-c",
            "jit=off",
            "-c",
            "timezone=UTC",
            "-c",
            "log_min_messages=panic",
        ]
        url = f"postgresql://postgres@127.0.0.1:{port}/postgres"
        with Process(f"{folder}/log") as server:
            server.launch([programs / "postgres", "-D", "data", *settings], cwd=folder, **user)
            wait_for("PostgreSQL", lambda: psycopg.connect(url).close() or True, retried=psycopg.OperationalError)
            try:
                yield url
            finally:
                server.terminate()


def port_url(node, database, user="gamay"):
    """The URL of a Gamay node's PostgreSQL port."""
    return f"postgresql://{user}@{node.wait_for_output(r'postgresql://([0-9.:]+)/')[1]}/{database}"


class Result(NamedTuple):
    error: str | None
    state: str | None
    names: list
    types: list
    rows: list
    warnings: list


class Session(contextlib.closing):
    def __init__(self, url):
        self.connection, self.warnings = psycopg.connect(url, autocommit=True), []
        self.connection.add_notice_handler(lambda notice: self.warnings.append(notice.message_primary))
        super().__init__(self.connection)

    def __enter__(self):
        return self

    def run(self, sql):
        self.warnings = []
        result = self.connection.pgconn.exec_(sql.encode())
        if result.status == psycopg.pq.ExecStatus.FATAL_ERROR:
            state = result.error_field(psycopg.pq.DiagnosticField.SQLSTATE)
            assert state, result.error_message
            return Result(result.error_message.decode(), state.decode(), [], [], [], self.warnings)
        columns = range(result.nfields)
        cells = [[result.get_value(row, column) for column in columns] for row in range(result.ntuples)]
        rows = [[cell if cell is None else cell.decode() for cell in row] for row in cells]
        names = [result.fname(column).decode() for column in columns]
        return Result(None, None, names, [result.ftype(column) for column in columns], rows, self.warnings)

    def rows(self, sql):
        result = self.run(sql)
        assert result.error is None, f"{sql}: {result.error}"
        return result.rows
