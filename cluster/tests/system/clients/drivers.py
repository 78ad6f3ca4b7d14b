"""Java drivers, polars and PostgreSQL session behaviour, and clients that idle or stop reading. All share one node."""

import asyncio
import contextlib
import datetime
import hashlib
import re
import socket
import subprocess
import threading
import traceback
from pathlib import Path

import adbc_driver_flightsql.dbapi as flight
import asyncpg
import polars
import psycopg

from system.clients.doors import SLOW, Doors
from system.streams.kafka_fixture import JAVA, install

SOURCES = Path(__file__).resolve().parent / "java"


def error_state(connection, sql):
    try:
        connection.execute(sql)
    except psycopg.Error as error:
        return error.sqlstate
    return None


def metrics_start_at_zero(server, _):
    text = server.node.text("GET", server.node.controller + "/metrics")
    assert 'gamay_query_duration_seconds_count{outcome="timeout"} 0' in text
    assert 'gamay_pushes_total{outcome="error"} 0' in text


def quoted_star(server, _):
    assert server.node.rows('SELECT COUNT("*") FROM "airlines" HAVING count("*") > 0') == [[16]]


def java_drivers(server, _):
    pom = (SOURCES / "pom.xml").read_text()
    fetch = "mvn -q -B dependency:copy-dependencies -DincludeScope=runtime -DoutputDirectory=lib"
    home = install("clients-" + hashlib.sha256(pom.encode()).hexdigest()[:8], fetch, pom=pom)
    addresses = [url.removeprefix("http://") for url in (server.node.broker, server.node.controller)]
    java = [
        *JAVA,
        "-Duser.timezone=America/New_York",
        # Pinot brings two logging bindings that conflict.
        "-Dslf4j.provider=org.slf4j.helpers.NOP_FallbackServiceProvider",
        "-cp",
        f"{home}/lib/*",
        SOURCES / "Clients.java",
    ]
    run = subprocess.run(
        [*java, *addresses, f"127.0.0.1:{server.postgres}"], capture_output=True, text=True, timeout=180, check=False
    )
    found = {name: float(value) for name, value in re.findall(r"result (\w+)=(.*)", run.stdout)}
    expected = {"count": 336776, "empty": 0, "carrier": 58665, "local": 6, "zoned": 39, "day": 709, "limited": 200}
    assert found == expected, f"{found}\n{run.stderr[-2500:]}"


def polars_engines(server, connection):
    for engine in ("connectorx", "adbc"):
        for month in (1, 13):
            sql = f"SELECT time_hour, carrier, flight, dep_delay FROM flights WHERE month = {month} ORDER BY 1, 2, 3"
            assert polars.read_database_uri(sql, server.url, engine=engine).rows() == connection.execute(sql).fetchall()


def copy_formats(_, connection):
    query = "SELECT 'x,\"\t' AS a, '' AS b, NULL AS c"
    for options, expected in (("", b'x,"\\t\t\t\\N\n'), ("(FORMAT csv, HEADER)", b'a,b,c\n"x,""\t","",\n')):
        with connection.cursor().copy(f"COPY ({query}) TO STDOUT {options}") as copy:
            assert b"".join(copy) == expected
    with connection.cursor().copy("COPY airlines (carrier) TO STDOUT") as copy:
        assert len(list(copy.rows())) == 16
    assert error_state(connection, "COPY airlines FROM STDIN") == "0A000"


def newest_protocol(server, _):
    with psycopg.connect(server.url, max_protocol_version="latest") as connection:
        assert connection.execute("SELECT 1").fetchone() == (1,)


def transactions(_, connection):
    assert error_state(connection, "SET statement_timeout = 'abc'") == "22023"
    for verb, end, expected in (("SET LOCAL", "COMMIT", "0"), ("SET", "ROLLBACK", "0"), ("SET", "COMMIT", "1h")):
        connection.execute(f"BEGIN; {verb} statement_timeout = '1h'")
        assert connection.execute("SHOW statement_timeout").fetchone() == ("1h",)
        connection.execute(end)
        assert connection.execute("SHOW statement_timeout").fetchone() == (expected,)
    connection.execute("BEGIN; DECLARE a CURSOR WITH HOLD FOR SELECT 1; DECLARE b CURSOR FOR SELECT 1; COMMIT")
    connection.execute("BEGIN; DECLARE c CURSOR WITH HOLD FOR SELECT 1; ROLLBACK")
    assert [error_state(connection, f"FETCH {name}") for name in "abc"] == [None, "34000", "34000"]
    connection.execute("SET gamay.timeZone = 'America/New_York'")
    assert connection.execute("SELECT min(time_hour) FROM flights").fetchone()[0].hour == 5


def parameter_types(server, _):
    async def check():
        connection = await asyncpg.connect(server.url)
        for condition, *values in (
            ("count(*) > $1", 58000),
            ("$1 < count(*)", 58000),
            ("count(*) BETWEEN $1 AND $2", 58000, 59000),
            ("count(*) IN ($1, $2)", 0, 58665),
            ("lower(carrier) = $1", "ua"),
        ):
            assert (
                await connection.fetchval(f"SELECT carrier FROM flights GROUP BY 1 HAVING {condition}", *values) == "UA"
            )
        sql = "WITH f AS (SELECT time_hour AS t FROM flights) SELECT count(*) FROM f WHERE date_trunc('day', t) = $1"
        assert await connection.fetchval(sql, datetime.date(2013, 1, 1)) == 709
        await connection.close()

    asyncio.run(check())


def spilled_cursor(_, connection):
    sql = "SELECT * FROM flights ORDER BY time_hour, carrier, flight, origin"
    # A debug build sorts the table in several seconds, and at a low priority beside other tests.
    connection.execute("SET statement_timeout = '120s'")
    connection.execute(f"DECLARE c CURSOR WITH HOLD FOR {sql}; MOVE 330000 c")
    rows = connection.execute("FETCH 7 c").fetchall() + connection.execute("FETCH ALL c").fetchall()
    assert len(rows) == 6776 and rows == connection.execute(f"{sql} LIMIT 9999 OFFSET 330000").fetchall()


def full_ports(server, connection):
    with contextlib.ExitStack() as stack:
        for port in [server.postgres] * 300 + [server.flight] * 257:
            last = stack.enter_context(socket.create_connection(("127.0.0.1", port), timeout=20))
        assert last.recv(1) == b""
        opened, refusal = 0, ""
        while opened < 256 and not refusal:
            try:
                stack.enter_context(psycopg.connect(server.url, connect_timeout=20))
                opened += 1
            except psycopg.OperationalError as error:
                refusal = str(error)
        assert opened > 240 and "too many connections" in refusal, (opened, refusal)
        connection.execute("SET statement_timeout = '60s'")
        threading.Timer(1, connection.cancel).start()
        try:
            outcome = connection.execute(SLOW).fetchall()
        except psycopg.errors.QueryCanceled as error:
            outcome = error
        assert "user request" in str(outcome), outcome


def stalled_readers(server, _):
    """Seven unread results exceed the memory for results, so the later ones start only if earlier ones are dropped."""
    sql = "SELECT repeat(carrier, 150) FROM flights"
    with contextlib.ExitStack() as stack:
        for _ in range(7):
            reader = stack.enter_context(
                contextlib.closing(psycopg.connect(server.url, options="-c statement_timeout=60s"))
            )
            reader.pgconn.send_query(sql.encode())
            with socket.fromfd(reader.fileno(), socket.AF_INET, socket.SOCK_STREAM) as raw:
                raw.settimeout(60)
                assert raw.recv(1) == b"T", raw.recv(300)
        assert "stalled client" in server.node.output()
    dropped = server.node.output().count("stalled client")
    with contextlib.ExitStack() as stack:
        for _ in range(7):
            reader = stack.enter_context(flight.connect(f"grpc://127.0.0.1:{server.flight}", autocommit=True))
            cursor = stack.enter_context(reader.cursor())
            cursor.execute(sql)
            assert cursor.fetchone()
        assert server.node.output().count("stalled client") > dropped


def test_drivers(args):
    failures = []
    with Doors(args, more=["--memory-mib", "2048"]) as server:
        for check in (
            metrics_start_at_zero,
            quoted_star,
            java_drivers,
            polars_engines,
            copy_formats,
            newest_protocol,
            transactions,
            parameter_types,
            spilled_cursor,
            stalled_readers,
            full_ports,
        ):
            try:
                with psycopg.connect(server.url, autocommit=True) as connection:
                    check(server, connection)
            except Exception:  # noqa: BLE001
                failures.append(f"{check.__name__}: {traceback.format_exc(limit=3)}")
    assert not failures, "\n".join(failures)
