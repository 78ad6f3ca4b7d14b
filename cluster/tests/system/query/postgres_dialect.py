"""Statements in the style of BI tools against a real PostgreSQL, and the ways to choose the dialect."""

import contextlib
import datetime
import decimal
import random

import psycopg
import pytest
from harness import Node, call

from system.query.postgres_server import Session, port_url, postgres_server
from system.query.postgres_values import difference, load_edges
from system.query.sql_tables import Database
from system.streams.stream_tables import shared_node

# The default dialect gives these another value.
DIFFERENT = [
    "SELECT extract(dow from timestamp '2024-01-07')",
    "SELECT extract(year from date1 - 1) FROM edges WHERE id = 22",
    "SELECT date_part('isoyear', date1 - 1) FROM edges WHERE id = 22",
    "SELECT id FROM edges WHERE strpos(text1, 'a') > 0 ORDER BY id",
    "SELECT substr('abcdef', 1, 2), split_part('a-b', '-', 1)",
    "SELECT to_timestamp(1700000000)",
    "SELECT round(491, 2), round(count(*), 2), round(sum(id), 2) FROM edges",
    "SELECT cast(16777217 as float)",
    "SELECT power(1.5, '1234.5678'::numeric)",
    "SELECT ln('1.00000000000000000001'::numeric)",
    "SELECT 2.7::int",
    "SELECT log(100)",
    "SELECT concat('a', '-', 'b'), concat('a', null)",
    r"SELECT 'a_b' like 'a\_b'",
    "SELECT sum(id::bigint) / count(*) FROM edges",
    "SELECT timestamp '2024-01-02' - timestamp '2024-01-01 22:30'",
    "SELECT 0.1 + 0.2 = 0.3",
    "SELECT 1 | 2 & 4",
    "SELECT coalesce(0.001::numeric, real1) * 1.5::float8 FROM edges WHERE id = 5",
    "SELECT (CASE WHEN id = 5 THEN 16777217 ELSE real1 END)::float8 FROM edges WHERE id = 5",
    "SELECT 0.1::real - id::numeric FROM edges WHERE id = 1",
    "SELECT +(id::numeric) * 0.1::float8 FROM edges WHERE id = 3",
    "SELECT nullif(3::numeric, 0::float8) * 0.1::float8",
    "SELECT count(*) FROM edges WHERE (id + 9007199254740992)::numeric = 9007199254740992::float8",
    "SELECT nullif(date1, timestamp1) - date2 FROM edges ORDER BY id",
    "SELECT nullif('1.5 weeks', NULL::interval)",
    "SELECT '1 mon' BETWEEN '1 day'::interval AND '3m'",
    "SELECT percentile_disc(0.5) WITHIN GROUP (ORDER BY id) / 4 FROM edges",
    "SELECT count(*) FROM edges WHERE id + 9007199254740992 = ANY(ARRAY[0::float8, 9007199254740993])",
    "SELECT count(*) FROM edges GROUP BY text_1 ORDER BY 1",
]
SAME = [
    "SELECT count(*), avg(id), max(timestamp1) FROM edges WHERE id > 3 AND text1 LIKE 'a%' "
    "AND timestamp1 > '2024-01-01'",
    "SELECT id, length(text1), id / 2, double_precision1 * 0 FROM edges WHERE id = 0",
    "SELECT 0.1::float8 + 0.2, sum(id::bigint) * 0.1::float8, 2::numeric FROM edges",
    "SELECT date_trunc('month', timestamp1) AS m, count(*) FROM edges GROUP BY 1 ORDER BY 1",
    "SELECT date1, date1 + 5, date1 - date2, date1 > '2024-01-31' FROM edges ORDER BY id",
]
GRAIN = "DATE_TRUNC('hour', timestamp1) + INTERVAL '5 MINUTES' * FLOOR(EXTRACT(MINUTE FROM timestamp1) / 5)"
STATEMENTS = [
    f"SELECT {GRAIN} AS t, COUNT(*) AS count FROM edges GROUP BY {GRAIN} ORDER BY 1",
    "SELECT (timestamp 'epoch' + id * interval '1 second') FROM edges ORDER BY id",
    "SELECT EXTRACT('week' FROM timestamp1), timestamp1 AT TIME ZONE 'UTC' AT TIME ZONE 'Asia/Tokyo' "
    "FROM edges ORDER BY id",
    'SELECT floor(extract(epoch from timestamp1) / 300) * 300 AS "time", count(*) FROM edges GROUP BY 1 ORDER BY 1',
    "SELECT '3m'::interval, json1->>'a', json1->'b'->>'a', (json1 #>> array['a']::text[])::decimal "
    "FROM edges ORDER BY id",
    "SELECT id FROM edges WHERE id = ANY('{1,2}') OR id = ANY('{5}'::bigint[]) OR 'b' = ANY(text_1) ORDER BY 1",
    "SELECT regexp_replace(text1, '[a-b]', '<\\&>', 'g'), log(2, 8), log(10, 1000) FROM edges ORDER BY id",
    "SELECT n, g FROM generate_series(1, 3) AS n, generate_series(n, 1, -2) g ORDER BY 1, 2",
    "SELECT d::date, count(id) FROM generate_series(date '2024-01-30', '2024-03-12', '10 days') AS s(d) "
    "LEFT JOIN edges ON date1 >= d AND date1 < d + interval '10 days' GROUP BY 1 ORDER BY 1",
    "SELECT * FROM generate_series(timestamp '2024-01-31', '2024-05-01', '1 month')",
    "SELECT id, tag FROM edges, unnest(text_1) AS tag ORDER BY 1, 2",
    "SELECT id FROM edges WHERE timestamp1 >= TO_TIMESTAMP('2024-01-01 00:00:00.000000', 'YYYY-MM-DD HH24:MI:SS.US') "
    "AND timestamp1 <= '2024-02-28 23:59:59.999999' AND date1 < TO_DATE('2024-03-01', 'YYYY-MM-DD') ORDER BY 1",
    "SELECT id FROM edges WHERE timestamp1 BETWEEN '2024-01-31T10:20:30.4559Z' "
    "AND '2024-01-31T10:20:30.4561Z' ORDER BY 1",
    "SELECT round(100.0 * count(text1) / count(*), 1) || '%', round(avg(id), 2)::text, 1.50 * 2.0 FROM edges",
    "SELECT CAST(date_trunc('week', date1 + INTERVAL '1 day') AS date) + INTERVAL '-1 day' AS Week "
    "FROM edges ORDER BY id",
    "SELECT sum(timestamp1 - date1), avg(timestamp1 - timestamp2), max(age(timestamp1, timestamp2)) "
    "FROM edges WHERE id < 9",
    "SELECT gap, count(*) FROM (SELECT timestamp1 - timestamp2 AS gap FROM edges) q "
    "WHERE gap > '1 mon' GROUP BY 1 ORDER BY 1",
    "SELECT date1 FROM edges WHERE id < 3 UNION SELECT timestamp1::timestamptz FROM edges WHERE id < 3 ORDER BY 1",
    "SELECT * FROM (VALUES (1, date '2024-01-01', interval '1 h'), (2.5, '2024-02-01', '2 d'), (NULL, "
    "NULL, NULL)) v ORDER BY 1",
    "SELECT id, count(*) OVER (ORDER BY date1 RANGE BETWEEN interval '40 days' PRECEDING "
    "AND CURRENT ROW) FROM edges ORDER BY id",
    "SELECT id, (SELECT max(e.date1) + 1 FROM edges e WHERE e.id < edges.id) FROM edges ORDER BY id",
    "SELECT CASE WHEN id > 2 THEN 1 ELSE id END, CASE WHEN id > 2 THEN 'a' END, id::text, 1::int, -id, "
    "true, (SELECT 1), "
    "pg_catalog.upper('a'), E'a\\tb', 'a' COLLATE \"C\", exists(SELECT 1) FROM edges WHERE id = 3",
    "SELECT current_date - now()::date, now() = current_timestamp, "
    "localtimestamp::timestamptz = now(), age(current_date)",
    "SELECT 1::int, count(*) FROM edges GROUP BY 1::int HAVING count(*) > 1.5 LIMIT CAST(1 AS bigint)",
    "SELECT id, real1 = ANY(ARRAY[0.1, 1.5]), date1 BETWEEN '2024-01-31 10:00' "
    "AND timestamp '2025-01-01' FROM edges ORDER BY id",
    "SELECT * FROM (SELECT interval '1 day' k) a JOIN (SELECT interval '24 hours' k) b USING (k)",
    "SELECT date '2024-02-01' + interval '1 month - 1 day', date_trunc(NULL, now()), 'a' ~ NULL",
    "SELECT id, numeric1 IN (real1, '1.5'::real), numeric1 NOT IN (real1, 0.1::real, 7), real1 IN (numeric1, 0.1), "
    "real1 IN (0.1, 1.5), real1 NOT IN (numeric1, integer1, NULL), 0.1 IN (real1, 2, 3) FROM edges ORDER BY id",
    "SELECT json1 #>> '{}', json1 #>> '{}'::text[], json1 #>> ARRAY[]::text[] FROM edges WHERE json1 IS NULL",
    "SELECT 1e23::float8::text, 1700999936::real::text, 1e22::float8::text",
    "SELECT 100000001490116.125::float8::text, 0.00025::float8::text, 1200::real::text, 0::float8::text",
    "SELECT id FROM edges WHERE id = ANY (((SELECT id + 1 FROM edges WHERE id < 3))) ORDER BY 1",
    "SELECT id = ANY('{}'::int[]), id < ALL(ARRAY[]::bigint[]), id = ANY('{}') FROM edges WHERE id = 1",
    "SELECT id, string_agg(text1, ',') OVER (ORDER BY id DESC) FROM edges ORDER BY id",
    "SELECT -(-2147483648), -(2147483648), -(-(-1.50)), - (-9223372036854775808)",
    "SELECT id, '0' IN (boolean1, 'false'), date1 IN (timestamp1, '2024-01-31 10:00'), "
    "id + 9007199254740992 IN (id + 9007199254740993, 0.5::float8) FROM edges ORDER BY id",
    "SELECT text_1[1.5], text_1['1'], text_1[-1], text_1[id::bigint], text_1[NULL] FROM edges ORDER BY id",
    # The second must not get the plan of the first.
    "SELECT 2.5::text",
    "SELECT 2.50::text",
    "SELECT DISTINCT ON (boolean1) boolean1, id FROM edges ORDER BY boolean1, id DESC",
    "SELECT sum(id), min(text1), avg(id), array_agg(id), string_agg(text1, ',') FROM edges WHERE id < 0",
]
PARAMETERS = [
    datetime.date(2024, 2, 29),
    datetime.datetime(2024, 2, 29, 1, 2, 3, 4000),  # noqa: DTZ001
    datetime.datetime(2024, 2, 29, 1, 2, 3, tzinfo=datetime.timezone(datetime.timedelta(hours=2))),
    datetime.timedelta(days=-2, microseconds=5),
    decimal.Decimal("-1.25"),
    -2.5,
    -(2**40),
    -7,
    True,
    "it's",
    b"\x00\xff",
    [1, 2],
    [datetime.date(2024, 2, 29)],
    None,
]


@contextlib.contextmanager
def both_servers(node):
    with Database(node) as db, postgres_server() as url, Session(url) as postgres:
        load_edges(db, postgres)
        with Session(port_url(node, "gamay_postgres")) as gamay:
            yield postgres, gamay


def check_statements(postgres, gamay):
    problems = []
    for zone in ("UTC", "America/New_York"):
        for session in (postgres, gamay):
            session.rows(f"SET TIME ZONE '{zone}'")
        for sql in DIFFERENT + SAME + STATEMENTS:
            found, expected = gamay.run(sql), postgres.run(sql)
            if problem := expected.error or found.error or found.warnings or difference(found, expected):
                problems.append(f"{zone}: {sql}\n    {problem}")
    return problems


def described(session, expression):
    """Its type, before the parameters have values."""
    connection = session.connection.pgconn
    connection.prepare(b"", f"SELECT {expression} FROM edges".encode())
    result = connection.describe_prepared(b"")
    assert result.nfields, result.error_message
    return result.ftype(0)


def test_statements_agree_with_postgres_or_warn(args):
    node = shared_node(args.gamay)
    with both_servers(node) as (postgres, gamay), Session(port_url(node, "gamay")) as default:
        problems = check_statements(postgres, gamay)
        for sql in DIFFERENT + SAME:
            result = default.run(sql)
            if result.error or any("dialect = 'postgres'" in warning for warning in result.warnings) != (
                sql in DIFFERENT
            ):
                problems.append(f"{sql}\n    {result.error or result.warnings}")
        assert not problems, "\n".join(problems)
        for sql in ("SELECT timestamp1::timestamp(0) FROM edges", "SELECT text1::char(1) FROM edges"):
            assert "not supported" in gamay.run(sql).error and "a cast to" in default.run(sql).warnings[0], sql
        for time, warns in (("2024-01-31 10:00:00", False), ("2024-01-31 10:00:00+02", True), ("20240131", True)):
            assert bool(default.run(f"SELECT id FROM edges WHERE timestamp1 > '{time}'").warnings) == warns, time
        for sql, warns in (("SELECT plus(0.1::numeric, 0.2::numeric)", True), ("SELECT plus(0.1, 0.2)", False)):
            result = default.run(sql)
            assert bool(result.warnings) == (result.rows != gamay.rows(sql)) == warns, sql
        assert "out of range" in gamay.run("SELECT date_bin('200000000 days', timestamp1, timestamp2) FROM edges").error
        assert "out of range" in gamay.run("SELECT text_1[4294967297] FROM edges").error
        assert "use ->" in gamay.run("SELECT (json1::jsonb)['a'] FROM edges").error
        assert "not supported" in gamay.run("SELECT substring('abc' FROM '2' FOR '1')").error
        assert "a JSON path takes" in gamay.run("SELECT json1 #> '{}'::integer[] FROM edges").error
        assert "before ANY" in gamay.run("SELECT integer_1 = ANY('{}') FROM edges").error
        assert "cannot be matched" in gamay.run("SELECT id = ANY('{}'::text[]) FROM edges").error
        assert "dialect = 'postgres'" in default.run("SELECT json1->>'a' FROM edges").error

        for value in PARAMETERS:
            for placeholder, binary in (("%t", False), ("%b", True)):
                sql = f"SELECT {placeholder} FROM edges WHERE id = %s LIMIT %s"
                found, expected = (
                    s.connection.execute(sql, [value, 1, 2**33], binary=binary).fetchall() for s in (gamay, postgres)
                )
                assert found == expected, (value, binary, found, expected)
        for expression in (
            "date_trunc($1, timestamp1)",
            "timestamp1 AT TIME ZONE $1",
            "text1 ~ $1",
            "text1 SIMILAR TO $1",
        ):
            assert described(gamay, expression) == described(postgres, expression), expression
        for sql in ("SELECT count(*) FROM edges WHERE date1 > %s - 7", "SELECT max(%s - date1) FROM edges"):
            found = [s.connection.execute(sql, PARAMETERS[:1]).fetchall() for s in (gamay, default, postgres)]
            assert found == found[2:] * 3, (sql, found)
        assert gamay.connection.execute("SELECT %s::text FROM edges LIMIT 1", [-5]).fetchall() == [("-5",)]
        bound = datetime.datetime(2024, 1, 31, 10, 20, 30, 456001)  # noqa: DTZ001
        sql = "SELECT id FROM edges WHERE timestamp1 >= %s AND date1 + %s > %s ORDER BY id"
        found, expected = (s.connection.execute(sql, [bound, 1, "2024-01-01"]).fetchall() for s in (gamay, postgres))
        assert found == expected


def test_lists_with_reals_agree_with_postgres(args):
    values = ["real1", "numeric1", "integer1", "0.1", "0.1::real", "0.1::float8", "16777217", "'0.1'", "NULL"]
    draw, compared = random.Random(1), 0
    with both_servers(shared_node(args.gamay)) as (postgres, gamay):
        for _ in range(150):
            value, *items = draw.sample([draw.choice(("real1", "0.1::real")), *draw.choices(values, k=2)], 3)
            items += draw.choices(values, k=draw.randint(0, 2))
            sql = f"SELECT id, {value} {draw.choice(('IN', 'NOT IN'))} ({', '.join(items)}) FROM edges ORDER BY id"
            found, expected = gamay.run(sql), postgres.run(sql)
            if not expected.error:
                assert not (found.error or difference(found, expected)), (sql, found, expected)
                compared += 1
    assert compared > 100


def test_only_columns_of_the_current_query_split_a_list_of_reals(args):
    """The real 0.1 equals the numeric 0.1 only if that counts as a constant."""
    one = "(SELECT id, 0.1::real AS r, 0.1 AS n FROM edges WHERE id = 1)"
    elements = {
        "o.n": False,
        "(SELECT o.n)": False,
        f"(SELECT max(i.n) FROM {one} i WHERE i.id = o.id)": False,
        f"(SELECT max(i.n) FROM {one} i WHERE i.id = o.id AND i.id IN (SELECT o.id FROM {one} o))": False,
        f"(SELECT max(i.n) FROM {one} o, (SELECT o.n) i)": False,
        f"(SELECT max(o.n) FROM {one} o)": True,
        f"(SELECT o.n FROM {one} o ORDER BY o.id LIMIT 1)": True,
        f"(SELECT max(i.n) FROM {one} o, LATERAL (SELECT o.n) i)": True,
        f"(SELECT max(o.n) FROM ({one} i JOIN {one} o ON i.id = o.id))": True,
        "(SELECT 0.1 * max(o.n) FROM generate_series(1, 1) o(n))": True,
    }
    statements = {f"SELECT o.r IN ({element}, 7) FROM {one} o": equal for element, equal in elements.items()}
    statements[f"SELECT EXISTS (SELECT 1 FROM {one} i WHERE i.r IN (o.n, 7)) FROM {one} o"] = True
    with both_servers(shared_node(args.gamay)) as servers:
        results = {sql: [server.connection.execute(sql).fetchone()[0] for server in servers] for sql in statements}
    wrong = {sql: found for sql, found in results.items() if found != [statements[sql]] * 2}
    assert not wrong, wrong


def test_each_scope_chooses_the_dialect(args):
    with Node(args.gamay, "start", ["--postgres-port", "0", "--flight-port", "0"]) as node:

        def configure(key, value):
            return call("POST", f"{node.controller}/cluster/configs", {key: value})

        def dialect(database="gamay", user="ann", *statements):
            with Session(port_url(node, database, user)) as session:
                for sql in statements:
                    session.rows(sql)
                [answer] = session.rows("SELECT substr('ab', 1, 2), 'Ann' LIKE 'ann%'")
                name = {("ab", "f"): "postgres", ("b", "f"): "gamay", ("b", "t"): "pinot"}[tuple(answer)]
                marks = "!" * len(session.warnings)
                assert session.rows("SHOW dialect") == [[name]]
                same = f"SELECT current_setting('dialect'), set_config('gamay.dialect', '{name}', false)"
                assert session.rows(same) == [[name, name]]
                return name + marks

        assert f"{port_url(node, 'gamay_postgres').split('@')[1]}\n" in node.output()
        assert [dialect(), dialect("postgres"), dialect("gamay_postgres")] == ["gamay!", "gamay!", "postgres"]
        assert dialect("gamay", "ann", "SET dialect = 'gamay'") == "gamay"
        assert configure("gamay.dialect", "pinot")[0] == 200
        assert [dialect(), dialect("gamay_postgres"), dialect("gamay?options=-c%20dialect%3Dpostgres")] == [
            "pinot!",
            *["postgres"] * 2,
        ]
        assert configure("gamay.postgres.dialect", "gamay")[1]["unusedSettings"] == []
        assert configure("gamay.postgres.dialect.user.bob", "postgres")[1]["unusedSettings"] == []
        assert [dialect(), dialect("gamay", "bob"), dialect("gamay_postgres")] == ["gamay", "postgres", "postgres"]
        assert dialect("gamay", "bob", "SET gamay.dialect = pinot") == "pinot"
        assert dialect("gamay", "bob", "SET dialect = pinot", "RESET dialect") == "postgres"
        assert dialect("gamay_postgres", "ann", "BEGIN", "SET dialect = gamay", "ROLLBACK") == "postgres"
        assert node.rows("SET dialect = 'postgres'; SELECT substr('ab', 1, 2), 7 / 2") == [["ab", 3]]
        assert node.rows("SELECT 'Ann' LIKE 'ann%'") == [[True]]

        assert configure("gamay.postgres.dialect", "oracle")[0] == 400
        assert "gamay.postgres.dialect" in configure("gamay.dialect", "postgres")[1]["error"]
        with Session(port_url(node, "gamay_postgres")) as session:
            assert session.rows("SELECT current_database()") == [["gamay_postgres"]]
            assert "unknown" in session.run("SET dialect = 'oracle'").error
            for name, value in (("dialect", "gamay"), ("TimeZone", "Asia/Tokyo")):
                assert "use SET" in session.run(f"SELECT set_config('{name}', '{value}', false)").error
            assert session.rows("SELECT set_config('TimeZone', 'UTC', false)") == [["UTC"]]
            assert "not recognized" in session.run("SET TIME ZONE 'Mars/Olympus'").error
        with pytest.raises(psycopg.OperationalError, match="unknown"):
            Session(port_url(node, "gamay?options=-c%20dialect%3Doracle"))
