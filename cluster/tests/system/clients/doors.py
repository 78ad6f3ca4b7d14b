"""Clients of PostgreSQL and of Arrow Flight SQL, unchanged."""
import asyncio
import contextlib
import datetime
import decimal
import math
import os
import random
import re
import shutil
import socket
import struct
import subprocess
import tempfile
import threading
import time

from harness import Node

SLOW = "SELECT count(*) FROM flights a JOIN flights b ON a.distance < b.distance + b.air_time"


class Doors:
    """A node with both doors on free ports."""

    def __init__(self, args, verb="quickstart", more=()):
        sample = ["--sample-data", args.sample_data] if verb == "quickstart" else []
        self.node = Node(args.gamay, verb, [*sample, "--postgres-port", "0", "--flight-port", "0", *more])
        self.node.wait_for_output(r"(?m)^ready")
        said = self.node.output()
        self.postgres = int(re.search(r"postgresql://127.0.0.1:(\d+)/gamay", said)[1])
        self.flight = int(re.search(r"grpc://127.0.0.1:(\d+)", said)[1])
        self.url = f"postgresql://me@127.0.0.1:{self.postgres}/gamay"

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.node.stop()


def psql(doors, *commands):
    commands = [part for command in commands for part in ("-c", command)]
    run = subprocess.run(["psql", doors.url, "-X", *commands], capture_output=True, text=True, timeout=60,
                         env={**os.environ, "PAGER": "cat", "LC_ALL": "C.UTF-8"})
    return run.stdout + run.stderr


def test_psql(args):
    if not shutil.which("psql"):
        return "psql is not installed"
    with Doors(args) as doors:
        tables = psql(doors, "\\dt")
        assert re.search(r"public \| flights +\| table \| me", tables), tables
        flights = psql(doors, "\\d flights")
        assert re.search(r"carrier +\| text", flights) and re.search(r"time_hour +\| timestamp without", flights), flights
        assert "airlines" in psql(doors, "\\d"), psql(doors, "\\d")
        assert "public | flights" in psql(doors, "\\dt+ fl*")
        assert "Did not find any relation" in psql(doors, "\\d nothing")
        assert re.search(r"gamay +\| me", psql(doors, "\\l")), psql(doors, "\\l")
        assert re.search(r"public +\| ", psql(doors, "\\dn")), psql(doors, "\\dn")
        assert "datetrunc" in psql(doors, "\\df *.datetrunc"), psql(doors, "\\df *.datetrunc")
        for command in ("\\df", "\\du", "\\di", "\\dv", "\\dx", "\\dT", "\\db", "\\dp", "\\ds", "\\dD", "\\dC", "\\dy", "\\d+ flights",
                        "\\dS pg_class", "\\conninfo", "\\encoding"):
            said = psql(doors, command)
            assert "ERROR" not in said and "unexpected" not in said, f"{command}: {said}"
        answer = psql(doors, "SELECT carrier, count(*) FROM public.flights GROUP BY carrier ORDER BY 2 DESC LIMIT 1")
        assert re.search(r"UA +\| +58665", answer), answer
        wrong = psql(doors, "SELECT 1;\nSELECT carier FROM flights")
        assert "ERROR:  unknown column carier" in wrong and "LINE 2: SELECT carier" in wrong and "\n               ^" in wrong, wrong
        assert "HINT" in wrong and "carrier" in wrong, wrong
        assert re.search(r"flights +\| +336776", psql(doors, "SELECT name, rows FROM system.tables")), psql(doors, "\\dv system.*")
        refused = psql(doors, "DELETE FROM flights")
        assert "cannot execute DELETE" in refused and "gamay ingest" in refused, refused


def test_psycopg(args):
    import psycopg
    with Doors(args) as doors, psycopg.connect(doors.url) as connection:
        cursor = connection.cursor()
        top = cursor.execute("SELECT carrier, count(*) FROM flights GROUP BY carrier ORDER BY 2 DESC LIMIT 2").fetchall()
        assert top == [("UA", 58665), ("B6", 54635)], top
        query = "SELECT count(*) FROM flights WHERE carrier = %s AND month = %s AND distance > %s AND time_hour >= %s"
        expected = doors.node.rows("SELECT count(*) FROM flights WHERE carrier = 'AA' AND month = 3 AND distance > 1000.5 "
                                   "AND time_hour >= '2013-03-05 00:00:00'")[0][0]
        values = ("AA", 3, 1000.5, datetime.datetime(2013, 3, 5))
        for binary in (False, True):
            assert cursor.execute(query, values, binary=binary, prepare=True).fetchone() == (expected,)
        assert cursor.execute("SELECT count(*) FROM airlines WHERE carrier = ANY(%s)", (["AA", "UA", "??"],)).fetchone() == (2,)
        assert cursor.execute("SELECT name FROM airlines WHERE carrier = %s", ("it's; --",)).fetchall() == []
        assert cursor.execute("SELECT %s, %s", ("a'b", None)).fetchone() == ("a'b", None)
        with connection.cursor("ahead") as ahead:
            ahead.itersize = 1000
            ahead.execute("SELECT flight FROM flights ORDER BY flight LIMIT 2500")
            assert len(ahead.fetchmany(10)) == 10 and sum(1 for _ in ahead) == 2490
        try:
            cursor.execute("SELECT carrier\nFROM flihgts")
            raise AssertionError("a missing table was answered")
        except psycopg.errors.UndefinedTable as error:
            assert error.diag.statement_position == "21" and "flights" in error.diag.message_hint, error.diag
        try:
            cursor.execute("SELECT 1")
            raise AssertionError("the transaction had failed")
        except psycopg.errors.InFailedSqlTransaction:
            connection.rollback()
        assert cursor.execute("SHOW server_version").fetchone()[0].startswith("16")
        with connection.pipeline():
            cursors = [connection.execute("SELECT count(*) FROM flights WHERE month = %s", (month,)) for month in range(1, 13)]
            assert sum(cursor.fetchone()[0] for cursor in cursors) == 336776


def test_asyncpg(args):
    import asyncpg

    async def ask(doors):
        connection = await asyncpg.connect(doors.url)
        row = await connection.fetchrow("SELECT carrier, count(*) AS c FROM flights WHERE carrier = $1 AND month <= $2 GROUP BY carrier", "UA", 12)
        assert dict(row) == {"carrier": "UA", "c": 58665}, row
        assert await connection.fetchval("SELECT count(*) FROM flights WHERE carrier = ANY($1)", ["UA", "AA"]) == 58665 + 32729
        statement = await connection.prepare("SELECT max(time_hour), avg(arr_delay) FROM flights WHERE carrier = $1")
        assert [a.type.name for a in statement.get_attributes()] == ["timestamp", "float8"]
        when, delay = await statement.fetchrow("UA")
        assert when.year == 2014 and abs(delay - 3.5580111453393792) < 1e-9
        async with connection.transaction():
            flights = [r["flight"] async for r in connection.cursor("SELECT flight FROM flights LIMIT 1000", prefetch=70)]
            assert len(flights) == 1000
        try:
            await connection.fetch(SLOW, timeout=0.5)
            raise AssertionError("a query ran past its time")
        except asyncio.TimeoutError:
            pass
        assert await connection.fetchval("SELECT 5") == 5
        pool = await asyncpg.create_pool(doors.url, min_size=4, max_size=4)
        counts = await asyncio.gather(*(pool.fetchval("SELECT count(*) FROM airlines") for _ in range(64)))
        assert counts == [16] * 64
        await pool.close()
        await connection.close()

    with Doors(args) as doors:
        asyncio.run(ask(doors))


def test_sqlalchemy(args):
    from sqlalchemy import MetaData, Table, create_engine, func, inspect, select
    with Doors(args) as doors:
        engine = create_engine(doors.url.replace("postgresql:", "postgresql+psycopg:"))
        inspector = inspect(engine)
        assert inspector.has_table("flights") and not inspector.has_table("fligths")
        assert "public" in inspector.get_schema_names() and "airlines" in inspector.get_table_names()
        columns = {column["name"]: str(column["type"]) for column in inspector.get_columns("flights")}
        assert columns["carrier"] == "TEXT" and columns["time_hour"] == "TIMESTAMP", columns
        assert inspector.get_pk_constraint("flights")["constrained_columns"] == [] and inspector.get_indexes("flights") == []
        assert inspector.get_foreign_keys("flights") == [] and inspector.get_view_names() == []
        flights = Table("flights", MetaData(), autoload_with=engine, schema="public")
        with engine.connect() as connection:
            late = select(flights.c.carrier, func.count().label("n")).where(flights.c.arr_delay > 60, flights.c.month.in_([1, 2]))
            late = late.group_by(flights.c.carrier).order_by(func.count().desc()).limit(3)
            expected = doors.node.rows("SELECT carrier, count(*) FROM flights WHERE arr_delay > 60 AND month IN (1, 2) "
                                       "GROUP BY carrier ORDER BY 2 DESC LIMIT 3")
            assert [list(row) for row in connection.execute(late)] == expected


def test_dashboards(args):
    """What tools ask before they show anything: schemas, tables and columns, each in its own way."""
    import psycopg
    with Doors(args) as doors, psycopg.connect(doors.url, autocommit=True) as connection:
        ask = lambda sql, *values: connection.execute(sql, values or None).fetchall()
        in_path = """quote_ident(table_schema) IN (SELECT CASE WHEN trim(parts[i]) = '"$user"' THEN user ELSE trim(parts[i]) END
                     FROM generate_series(1, array_upper(string_to_array(current_setting('search_path'), ','), 1)) AS i,
                          string_to_array(current_setting('search_path'), ',') parts)"""
        tables = ask(f"SELECT CASE WHEN {in_path} THEN quote_ident(table_name) ELSE table_schema || '.' || table_name END AS t "
                     f"FROM information_schema.tables WHERE table_schema NOT IN ('pg_catalog', 'information_schema', 'system') ORDER BY 1")
        assert [t for (t,) in tables] == ["airlines", "airports", "flights", "flights_live", "planes", "weather"], tables
        columns = ask(f"SELECT column_name, data_type FROM information_schema.columns WHERE quote_ident(table_name) = 'airlines' AND {in_path}")
        assert columns == [("carrier", "text"), ("name", "text")], columns
        assert ask("SELECT current_setting('server_version_num')::int / 100") == [(1600,)]
        fields = ask("""SELECT c.column_name, c.udt_name, c.ordinal_position - 1 AS place, pk.column_name IS NOT NULL AS "pk?",
                          col_description(CAST(CAST(format('%%I.%%I', CAST(c.table_schema AS text), CAST(c.table_name AS text)) AS regclass) AS oid), c.ordinal_position)
                        FROM information_schema.columns c LEFT JOIN (SELECT tc.table_name, kc.column_name FROM information_schema.table_constraints tc
                          JOIN information_schema.key_column_usage kc ON tc.constraint_name = kc.constraint_name
                          WHERE tc.constraint_type = 'PRIMARY KEY') pk ON c.table_name = pk.table_name AND c.column_name = pk.column_name
                        WHERE c.table_schema !~ '^information_schema|pg_' AND c.table_name IN (%s) ORDER BY place""", "airlines")
        assert fields == [("carrier", "text", 0, False, None), ("name", "text", 1, False, None)], fields
        relations = ask("""SELECT c.oid, c.*, d.description, pg_get_expr(c.relpartbound, c.oid) AS bound FROM pg_catalog.pg_class c
                           LEFT OUTER JOIN pg_catalog.pg_description d ON d.objoid = c.oid AND d.objsubid = 0 AND d.classoid = 'pg_class'::regclass
                           WHERE c.relnamespace = %s AND c.relkind NOT IN ('i', 'I', 'c') ORDER BY c.relname""", 2200)
        assert [r[2] for r in relations] == ["airlines", "airports", "flights", "flights_live", "planes", "weather"], relations
        keys = ask("""SELECT * FROM (SELECT n.nspname, ct.relname, a.attname, (information_schema._pg_expandarray(i.indkey)).n AS seq
                        FROM pg_catalog.pg_class ct JOIN pg_catalog.pg_attribute a ON ct.oid = a.attrelid
                        JOIN pg_catalog.pg_namespace n ON ct.relnamespace = n.oid JOIN pg_catalog.pg_index i ON a.attrelid = i.indrelid
                        WHERE i.indisprimary) keys ORDER BY seq""")
        assert keys == [], keys


TYPES_SQL = "SELECT i, l, f, d, n, b, t, s, x, ints, texts FROM types ORDER BY i"


@contextlib.contextmanager
def typed(args):
    """A table with a column of each type, loaded from Parquet; yields the doors and its rows."""
    import pyarrow as pa
    import pyarrow.parquet as pq
    when = datetime.datetime(2024, 2, 29, 23, 59, 59, 120000)
    rows = [
        (1, 2**63 - 1, 1.5, 0.1, decimal.Decimal("-12345678901234567890.123"), True, when, "a\"b,{}\\é😀", b"\x00\xff", [1, 2, 3], ["x", "y z", "null"]),
        (2, -(2**53) - 1, -0.25, float("nan"), decimal.Decimal("0.001"), False, datetime.datetime(1969, 12, 31, 23, 59, 59), "", b"", [-5], ["a,\"b"]),
        (3, None, None, None, None, None, None, None, None, None, None),
    ]
    types = [pa.int32(), pa.int64(), pa.float32(), pa.float64(), pa.decimal128(38, 3), pa.bool_(), pa.timestamp("ms"), pa.string(),
             pa.binary(), pa.list_(pa.int32()), pa.list_(pa.string())]
    arrays = [pa.array(column, ty) for column, ty in zip(zip(*rows), types)]
    with Doors(args, "start") as doors, tempfile.TemporaryDirectory() as folder:
        path = f"{folder}/types.parquet"
        pq.write_table(pa.table(arrays, names=["i", "l", "f", "d", "n", "b", "t", "s", "x", "ints", "texts"]), path)
        load = subprocess.run([args.gamay, "ingest", path, "--table", "types", "--controller", doors.node.controller], capture_output=True, text=True)
        assert load.returncode == 0, load.stderr
        yield doors, rows


def same(found, expected):
    """Equal, where NaN is NaN and a list that is missing may be an empty one."""
    if isinstance(expected, float) and math.isnan(expected):
        return isinstance(found, float) and math.isnan(found)
    return found == expected


def check_rows(found, expected):
    assert len(found) == len(expected), found
    for got, row in zip(found, expected):
        for n, (a, b) in enumerate(zip(got, row)):
            assert same(a, b) or (b is None and n >= 9), f"column {n}: {a!r} for {b!r}"


def test_types_arrive_whole(args):
    import adbc_driver_flightsql.dbapi
    import asyncpg
    import psycopg

    async def over_asyncpg(url):
        connection = await asyncpg.connect(url)
        rows = [tuple(row) for row in await connection.fetch(TYPES_SQL)]
        await connection.close()
        return rows

    with typed(args) as (doors, rows):
        with psycopg.connect(doors.url) as connection:
            for binary in (False, True):
                check_rows(connection.execute(TYPES_SQL, binary=binary).fetchall(), rows)
            # Each value finds its own row again, in both forms.
            for column, value in [("l", rows[0][1]), ("n", rows[0][4]), ("t", rows[0][6]), ("s", rows[0][7]), ("x", rows[0][8]), ("b", True)]:
                for form in ("%s", "%b", "%t"):
                    found = connection.execute(f"SELECT i FROM types WHERE {column} = {form}", (value,)).fetchall()
                    assert found == [(1,)], (column, form, found)
            assert connection.execute("SELECT i, s FROM types WHERE i > 9").fetchall() == []
        check_rows(asyncio.run(over_asyncpg(doors.url)), rows)
        with adbc_driver_flightsql.dbapi.connect(f"grpc://127.0.0.1:{doors.flight}", autocommit=True) as connection:
            with connection.cursor() as cursor:
                cursor.execute(TYPES_SQL)
                found = [list(row) for row in cursor.fetchall()]
                for row in found:
                    row[4] = row[4] and decimal.Decimal(row[4])
                check_rows(found, rows)


def test_adbc(args):
    import adbc_driver_flightsql.dbapi
    import adbc_driver_manager
    with Doors(args) as doors:
        with adbc_driver_flightsql.dbapi.connect(f"grpc://127.0.0.1:{doors.flight}", autocommit=True) as connection:
            assert connection.adbc_get_info()["vendor_name"] == "Gamay"
            assert "TABLE" in connection.adbc_get_table_types()
            objects = connection.adbc_get_objects(depth="columns").read_all().to_pylist()
            (catalog,) = objects
            schemas = {schema["db_schema_name"]: schema["db_schema_tables"] for schema in catalog["catalog_db_schemas"]}
            tables = {table["table_name"]: table for table in schemas["public"]}
            assert "segments" in {table["table_name"] for table in schemas["system"]}
            assert catalog["catalog_name"] == "gamay" and set(tables) == {"airlines", "airports", "flights", "flights_live", "planes", "weather"}
            assert [c["column_name"] for c in tables["airlines"]["table_columns"]] == ["carrier", "name"]
            assert connection.adbc_get_table_schema("airlines").names == ["carrier", "name"]
            with connection.cursor() as cursor:
                cursor.execute("SELECT carrier, count(*) AS c FROM public.flights GROUP BY carrier ORDER BY c DESC LIMIT 2")
                assert cursor.fetch_arrow_table().to_pydict() == {"carrier": ["UA", "B6"], "c": [58665, 54635]}
                for carrier, expected in (("AA", 32729), ("UA", 58665), ("it's", 0)):
                    cursor.execute("SELECT count(*) FROM flights WHERE carrier = ? AND month <= ?", (carrier, 12))
                    assert cursor.fetchall() == [(expected,)]
                cursor.execute("SELECT name FROM airlines WHERE carrier = 'nobody'")
                assert cursor.fetch_arrow_table().num_rows == 0
                for sql, said in (("SELECT carier FROM flights", "carrier"), ("SELECT 1 FROM nothing", "nothing"), ("SELEC", "syntax")):
                    try:
                        cursor.execute(sql)
                        cursor.fetchall()
                        raise AssertionError(f"{sql} was answered")
                    except adbc_driver_manager.Error as error:
                        assert said in str(error), error
                stopper = threading.Timer(1, cursor.adbc_cancel)
                stopper.start()
                started = time.time()
                try:
                    cursor.execute(SLOW)
                    cursor.fetchall()
                    raise AssertionError("a query that was cancelled was answered")
                except (adbc_driver_manager.Error, KeyboardInterrupt):
                    assert time.time() - started < 5
                cursor.execute("SELECT count(*) FROM airlines")
                assert cursor.fetchall() == [(16,)]
        wait_until_idle(doors)


def test_flight_with_a_name(args):
    """Tools ask for a name and a password, and drivers greet the server with them before anything else."""
    import adbc_driver_flightsql.dbapi
    from pyarrow import flight
    with Doors(args) as doors:
        address = f"grpc://127.0.0.1:{doors.flight}"
        with flight.FlightClient(address) as client:
            name, token = client.authenticate_basic_token("me", "secret")
            assert (name, token[:7]) == (b"authorization", b"Bearer "), (name, token)
        with adbc_driver_flightsql.dbapi.connect(address, db_kwargs={"username": "me", "password": "secret"}, autocommit=True) as connection:
            with connection.cursor() as cursor:
                cursor.execute("SELECT count(*) FROM airlines")
                assert cursor.fetchall() == [(16,)]


def wait_until_idle(doors, wait_s=10):
    """No query is left running on the node."""
    doors.node.wait_until(lambda: doors.node.text("GET", doors.node.broker + "/queries") in ("{}", "[]"), wait_s)


def test_cancel_and_time_out(args):
    import psycopg
    with Doors(args) as doors:
        with psycopg.connect(doors.url, autocommit=True) as connection:
            threading.Timer(1, connection.cancel_safe).start()
            started = time.time()
            try:
                connection.execute(SLOW)
                raise AssertionError("a query that was cancelled was answered")
            except psycopg.errors.QueryCanceled as error:
                assert time.time() - started < 5 and "user request" in str(error), error
            connection.execute("SET statement_timeout = '300ms'")
            try:
                connection.execute(SLOW)
                raise AssertionError("a query ran past its time")
            except psycopg.errors.QueryCanceled as error:
                assert "timeout" in str(error), error
            connection.execute("RESET statement_timeout")
            assert connection.execute("SELECT 1").fetchone() == (1,)
        wait_until_idle(doors)
        # A client that goes away takes its query with it.
        gone = psycopg.connect(doors.url, autocommit=True)
        descriptor = gone.fileno()
        threading.Timer(1, lambda: socket.socket(fileno=os.dup(descriptor)).shutdown(socket.SHUT_RDWR)).start()
        try:
            gone.execute(SLOW)
            raise AssertionError("a query without a client was answered")
        except psycopg.OperationalError:
            pass
        wait_until_idle(doors)


def test_a_million_rows(args):
    import adbc_driver_flightsql.dbapi
    import psycopg
    import pyarrow as pa
    import pyarrow.parquet as pq
    count = 1_000_000
    with Doors(args, "start") as doors, tempfile.TemporaryDirectory() as folder:
        path = f"{folder}/many.parquet"
        pq.write_table(pa.table({"n": pa.array(range(count), pa.int64()), "s": pa.array([f"row {n}" for n in range(count)])}), path)
        subprocess.run([args.gamay, "ingest", path, "--table", "many", "--controller", doors.node.controller], check=True, capture_output=True)
        expected = count * (count - 1) // 2
        with psycopg.connect(doors.url) as connection:
            rows = connection.execute("SELECT n, s FROM many").fetchall()
            assert len(rows) == count and sum(n for n, _ in rows) == expected and all(s == f"row {n}" for n, s in rows[::1000])
        with adbc_driver_flightsql.dbapi.connect(f"grpc://127.0.0.1:{doors.flight}", autocommit=True) as connection:
            with connection.cursor() as cursor:
                cursor.execute("SELECT n, s FROM many")
                table = cursor.fetch_arrow_table()
                assert table.num_rows == count and sum(table["n"].to_pylist()) == expected


def test_taken_port(args):
    with socket.socket() as held:
        held.bind(("127.0.0.1", 0))
        held.listen()
        port = held.getsockname()[1]
        with tempfile.TemporaryDirectory() as folder:
            for option in ("--postgres-port", "--flight-port"):
                run = subprocess.run([args.gamay, "start", "--data-dir", folder, "--controller-port", "0", "--broker-port", "0", option, str(port)],
                                     capture_output=True, text=True, timeout=60)
                assert run.returncode == 1 and f"port {port}" in run.stderr and option in run.stderr, run.stderr


def startup_message():
    body = struct.pack("!i", 196608) + b"user\0x\0\0"
    return struct.pack("!i", len(body) + 4) + body


def message(kind, body):
    return kind + struct.pack("!i", len(body) + 4) + body


def random_session(chance):
    """Bytes for the PostgreSQL port: valid messages, some of them damaged, in any order."""
    texts = [b"SELECT 1", b"SELECT carrier FROM flights LIMIT 3", b"SELECT $1", b"SELECT * FROM pg_class", b"", b"\xff\xfe", b"SELECT '", b"BEGIN",
             b"SELECT relname FROM pg_class WHERE oid = ANY($1::oid[])", b"FETCH 5 FROM p", b"DECLARE p CURSOR FOR SELECT 1", b";;", b"("*50]
    names = [b"", b"p", b"s"]
    kinds = {
        b"Q": lambda: chance.choice(texts) + b"\0",
        b"P": lambda: chance.choice(names) + b"\0" + chance.choice(texts) + b"\0" + struct.pack("!h", 1) + struct.pack("!I", chance.choice([0, 23, 25, 1007, 4_000_000_000])),
        b"B": lambda: chance.choice(names) + b"\0" + chance.choice(names) + b"\0" + struct.pack("!hh", 1, chance.choice([0, 1])) +
        struct.pack("!hi", 1, chance.choice([-1, 4, 4, 2_000_000_000])) + chance.randbytes(4) + struct.pack("!hh", 1, chance.choice([0, 1, 9])),
        b"D": lambda: chance.choice([b"S", b"P", b"?"]) + chance.choice(names) + b"\0",
        b"E": lambda: chance.choice(names) + b"\0" + struct.pack("!i", chance.choice([0, 1, -1, 2**31 - 1])),
        b"C": lambda: chance.choice([b"S", b"P"]) + chance.choice(names) + b"\0",
        b"S": lambda: b"", b"H": lambda: b"", b"d": lambda: b"x", b"p": lambda: b"secret\0", b"F": lambda: b"\0\0",
    }
    out = bytearray(startup_message() if chance.random() < 0.9 else chance.randbytes(chance.randrange(40)))
    for _ in range(chance.randrange(1, 12)):
        kind = chance.choice(list(kinds))
        out += message(kind, kinds[kind]())
    for _ in range(chance.choice([0, 0, 1, 3, 20])):
        out[chance.randrange(len(out))] = chance.randrange(256)
    return bytes(out)


def random_stream(chance):
    """Bytes for the Flight port: HTTP/2's greeting, then frames that may be damaged."""
    out = bytearray(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" if chance.random() < 0.9 else chance.randbytes(24))
    out += b"\0\0\0\x04\0\0\0\0\0"
    for _ in range(chance.randrange(1, 10)):
        body = chance.randbytes(chance.randrange(60))
        out += len(body).to_bytes(3, "big") + bytes([chance.randrange(12), chance.randrange(256)]) + struct.pack("!I", chance.choice([0, 1, 3, 2**31 - 1])) + body
    return bytes(out)


def throw(port, data):
    with socket.create_connection(("127.0.0.1", port), timeout=5) as client:
        client.settimeout(0.05)
        with contextlib.suppress(OSError):
            client.sendall(data)
            client.shutdown(socket.SHUT_WR)
            while client.recv(65536):
                pass


def resident_mib(process):
    with open(f"/proc/{process.pid}/status", encoding="ascii") as status:
        return int(re.search(r"VmRSS:\s+(\d+)", status.read())[1]) // 1024


def test_random_bytes(args, rounds=3000):
    """No bytes end the node, panic it or fill its memory."""
    import psycopg
    chance = random.Random(20)
    with Doors(args) as doors:
        before = None
        for n in range(rounds):
            throw(doors.postgres, random_session(chance))
            throw(doors.flight, random_stream(chance))
            if n == rounds // 3:
                before = resident_mib(doors.node.process)
        # Long messages are refused by their length.
        throw(doors.postgres, startup_message() + b"Q" + struct.pack("!i", 2**30) + b"x" * 1_000_000)
        grown = resident_mib(doors.node.process) - before
        assert grown < 64, f"{grown} MiB more"
        assert "panicked" not in doors.node.output(), doors.node.output()[-3000:]
        with psycopg.connect(doors.url) as connection:
            assert connection.execute("SELECT count(*) FROM airlines").fetchone() == (16,)
        wait_until_idle(doors)
