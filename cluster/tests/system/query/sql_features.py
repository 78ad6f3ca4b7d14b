"""ASOF JOIN, UNNEST, lookUp, GAPFILL and other SQL, checked against DuckDB on seeded random rows."""

import itertools
import random
import re
from types import SimpleNamespace

import duckdb
from harness import Playground

from system.query.sql_tables import Database
from system.streams.stream_tables import shared_node

TYPES = {"INT": "INT", "LONG": "BIGINT", "STRING": "VARCHAR", "TIMESTAMP": "TIMESTAMP", "JSON": "VARCHAR"}
TYPES |= {"STRING[]": "VARCHAR[]", "INT[]": "INT[]"}


def load(db, realtime):
    """Creates the same tables in Gamay and in the DuckDB connection that it returns."""
    rng, oracle = random.Random(37), duckdb.connect()

    def maybe(value):
        return None if rng.random() < 0.15 else value

    def create(name, columns, rows, **options):
        db.create(name, columns, rows, **options)
        oracle.execute(f"CREATE TABLE {name} ({', '.join(f'{n} {TYPES[kind]}' for n, kind in columns.items())})")
        oracle.executemany(f"INSERT INTO {name} VALUES ({', '.join('?' * len(columns))})", rows)

    def some(values):
        return maybe(rng.choices(values, k=rng.randrange(4)))

    def trade(n):
        values = rng.choice("abcd"), rng.randrange(40), rng.randrange(-5, 9), f"2024-05-01 10:00:00.00{n % 5}"
        return n, *map(maybe, values), some("xyz"), some(range(9))

    columns = {"id": "INT", "k": "STRING", "t": "INT", "v": "INT", "ts": "TIMESTAMP", "tags": "STRING[]", "ns": "INT[]"}
    create("trades", columns, [trade(n) for n in range(110)], realtime=realtime)
    quotes = [(n, maybe(rng.choice("abce")), maybe(n), maybe(n * 7), some("pq"), "{}") for n in range(3, 36)]
    columns = {"id": "INT", "k": "STRING", "t": "LONG", "price": "INT", "notes": "STRING[]", "doc": "JSON"}
    create("quotes", columns, quotes, realtime=realtime)
    venues = [(k, v, maybe(f"{k}{v % 2}"), v * 2) for k in "abc" for v in range(6)]
    columns = {"k": "STRING", "v": "LONG", "city": "STRING", "fee": "INT"}
    create("venues", columns, venues, schema={"primaryKeyColumns": ["k", "v"]}, config={"isDimTable": True})
    return oracle


def asof_joins():
    for op, side, on in itertools.product(("<", "<=", ">", ">="), ("", "LEFT"), ("q.k = r.k", "TRUE")):
        select = "SELECT r.id, r.tags, q.* FROM trades r"
        yield (
            f"{select} {side} ASOF JOIN quotes q MATCH_CONDITION(r.t {op} q.t) ON {on} ORDER BY 1",
            f"{select} ASOF {side} JOIN quotes q ON {on} AND r.t {op} q.t ORDER BY 1".replace("TRUE AND", ""),
        )
    for select, rest in [
        ("r.id, price", "WHERE r.v > 0 AND price > 50 ORDER BY 1"),
        ("r.id, price", "WHERE r.k = 'a' AND r.t = 20 OR r.id = 7 ORDER BY 1"),
        ("r.id, price", "WHERE r.k = 'b' ORDER BY 1 LIMIT 5"),
        ("r.k, count(*), sum(price)", "GROUP BY 1 ORDER BY 1"),
        ("count(*)", "JOIN venues ON venues.k = q.k"),
    ]:
        head = f"SELECT {select} FROM trades r ASOF JOIN quotes q"
        yield (
            f"{head} MATCH_CONDITION(q.t <= r.t - 1) USING (k) {rest}",
            f"{head} ON r.k = q.k AND q.t <= r.t - 1 {rest}",
        )


def exclusions():
    frames = [
        "PARTITION BY k ORDER BY id ROWS BETWEEN 2 PRECEDING AND 1 FOLLOWING",
        "ORDER BY t RANGE BETWEEN UNBOUNDED PRECEDING AND UNBOUNDED FOLLOWING",
        "ORDER BY t RANGE BETWEEN 20 PRECEDING AND 3 FOLLOWING",
        "PARTITION BY k ORDER BY t GROUPS BETWEEN 1 PRECEDING AND CURRENT ROW",
        "ORDER BY id DESC ROWS UNBOUNDED PRECEDING",
    ]
    calls = "sum(v)", "count(*)", "min(k)", "max(v) FILTER (WHERE t > 9)", "first_value(t)", "nth_value(t, 2)", "rank()"
    columns = ", ".join(f"{call} OVER w" for call in (*calls, "last_value(t IGNORE NULLS)"))
    for frame, what in itertools.product(frames, ("CURRENT ROW", "GROUP", "TIES", "NO OTHERS")):
        yield f"SELECT id, {columns}, sum(v) OVER ({frame}) FROM trades WINDOW w AS ({frame} EXCLUDE {what}) ORDER BY 1"
    yield "SELECT id, sum(v) OVER (w RANGE CURRENT ROW EXCLUDE TIES) FROM trades WINDOW w AS (ORDER BY t) ORDER BY 1"
    # Enough rows for three levels of the segment tree.
    window = "OVER (ORDER BY r.t RANGE BETWEEN 30 PRECEDING AND 30 FOLLOWING EXCLUDE GROUP)"
    yield f"SELECT DISTINCT r.t, sum(r.id * fee) {window} FROM trades r, venues ORDER BY 1"


def unnests():
    yield "SELECT id, tag FROM trades CROSS JOIN UNNEST(tags) AS u(tag) WHERE v > 0 AND tag <> 'x' ORDER BY 1, 2"
    yield "SELECT id, u.* FROM trades, UNNEST(ns) WITH ORDINALITY AS u(n, place) ORDER BY 1, 3"
    yield "SELECT id, tag FROM trades LEFT JOIN UNNEST(tags) AS u(tag) ON TRUE ORDER BY 1, 2"
    yield "SELECT id, n FROM trades JOIN LATERAL UNNEST(ns) AS u(n) ON n > v ORDER BY 1, 2"
    yield "SELECT tag, sum(n) FROM trades, UNNEST(tags) a(tag), UNNEST(ns) b(n) GROUP BY 1 ORDER BY 1"
    yield "SELECT count(*) FROM trades, UNNEST(tags)"
    yield "SELECT DISTINCT k, id % 2 FROM trades, UNNEST(tags) WHERE id < 9 ORDER BY 1, 2"
    yield "SELECT n, count(*) FROM trades CROSS JOIN UNNEST(ns) u(n) JOIN quotes q ON q.id = n GROUP BY 1 ORDER BY 1"
    for unique in (
        "k, array_agg(id) AS ids FROM quotes GROUP BY k",
        "k, ARRAY[1, 2] AS ids FROM (SELECT DISTINCT k FROM quotes)",
    ):
        source = f"FROM (SELECT {unique}) q, UNNEST(ids) u(n) WHERE k <> 'b'"
        yield f"SELECT DISTINCT k {source} ORDER BY 1"
        yield f"SELECT k, n, count(*) {source} GROUP BY 1, 2 ORDER BY 1, 2 DESC"
    yield "SELECT * FROM UNNEST(ARRAY[3, 1, 2]) AS u(n) ORDER BY 1"
    yield "SELECT k, n FROM (SELECT k, array_agg(id) AS ids FROM quotes GROUP BY k), UNNEST(ids) u(n) ORDER BY 2"
    yield (
        "SELECT id, tag, n FROM trades CROSS JOIN UNNEST(tags, ns) AS u(tag, n) ORDER BY 1, 2, 3",
        "SELECT id, unnest(tags), unnest(ns) FROM trades ORDER BY 1, 2, 3",
    )


def lookups():
    for sql in [
        "SELECT id, {city} AS city, {fee} FROM {source} ORDER BY 1",
        "SELECT {city} AS c, sum({fee} * t) FROM {source} WHERE id > 5 GROUP BY c ORDER BY 1",
        "SELECT count(*) FROM {source} GROUP BY {city} HAVING {city} <> 'a0' ORDER BY {city}",
        "SELECT id FROM {source} WHERE {fee} > 4 ORDER BY {city}, id LIMIT 7",
    ]:
        calls = {name: f"lookUp('venues', '{name}', 'k', k, 'v', v)" for name in ("city", "fee")}
        join = "trades LEFT JOIN venues USING (k, v)"
        yield sql.format(source="trades", **calls), sql.format(source=join, city="city", fee="fee")
    for flag, limit in itertools.product((0, 1), (60, 90)):
        head, source = f"SELECT id FROM trades WHERE id < {limit} AND", f"FROM quotes WHERE price > {limit}"
        yield (
            f"{head} IN_SUBQUERY(t, 'SELECT ID_SET(t) {source}') = {flag} ORDER BY 1",
            f"{head} (t IN (SELECT t {source} AND t IS NOT NULL)) = {flag} ORDER BY 1",
        )


def standard_sql():
    for sets in ("CUBE((k, v), t)", "k, ROLLUP((v, t))", "GROUPING SETS (CUBE(k, (v, t)), GROUPING SETS (k, ()))"):
        yield f"SELECT k, v, t, count(*), grouping_id(k, v) FROM trades GROUP BY {sets} ORDER BY 1, 2, 3, 4, 5"
    for rest in ("HAVING 2 > 1", "HAVING 1 > 2", "WHERE id < 0 HAVING TRUE", "HAVING max(v) > 0", "GROUP BY ()"):
        yield f"SELECT 7 FROM trades {rest}"
    yield "SELECT sum(NULL), avg(NULL), min(NULL), count(NULL), bool_and(NULL), stddev_pop(NULL) FROM trades"
    yield "SELECT sum(x) OVER (), x FROM (SELECT NULL AS x FROM quotes)"
    for op in ("INTERSECT", "EXCEPT", "INTERSECT ALL", "EXCEPT ALL"):
        yield f"SELECT k, NULL, NULL FROM trades {op} SELECT k, NULL, price FROM quotes ORDER BY 1"
    yield (
        "SELECT k, LISTAGG(v, '-') WITHIN GROUP (ORDER BY t DESC NULLS LAST, id) FROM trades GROUP BY 1 ORDER BY 1",
        "SELECT k, string_agg(v, '-' ORDER BY t DESC, id) FROM trades GROUP BY 1 ORDER BY 1",
    )
    yield "SELECT array_agg(id ORDER BY v, id) FILTER (WHERE t > 30), listagg(DISTINCT k ORDER BY k DESC) FROM trades"
    yield "SELECT listagg(id ORDER BY id), listagg(k, '' ORDER BY id) FILTER (WHERE id < 0) FROM trades"
    yield "SELECT q.k, listagg(r.id ORDER BY r.id) FROM trades r JOIN quotes q USING (t) GROUP BY ROLLUP(1) ORDER BY 2"
    yield "SELECT id, r.ns[1] FROM trades r WHERE (v > 2) = t * 1.0 ORDER BY 1"
    yield (
        "SELECT id FROM trades WHERE t NOT BETWEEN SYMMETRIC 30 AND 5 AND v BETWEEN ASYMMETRIC 0 AND 4 ORDER BY 1",
        "SELECT id FROM trades WHERE t NOT BETWEEN 5 AND 30 AND v BETWEEN 0 AND 4 ORDER BY 1",
    )
    for op in ("=", "<>", "<", "<=", ">", ">="):
        yield f"SELECT id FROM trades WHERE (id % 3, id % 5, id) {op} ROW(1, 2, 52) ORDER BY 1"
    yield "SELECT CAST(ns AS VARCHAR ARRAY) FROM trades ORDER BY id", "SELECT ns::VARCHAR[] FROM trades ORDER BY id"
    yield (
        "SELECT tags, count(*) FROM trades JOIN quotes USING (id) GROUP BY tags HAVING tags = 'x'",
        "SELECT tag, count(*) FROM trades JOIN quotes USING (id), UNNEST(tags) u(tag) GROUP BY 1 HAVING tag = 'x'",
    )
    # In this order, a plan cached for whole milliseconds would give wrong rows.
    for op, fraction in itertools.product(("=", "<>", "<", "<=", ">", ">="), ("002", "0025", "0031")):
        time = f"'2024-05-01 10:00:00.{fraction}'"
        yield f"SELECT count(*) FROM trades WHERE ts {op} {time}"
        yield f"SELECT count(*) FROM trades WHERE TIMESTAMP {time} {op} ts OR ts IN ('2024-05-01 10:00:00', {time})"


def gapfills():
    yield (
        "SELECT GAPFILL(t, '1:HOURS:EPOCH', '10', '30', '1:HOURS', FILL(price, 'FILL_PREVIOUS_VALUE'), "
        "TIMESERIESON(k)) AS t, k, price, id FROM quotes WHERE k IS NOT NULL",
        "SELECT h, s.k, if(id IS NULL, 0, price), if(t = h, id, 0) FROM range(10, 30) r(h) "
        "CROSS JOIN (SELECT DISTINCT k FROM quotes WHERE t < 30 AND k IS NOT NULL) s "
        "ASOF LEFT JOIN quotes q ON s.k = q.k AND h >= t ORDER BY 1, 2",
    )


def compare(db, oracle):
    cases = itertools.chain(gapfills(), asof_joins(), exclusions(), unnests(), lookups(), standard_sql())
    pairs = [(case, case) if isinstance(case, str) else case for case in cases]
    db.check(*((ours, [list(row) for row in oracle.execute(theirs).fetchall()]) for ours, theirs in pairs))


def test_offline_tables_agree_with_duckdb(args):
    with Database(shared_node(args.gamay)) as db:
        compare(db, load(db, realtime=False))


def test_realtime_tables_of_a_cluster_agree_with_duckdb(args):
    with Playground(args.gamay, shape={"controller": 1, "broker": 1, "server": 2}) as cluster:
        controller, broker = (cluster.nodes[name]["url"] for name in ("controller-1", "broker-1"))
        db = Database(SimpleNamespace(controller=controller, broker=broker))
        compare(db, load(db, realtime=True))


def test_gapfill_between_aggregations(args):
    day = "'1:DAYS:SIMPLE_DATE_FORMAT:yyyy-MM-dd'"
    daily = f"SELECT datetimeconvert(ts, '1:MILLISECONDS:EPOCH', {day}, '1:DAYS') AS d, lot, max(n) AS n FROM lots"

    def filled(options, end="2024-03-02"):
        call = f"GAPFILL(d, {day}, '2024-02-27', '{end}', '1:DAYS', {options})"
        return f"SELECT {call} AS d, lot, n FROM ({daily} GROUP BY 1, 2)"

    previous = "FILL(n, 'FILL_PREVIOUS_VALUE'), TIMESERIESON(lot)"
    coarse, dates = f"'2:DAYS', {previous}", ["2024-02-27", "2024-02-28", "2024-02-29", "2024-03-01"]
    rows = [("2024-02-01", "a", 1), ("2024-02-29", "a", 2), ("2024-02-28 12:00:00", "b", 10), ("2024-03-02", "c", 99)]

    def by_date(*values):
        return [[date, value] for date, value in zip(dates, values, strict=True)]

    with Database(shared_node(args.gamay)) as db:
        db.create("lots", {"ts": "TIMESTAMP", "lot": "STRING", "n": "INT"}, rows)
        db.check(
            (f"SELECT d, sum(n) FROM ({filled(previous)} LIMIT 100) GROUP BY 1", by_date(1, 11, 12, 12)),
            (f"SELECT d, sum(n) FROM ({filled(coarse)}) GROUP BY d", [[dates[0], 12], [dates[2], 24]]),
            (f"SELECT d, n FROM ({filled('TIMESERIESON(lot)')}) WHERE lot = 'a'", by_date(0, 0, 2, 0)),
            ("SELECT d, lot FROM (" + filled("FILL(lot, 'FILL_DEFAULT_VALUE')") + ")", by_date("", "b", "a", "")),
            (f"{filled(previous)} ORDER BY n DESC, 1 LIMIT 1", [[dates[1], "b", 10]]),
            (f"{filled(previous)} LIMIT 2", [[dates[0], "a", 1], [dates[0], "b", 0]]),
            (f"{filled(previous)} WHERE n < 0", []),
            (
                "SET dialect = pinot; SELECT GAPFILL(n, 'EPOCH', '2', '4', '1:MILLISECONDS', "
                "FILL(count(*), 'FILL_PREVIOUS_VALUE')), count(*) FROM lots GROUP BY n",
                [[2, 1], [3, 1]],
            ),
            (filled("TIMESERIESON(other)"), "add that column"),
            (filled(previous, end="9999-01-01"), "1000000 buckets"),
            (filled(previous, end="soon"), "not in the format"),
        )


def test_dimension_tables(args):
    name = "lookUp('teams', 'name', 'id', {})".format
    with Database(shared_node(args.gamay)) as db:
        options = {"schema": {"primaryKeyColumns": ["id"]}, "config": {"isDimTable": True}}
        created = db.create("teams", {"id": "INT", "name": "STRING"}, [(1, "old"), (2, "two"), (1, "one")], **options)
        assert created["unusedSettings"] == [], created
        db.create("games", {"home": "STRING"}, [("1",), ("3",)])
        games = f"SELECT {name('home')} FROM games ORDER BY home"
        db.check(
            (games, [["one"], [None]]),
            (f"SET dialect = pinot; {games}", [["one"], ["null"]]),
            # As beside a joined column, the real is compared as a double.
            (
                "SET dialect = postgres; SELECT 0.1::real IN (0.1 * lookUp('teams', 'id', 'id', home), 7) FROM games "
                "WHERE home = '1'",
                [[False]],
            ),
            (f"SELECT {name(2)}, {name(f'length({name(1)}) - 1')}", [["two", "two"]]),
            ("SELECT lookUp('games', 'home', 'home', '1')", "not a dimension table"),
            ("SELECT lookUp('teams', 'id', 'name', 'one')", "primary key of teams: id"),
        )
        assert db.load("teams", [{"id": 3, "name": "three"}])[0] == 200
        db.check((games, [["one"], ["three"]]))
        # The names of the segments sort in no particular order.
        for number in range(12):
            assert db.load("teams", [{"id": 3, "name": f"v{number}"}])[0] == 200
            db.check((games, [["one"], [f"v{number}"]]))


def test_errors_are_readable(args):
    join = "SELECT 1 FROM errs a ASOF JOIN errs b MATCH_CONDITION"
    with Database(shared_node(args.gamay)) as db:
        db.create("errs", {"x": "INT", "s": "STRING", "ns": "INT[]"}, [(1, "a", [1])])
        db.check(
            (f"{join}(a.x = b.x) ON TRUE", "<, <=, > or >="),
            (f"{join}(a.x > 1) ON TRUE", "two inputs"),
            (f"{join}(a.x > b.x) ON a.s < b.s", "equalities"),
            (f"{join}(a.x > b.x)", "needs ON"),
            ("SELECT 1 FROM errs, UNNEST(x)", "not an array"),
            ("SELECT 1 FROM errs RIGHT JOIN UNNEST(ns) ON TRUE", "CROSS JOIN"),
            ("SELECT x FROM errs HAVING x > 0", "GROUP BY"),
            ("SELECT IN_SUBQUERY(x, 'SELECT x FROM errs') FROM errs", "ID_SET"),
        )
        for sql in [
            "SELECT 1 FROM errs a CROSS APPLY errs b",
            "SELECT ceil(x, 2) FROM errs",
            "SELECT 1 FROM errs WHERE 'yes'",
            "SELECT 1 FROM errs WHERE CASE WHEN x = 1 THEN 2 END",
            "SELECT 1 LIMIT 'a'",
            "SELECT 1 LIMIT x AT TIME ZONE 'UTC'",
            "SELECT 1 LIMIT 1 COLLATE c",
            "SELECT 1 LIMIT (SELECT 1)",
            "SELECT lag(x, s, 1, 2) OVER () FROM errs",
            "SELECT ntile(s) OVER () FROM errs",
            "SELECT sum(x) OVER (ORDER BY x ROWS x PRECEDING) FROM errs",
            "SELECT sum(sum(x)) FROM errs",
            "SELECT grouping(x + 1) FROM errs GROUP BY ROLLUP(s)",
            "SELECT DISTINCT s FROM errs ORDER BY x + 1",
            "VALUES (1), (ARRAY[1])",
        ]:
            message = db.query(sql)
            assert isinstance(message, str), sql
            assert not re.search(r"[A-Z][a-z]\w*(\(| \{)|Utf8|Int64", message), message


def test_exponential_nesting_is_refused_before_planning(args):
    def nested(form, depth):
        return "SELECT " + form.split("@")[0] * depth + "b" + form.split("@")[1] * depth + " FROM deep"

    with Database(shared_node(args.gamay)) as db:
        db.create("deep", {"b": "BOOLEAN"}, [(True,)])
        for form in [
            "(@ BETWEEN b AND TRUE)",
            "(b BETWEEN SYMMETRIC @ AND b)",
            "(@ IN (b, NOT b))",
            "((@, b) IN ((b, b), (b, FALSE)))",
            "((@, b) >= (b, b))",
            "(@ >= ALL (ARRAY[b, b]))",
            "CASE @ WHEN b THEN b WHEN FALSE THEN b END",
        ]:
            db.check((nested(form, 4), [[True]]), *((nested(form, n), "copies of an operand") for n in (10, 40)))
