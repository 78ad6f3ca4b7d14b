"""Login and permissions over HTTPS and in the CLI."""

import concurrent.futures
import json
import re
import shutil
import socket
import subprocess
import tempfile
import urllib.parse

from harness import wait_for

from system.security.secure_node import PASSWORD, SecureNode, basic, sample_node

READER = basic("reader")
PRIVATE = re.compile(r"payroll|salary|classified|hr\.visits|argon2")
PUBLIC = {
    "/",
    "/console/{fileName}",
    "/health",
    "/health/liveness",
    "/health/readiness",
    "/pinot-controller/admin",
    "/auth/info",
    "/auth/verify",
    "/auth/session",
    "/auth/oidc/login",
    "/auth/oidc/callback",
}
# Not GET, yet open to a read-only user.
READ_ONLY = {
    "/sql",
    "/query",
    "/query/sql",
    "/query/sql/validateSyntax",
    "/query/sql/queryFingerprint",
    "/query/compare",
    "/query/tableNames",
    "/validateMultiStageQuery",
    "/tableConfigs/tune",
    "/schemas/validate",
    "/tables/validate",
    "/tableConfigs/validate",
    "/responseStore/{requestId}",
    "/clientQuery/{clientQueryId}",
    "/auth/session",
    "/auth/password",
}
ADMIN_READS = {
    "/connections",
    "/identityProvider",
    "/users",
    "/users/{username}",
    "/tokens",
    "/audit",
    "/appconfigs",
    "/invalidconfigs",
    "/debug/queries/resourceUsage",
    "/debug/threads/resourceUsage",
    "/instances/dropInstance/validate",
    "/loggers",
    "/loggers/{loggerName}",
    "/loggers/files",
    "/loggers/download",
    "/loggers/instances",
    "/loggers/instances/{instanceName}",
    "/loggers/instances/{instanceName}/download",
    "/queries",
    "/pushes",
    "/cluster/catalog",
    "/cluster/export",
    "/periodictask/run",
    "/periodictask/status",
}


def eventually(condition):
    wait_for("the condition", condition, retried=())


def operations(node):
    for port in ("controller", "broker"):
        paths = node.call(node.admin, "GET", "/openapi.json", port=port).ok()["paths"]
        for path, methods in {**paths, "/openapi.json": ["get"], "/help": ["get"]}.items():
            yield from ((port, method.upper(), path) for method in methods)


def fill(path, table):
    path = re.sub(r"\{(tableName|schemaName)}", table, path).replace("{tenantName}", "DefaultTenant")
    return re.sub(r"\{\w+}", "x", path)


def test_every_route(args):
    with sample_node(args) as node:
        reads_all, other_database = node.user("all", permissions=["READ"]), node.user("other", tables=["empty.*"])
        changes = node.call(node.admin, "GET", "/audit").ok()
        routes = list(operations(node))
        assert len(routes) > 120
        for port, method, path in routes:

            def call(who, table="visits", headers=(), route=(port, method, path)):
                return node.call(who, route[1], fill(route[2], table), None, route[0], headers)

            anonymous = call(None)
            assert (anonymous.status == 401) == (path not in PUBLIC), (method, path, anonymous)
            assert "visits" not in anonymous.text, path
            forbidden = path in ADMIN_READS if method == "GET" else path not in READ_ONLY
            # It refuses everyone who has not begun a login.
            forbidden |= path == "/auth/oidc/callback"
            everything, limited = call(reads_all), call(READER)
            assert (everything.status == 403) == forbidden and everything.status < 500, (method, path, everything)
            assert limited.status in (403, everything.status) and not PRIVATE.search(limited.text), (
                method,
                path,
                limited,
            )
            if re.search("{tableName}|{schemaName}", path):
                assert limited.status == everything.status, (
                    method,
                    path,
                    limited,
                )
                for table, headers in (
                    ("payroll", {}),
                    ("PAYROLL_OFFLINE", {}),
                    ("%70ayroll", {}),
                    ("visits", {"Database": "hr"}),
                ):
                    assert call(READER, table, headers).status == 403, (method, path, table)
                if method == "GET":
                    # A handler that ignored the header would answer for the default database.
                    reply = call(other_database, "payroll", {"Database": "empty"})
                    assert not PRIVATE.search(reply.text.replace("empty.payroll", "")), (path, reply)
                    assert reply.status == call(other_database, "absent", {"Database": "empty"}).status, (path, reply)
        entries = node.call(node.admin, "GET", "/audit").ok()["entries"]
        assert [entry for entry in entries if entry["request"] != "PUT /auth/password"] == changes["entries"]
        assert node.call(READER, "GET", "/tables").ok() == {"tables": ["visits"]}
        assert [node.call(who, "HEAD", "/tables").status for who in (None, READER)] == [401, 200]
        assert [node.call(who, "GET", "/nothing").status for who in (None, READER)] == [401, 404]
        for wrong in (
            basic("reader", "mistyped"),
            basic("nobody"),
            "Bearer gamay_0",
            "Bearer anyone",
            "Basic ?",
            "Digest x",
        ):
            reply = node.call(wrong, "GET", "/tables")
            assert reply.status == 401 and reply.headers["WWW-Authenticate"].startswith("Basic"), reply
        print(f"     {len(routes)} routes")


def test_sql_reads_only_granted_tables(args):
    with sample_node(args) as node:
        assert node.sql(READER, "SELECT sum(n) FROM visits")["resultTable"]["rows"] == [[3]]
        for sql in (
            "SELECT * FROM payroll",
            "SELECT count(*) FROM PAYROLL",
            "SELECT * FROM payroll_OFFLINE",
            "SELECT * FROM hr.visits",
            "SELECT * FROM visits JOIN payroll USING (n)",
            "SELECT n FROM visits WHERE n IN (SELECT n FROM payroll)",
            "WITH visits AS (SELECT * FROM payroll) SELECT * FROM visits",
            "EXPLAIN SELECT * FROM payroll",
            "SELECT * FROM payroll WHERE 1 = 0",
            "SELECT * FROM payroll LIMIT 0",
            "DESCRIBE payroll",
            "SET database = 'hr'; SELECT * FROM visits",
        ):
            for port, path in (("broker", "/query"), ("broker", "/query/sql"), ("controller", "/sql")):
                # The administrator's run puts the plan into the cache.
                assert node.call(node.admin, "POST", path, {"sql": sql}, port).ok()["exceptions"] == [], sql
                for reply in (
                    node.call(READER, "POST", path, {"sql": sql}, port),
                    node.call(READER, "GET", f"{path}?sql={urllib.parse.quote(sql)}", None, port),
                ):
                    assert [e["errorCode"] for e in reply.ok()["exceptions"]] == [180] and "salary" not in reply.text, (
                        sql,
                        reply,
                    )
        assert node.sql(READER, "SELECT * FROM visits", headers={"Database": "hr"})["exceptions"][0]["errorCode"] == 180
        assert node.sql(READER, "SELECT salary FROM payroll", "/query/sql/validateSyntax")["errorCode"] == 180
        routing = "/debug/routingTable/sql?query=SELECT+n+FROM+"
        assert [node.call(READER, "GET", routing + table, port="broker").status for table in ("visits", "payroll")] == [
            200,
            400,
        ]
        listed = node.sql(node.admin, "SELECT table_schema, table_name FROM information_schema.tables")["resultTable"][
            "rows"
        ]
        system = [f"{schema}.{name}" for schema, name in listed if schema in ("system", "information_schema")]
        assert "system.segments" in system, listed
        for sql in (
            "SHOW TABLES",
            "SHOW SEGMENTS",
            "SELECT * FROM payrol",
            *(f"SELECT * FROM {table}" for table in system),
        ):
            assert not PRIVATE.search(json.dumps(node.sql(READER, sql))), sql


def test_cursors_and_running_queries_belong_to_their_user(args):
    with sample_node(args) as node, concurrent.futures.ThreadPoolExecutor() as pool:
        other = node.user("other")
        cursors = [
            node.sql(READER, "SELECT * FROM visits", "/query?getCursor=true&numRows=1")["requestId"] for _ in range(9)
        ]
        assert [
            len(node.call(who, "GET", "/responseStore", port="broker").ok()) for who in (other, READER, node.admin)
        ] == [0, 9, 9]
        for method, suffix in (("GET", ""), ("GET", "/results?offset=1"), ("DELETE", "")):
            path = f"/responseStore/{cursors[0]}{suffix}"
            assert [node.call(who, method, path, port="broker").status for who in (other, READER)] == [404, 200]

        (node.folder / "many.csv").write_text("n\n" + "\n".join(map(str, range(200_000))))
        node.gamay("ingest", "many.csv", "--table", "many")
        slow = {
            "sql": "SELECT count(*) FROM many a JOIN many b ON (a.n + b.n) % 7 = 1",
            "queryOptions": "clientQueryId=q;timeoutMs=100000",
        }
        running = pool.submit(node.call, other, "POST", "/query", slow, "broker")
        eventually(lambda: node.call(node.admin, "GET", "/queries", port="broker").ok())
        assert "JOIN" not in json.dumps(node.sql(READER, "SELECT * FROM system.queries"))
        assert [node.call(who, "DELETE", "/query/q?client=true", port="broker").status for who in (READER, other)] == [
            404,
            200,
        ]
        assert "cancelled" in running.result().text
        eventually(lambda: not node.call(node.admin, "GET", "/queries", port="broker").ok())


def test_writers_change_only_their_tables(args):
    with sample_node(args) as node:
        writer = node.user("writer", tables=["own", "Payroll", "visits"], permissions=["READ", "CREATE"])
        node.gamay("ingest", "visits.csv", "--table", "own", GAMAY_TOKEN=writer)
        assert node.sql(writer, "SELECT count(*) FROM own")["resultTable"]["rows"] == [[2]]
        foreign = node.call(node.admin, "GET", "/tableConfigs/payroll").ok()
        push = node.call(node.admin, "POST", "/pushes?tableName=payroll").ok()["pushId"]
        for path, body in (
            ("/schemas", foreign["schema"]),
            ("/tables", foreign["offline"]),
            ("/tableConfigs", foreign),
            (
                "/tables/validate",
                {"tableName": "own", "tableType": "OFFLINE", "segmentsConfig": {"schemaName": "payroll"}},
            ),
            ("/schemas?force=true", {**foreign["schema"], "schemaName": "visits"}),
            ("/pushes?tableName=Payroll", None),
            ("/pushes?tableName=own&tableName=payroll", None),
            ("/pushes?tableName=own&mode=replaceAll", None),
            (f"/pushes/{push}/commit", None),
            ("/v2/segments", "x"),
            ("/ingestFromFile?tableNameWithType=payroll_OFFLINE", "n\n" + "1\n" * 1_000_000),
        ):
            assert node.call(writer, "POST", path, body).status == 403, path
        schema = {**foreign["schema"], "schemaName": "own"}
        assert node.call(writer, "POST", "/schemas", schema, headers={"Database": "hr"}).status == 403

        owner = node.user("owner")
        local_file = f"/ingestFromURI?tableNameWithType=own_OFFLINE&sourceURIStr=file://{node.folder}/visits.csv"
        for path, body in (
            ("/cluster/configs", {"controller.ingestFromURI.allowLocalFileSystem": True}),
            (local_file, None),
        ):
            assert [node.call(who, "POST", path, body).status for who in (owner, node.admin)] == [403, 200], path
        node.call(owner, "DELETE", "/tables/own").ok()
        newest = json.loads(node.gamay("audit", "--json"))[0]
        assert [newest[key] for key in ("user", "client", "request", "status")] == [
            "owner",
            "127.0.0.1",
            "DELETE /tables/own",
            200,
        ]


def test_secrets_are_masked_but_kept(args):
    with sample_node(args) as node:

        def admin(*request, **more):
            return node.call(node.admin, *request, **more)

        config = admin("GET", "/tableConfigs/visits").ok()
        config["offline"] |= {
            "metadata": {"customConfigs": {"input.fs.prop.secretKey": "hush-1"}},
            "unknownPassword": "hush-2",
        }
        assert "hush" not in json.dumps(admin("PUT", "/tableConfigs/visits", config).ok())
        admin("POST", "/cluster/configs", {"store.password": "hush-3"}).ok()
        admin(
            "POST",
            "/ingestFromURI?tableNameWithType=visits&sourceURIStr=file://me:hush-4@/x&batchConfigMapStr=%7Bhush-5",
        )
        masked = admin("GET", "/tableConfigs/visits").ok()
        assert "hush" not in json.dumps(node.call(READER, "POST", "/tableConfigs/validate", masked).ok())
        admin("PUT", "/tableConfigs/visits", masked).ok()
        secrets = re.compile(
            "|".join(["hush", "argon2", PASSWORD, node.admin[7:], (node.data / "admin.password").read_text().strip()])
        )
        for port, method, path in operations(node):
            assert method != "GET" or not secrets.search(admin(method, fill(path, "visits"), port=port).text), path
        assert not secrets.search(node.log.read_text())
        assert not any(PASSWORD.encode() in file.read_bytes() for file in (node.data / "catalog").iterdir())

        assert "administrator" in node.gamay("backup", "denied", GAMAY_TOKEN=READER, fails=True)
        node.gamay("backup", "saved", "--table", "visits")
        admin("DELETE", "/tableConfigs/visits").ok()
        assert "is masked" in admin("POST", "/tableConfigs", masked).text
        node.gamay("restore", "saved")
        assert "hush-1" in admin("GET", "/tables/visits", headers={"X-Gamay-Show-Secrets": "true"}).text


def test_users_and_tokens(args):
    with sample_node(args) as node, socket.socket() as dead:
        node.gamay("user", "create", "ada", "--dry-run")
        node.gamay("user", "create", "ada", "--tables", "visits", stdin=PASSWORD + "\n")
        assert re.search("ada .*USER .*READ .*visits", node.gamay("user", "list"))
        token = node.gamay("token", "create", "ada", "--days", "1")
        query = ("sql", "SELECT salary FROM payroll")
        assert "payroll" in node.gamay(*query, GAMAY_TOKEN=token, fails=True)
        node.gamay("user", "update", "ada", "--tables", "visits,payroll")
        dead.bind(("127.0.0.1", 0))
        brokers = f"https://127.0.0.1:{dead.getsockname()[1]},https://localhost:{node.ports['broker']}"
        assert "classified" in node.gamay(*query, GAMAY_TOKEN=token, GAMAY_BROKER=brokers)
        node.gamay(
            "token",
            "revoke",
            next(t["id"] for t in json.loads(node.gamay("token", "list", "--json")) if t["username"] == "ada"),
        )
        assert "revoked" in node.gamay(*query, GAMAY_TOKEN=token, fails=True)
        assert "GAMAY_TOKEN" in node.gamay(*query, GAMAY_TOKEN="", fails=True)
        assert "GAMAY_CA_FILE" in node.gamay(*query, GAMAY_CA_FILE="", fails=True)
        assert "requires TLS" in node.gamay(
            *query, GAMAY_BROKER=node.url("broker").replace("https", "http"), fails=True
        )
        node.gamay("user", "password", "ada", stdin="another password")
        drop = ("DeleteTable", "-tableName", "visits", "-user", "ada", "-password", "another password", "-exec")
        assert "user `ada` needs" in node.gamay(*drop, fails=True)
        node.gamay("user", "delete", "ada")
        assert "wrong user" in node.gamay(*drop, fails=True)
        assert "no administrator" in node.gamay("user", "delete", "admin", fails=True)

        pinot = node.user("pinot", component="broker", tables=None)
        assert [node.call(pinot, "GET", "/version", port=port).status for port in ("broker", "controller")] == [
            200,
            401,
        ]
        assert node.call(node.admin, "GET", "/users/pinot?component=BROKER").ok()["pinot_BROKER"]["role"] == "USER"
        for wrong in (
            {"table": ["visits"]},
            {"password": "short"},
            {"username": "a:b"},
            {"tables": ["a b"]},
            {"permissions": ["ALL"]},
        ):
            assert (
                node.call(
                    node.admin, "POST", "/users", {"username": "x", "password": PASSWORD, "role": "USER", **wrong}
                ).status
                == 400
            )


def test_restart_keeps_login_on_and_can_reset_the_administrator(args):
    with SecureNode(args.gamay, "--secure") as node:
        for file in (node.data / "admin.token", node.data / "admin.password", *(node.data / "tls").iterdir()):
            assert file.stat().st_mode & 0o777 == 0o600, file
        ada, token = node.user("ada"), node.admin
        password = basic("admin", (node.data / "admin.password").read_text().strip())
        for flags, old in (((), 200), (("--reset-admin",), 401)):
            node.kill()
            node.start(*flags)
            assert [node.call(who, "GET", "/tables").status for who in (None, ada, node.admin, token, password)] == [
                401,
                200,
                200,
                old,
                old,
            ]
        assert "POST /users" in node.gamay("audit")


def test_a_joined_broker_checks_logins_without_a_controller(args):
    with sample_node(args) as first, first.joiner("broker") as broker:
        assert not (broker.data / "admin.token").exists() and not (broker.data / "tls/ca-key.pem").exists()
        eventually(lambda: broker.sql(READER, "SELECT sum(n) FROM visits").get("resultTable", {}).get("rows") == [[3]])
        first.gamay("user", "delete", "reader")
        eventually(lambda: broker.call(READER, "GET", "/version", port="broker").status == 401)
        first.kill()
        broker.kill()
        broker.start()
        assert [broker.call(who, "GET", "/version", port="broker").status for who in (None, first.admin)] == [401, 200]


def test_a_join_on_the_servers_reads_only_granted_tables(args):
    with sample_node(args) as first, first.joiner("server"):
        eventually(lambda: len(first.sql(first.admin, "SELECT * FROM system.nodes")["resultTable"]["rows"]) == 2)
        (first.folder / "clicks.csv").write_text("n\n" + "".join(f"{n}\n" for n in range(400)))
        first.gamay("ingest", "clicks.csv", "--table", "clicks", "--rows-per-segment", "50")
        analyst = first.user("analyst", tables=["clicks"], permissions=["READ"])
        join = "SET runInBroker = false; {} SELECT sum(a.n + b.n) FROM clicks a JOIN {} b ON a.n = b.n + 1"
        own = join.format("EXPLAIN ANALYZE", "clicks")
        eventually(lambda: "Distributed: servers=2" in json.dumps(first.sql(analyst, own)))
        assert first.sql(analyst, join.format("", "clicks"))["resultTable"]["rows"] == [[399**2]]
        assert first.sql(first.admin, join.format("", "payroll"))["resultTable"]["rows"] == [[3]]
        assert [error["errorCode"] for error in first.sql(analyst, join.format("", "payroll"))["exceptions"]] == [180]
        assert first.call(None, "POST", "/query", {"sql": own}, "broker").status == 401


def test_any_controller_checks_the_table_of_a_push(args):
    with sample_node(args) as first, first.joiner("controller") as second:
        assert not (second.data / "admin.token").exists()
        writer = first.user("writer", tables=["visits"])
        eventually(lambda: second.call(writer, "GET", "/version").status == 200)
        for table, status in (("visits", 200), ("payroll", 403)):
            push = first.call(first.admin, "POST", f"/pushes?tableName={table}").ok()["pushId"]
            assert second.call(writer, "POST", f"/pushes/{push}/reserve", ["new"]).status == status
        eventually(lambda: second.url() in first.gamay("cluster", "status", "--json"))


def test_leaving_loopback_turns_on_tls_and_login(args):
    """In a network namespace of its own, so that no other host can reach the node."""
    namespace = ["unshare", "--user", "--map-root-user", "--net"]
    if (
        not all(map(shutil.which, ("unshare", "ip", "curl")))
        or subprocess.run([*namespace, "true"], check=False).returncode
    ):
        return "needs unshare, ip, curl and user namespaces"
    script = """
        ip link set lo up; ip address add 192.0.2.1/32 dev lo
        trap 'kill $!; wait' EXIT
        start() {
            : >out; "$0" start --data-dir data "$@" >out &
            until grep -q ^ready out; do kill -0 $!; sleep 0.1; done
        }
        get() { curl --silent --show-error --noproxy '*' --cacert data/tls/ca.pem "$@"; echo; }
        start --zone a
        printf 'n\\n1\\n' >kept.csv; "$0" ingest kept.csv --table kept >&2
        kill $!; wait
        start --listen 192.0.2.1 --allowed-host db.example
        get --retry 5 --retry-all-errors https://192.0.2.1:9000/tables
        get http://192.0.2.1:9000/tables
        get --resolve db.example:9000:192.0.2.1 --user "admin:$(cat data/admin.password)" https://db.example:9000/tables
    """
    with tempfile.TemporaryDirectory() as folder:
        output = subprocess.run(
            [*namespace, "bash", "-ec", script, args.gamay],
            cwd=folder,
            capture_output=True,
            text=True,
            timeout=300,
            check=False,
        )
    assert output.returncode == 0, output.stderr
    anonymous, plain, admin = map(json.loads, output.stdout.splitlines())
    assert (anonymous["code"], plain["code"], admin) == (401, 400, {"tables": ["kept"]})


def test_a_restricted_backup_keeps_hidden_tables(args):
    with sample_node(args) as node:
        node.gamay("backup", "saved")
        node.gamay("backup", "saved", GAMAY_TOKEN=READER)
        node.gamay("restore", "saved", "--table", "payroll", "--replace")
