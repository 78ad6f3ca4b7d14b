"""Keys and row order in the PostgreSQL dialect, against a real server."""

import psycopg

from system.query.postgres_dialect import both_servers
from system.query.postgres_values import difference
from system.streams.stream_tables import shared_node

GAP = "CASE id % 4 WHEN 0 THEN interval '1 day' WHEN 1 THEN interval '24 h' WHEN 2 THEN interval '1 h' END"
WITH = f"WITH g AS (SELECT id, {GAP} AS k FROM edges), s AS (SELECT id, text1 FROM edges ORDER BY id DESC) "
SAME = [
    "SELECT count(*), count(k), extract(epoch FROM k) FROM g GROUP BY k HAVING k > '2 h' ORDER BY k",
    "SELECT n FROM (SELECT k, count(*) n FROM g GROUP BY 1 ORDER BY g.k, 2 LIMIT 2) q ORDER BY 1",
    "SELECT k, min(k), sum(k), array_agg(id ORDER BY k, id) FROM g WHERE id % 4 > 0 GROUP BY k ORDER BY k, 2",
    "SELECT k, rank() OVER (ORDER BY k) FROM g WHERE id % 4 > 0 GROUP BY k ORDER BY -k",
    f"SELECT count(*) FROM edges GROUP BY {GAP} ORDER BY {GAP}",
    "SELECT count(*) FROM (SELECT k * 2 AS x, id > 3 FROM g GROUP BY x, 2) q",
    "SELECT count(*) FROM (SELECT DISTINCT k, 7, 'a' FROM g) q",
    "SELECT DISTINCT k, id > 3 FROM g WHERE id % 4 > 0 ORDER BY 1, 2",
    "SELECT count(DISTINCT k), array_agg(id ORDER BY k, id) FROM g",
    "SELECT id FROM g ORDER BY k, id",
    "SELECT k, id FROM g ORDER BY 1 DESC, 2",
    "SELECT -k AS k, id FROM g ORDER BY k, id",
    "SELECT DISTINCT ON (k) id FROM g ORDER BY k, id",
    "SELECT rank() OVER (ORDER BY k), count(*) OVER (PARTITION BY k) FROM g ORDER BY id",
    "SELECT count(*) FROM (SELECT k, 1 FROM g UNION SELECT interval '1 mon', 1 UNION SELECT '30 days', 1) q",
    "SELECT k FROM g WHERE id = 2 UNION SELECT interval '1 mon' ORDER BY k",
    "SELECT k, id FROM g UNION ALL SELECT k, -id FROM g ORDER BY k, id",
    "SELECT array_agg(id), string_agg(text1, ','), array_agg(DISTINCT id), array_agg(id ORDER BY id) FROM s",
    "SELECT array_agg(a) FROM (SELECT id, text1 FROM edges ORDER BY 2 NULLS FIRST, edges.id LIMIT 5) id(a, b)",
    "SELECT array_agg(n) FROM (SELECT id AS n FROM s WHERE id > 2) q",
    "SELECT (SELECT array_agg(id) FROM s WHERE s.id < g.id) FROM g ORDER BY id",
    "SELECT * FROM s",
    "SELECT sum(id) FROM (SELECT * FROM s LIMIT 3) q",
    "SELECT id, row_number() OVER (), lag(id) OVER w FROM s WINDOW w AS () ORDER BY id",
    "SELECT COUNT(*), row_number() OVER () FROM s",
    "SELECT sum('NaN'::float8), sum(id::float8) FROM edges",
]
REFUSED = {
    "SELECT json1::jsonb FROM edges ORDER BY 1": "cannot be sorted or grouped",
    "SELECT count(*) FROM edges GROUP BY json1::jsonb": "cannot be sorted or grouped",
    "SELECT count(DISTINCT json1::jsonb) FROM edges": "cannot be sorted or grouped",
    "SELECT '1'::jsonb UNION SELECT '1.0'": "cannot be sorted or grouped",
    "SELECT k FROM g EXCEPT SELECT interval '1 day'": "cannot compare intervals",
    "SELECT count(*) FROM g GROUP BY ROLLUP(k)": "cannot compare intervals",
    "SELECT mode() WITHIN GROUP (ORDER BY k) FROM g": "cannot compare intervals",
    "SELECT DISTINCT max(k) FROM g GROUP BY id": "into a subquery",
    "SELECT array_agg(text1) FROM (SELECT text1 FROM s) q": "select its sort keys",
    "SELECT string_agg(text1, ',') OVER () FROM s": "repeat the ORDER BY",
    "SELECT sum(1e308::float8 + id) FROM edges": "out of range",
    "SELECT avg(1e308::float8 + id) OVER () FROM edges": "out of range",
}
WITH_PARAMETER = [
    ("SELECT id FROM edges ORDER BY %(p)s, id DESC LIMIT %(p)s", 1),
    ("SELECT id FROM edges ORDER BY id > 3, (%(p)s) DESC, id", 1),
    ("SELECT id FROM edges ORDER BY %(p)s, id DESC", "id"),
    ("SELECT count(*) FROM edges GROUP BY %(p)s", 1),
    ("SELECT %(p)s, count(*) FROM edges GROUP BY %(p)s", 2),
    ("SELECT %(p)s + id, mod(id, %(p)s) FROM edges GROUP BY %(p)s + id, mod(id, %(p)s) ORDER BY 1", 2),
    ("SELECT count(*) FROM (SELECT DISTINCT ON (%(p)s) * FROM edges) q", 1),
]


def with_parameter(server, sql, value):
    try:
        return server.connection.execute(sql, {"p": value}).fetchall()
    except psycopg.Error as error:
        return error


def test_keys_and_row_order_agree_with_postgres(args):
    problems = []
    with both_servers(shared_node(args.gamay)) as (postgres, gamay):
        for sql in SAME:
            found, expected = gamay.run(WITH + sql), postgres.run(WITH + sql)
            if problem := expected.error or found.error or difference(found, expected):
                problems.append(f"{sql}\n    {problem}")
        for sql, message in REFUSED.items():
            if message not in str(found := gamay.run(WITH + sql)):
                problems.append(f"{sql}\n    {found}")
        for sql, value in WITH_PARAMETER:
            found, expected = (with_parameter(server, sql, value) for server in (gamay, postgres))
            if found != expected:
                problems.append(f"{sql}\n    {found}, not {expected}")
    assert not problems, "\n".join(problems)
