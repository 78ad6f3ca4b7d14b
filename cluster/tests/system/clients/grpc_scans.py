"""The servers' gRPC service, read with Pinot's Java client. `make test-trino` runs a real Trino against a cluster."""

import hashlib
import json
import subprocess
from pathlib import Path
from urllib.parse import quote_plus

from harness import eventually

from system.clients.scan_tables import ALL_TYPES, documents, generate, json_lines
from system.cluster.members import fails
from system.security.secure_node import SecureNode
from system.streams.kafka_fixture import JAVA, install

SOURCES = Path(__file__).parent / "java"
LARGE_ROWS = 150_000


class Client:
    def __init__(self, node, java):
        self.node, self.java = node, java

    def send(self, **command):
        print(json.dumps(command), file=self.java.stdin, flush=True)
        reply = json.loads(self.java.stdout.readline())
        if "error" in reply:
            raise OSError(reply["error"])
        return sorted(reply["rows"], key=lambda row: row[0])

    def scan(self, sql, segments, **options):
        return self.send(sql=sql, segments=segments, **options)

    def route(self, table, who=None):
        routes = self.node.call(who or self.node.admin, "GET", f"/debug/routingTable/{table}", port="broker").ok()
        return [name for route in routes.values() for names in route.values() for name in names]

    def post(self, path, body):
        self.node.call(self.node.admin, "POST", path, body).ok()

    def query(self, sql):
        return self.node.sql(self.node.admin, sql)["resultTable"]["rows"]

    def load(self, table, rows, *flags):
        (self.node.folder / "rows.jsonl").write_bytes(json_lines(rows))
        self.node.gamay("ingest", "rows.jsonl", "--table", table, *flags)


def ids(*bounds):
    return [[n] for n in range(*bounds)]


def named_segments(client, node):
    rows = generate(ALL_TYPES, range(90), nulls=0.2)
    client.post("/tableConfigs", documents("t", ALL_TYPES, ["offline"]))
    client.load("t", rows, "--rows-per-segment=30")
    names, admin = client.route("t"), {"login": node.admin}
    fails("`c_int` has nulls", client.scan, "SELECT id, c_int FROM t", names, **admin)
    found = client.scan(f"SET enableNullHandling=true;SELECT {', '.join(rows[0])} FROM t_OFFLINE", names, **admin)
    for values, row in zip(found, rows, strict=True):
        assert values == list(row.values()), (values, row)
    assert client.scan("SELECT id FROM t", names[1:2] * 2, metadata={"authorization": node.admin}) == ids(30, 60)
    for limit in (40, 41, 3, 0):
        assert len(client.scan(f"SELECT id FROM t LIMIT {limit}", names, **admin)) == limit
    assert client.scan("SELECT id FROM t WHERE id != id", names, **admin) == []
    fails("`gone` is not on this server", client.scan, "SELECT id FROM t", [*names, "gone"], **admin)
    for sql in ("SELECT count(*) FROM t", "SELECT id FROM t ORDER BY id", "SELECT id FROM t LIMIT 5 OFFSET 2"):
        fails("send other queries to a broker", client.scan, sql, names, **admin)
    fails("enableStreaming", client.scan, "SELECT id FROM t", names, metadata={"enableStreaming": "false"}, **admin)
    fails("20000 segments", client.scan, "SELECT id FROM t", ["s"] * 20_001, **admin)
    fails("1048576", client.scan, "SELECT id FROM t" + " " * 2**20, names, **admin)
    fails("names no segments", client.scan, "SELECT id FROM t", [], **admin)
    fails("gamay.routing.connectors", client.scan, "SELECT id FROM t", names)
    fails("UNAUTHENTICATED", client.scan, "SELECT id FROM t", names, login="Bearer wrong")
    outsider = node.user("outsider", tables=["other"], permissions=["READ"])
    fails("PERMISSION_DENIED", client.scan, "SELECT id FROM t", names, login=outsider)


def tickets(client, node):
    user = node.user("filtered", tables=["t"], permissions=["READ"], rlsFilters={"t": ["id < 40"]})
    assert client.scan("SELECT id FROM t", client.route("t"), login=user) == ids(40)
    assert node.call(user, "GET", "/debug/routingTable/t", port="broker").status == 403
    assert node.sql(user, "SELECT count(*) FROM t")["numServersResponded"] == 1
    client.post("/cluster/configs", {"gamay.routing.connectors": "true"})
    splits = client.route("t", user)
    assert client.scan("SELECT id FROM t", splits) == ids(40)
    route = node.call(user, "GET", "/debug/routingTable/sql?query=SELECT+id+FROM+t_OFFLINE", port="broker").ok()
    [(server, of_query)] = route.items()
    assert server.startswith("Server_") and client.scan("SELECT id FROM t", of_query) == ids(40)
    fails("PERMISSION_DENIED", client.scan, "SELECT id FROM t", [splits[0] + "0"])
    node.gamay("user", "update", "filtered", "--row-filter", "t: id < 5")
    fails("has changed", client.scan, "SELECT id FROM t", splits)
    splits = client.route("t")
    client.load("t", generate(ALL_TYPES, range(10)), "--replace")
    fails("was replaced", client.scan, "SELECT id FROM t", splits)


def upserts_after_the_route(client, _):
    client.post("/tableConfigs", documents("u", {"v": "INT"}, ["realtime"], flush_rows=20, upsert=True))

    def write(version):
        client.post("/tables/u/rows", json_lines(row | {"v": version} for row in generate({}, range(30))))
        eventually(lambda: client.query(f"SELECT count(*) FROM u WHERE v = {version}"), [[30]])

    write(1)
    splits = client.route("u")
    write(2)
    assert client.scan("SELECT id, v FROM u_REALTIME", splits) == [[n, 2] for n in range(30)]
    fails("no such segment of this table", client.scan, "SELECT id FROM t", splits)


def a_first_boundary_after_the_route(client, _):
    client.post("/tableConfigs", documents("h", {}, ["offline", "realtime"]))
    splits = client.route("h")
    for operator in (">", ">="):
        fails("boundary has moved", client.scan, f"SELECT id FROM h_REALTIME WHERE ts {operator} 5 LIMIT 9", splits)


def a_hybrid_table_as_spark_reads_it(client, node):
    def get(path):
        return node.call(node.admin, "GET", "/debug/" + path, port="broker")

    def statement(half, condition):
        return f'SELECT "id" FROM s_{half} WHERE {condition} LIMIT 2147483647'

    def read(half, condition):
        sql = statement(half, condition)
        route = get("routingTable/sql?query=" + quote_plus(sql)).ok()
        return [row for splits in route.values() for row in client.scan(sql, splits)]

    client.post("/tableConfigs", documents("s", {}, ["offline", "realtime"]))
    # The stream starts after the pushed rows, and no comparison selects its last row.
    client.post("/tables/s/rows", json_lines([*generate({}, range(50, 80)), {"id": 80}]))
    eventually(lambda: client.query("SELECT count(*) FROM s"), [[31]])
    early = get("timeBoundary/s").ok()["timeValue"]
    halves = (("OFFLINE", f'"ts" < {early}'), ("REALTIME", f'"ts" >= {early}'))
    assert [read(*half) for half in halves] == [[], ids(50, 81)]
    assert client.scan(f"SELECT id FROM s_REALTIME WHERE ts > {early} LIMIT 99", client.route("s")) == ids(50, 81)
    client.load("s", generate({}, range(50)))
    eventually(lambda: client.query("SELECT count(*) FROM s"), [[81]])
    for half in halves:
        assert "has moved" in get("routingTable/sql?query=" + quote_plus(statement(*half))).text
    value = get("timeBoundary/s").ok()["timeValue"]
    for own, expected in (("", ids(81)), ('(("id" > 9) OR ("id" < 0)) AND ', ids(10, 81))):
        assert read("OFFLINE", f'{own}"ts" < {value}') + read("REALTIME", f'{own}"ts" >= {value}') == expected
    assert read("REALTIME", f'("id" > 0 AND "ts" >= {value})') == ids(50, 80)
    assert "has moved" in get("routingTable/sql?query=" + quote_plus(statement("OFFLINE", '"ts" < 5'))).text


def a_second_half_between_two_calls(client, node):
    def get(path):
        return node.call(node.admin, "GET", "/debug/" + path, port="broker")

    client.post("/tableConfigs", documents("g", {}, ["realtime"]))
    client.post("/tables/g/rows", json_lines(generate({}, range(50))))
    # Trino begins with the route, and Spark with the boundary.
    splits = client.route("g")
    assert get("timeBoundary/g").status == 404
    route = "routingTable/sql?query=" + quote_plus('SELECT "id" FROM g_REALTIME LIMIT 2147483647')
    get(route).ok()
    client.post("/tables", documents("g", {}, ["offline"])["offline"])
    client.load("g", generate({}, range(50)))
    value = get("timeBoundary/g").ok()["timeValue"]
    fails("boundary has moved", client.scan, f"SELECT id FROM g_REALTIME WHERE ts > {value} LIMIT 99", splits)
    for half in ("OFFLINE", "REALTIME"):
        assert "has just become hybrid" in get(route.replace("REALTIME", half)).text


def an_overlap_after_the_route(client, node):
    day = 86_400_000
    client.post("/tableConfigs", documents("r", {}, ["offline", "realtime"]))
    client.post("/tables/r/rows", json_lines([{"id": 1, "ts": 20_001 * day}]))
    client.load("r", [{"id": 0, "ts": 20_000 * day}])
    eventually(lambda: client.query("SELECT count(*) FROM r"), [[2]])
    [splits] = node.call(node.admin, "GET", "/debug/routingTable/r", port="broker").ok()["r_REALTIME"].values()
    client.post("/tables/r/rows", json_lines([{"id": 2, "ts": 20_000 * day + 5}]))
    eventually(lambda: client.query("SELECT count(*) FROM r_REALTIME"), [[2]])
    assert "may count twice" in node.call(node.admin, "GET", "/debug/routingTable/r", port="broker").text
    assert client.scan(f"SELECT id FROM r_REALTIME WHERE ts > {20_000 * day} LIMIT 9", splits) == [[1]]


def results_beyond_memory(client, _):
    client.load("large", ({"id": n} for n in range(LARGE_ROWS)))
    splits = client.route("large")
    assert client.scan("SELECT id FROM large WHERE id % 3 = 1", splits) == ids(1, LARGE_ROWS, 3)
    for condition, count in {"< 0": 0, "<= 65536": 65537, "= 70001": 1, "> 65535": LARGE_ROWS - 65536}.items():
        assert client.query(f'SELECT count(*) FROM large WHERE "$docId" {condition}') == [[count]]
    # 1.5 GB, where a query may use 32 MiB.
    wide = "SELECT id, rpad(cast(id AS varchar), 10000, 'x') FROM large"
    running = "SELECT count(*) FROM system.queries WHERE sql LIKE 'SELECT id, rpad%'"
    assert client.scan(wide, splits, blocks=3)
    assert client.query(running) == [[1]]
    fails("CANCELLED", client.send, cancel=True)
    eventually(lambda: client.query(running), [[0]])


def abandoned_scans(client, _):
    """Each leaves its last blocks behind, until they fill the memory for results and the connection is closed."""
    sql, splits = "SELECT id, rpad(cast(id AS varchar), 2000000, 'x') FROM t WHERE id < 4", client.route("t")
    fails("UNAVAILABLE", lambda: [client.scan(sql, splits, blocks=1) for _ in range(150)])
    assert len(client.scan(sql, splits)) == 4


def check(gamay, pom, *slow_steps):
    fetch = "mvn -q -B dependency:copy-dependencies -DincludeScope=runtime -DoutputDirectory=lib"
    home = install("clients-" + hashlib.sha256(pom.encode()).hexdigest()[:8], fetch, pom=pom)
    with SecureNode(gamay, "--secure", "--grpc-port=0", "--query-memory-mib=32", "--memory-mib=768") as node:
        instances = node.call(node.admin, "GET", "/instances").ok()["instances"]
        ports = {name[0]: node.call(node.admin, "GET", f"/instances/{name}").ok()["grpcPort"] for name in instances}
        assert ports["B"] == ports["C"] == -1, ports
        quiet = ["-Dslf4j.provider=org.slf4j.helpers.NOP_FallbackServiceProvider"]
        command = [*JAVA, *quiet, "-cp", f"{home}/lib/*", SOURCES / "Scans.java", f"127.0.0.1:{ports['S']}", node.ca]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, encoding="utf-8") as java:
            for step in (
                named_segments,
                tickets,
                upserts_after_the_route,
                a_first_boundary_after_the_route,
                a_hybrid_table_as_spark_reads_it,
                a_second_half_between_two_calls,
                an_overlap_after_the_route,
                results_beyond_memory,
                *slow_steps,
            ):
                step(Client(node, java), node)


def test_scans(args):
    check(args.gamay, (SOURCES / "pom.xml").read_text())
