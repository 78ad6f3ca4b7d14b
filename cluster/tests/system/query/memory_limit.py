"""Queries, planning and loads stay within `--memory-mib`, and idle or slow clients block nobody."""

import contextlib
import functools
import json
import re
import resource
import socket
import tempfile
import time
import urllib.parse
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import psycopg
from harness import request

from system.query.memory_node import ROWS, LimitedNode, write_rows
from system.query.memory_stress import stress

TIMEOUTS = (250, 400)
ONE_LONG = "CASE WHEN id = 0 THEN repeat('x', 1000000) ELSE label END"
LIST_BESIDE_STRING = (
    "SELECT split(repeat('a,', 200000), ',') AS a, repeat(label, 300) AS s, rank() OVER (ORDER BY id) AS n "
    "FROM t WHERE id < 2"
)


def nest(template, depth):
    return functools.reduce(lambda inner, _: template.format(inner), range(depth), "id")


def cte_chain(template, depth):
    links = ", ".join(f"c{n + 1} AS ({template.format(f'c{n}')})" for n in range(depth))
    return f"WITH c0 AS (SELECT id FROM t), {links} SELECT id FROM c{depth}"


def large_values_are_refused(node):
    for sql in [
        "SELECT id, repeat('x', 1000000) FROM t LIMIT 5000",
        "SELECT id, distinctcounthll(label, 20) FROM t GROUP BY id ORDER BY 2 LIMIT 1",
        "SELECT arrayagg(label, 'STRING') OVER () FROM t WHERE id < 10000",
        "SELECT arraylength(split(repeat('a,', 30000000), ','))",
        f"SELECT first_value({ONE_LONG}) OVER (ORDER BY id) FROM t WHERE id < 10000",
        f"SELECT s, id FROM (SELECT max({ONE_LONG}) AS s FROM t WHERE id < 9) a CROSS JOIN t",
        "SELECT jsonpathstring('[' || repeat('[0],', 3000000) || '0]', '$[-1]', 'default')",
        f"SELECT max(s), count(e) FROM ({LIST_BESIDE_STRING}) CROSS JOIN UNNEST(a) AS u(e)",
        f"SELECT a, s, count(*) FROM ({LIST_BESIDE_STRING}) WHERE n > 0 GROUP BY 1, 2",
        "SELECT 'é' ILIKE repeat(label, 100000) FROM (SELECT label FROM t ORDER BY id LIMIT 1)",
        "SELECT label LIKE '" + "_" * 900_000 + "' FROM t WHERE id < 1",
    ]:
        code, message = node.outcome(sql)
        node.check(sql)
        assert code == 245 and "memory-mib" in message, (sql, code, message)


def large_values_that_fit_are_answered(node):
    wide = f"SELECT id, {ONE_LONG} AS s FROM t WHERE id < 2"
    for sql, expected in [
        ("SELECT length(repeat('ab', 5000000))", 10_000_000),
        ("SELECT sum(length(repeat(label, 200))) FROM t WHERE id < 20000", 26 * 200 * 20_000),
        ("SELECT length(repeat(max(label), 500000)) FROM t WHERE id < 9", 13_000_000),
        (f"SELECT sum(length(s || label)) FROM ({wide}) a JOIN t ON a.id = t.id % 2 WHERE t.id < 600", 300 * 1_000_078),
        # The wide rows restart the query while its other scan runs.
        (
            "SELECT count(s) FROM (SELECT repeat('x', 100000 + id) AS s FROM t WHERE id < 9 "
            "UNION ALL SELECT reverse(label) FROM t WHERE id % 200 = 0) WHERE rand() < 2",
            9 + ROWS // 200,
        ),
    ]:
        assert node.rows(sql, "timeoutMs=60000") == [[expected]], sql
        node.check(sql)


def concurrent_queries_share_the_limit(node):
    for sql in [
        "SELECT max(length(repeat(label, 100000))) FROM t",
        "SELECT max(r) FROM (SELECT rank() OVER (ORDER BY reverse(label)) AS r FROM t)",
    ]:
        with ThreadPoolExecutor(16) as pool:
            outcomes = list(pool.map(node.outcome, [sql] * 16, [6000] * 16))
        node.check(sql)
        assert {code for code, _ in outcomes} <= {0, 245, *TIMEOUTS}, outcomes
    # A query that has timed out holds its memory until its sort ends, and the next check needs that memory.
    node.wait_until(lambda: not node.running_threads("above"), 20)


def slow_functions_do_not_hold_the_shards(node):
    slow = "SELECT max(levenshteindistance(repeat(label, 100), repeat('x', 60000))) FROM t"
    with ThreadPoolExecutor(4) as pool:
        outcomes = pool.map(node.outcome, [f"SET clientQueryId = 'slow'; {slow}"] * 4)
        node.wait_until(lambda: sum(nice >= 15 for nice in node.nice_values("slow-scan")) >= 4, 60)
        assert node.rows("SELECT count(*) FROM t WHERE id % 2 = 0", "timeoutMs=30000") == [[ROWS // 2]]
        node.text("DELETE", node.broker + "/clientQuery/slow")
        outcomes = list(outcomes)
        assert {code for code, _ in outcomes} == {503}, outcomes
    node.wait_until(lambda: not node.threads("slow-scan"), 20)


def statements_that_multiply_are_refused(node):
    for sql in [
        cte_chain("SELECT id FROM {0} UNION ALL SELECT id FROM {0}", 24),
        cte_chain("SELECT id + id AS id FROM {0}", 40),
        f"SELECT {nest('CASE {} WHEN 1 THEN 1 WHEN 2 THEN 2 END', 40)} FROM t",
        f"SELECT count(*) FROM t GROUP BY CUBE({', '.join(f'id + {n}' for n in range(30))})",
        f"SELECT ARRAY[{'id, ' * 5000}id] FROM t GROUP BY {'1, ' * 5000}1",
        "SELECT id" + " + 1" * 60_000 + " FROM t",
    ]:
        code, message = node.outcome(sql)
        node.check(sql)
        assert code == 245 or "nested" in message, (sql[:200], code, message)
    # Each level would multiply the filter by 300 if it were pushed down.
    sql = cte_chain(f"SELECT CASE {'WHEN id = 1 THEN id ' * 150}END AS id FROM {{0}}", 4) + " WHERE id > 0"
    code, message = node.outcome(sql.replace("SELECT id FROM t", "SELECT row_number() OVER () AS id FROM t"), 2000)
    assert code in (0, 245, *TIMEOUTS), message
    node.wait_until(lambda: not node.running_threads("above"), 20)


def postgres_outcome(node, sql, parameters=(), timeout="10s"):
    """The SQLSTATE, or None."""
    port = re.search(r"postgresql://127.0.0.1:(\d+)", node.output())[1]
    with psycopg.connect(f"postgresql://me@127.0.0.1:{port}/gamay", autocommit=True) as connection:
        connection.execute(f"SET statement_timeout = '{timeout}'")
        try:
            psycopg.RawCursor(connection).execute(sql, parameters)
        except psycopg.Error as error:
            return error.sqlstate or str(error)
    return None


def postgres_statements_stay_within_the_limit(node):
    series = "generate_series(1, 999999)"
    doubled = "WITH RECURSIVE r(s) AS (SELECT version() UNION ALL SELECT s || s FROM r) SELECT count(*) FROM r"
    cases = [
        (f"SELECT count(*) FROM {series} a, {series} b", (), {"53200"}),
        (f"SELECT string_agg(version() || n, version()) FROM {series} n, generate_series(1, 3) m", (), {"53200"}),
        (doubled, (), {"53200", "54000"}),
        (f"SELECT {nest('coalesce({}, 1)', 40)} FROM generate_series(1, 2) id", (), {"53200", "54001"}),
        ("SELECT version() ~* '" + "a " * 450_000 + "'", (), {"53200"}),
        ("SELECT " + "1," * 450_000 + "version()", (), {"53200", "53300"}),
        ("SELECT " + "1," * 4_000_000 + "1", (), {"53300"}),
        ("SELECT " + "$1, " * 5000 + "$1", ("x" * 1_000_000,), {"42000"}),
    ]
    for sql, parameters, states in cases:
        # The memory limit must end these, however slowly the machine fills it.
        state = postgres_outcome(node, sql, parameters, timeout="120s")
        node.check(sql)
        assert state in states, (sql[:200], state)
    with ThreadPoolExecutor(16) as pool:
        assert all(pool.map(lambda case: postgres_outcome(node, *case[:2]), cases * 2))
    # The first needs mostly stack. The second frees many small objects on many threads.
    for deep in ["SELECT version(), " + "1 + " * 4000 + "1", "SELECT version() " + "UNION SELECT '1' " * 8000]:
        with ThreadPoolExecutor(60) as pool:
            states = set(pool.map(functools.partial(postgres_outcome, node), [deep] * 60))
        node.check(deep)
        assert states <= {None, "53200", "53300", "57014"}, states
    assert postgres_outcome(node, "SELECT relname FROM pg_class") is None


def slow_to_plan(number):
    return f"SELECT 1 AS n{number}, {'id, ' * 9000}id FROM t"


def planners_share_the_limit(node):
    """Twelve planners of up to 40 MiB may not all fit. Each is refused for memory, or runs until it is cancelled."""

    def all_have_started():
        ended = sum(statement.done() for statement in statements)
        listed = len(json.loads(node.text("GET", node.broker + "/queries")))
        return ended + listed == 12 and node.threads("sql-plan") >= listed

    node.wait_until(lambda: not node.threads("sql-plan"), 60)
    with ThreadPoolExecutor(12) as pool:
        statements = [pool.submit(node.outcome, f"SET clientQueryId = 'plan'; {slow_to_plan(n)}") for n in range(12)]
        node.wait_until(all_have_started, 60)
        assert node.rows("SELECT max(id) FROM t") == [[ROWS - 1]]
        node.text("DELETE", node.broker + "/clientQuery/plan")
        outcomes = [statement.result() for statement in statements]
    assert all(code == 503 or (code == 245 and "memory-mib" in message) for code, message in outcomes), outcomes
    assert 503 in dict(outcomes), outcomes
    planning_ends_at_its_timeout(node)


def planning_is_listed_and_ends_with_its_query(node):
    # The planner of the statement before may still be ending, and would count as one of the 12.
    node.wait_until(lambda: not node.threads("sql-plan"), 60)
    with ThreadPoolExecutor(12) as pool:
        outcomes = pool.map(node.outcome, [f"SET clientQueryId = 'plan'; {slow_to_plan(n)}" for n in range(12)])
        node.wait_until(lambda: node.threads("sql-plan") == 12, 60)
        assert len(json.loads(node.text("GET", node.broker + "/queries"))) == 12
        assert node.rows("SELECT max(id) FROM t") == [[ROWS - 1]]
        node.text("DELETE", node.broker + "/clientQuery/plan")
        outcomes = list(outcomes)
        assert {code for code, _ in outcomes} == {503}, outcomes
    planning_ends_at_its_timeout(node)


def planning_ends_at_its_timeout(node):
    assert node.outcome(slow_to_plan(12), 200)[0] in TIMEOUTS
    assert (
        node.outcome("SELECT id FROM t WHERE " + " OR ".join(f"id + 1 = {n}" for n in range(10_000)), 20)[0] in TIMEOUTS
    )
    node.wait_until(lambda: not node.threads("sql-plan"), 10)


def connect(node, sent=b""):
    client = socket.create_connection(("127.0.0.1", int(node.broker.rsplit(":", 1)[1])), timeout=120)
    client.sendall(sent)
    return client


def post(sql):
    body = json.dumps({"sql": sql, "queryOptions": "timeoutMs=60000"})
    return f"POST /query HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()


def stalled_readers_make_room(node):
    with contextlib.ExitStack() as clients:
        for _ in range(8):
            client = clients.enter_context(connect(node, post("SELECT id, label FROM t")))
            head = client.makefile("rb").read(1000)
            assert b"resultTable" in head, head
        assert node.rows("SELECT count(*) FROM t") == [[ROWS]]
    assert "stalled client" in node.output()


def idle_connections_make_room(node):
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    whole = post("SELECT count(*) FROM t")
    with contextlib.ExitStack() as clients:
        for number in range(10_000):
            clients.enter_context(connect(node, [b"", whole[:20], whole[:-5]][number % 3]))
        assert node.text("GET", node.broker + "/health", timeout=20) == "OK"
        assert node.rows("SELECT count(*) FROM t") == [[ROWS]]
    assert "too many HTTP connections" in node.output()


def abandoned_pushes_make_room(node):
    def begin():
        return json.loads(node.text("POST", node.controller + "/pushes?tableName=t"))["pushId"]

    def listed():
        return {
            push["pushId"]: push["idleSeconds"] for push in json.loads(node.text("GET", node.controller + "/pushes"))
        }

    alive = begin()
    node.text("POST", f"{node.controller}/pushes/{alive}/renew")
    abandoned = [begin() for _ in range(255)]
    node.wait_until(lambda: listed()[abandoned[0]] >= 2, 30)
    node.load("other", 10)
    assert set(listed()) == {alive, *abandoned[1:]}


def a_large_file_loads(node):
    rows = 7_400_000
    node.load("large", 1)
    with tempfile.NamedTemporaryFile() as file:
        write_rows(file.name, rows)
        config = urllib.parse.quote('{"inputFormat": "csv"}')
        url = f"{node.controller}/ingestFromFile?tableNameWithType=large_OFFLINE&batchConfigMapStr={config}"
        assert request("POST", url, file.file, {"Content-Type": "text/csv"}, timeout=900).ok()["rows"] == rows
    assert node.rows("SELECT count(*), max(id) FROM large") == [[rows + 1, rows - 1]]


def a_short_stress_run(node):
    stress(node, seconds=8, seed=1, timeout_ms=500)


CHECKS = [
    large_values_are_refused,
    large_values_that_fit_are_answered,
    concurrent_queries_share_the_limit,
    slow_functions_do_not_hold_the_shards,
    statements_that_multiply_are_refused,
    planners_share_the_limit,
    postgres_statements_stay_within_the_limit,
    stalled_readers_make_room,
    idle_connections_make_room,
    abandoned_pushes_make_room,
    a_short_stress_run,
    a_large_file_loads,
]


def test_one_node_under_every_kind_of_pressure(args):
    with LimitedNode(args.gamay) as node:
        node.load()
        for check in CHECKS:
            started = time.time()
            check(node)
            node.check(check.__name__)
            print(f"     {check.__name__}: {time.time() - started:.1f} s, peak {node.peak_mib()} MiB", flush=True)


def test_planning_is_listed_and_ends_with_its_query(args):
    # Here all twelve planners fit, so none may be refused. planners_share_the_limit runs them under the usual limit.
    with LimitedNode(args.gamay, limit_mib=1800) as node:
        node.load()
        planning_is_listed_and_ends_with_its_query(node)
