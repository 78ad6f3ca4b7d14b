"""Runs on an open cluster, first with the default settings, and on one with TLS, login and partial catalogs."""

import argparse
import base64
import datetime
import itertools
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness import wait_for
from system.clients import grpc_scans
from system.clients.scan_tables import ALL_TYPES, START_MS, documents, generate
from system.cluster.members import fails
from system.security.secure_node import PASSWORD

from trino.deployment import Deployment
from trino.server import Trino

# The connector refuses the others.
COLUMNS = {name: kind for name, kind in ALL_TYPES.items() if kind not in ("BIG_DECIMAL", "BOOLEAN[]", "TIMESTAMP[]")}
TABLES = ["pushed", "streamed", "hybrid", "upserts"]
LARGE_ROWS = 400_000
TICKETS = "gamay.routing.connectors"
NULLS = "gamay.scans.nullsAsDefaults"
ROW_FILTER = "c_int = 7"
FILTERS = [
    "c_int = 7 AND c_long <> 0",
    "c_long = 9007199254740993",
    "id BETWEEN 95 AND 310 AND c_string IN ('a', 'Zürich 東京')",
    "c_float > 0 AND c_double < -1000",
    "c_boolean AND c_int NOT IN (0, 7)",
    "c_timestamp > TIMESTAMP '2023-11-14 22:13:20.123'",
    "c_bytes = X'ff00a1'",
    "c_string LIKE 'Z%' OR id < 5",
    f"ts > {START_MS + 10**9}",
    "id < 0",
]
AGGREGATES = [
    "SELECT count(*), min(id), max(c_double), sum(id), avg(id) FROM {}",
    "SELECT c_string, count(*), sum(c_int) FROM {} GROUP BY 1",
    "SELECT c_boolean, count(DISTINCT c_long) FROM {} WHERE id > 20 GROUP BY 1",
    "SELECT id % 20, max(ts) FROM {} GROUP BY 1 HAVING count(*) > 1",
]
OTHERS = [
    "SELECT count(*) FROM (SELECT id FROM pushed LIMIT 3) t",
    "SELECT id, c_string FROM hybrid ORDER BY id DESC LIMIT 15",
    "SELECT a.id, b.c_string FROM pushed a JOIN upserts b ON a.id = b.id WHERE a.c_int = 7",
    "SELECT a.c_int, count(*), count(b.id) FROM hybrid a LEFT JOIN streamed b ON a.id = b.id GROUP BY 1",
    "SELECT id FROM sparse WHERE c_int < 5",
    "SELECT count(*), sum(id), count(DISTINCT id), sum(length(c_string)) FROM large",
]
CLIENT_POM = """<project><modelVersion>4.0.0</modelVersion>
<groupId>test</groupId><artifactId>scans</artifactId><version>1</version><dependencies>
<dependency><groupId>org.apache.pinot</groupId><artifactId>pinot-common</artifactId>
<version>1.5.1</version></dependency>
</dependencies></project>"""


def fill(cluster):
    def create(name, *halves, columns=COLUMNS, replicas=2, **options):
        cluster.post("/tableConfigs", documents(name, columns, halves, replicas, **options))

    create("pushed", "offline")
    create("sparse", "offline", replicas=1)
    create("large", "offline", columns={"c_string": "STRING"})
    create("streamed", "realtime")
    create("hybrid", "offline", "realtime")
    create("upserts", "realtime", upsert=True)
    cluster.push("pushed", generate(COLUMNS, range(600)))
    cluster.push("sparse", generate(COLUMNS, range(300), nulls=0.3))
    cluster.push("large", generate({"c_string": "STRING"}, range(LARGE_ROWS)), LARGE_ROWS // 2)
    cluster.produce("streamed", generate(COLUMNS, range(400)))
    # The halves overlap, and no comparison with the boundary selects the last row.
    cluster.produce("hybrid", [*generate(COLUMNS, range(200, 600)), generate(COLUMNS, [600])[0] | {"ts": None}])
    cluster.push("hybrid", generate(COLUMNS, range(300)))
    cluster.produce("upserts", generate(COLUMNS, range(250)) + generate(COLUMNS, range(100, 300)))
    cluster.gamay("sql", "--broker", cluster.nodes["broker-1"]["url"], "DELETE FROM pushed WHERE id % 50 = 1")
    for table, count in zip(TABLES, (588, 400, 601, 300), strict=True):
        cluster.await_count(table, count)
    wait_for("the rewrite of deleted rows", lambda: stored_rows(cluster, "pushed") == 588)


def stored_rows(cluster, table):
    segments = cluster.rows(f'SELECT "$segmentName", max("$totalDocs") FROM {table} GROUP BY 1')
    return sum(rows for _, rows in segments)


def same(sql, found, expected):
    for pair in itertools.zip_longest(sorted(found), sorted(expected)):
        assert pair[0] == pair[1], f"{sql}: {len(found)} rows for {len(expected)}; first difference: {pair}"


def without_tickets(trino, catalog, cluster):
    for table, where in itertools.product(("pushed", "streamed"), FILTERS):
        sql = f"SELECT id FROM {table} WHERE {where}"
        same(sql, trino.rows(catalog, sql), cluster.rows(sql))
    for table in ("hybrid", "upserts"):
        fails(TICKETS, trino.rows, catalog, f"SELECT id FROM {table}")
    set_tickets(cluster, True)


def set_tickets(cluster, is_on):
    cluster.post("/cluster/configs", {TICKETS: is_on})
    route = "/debug/routingTable/pushed"
    wait_for("the broker", lambda: ("@ticket_" in str(cluster.request("broker-1", route))) == is_on)


def all_values(trino, catalog, cluster):
    """The connector shows a null as the column's default value, once that is allowed."""

    def parsed(rows, to_bytes):
        parsers = {"BYTES": to_bytes, "TIMESTAMP": datetime.datetime.fromisoformat}
        kinds = ["LONG", *COLUMNS.values()]
        return [[parsers[of](v) if of in parsers else v for of, v in zip(kinds, row, strict=True)] for row in rows]

    nulls = "SELECT c_int FROM sparse"
    fails(NULLS, trino.rows, catalog, nulls)
    cluster.post("/cluster/configs", {NULLS: True})
    wait_for("the servers", lambda: trino.rows(catalog, nulls))
    for table in (*TABLES, "sparse"):
        sql = f"SELECT id, {', '.join(COLUMNS)} FROM {table}"
        expected = parsed(cluster.rows("SET enableNullHandling = false; " + sql), bytes.fromhex)
        same(sql, parsed(trino.rows(catalog, sql), base64.b64decode), expected)


def filters_joins_and_aggregates(trino, catalog, cluster):
    for sql in (*(f"SELECT id FROM {table} WHERE {where}" for table in TABLES for where in FILTERS), *OTHERS):
        same(sql, trino.rows(catalog, sql), cluster.rows(sql))
    for template, table, pushdown in itertools.product(AGGREGATES, TABLES, (True, False)):
        sql = template.format(table)
        same(sql, trino.rows(catalog, sql, pushdown), cluster.rows(sql))


def permissions(trino, _, cluster):
    for table, selected in itertools.product(TABLES, ("id", "count(*)")):
        sql = f"SELECT {selected} FROM {table}"
        same(sql, trino.rows("filtered", sql), cluster.rows(f"{sql} WHERE {ROW_FILTER}"))
    fails("does not exist", trino.rows, "filtered", "SELECT id FROM large")
    # Trino has cached the table, so it gets as far as the route.
    cluster.gamay("user", "update", "filtered", "--tables", "streamed")
    route = "SELECT id FROM pushed"
    wait_for("the refusal", lambda: fails("403", trino.rows, "filtered", route) is None, 20, AssertionError)


def during_commits(trino, catalog, cluster):
    stop = threading.Event()

    def produce():
        for first in itertools.count(400, 60):
            cluster.produce("streamed", generate(COLUMNS, range(first, first + 60)))
            cluster.produce("upserts", generate(COLUMNS, range(first % 240, first % 240 + 60)))
            if stop.wait(0.15):
                return

    with ThreadPoolExecutor() as pool:
        producing = pool.submit(produce)
        try:
            for _ in range(20):
                [[before]] = cluster.rows("SELECT count(*) FROM streamed")
                found = trino.rows(catalog, "SELECT id FROM streamed")
                same("streamed", found, grpc_scans.ids(len(found)))
                assert len(found) >= before
                same("upserts", trino.rows(catalog, "SELECT id FROM upserts"), grpc_scans.ids(300))
        finally:
            stop.set()
        producing.result()


def with_a_dead_server(trino, catalog, cluster):
    def grpc_port():
        return cluster.request("controller-1", f"/instances/{cluster.nodes[victim]['instance']}")["grpcPort"]

    holders = cluster.request("broker-1", "/debug/routingTable/sparse")["sparse_OFFLINE"]
    victim = next(name for name, node in cluster.nodes.items() if node["instance"] in holders)
    expected = {sql: cluster.rows(sql) for sql in ("SELECT id FROM pushed", "SELECT id FROM hybrid")}
    assert grpc_port() == cluster.grpc_port
    cluster.kill(victim)
    assert grpc_port() == -1
    for sql, rows in expected.items():
        same(sql, wait_for("the other replicas", lambda sql=sql: [trino.rows(catalog, sql)])[0], rows)
    fails("503", trino.rows, catalog, "SELECT id FROM sparse")
    if not cluster.secure:
        set_tickets(cluster, False)
        fails("UNAVAILABLE", trino.rows, catalog, "SELECT id FROM sparse")


def scan_status(cluster, host_number):
    """The response headers of a scan that needs no route."""

    def field(number, value):
        return bytes([number << 3 | 2, len(value)]) + value

    message = field(1, field(1, b"enableStreaming") + field(2, b"true"))
    message += field(2, b"SELECT id FROM pushed") + field(3, b"any")
    url = f"https://127.0.0.{host_number}:{cluster.grpc_port}/org.apache.pinot.common.proto.PinotQueryServer/Submit"
    headers = ["-H", "content-type: application/grpc", "-H", "authorization: " + cluster.headers["Authorization"]]
    command = [
        "curl",
        "-s",
        "-D-",
        "--http2",
        "--noproxy",
        "*",
        "--cacert",
        cluster.ca,
        *headers,
        "--data-binary",
        "@-",
        url,
    ]
    return subprocess.run(command, input=len(message).to_bytes(5) + message, capture_output=True).stdout.decode()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gamay", required=True, type=lambda path: Path(path).absolute())
    parser.add_argument("--trino", required=True, type=Path, help="a conda environment with trino-server")
    options = parser.parse_args()
    with (
        Deployment(options.gamay, secure=False) as plain,
        Deployment(options.gamay, secure=True) as secure,
        Trino(options.trino.absolute(), plain.folder) as trino,
    ):
        secure.post("/cluster/configs", {TICKETS: True, "controller.catalog.subscriptions": True})
        filtered = {"tables": TABLES, "rlsFilters": {table: [ROW_FILTER] for table in TABLES}}
        for user, grants in {"reader": {"tables": ["*"]}, "filtered": filtered}.items():
            account = {"username": user, "password": PASSWORD, "role": "USER", "permissions": ["READ"]}
            secure.post("/users", account | grants)
            trino.add_catalog(user, secure, user)
        trino.add_catalog("plain", plain)
        trino.trust(secure.ca)
        with ThreadPoolExecutor() as pool:
            list(pool.map(fill, (plain, secure)))
        trino.start("plain", "large")
        for catalog, cluster, first in (("plain", plain, without_tickets), ("reader", secure, permissions)):
            for check in (first, all_values, filters_joins_and_aggregates, during_commits, with_a_dead_server):
                started = time.monotonic()
                check(trino, catalog, cluster)
                print(f"ok {catalog}: {check.__name__} ({time.monotonic() - started:.0f} s)", flush=True)
            if not cluster.secure:
                cluster.down()
        # Its servers take a minute to give up.
        secure.kill("controller-1")
        grpc_scans.check(options.gamay, CLIENT_POM, grpc_scans.abandoned_scans)
        wait_for("a refusal", lambda: any("lost%20contact" in scan_status(secure, n) for n in (3, 4)), 90, pause=1)
    print("ok Pinot 1.5.1's client, and servers without a controller")


if __name__ == "__main__":
    main()
