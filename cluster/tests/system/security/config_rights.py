"""A table config, task or push gets no rights that its author lacks."""

import http.server
import json
import signal
import socket
import threading

from harness import wait_for

from system.security.secure_node import PASSWORD, basic
from system.security.tenants import ALICE, BOB, ROWS, assert_refused, configure, error_code, rows, tenant_node

SOURCES = "gamay.security.allowedSources"
DECODERS = "stream.kafka.decoder"


def config_of(node, who=ALICE, table="a.t", half="OFFLINE"):
    return node.call(who, "GET", f"/tables/{table}").ok()[half]


def with_task(config, name, settings):
    return {**config, "task": {"taskTypeConfigsMap": {name: settings}}}


def stream_table(name, settings):
    streams = {"streamType": "kafka", "stream.kafka.topic.name": "events", **settings}
    return {
        "schema": {"schemaName": name, "dimensionFieldSpecs": [{"name": "n", "dataType": "INT"}]},
        "realtime": {"tableName": name, "tableType": "REALTIME", "tableIndexConfig": {"streamConfigs": streams}},
    }


def login(listener, password):
    return {
        "stream.kafka.broker.list": f"127.0.0.1:{listener.getsockname()[1]}",
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "PLAIN",
        "sasl.username": "gamay",
        "sasl.password": password,
    }


def secrets_of(node, table):
    return node.call(node.admin, "GET", f"/tables/{table}", headers={"X-Gamay-Show-Secrets": "true"}).text


def assert_never_reached(listener):
    listener.setblocking(False)
    try:
        listener.accept()
    except BlockingIOError:
        return
    raise AssertionError("the node connected to an address that is not allowed")


def test_settings_that_destroy_data_need_delete(args):
    with tenant_node(args) as node:
        editor = node.user("editor", tables=["a.*"], permissions=["READ", "UPDATE"])
        config = config_of(node)
        window = {**config["segmentsConfig"], "deletedSegmentsRetentionPeriod": "0d"}
        for changed in (
            with_task(config, "PurgeTask", {"schedule": "* * * * * ?", "where": "true"}),
            with_task(config, "MergeRollupTask", {"1d.mergeType": "rollup"}),
            {**config, "segmentsConfig": window},
        ):
            for method, path in (("PUT", "/tables/a.t"), ("POST", "/tables/validate")):
                assert_refused(node.call(editor, method, path, changed), 403, "needs DELETE")
        schema = {"schemaName": "a.t", "dimensionFieldSpecs": [{"name": "label", "dataType": "STRING"}]}
        assert_refused(node.call(editor, "PUT", "/schemas/a.t?force=true", schema), 403, "needs DELETE")
        schema["dateTimeFieldSpecs"] = [{"name": "n", "dataType": "LONG", "format": "EPOCH", "granularity": "1:DAYS"}]
        assert_refused(node.call(editor, "PUT", "/schemas/a.t", schema), 403, "needs DELETE")
        assert rows(node, editor, "SELECT count(*) FROM a.t") == [[ROWS]]
        # A second half that discards nothing is refused only for what a hybrid table lacks.
        half = stream_table("a.t", {"streamType": "http"})["realtime"]
        assert_refused(node.call(editor, "POST", "/tables/validate", half), 400, "timeColumnName")

        purging = with_task(config, "PurgeTask", {"where": "n = 123456"})
        node.call(ALICE, "PUT", "/tables/a.t", purging).ok()
        entry = node.call(node.admin, "GET", "/audit").ok()["entries"][0]
        assert entry["settings"] == ["task.taskTypeConfigsMap.PurgeTask.where"] and "123456" not in str(entry), entry
        node.call(editor, "PUT", "/tables/a.t", {**purging, "query": {"timeoutMs": 5000}}).ok()


def test_a_masked_secret_stays_with_its_address(args):
    with (
        tenant_node(args) as node,
        socket.create_server(("127.0.0.1", 0)) as kafka,
        socket.create_server(("127.0.0.1", 0)) as other,
    ):
        node.call(node.admin, "POST", "/tableConfigs?paused=true", stream_table("a.s", login(kafka, "hush"))).ok()
        configure(node, SOURCES, "127.0.0.1").ok()

        def save(who, changes):
            config = config_of(node, who, "a.s", "REALTIME")
            config["tableIndexConfig"]["streamConfigs"] |= changes
            return node.call(who, "PUT", "/tables/a.s", config)

        elsewhere = f"127.0.0.1:{other.getsockname()[1]}"
        for changes in (
            {"stream.kafka.broker.list": elsewhere},
            {"stream.kafka.security.protocol": "PLAINTEXT"},
            {f"{DECODERS}.prop.schema.registry.rest.url": f"http://{elsewhere}"},
        ):
            for who in (ALICE, node.admin):
                assert_refused(save(who, changes), 400, "send its value")
        assert_refused(save(ALICE, {"stream.kafka.topic.name": "other"}), 400, "send its value")
        node.call(node.admin, "DELETE", f"/cluster/configs/{SOURCES}").ok()
        save(ALICE, {"realtime.segment.flush.threshold.rows": "1000"}).ok()
        assert "hush" in secrets_of(node, "a.s")
        assert_never_reached(other)


def test_streams_name_only_listed_files_and_hosts(args):
    with tenant_node(args) as node, socket.create_server(("127.0.0.1", 0)) as other:
        address, listed = f"127.0.0.1:{other.getsockname()[1]}", node.folder / "listed"
        listed.mkdir()
        (listed / "link").symlink_to(node.data)
        configure(node, SOURCES, f"127.0.0.1:1,{listed}").ok()

        def validate(settings):
            table = stream_table("a.s", {"stream.kafka.broker.list": "127.0.0.1:1", **settings})
            return node.call(ALICE, "POST", "/tableConfigs/validate", table)

        validate({}).ok()
        key = node.data / "tls/node-key.pem"
        for settings in (
            {"stream.kafka.broker.list": f"127.0.0.1:1,{address}"},
            {"bootstrap.servers": address},
            {f"{DECODERS}.prop.schema.registry.rest.url": f"http://{address}/"},
            {"sasl.oauthbearer.token.endpoint.url": f"http://{address}/"},
            {"ssl.keystore.location": str(key)},
            {"stream.kafka.consumer.prop.ssl.keystore.location": f"{listed}/link/tls/node-key.pem"},
            {"sasl.jaas.config": f'Module required ssl.keystore.location="{key}";'},
            {"client.id": "${HOME}"},
        ):
            assert_refused(validate(settings), 403, next(iter(settings)))
        protobuf = {f"{DECODERS}.class.name": "ProtoBufMessageDecoder"}
        probes = [validate({**protobuf, f"{DECODERS}.prop.descriptorFile": str(path)}) for path in (key, "/absent")]
        assert probes[0].status == 403 and probes[0].text == probes[1].text, probes
        assert_never_reached(other)


def test_loads_and_pushes_read_only_listed_folders(args):
    with tenant_node(args) as node:
        inbox, private = node.folder / "inbox", node.folder / "private"
        for folder in (inbox, private):
            folder.mkdir()
            (folder / "rows.csv").write_text(f"n,label\n-1,{folder.name}\n")
        configure(node, "controller.ingestFromURI.allowLocalFileSystem", True).ok()
        for overlapping in (node.folder, node.data, node.data / "segments"):
            assert_refused(configure(node, SOURCES, str(overlapping)), 400, "data directory")

        def load_from(folder, **settings):
            settings = {"inputDirURI": str(folder), "inputFormat": "csv", **settings}
            config = with_task(config_of(node), "SegmentGenerationAndPushTask", settings)
            return node.call(ALICE, "PUT", "/tables/a.t", config)

        assert_refused(load_from(inbox), 403, SOURCES)
        configure(node, SOURCES, f"{inbox},s3://bucket/a").ok()
        for folder in (node.data, private, f"{inbox}/../private", "s3://bucket/b"):
            assert_refused(load_from(folder), 403, SOURCES)
        for key in ("input.fs.prop.endpoint", "input.fs.prop.region"):
            assert_refused(load_from("s3://bucket/a", **{key: "127.0.0.1:1/"}), 403, key)

        segment = next(path for path in (node.data / "deepstore").rglob("*") if path.is_file())
        push = {"UPLOAD_TYPE": "URI", "DOWNLOAD_URI": segment.as_uri()}
        assert_refused(node.call(ALICE, "POST", "/v2/segments?tableName=a.t", "", headers=push), 403, SOURCES)

        (inbox / "linked.csv").symlink_to(private / "rows.csv")
        load_from(inbox).ok()
        task = {"taskType": "SegmentGenerationAndPushTask", "tableName": "a.t"}
        (job,) = node.call(node.admin, "POST", "/tasks/execute", task).ok().values()
        wait_for("the task", lambda: node.call(ALICE, "GET", f"/jobs/{job}").ok()["status"] == "FAILED")
        assert rows(node, ALICE, "SELECT label FROM a.t WHERE n < 0") == [["inbox"]]

        node.call(node.admin, "DELETE", f"/cluster/configs/{SOURCES}").ok()
        (inbox / "linked.csv").unlink()
        (inbox / "token.csv").symlink_to(node.data / "admin.token")
        (job,) = node.call(node.admin, "POST", "/tasks/execute", task).ok().values()
        wait_for("the task", lambda: node.call(ALICE, "GET", f"/jobs/{job}").ok()["status"] == "FAILED")
        assert "leads into a data directory" in node.call(ALICE, "GET", f"/jobs/{job}").text


def test_a_push_follows_no_redirect_from_a_listed_host(args):
    with tenant_node(args) as node, socket.create_server(("127.0.0.1", 0)) as other:

        class Redirect(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                self.send_response(302)
                self.send_header("Location", f"http://127.0.0.1:{other.getsockname()[1]}/")
                self.end_headers()

        with http.server.HTTPServer(("127.0.0.1", 0), Redirect) as listed:
            threading.Thread(target=listed.handle_request, daemon=True).start()
            configure(node, SOURCES, f"127.0.0.1:{listed.server_port}").ok()
            push = {"UPLOAD_TYPE": "URI", "DOWNLOAD_URI": f"http://127.0.0.1:{listed.server_port}/segment"}
            assert_refused(node.call(ALICE, "POST", "/v2/segments?tableName=a.t", "", headers=push), 400, "302")
        assert_never_reached(other)


def test_a_connection_lends_its_secret_without_showing_or_moving_it(args):
    with tenant_node(args) as node, socket.create_server(("127.0.0.1", 0)) as kafka:

        def define(password, *flags):
            settings = json.dumps(login(kafka, password))
            return node.gamay("connection", "set", "main", "--tables", "a.*", *flags, stdin=settings)

        def create(who, name, **settings):
            table = stream_table(name, {"connection": "main", **settings})
            return node.call(who, "POST", "/tableConfigs?paused=true", table)

        assert_refused(create(ALICE, "a.s"), 400, "does not exist")
        define("hush-1")
        assert_refused(create(BOB, "b.s"), 403, "among the tables of `main`")
        for key in ("stream.kafka.broker.list", "bootstrap.servers", "stream.kafka.security.protocol"):
            assert_refused(create(ALICE, "a.s", **{key: "127.0.0.1:1"}), 400, "beside connection")
        validated = node.call(ALICE, "POST", "/tableConfigs/validate", stream_table("a.s", {"connection": "main"}))
        assert "hush" not in json.dumps(validated.ok())
        assert create(ALICE, "a.s").ok()["unusedSettings"] == []
        shown = config_of(node, ALICE, "a.s", "REALTIME")
        assert "hush" not in json.dumps(shown) + node.gamay("connection", "list", "--json")
        node.call(ALICE, "PUT", "/tables/a.s", shown).ok()

        define("hush-2", "--dry-run")
        assert "hush-1" in secrets_of(node, "a.s")
        define("hush-2")
        assert "hush-2" in secrets_of(node, "a.s")
        assert "a.s_REALTIME" in node.gamay("connection", "set", "main", "--tables", "b.*", stdin="{}", fails=True)
        assert "a.s_REALTIME" in node.gamay("connection", "delete", "main", fails=True)
        node.call(ALICE, "DELETE", "/tableConfigs/a.s").ok()
        node.gamay("connection", "delete", "main")
        assert "hush" not in node.log.read_text()


def test_system_schemas_are_reserved(args):
    with tenant_node(args) as node:
        wide = node.user("wide", excludeTables=["b.*"])
        for name in ("system.tables", "SYSTEM.other", "information_schema.tables", "pg_catalog.pg_class"):
            table = {
                "schema": {"schemaName": name, "dimensionFieldSpecs": [{"name": "n", "dataType": "INT"}]},
                "offline": {"tableName": name, "tableType": "OFFLINE"},
            }
            assert_refused(node.call(wide, "POST", "/tableConfigs", table), 400, "reserved")
        assert rows(node, node.admin, "SELECT name FROM system.tables ORDER BY 1") == [["a.t"], ["b.t"]]


def test_a_delete_hides_its_bounds_and_its_user_follows_the_job(args):
    with tenant_node(args) as node, node.joiner("minion") as worker:
        # The job cannot run without its worker, so the value stays in the file.
        worker.process.send_signal(signal.SIGSTOP)
        job = rows(node, ALICE, "DELETE FROM a.t WHERE label = 'label99'")[0][3]
        metadata = node.call(ALICE, "GET", "/segments/a.t/metadata?columns=*").text
        assert "hasDeletedRows" in metadata, metadata
        assert "label99" not in metadata + str(rows(node, ALICE, "SELECT max_value FROM system.columns"))
        worker.process.send_signal(signal.SIGCONT)

        assert [[found["jobId"] for found in node.call(who, "GET", "/jobs").ok()["jobs"]] for who in (ALICE, BOB)] == [
            [job],
            [],
        ]
        assert [node.call(BOB, "GET", f"/jobs/{name}").status for name in (job, "absent")] == [403, 403]
        node.gamay("jobs", "wait", job, GAMAY_TOKEN=ALICE)
        node.gamay("reload", "a.t", "--force", GAMAY_TOKEN=ALICE)


def test_a_delete_hides_the_time_range(args):
    with tenant_node(args) as node, node.joiner("minion") as worker:
        (node.folder / "times.csv").write_text("ts\n1700000000000\n1700000123456\n")
        node.gamay("ingest", "times.csv", "--table", "a.times", "--time-column", "ts")
        worker.process.send_signal(signal.SIGSTOP)

        def shows_the_time():
            routes = [node.call(ALICE, "GET", f"/segments/a.times/{end}").text for end in ("metadata", "zkmetadata")]
            tables = [rows(node, ALICE, f"SELECT * FROM system.{name}") for name in ("tables", "segments")]
            return [any(form in str(one) for form in ("1700000123456", "22:15:23.456")) for one in routes + tables]

        assert shows_the_time() == [True] * 4
        rows(node, ALICE, "DELETE FROM a.times WHERE ts > 1700000000000")
        assert shows_the_time() == [False] * 4


def test_logs_name_refusals_failed_logins_and_shown_secrets(args):
    with tenant_node(args) as node:
        reader = node.user("reader", tables=["a.*"], permissions=["READ"])
        for table in ("a.t", "b.t"):
            assert error_code(node.sql(reader, f"DELETE FROM {table} WHERE label = 'private'")) == 180
        for name in ("alice", "a misplaced password"):
            assert node.call(basic(name, "mistyped"), "GET", "/tables").status == 401
        secrets_of(node, "a.t")
        newest = node.call(node.admin, "GET", "/audit").ok()["entries"][0]
        assert (newest["request"], newest["subject"]) == ("GET /tables/a.t", "secrets shown"), newest
        log = node.log.read_text()
        assert log.count('"request":"DELETE FROM') == 2 and 'user="alice"' in log, log
        assert "private" not in log and "misplaced" not in log


def test_users_change_their_own_password(args):
    with tenant_node(args) as node:
        token = node.gamay("token", "create", "alice")
        for wrong in ("mistyped", token):
            change = {"oldPassword": wrong, "newPassword": "another password"}
            assert_refused(node.call(f"Bearer {token}", "PUT", "/auth/password", change), 403, "oldPassword")
        node.gamay("password", stdin=f"{PASSWORD}\nanother password\n", GAMAY_TOKEN=token)
        logins = (ALICE, basic("alice", "another password"), BOB)
        assert [node.call(who, "GET", "/tables").status for who in logins] == [401, 200, 200]
        node.gamay("password", "--user", "alice", stdin=f"another password\n{PASSWORD}\n", GAMAY_TOKEN="")
        assert [node.call(who, "GET", "/tables").status for who in logins] == [200, 401, 200]


def test_a_restore_drops_no_table_that_its_user_could_not_create_again(args):
    with tenant_node(args) as node:
        table = stream_table("a.h", {"streamType": "http"})
        table["schema"]["dateTimeFieldSpecs"] = [
            {"name": "ts", "dataType": "LONG", "format": "EPOCH", "granularity": "1:SECONDS"}
        ]
        table["realtime"]["segmentsConfig"] = {"timeColumnName": "ts"}
        table["offline"] = {"tableName": "a.h", "tableType": "OFFLINE", "segmentsConfig": {"timeColumnName": "ts"}}
        files = {"inputDirURI": str(node.folder), "inputFormat": "csv"}
        table["offline"]["ingestionConfig"] = {"batchIngestionConfig": {"batchConfigMaps": [files]}}
        node.call(node.admin, "POST", "/tableConfigs", table).ok()
        node.call(ALICE, "POST", "/tables/a.h/rows", json.dumps({"n": 7, "ts": 1_700_000_000_000})).ok()
        token = node.gamay("token", "create", "alice")
        node.gamay("backup", "saved", "--table", "a.h", GAMAY_TOKEN=token)
        assert "inputDirURI" in node.gamay("restore", "saved", "--replace", fails=True, GAMAY_TOKEN=token)
        assert node.call(node.admin, "GET", "/deleted/tables").ok() == []

        node.call(node.admin, "POST", "/cluster/configs", {SOURCES: "/srv/inbox"}).ok()
        files["inputDirURI"] = "/srv/inbox"
        node.call(node.admin, "PUT", "/tableConfigs/a.h", table).ok()
        node.gamay("backup", "saved", "--table", "a.h", GAMAY_TOKEN=token)
        node.gamay("restore", "saved", "--replace", GAMAY_TOKEN=token)
        wait_for("the restored row", lambda: rows(node, ALICE, "SELECT n FROM a.h") == [[7]])


def test_a_restore_without_a_permission_changes_nothing(args):
    with tenant_node(args) as node:
        node.call(node.admin, "POST", "/tableConfigs", stream_table("a.s", {"streamType": "http"})).ok()
        node.call(ALICE, "POST", "/tables/a.s/rows", json.dumps({"n": 7})).ok()
        node.gamay("backup", "saved", "--table", "a.s")
        node.gamay("ingest", "t.csv", "--table", "a.first")
        node.gamay("backup", "saved", "--table", "a.first")
        node.call(ALICE, "DELETE", "/tables/a.first").ok()
        needed = {"READ", "CREATE", "UPDATE", "DELETE"}
        for missing in sorted(needed):
            user = f"no_{missing.lower()}"
            node.user(user, tables=["a.*"], permissions=sorted(needed - {missing}))
            token = node.gamay("token", "create", user)
            assert missing in node.gamay("restore", "saved", "--replace", fails=True, GAMAY_TOKEN=token)
            assert node.call(ALICE, "GET", "/tables/a.first").status == 404
            assert len(node.call(node.admin, "GET", "/deleted/tables").ok()) == 1
            assert rows(node, ALICE, "SELECT n FROM a.s") == [[7]]
            node.gamay("restore", "saved", "--replace", "--dry-run", GAMAY_TOKEN=token)
            error = node.gamay("restore", "saved", fails=True, GAMAY_TOKEN=token)
            assert ("READ" if missing == "READ" else "these tables exist: a.s;") in error
        assert "UPDATE" not in node.gamay("restore", "saved", "--replace", fails=True, GAMAY_TOKEN="unknown")
