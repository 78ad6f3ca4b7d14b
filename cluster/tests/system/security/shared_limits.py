"""While one user fills a shared limit, the others keep working."""

import contextlib
import itertools
import json
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor, as_completed
from pathlib import Path
from urllib.parse import quote

import psycopg
import pyarrow
from harness import free_ports, request, wait_for
from pyarrow import flight

from system.security.secure_node import PASSWORD
from system.security.security_protocols import refused
from system.security.tenants import (
    ALICE,
    BOB,
    ROWS,
    configure,
    error_code,
    on_every_protocol,
    protocols,
    rows,
    tenant_node,
)

ENDLESS = "SET timeoutMs = 600000; SELECT count(*) FROM a.t x, a.t y, a.t z WHERE (x.n + y.n + z.n) % 7 = 1"
CANCELLED, BUSY, TOO_LARGE, TOO_MANY, TIMEOUTS = 503, 211, 245, 429, (250, 400)


def postgres(node, user):
    address = {"host": "127.0.0.1", "port": node.ports["postgres"], "sslmode": "verify-full", "sslrootcert": node.ca}
    return psycopg.connect(dbname="gamay", user=user, password=PASSWORD, autocommit=True, **address)


def bob_is_served(node):
    lookup = "SET timeoutMs = 60000; SELECT label FROM b.t WHERE n = 7"
    assert rows(node, BOB, lookup) == [["label7"]]
    assert error_code(node.sql(BOB, "SELECT * FROM b.t LIMIT 1000", "/query?getCursor=true")) == 0
    with postgres(node, "bob") as connection:
        assert connection.execute("SELECT label FROM b.t WHERE n = %s", [7], prepare=True).fetchall() == [("label7",)]
    load = "/ingestFromFile?tableNameWithType=b.t_OFFLINE&batchConfigMapStr=" + quote('{"inputFormat": "csv"}')
    node.call(BOB, "POST", load, "n,label\n-1,new\n").ok()


def running(node, who):
    return rows(node, who, "SET timeoutMs = 60000; SELECT user_name FROM system.queries WHERE sql LIKE '%7 = 1'")


def test_query_slots_are_shared_and_revoking_frees_them(args):
    with tenant_node(args, "--queries-max=8") as node, ThreadPoolExecutor(16) as pool:

        def flood(who):
            queries = [pool.submit(node.sql, who, ENDLESS) for _ in range(16)]
            wait_for("the queries", lambda: running(node, node.admin) == [["alice"]] * 16)
            return queries

        def assert_cancelled(queries):
            assert {error_code(query.result()) for query in queries} == {CANCELLED}

        queries = flood("Bearer " + node.gamay("token", "create", "alice"))
        bob_is_served(node)
        assert running(node, BOB) == []
        node.gamay("user", "update", "alice", "--tables", "a.*,more")
        bob_is_served(node)
        assert not any(query.done() for query in queries)
        tokens = json.loads(node.gamay("token", "list", "--json"))
        node.gamay("token", "revoke", next(token["id"] for token in tokens if token["username"] == "alice"))
        assert_cancelled(queries)

        queries = flood(ALICE)
        node.gamay("user", "update", "alice", "--exclude-tables", "a.t")
        assert_cancelled(queries)

        node.gamay("user", "update", "alice", "--exclude-tables")
        queries = flood(ALICE)
        node.gamay("user", "delete", "alice")
        assert_cancelled(queries)


def fill(attempt, most):
    """Repeats `attempt` until it is refused, which must happen after some have succeeded."""
    for count in range(most):
        if not attempt(count):
            return count
    raise AssertionError(f"{most} were accepted")


def succeeds(call, state):
    try:
        call()
    except psycopg.Error as error:
        assert error.sqlstate == state or "too many connections for user" in str(error), error
        return False
    return True


def test_memory_and_connections_are_shared(args):
    with tenant_node(args, "--memory-mib=512") as node, contextlib.ExitStack() as connections:

        def open_cursor(size):
            code = error_code(
                node.sql(ALICE, f"SELECT repeat(label, 20) FROM a.t LIMIT {size}", "/query?getCursor=true&numRows=1")
            )
            assert code in (0, TOO_LARGE), code
            return code == 0

        assert fill(lambda _: open_cursor(20_000), 50) > 2
        fill(lambda _: open_cursor(500), 200)
        bob_is_served(node)
        node.gamay("user", "update", "alice", "--tables", "a.*")
        wait_for("the orphaned cursors to be freed", lambda: open_cursor(20_000))

        def connect():
            return connections.enter_context(postgres(node, "alice"))

        def prepare(connection, name, size):
            result = connection.pgconn.prepare(
                name.encode(), f"SELECT n FROM a.t WHERE label = '{'x' * size}'".encode()
            )
            assert result.error_field(ord("C")) in (None, b"53200"), result.error_message
            return result.error_field(ord("C")) is None

        first, second = connect(), connect()
        assert fill(lambda count: prepare(first, f"large{count}", 1_000_000), 16) > 2
        fill(lambda count: prepare(second, f"small{count}", 10_000), 200)
        bob_is_served(node)
        connections.close()

        holder = connect()
        declare = "DECLARE c{} CURSOR WITH HOLD FOR SELECT repeat(label, 200) FROM a.t"
        wait_for("the statements to be freed", lambda: succeeds(lambda: holder.execute(declare.format("")), "53200"))
        fill(lambda count: succeeds(lambda: holder.execute(declare.format(count)), "53200"), 100)
        with postgres(node, "bob") as other:
            other.execute("DECLARE c CURSOR WITH HOLD FOR SELECT * FROM b.t")

        assert fill(lambda _: succeeds(connect, "53300"), 256) > 150
        bob_is_served(node)


def test_servers_are_shared_among_the_users_of_all_brokers(args):
    with (
        tenant_node(args, "--queries-max=8") as node,
        node.joiner("broker") as first,
        node.joiner("broker") as second,
        node.joiner("server"),
        ThreadPoolExecutor(16) as pool,
    ):
        wait_for("the nodes", lambda: rows(node, node.admin, "SELECT count(*) FROM system.nodes") == [[4]])
        for table in ("a.parts", "b.parts"):
            node.gamay("ingest", "t.csv", "--table", table, "--rows-per-segment", "2500")
        join = "SET runInBroker = false; SET timeoutMs = 600000; {} SELECT count(*) FROM {} x JOIN {} y ON {}"
        short = join.format("", "b.parts", "b.parts", "x.n = y.n + 1")
        explain = join.format("EXPLAIN ANALYZE", "b.parts", "b.parts", "x.n = y.n + 1")
        for broker in (first, second):
            wait_for(
                "a distributed join", lambda on=broker: "Distributed: servers=2" in json.dumps(on.sql(BOB, explain))
            )

        condition = "x.label = y.label JOIN a.parts z ON y.label = z.label JOIN a.parts w ON z.label = w.label"
        endless = join.format("", "a.parts", "a.parts", f"{condition} WHERE (x.n + y.n + z.n + w.n) % 7 = 1")
        queries = [pool.submit(broker.sql, ALICE, endless) for broker in (first, second) * 4]
        first_ended = next(as_completed(queries)).result()
        assert error_code(first_ended) == BUSY and "user's share" in str(first_ended), first_ended
        for broker in (first, second):
            assert rows(broker, BOB, short) == [[ROWS - 1]]
        bob_is_served(node)
        node.gamay("user", "delete", "alice")
        assert {error_code(query.result()) for query in queries} == {BUSY, CANCELLED}


def test_flight_connections_are_shared(args):
    with tenant_node(args) as node, contextlib.ExitStack() as clients:

        def connect(user):
            url = f"grpc+tls://127.0.0.1:{node.ports['flight']}"
            options = [("grpc.use_local_subchannel_pool", 1)]
            client = flight.FlightClient(url, tls_root_certs=Path(node.ca).read_text(), generic_options=options)
            try:
                clients.enter_context(client).authenticate_basic_token(user, PASSWORD)
            except (flight.FlightError, pyarrow.ArrowException) as error:
                assert "too many connections for user" in str(error), error
                return False
            return True

        assert fill(lambda _: connect("alice"), 256) == 180
        # The refused connections, which the client keeps open, would take the rest.
        for _ in range(80):
            assert not connect("alice")
            time.sleep(0.02)
        assert connect("bob")
        node.gamay("user", "delete", "alice")
        node.user("alice")
        wait_for("the connections of the deleted user to be closed", lambda: connect("alice"), pause=0.5)


def test_deletes_are_shared_and_revoking_cancels_them(args):
    distance = "levenshteinDistance(repeat(label, 300), repeat(CAST(n AS VARCHAR), 300))"
    slow = f"SET timeoutMs = 600000; DELETE FROM a.t WHERE {distance} = 1"
    with ThreadPoolExecutor(16) as pool, tenant_node(args) as node:
        deletes = [pool.submit(node.sql, ALICE, slow) for _ in range(16)]
        for ended in itertools.islice(as_completed(deletes), 5):
            assert "user's share" in str(ended.result()), ended.result()
        listed = "SELECT user_name, count(*) FROM system.queries WHERE sql = 'DELETE FROM a.t' GROUP BY 1"
        assert rows(node, node.admin, listed) == [["alice", 11]]
        assert rows(node, BOB, "SET timeoutMs = 100000; DELETE FROM b.t WHERE n = 1")[0][0] == 1
        node.gamay("user", "update", "alice", "--permissions", "read")
        assert [error_code(delete.result()) for delete in deletes].count(CANCELLED) == 11

        def statuses():
            entries = node.call(node.admin, "GET", "/audit").ok()["entries"]
            return [entry["status"] for entry in entries if entry["request"] == "DELETE FROM a.t"]

        wait_for("the controller to stop", lambda: statuses() == [500] * 11)


def test_every_protocol_carries_its_user(args):
    with tenant_node(args, f"--quic-port={free_ports(1)[0]}") as node:
        node.gamay("user", "update", "alice", "--row-filter", "a.t: n < 5000", "--max-timeout-ms=60000")
        assert on_every_protocol(node, "alice", PASSWORD, "SELECT max(n) FROM a.t") == [[[4999]]] * 4
        logged = "SELECT user_name, count(*) FROM system.query_log WHERE fingerprint LIKE 'SELECT max(n)%' GROUP BY 1"
        assert rows(node, node.admin, logged) == [["alice", 4]]

        node.gamay("user", "update", "alice", "--max-memory-mib=1")
        for run in protocols(node, "alice", PASSWORD):
            with refused(Exception, "memory"):
                run("SELECT repeat(label, 200) FROM a.t")


def test_limits_of_a_user(args):
    with tenant_node(args) as node, ThreadPoolExecutor() as pool:

        def limit(*flags):
            node.gamay("user", "update", "alice", *flags)

        limit("--max-timeout-ms=300")
        late = node.sql(ALICE, ENDLESS)
        assert error_code(late) in TIMEOUTS and "maxTimeoutMs to 300" in str(late), late

        limit("--max-timeout-ms=0", "--max-memory-mib=1")
        large = "SELECT repeat(label, 50) FROM {}.t"
        assert [error_code(node.sql(who, large.format(of))) for who, of in ((ALICE, "a"), (BOB, "b"))] == [TOO_LARGE, 0]
        assert "maxMemoryMib to 1" in str(node.sql(ALICE, large.format("a")))

        limit("--max-memory-mib=0", "--max-concurrent-queries=1")
        short = "SET timeoutMs = 2000; SELECT count(*) FROM a.t"
        assert error_code(node.sql(ALICE, short)) == 0
        endless = pool.submit(node.sql, ALICE, f"SET clientQueryId = 'q'; {ENDLESS}")
        wait_for("the slot to be taken", lambda: error_code(node.sql(ALICE, short)) == BUSY)
        assert node.call(ALICE, "DELETE", "/query/q?client=true", port="broker").status == 200
        assert error_code(endless.result()) == CANCELLED

        def cancelled():
            return rows(node, node.admin, f"SELECT count(*) FROM system.query_log WHERE error_code = {CANCELLED}")

        with refused(TimeoutError, ""):
            request("POST", node.url("broker") + "/query", {"sql": ENDLESS}, {"Authorization": ALICE}, 3, node.tls)
        wait_for("the abandoned query in the log", lambda: cancelled() == [[2]])

        limit("--max-queries-per-second=1")
        wait_for("the rate limit", lambda: error_code(node.sql(ALICE, short)) == TOO_MANY, pause=0)
        assert node.call(node.admin, "GET", "/users/alice").ok()["alice_ALL"]["limits"] == {
            "maxConcurrentQueries": 1,
            "maxQueriesPerSecond": 1,
        }


def test_quotas_of_databases_and_applications(args):
    with tenant_node(args) as node:

        def codes(who, sql):
            return [error_code(node.sql(who, sql)) for _ in range(2)]

        def set_quota(path, rate):
            return node.call(node.admin, "POST", f"{path}?maxQueriesPerSecond={rate}")

        assert [set_quota("/databases/a/quotas", rate).status for rate in ("x", 0, 0.001)] == [400, 400, 200]
        assert node.call(ALICE, "POST", "/databases/a/quotas?maxQueriesPerSecond=-1").status == 403
        assert (codes(ALICE, "SELECT count(*) FROM a.t"), codes(BOB, "SELECT count(*) FROM b.t")) == (
            [0, TOO_MANY],
            [0, 0],
        )
        assert node.call(node.admin, "GET", "/databases/a/quotas").ok()["maxQueriesPerSecond"] == "0.001"
        node.call(node.admin, "POST", "/databases/a/quotas").ok()
        assert codes(ALICE, "SELECT count(*) FROM a.t") == [0, 0]

        assert configure(node, "applicationMaxQueriesPerSecond", "0.001").ok()["unusedSettings"] == []
        set_quota("/applicationQuotas/free", -1).ok()
        assert node.call(node.admin, "GET", "/applicationQuotas").ok() == {"free": -1}
        assert node.call(node.admin, "GET", "/applicationQuotas/other").ok() == 0.001
        for who in (ALICE, BOB):
            assert codes(who, "SET applicationName = 'other'; SELECT 1") == [0, TOO_MANY]
            assert codes(who, "SET applicationName = 'free'; SELECT 1") == [0, 0]


def test_the_query_log_has_users_and_no_values(args):
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder) / "queries.jsonl"
        with tenant_node(args, f"--query-log={file}") as node, node.joiner("broker") as other:
            for values in ("'secret1'", "'secret2', 'secret3'"):
                rows(node, ALICE, f'SELECT count(*) AS "secret4" FROM a.t /* secret5 */ WHERE label IN ({values})')
            for wrong in ('SELECT n FROM a.t WHERE label = "secret6"', "SELECT CAST(label AS INT) FROM a.t"):
                assert error_code(node.sql(ALICE, wrong)) != 0
            with postgres(node, "bob") as connection:
                connection.execute("SELECT n FROM b.t WHERE n = 1234")

            summary = """SELECT user_name, fingerprint, count(*), count(error_code), sum(rows_returned)
                FROM system.query_log WHERE user_name <> 'admin' AND coalesce(fingerprint, '') NOT LIKE '%query_log%'
                GROUP BY 1, 2 ORDER BY 1, 2"""
            of_alice = [
                ["alice", "SELECT CAST(label AS INT) FROM a.t", 1, 1, 0],
                ["alice", "SELECT count(*) AS _ FROM a.t WHERE label IN (?)", 2, 0, 2],
                ["alice", None, 1, 1, 0],
            ]
            of_bob = [["bob", "SELECT n FROM b.t WHERE n = ?", 1, 0, 1]]
            for broker in (node, other):
                for who, expected in ((ALICE, of_alice), (BOB, of_bob), (node.admin, of_alice + of_bob)):
                    found = rows(broker, who, summary)
                    assert found == expected, found

            node.gamay("user", "delete", "alice")
            assert rows(node, node.user("alice", tables=["c.*"]), summary) == []

            wait_for("the file", lambda: '"user":"bob"' in file.read_text())
            assert "secret" not in file.read_text() and "label0" not in file.read_text()
            assert {"timeMs", "durationUs", "scanCpuUs", "rowsScanned"} < set(
                json.loads(file.read_text().split("\n")[0])
            )
