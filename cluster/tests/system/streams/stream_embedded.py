"""The embedded stream: POST /tables/{table}/rows and `gamay ingest - --follow`."""

import contextlib
import itertools
import json
import shutil
import signal
import subprocess
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace

from harness import Playground, call, eventually, wait_for

from system.security.secure_node import SecureNode
from system.streams.realtime_operations import repeatedly
from system.streams.stream_tables import Table, ids, shared_node

HTTP = {"streamType": "http"}


def lines(rows):
    return "".join(json.dumps(row) + "\n" for row in rows).encode()


def post(table, rows, key):
    return table.call("POST", "/rows", lines(rows), {"Idempotency-Key": key})


@contextlib.contextmanager
def following(args, table):
    """Feeds numbered rows to `ingest --follow` until the block ends, then checks that each is there once."""
    command = [
        args.gamay,
        "ingest",
        "-",
        "--follow",
        "--json",
        "--table",
        table.name,
        "--controller",
        table.node.controller,
    ]
    stop = threading.Event()

    def feed():
        sent = 0
        while not stop.wait(0.01):
            process.stdin.write(lines(ids(sent, sent + 5)))
            sent += 5
        return sent

    with (
        subprocess.Popen(
            command, bufsize=0, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE
        ) as process,
        ThreadPoolExecutor() as pool,
    ):
        feeding = pool.submit(feed)
        try:
            yield
            stop.set()
            sent = feeding.result(120)
            out, errors = process.communicate(timeout=120)
        finally:
            stop.set()
            process.kill()
    assert process.returncode == 0 and json.loads(out)["rows"] == sent, (out, errors)
    table.await_ids(range(sent))


def await_growth(table):
    def count():
        rows = table.query(f"SELECT count(*) FROM {table.name}")
        return rows[0][0] if isinstance(rows[0], list) else 0

    before = wait_for("rows", count)
    wait_for("more rows", lambda: count() > before)


def test_keys_survive_crashes_and_trimming(args):
    node = shared_node(args.gamay)
    others = set(Path(node.data_dir).glob("streams/*/*"))
    with Table(node, HTTP) as table:
        assert post(table, ids(3), "a") == (200, {"firstOffset": 0, "rows": 3, "duplicate": False})
        [log] = set(Path(node.data_dir).glob("streams/*/*")) - others
        table.await_ids(range(3))
        table.stream("commit")
        eventually(lambda: [int(file.stem) for file in log.glob("*/*.log")], [3])
        assert post(table, [*ids(3, 20_000), {"id": "x"}], "b")[0] == 200
        table.crash()
        assert post(table, ids(3), "a") == (200, {"firstOffset": 0, "rows": 3, "duplicate": True})
        assert post(table, ids(4), "b")[0] == 409
        for body in b'[{"id": 1}]', b'{\n"id": 1\n}', b'{"id": 1}{"id": 2}':
            assert table.call("POST", "/rows", body)[0] == 400
        assert table.call("POST", "/rows", b" " * (2**23 + 1))[0] == 413
        assert table.call("POST", "/rows", b"{}", {"Database": "other"})[0] == 404
        table.await_ids(range(20_000))
        table.await_dead_letters({20_000: "column 'id'"})
        table.stream("commit")
        assert post(table, [{"id": -1}], "journaled")[0] == 200
        table.await_ids(range(-1, 20_000))
        table.crash(lambda: shutil.rmtree(log))
        assert post(table, [{"id": 20_000}], "c")[0] == 200
        table.await_ids(range(-1, 20_001))
        table.await_system("stream_events", "from_offset", [[20_002]])
    call("POST", node.controller + "/periodictask/run?taskname=DeletedSegmentPurger")
    eventually(log.exists, False)


def test_backpressure(args):
    with Table(shared_node(args.gamay), {**HTTP, "stream.http.max.backlog.size": "1K"}) as table:
        table.stream("pause")
        full = next(n for n in range(0, 9000, 100) if post(table, ids(n, n + 100), str(n))[0] == 429)
        table.stream("resume")
        eventually(lambda: post(table, ids(full, full + 100), str(full))[0], 200)
        table.await_ids(range(full + 100))


def test_follow_creates_the_table_and_outlasts_crashes(args):
    table = Table(shared_node(args.gamay), HTTP)
    command = [
        args.gamay,
        "ingest",
        "-",
        "--follow",
        "--dry-run",
        "--table",
        table.name,
        "--controller",
        table.node.controller,
    ]
    done = subprocess.run(command, input=b'{"id": 1}\n\n{"id": 2}', capture_output=True, timeout=60)
    assert b"would send 2 lines" in done.stderr and b"LONG" in done.stderr, done
    assert table.name not in call("GET", table.node.controller + "/tables")[1]["tables"]
    with following(args, table):
        for _ in range(2):
            await_growth(table)
            table.crash()


def test_rows_that_are_left_out_are_reported(args):
    node = shared_node(args.gamay)
    with Table(node, HTTP) as table, tempfile.TemporaryDirectory() as folder:

        def gamay(*arguments, lines=""):
            command = [args.gamay, *arguments, "--table", table.name, "--controller", node.controller]
            return subprocess.run(command, input=lines, capture_output=True, text=True, timeout=90).stderr

        assert "nothing was sent" in gamay("ingest", "-", "--follow", lines="id\n1\n")
        assert "system.dead_letters" in gamay("ingest", "-", "--follow", lines='{"id": 1.5}\n{"id": 1}\n')
        assert "warning" not in gamay("backup", folder, "--broker", node.broker)
        table.stream("pause")
        gamay("ingest", "-", "--follow", lines='{"id": 2}\n')
        assert "paused or stalled" in gamay("backup", folder, "--broker", node.broker)


def test_appends_need_permission_and_stream_secrets_are_masked(args):
    keys = "sasl.jaas.config sasl.password ssl.client.key ssl.keystore.key ssl.key.password basic.auth.user.info"
    table = Table(None, {**HTTP, **{f"stream.kafka.{key}": "hunter2" for key in keys.split()}})
    with SecureNode(args.gamay, "--secure") as node:
        node.call(node.admin, "POST", "/schemas", table.schema).ok()
        assert "hunter2" not in str(node.call(node.admin, "POST", "/tables", table.config).ok())
        reader, writer = (node.user(may.lower(), tables=[table.name], permissions=[may]) for may in ("READ", "CREATE"))
        for who, status in (None, 401), (reader, 403), (writer, 200):
            assert node.call(who, "POST", f"/tables/{table.name}/rows", {"id": 1}).status == status
        assert "hunter2" not in str(node.call(reader, "GET", f"/tables/{table.name}").ok()) + node.log.read_text()


def test_the_log_follows_its_partition(args):
    with Playground(args.gamay, shape={"controller": 2, "broker": 1, "server": 3}) as cluster:
        urls = {name: node["url"] for name, node in cluster.nodes.items()}
        table = Table(SimpleNamespace(controller=urls["controller-2"], broker=urls["broker-1"]), HTTP).__enter__()

        def hosts():
            return [log.relative_to(cluster.folder).parts[0] for log in cluster.folder.glob("*/streams/*/*/*")]

        def evacuate(server):
            cluster.request(
                "controller-1", f"/instances/{cluster.nodes[server]['instance']}/state?state=DISABLE", method="PUT"
            )
            cluster.request(
                "controller-1", f"/tables/{table.name}/rebalance?type=REALTIME&includeConsuming=true", method="POST"
            )

        wait_for("the first append", lambda: post(table, [{"id": "bad"}], "first")[0] == 200)
        with following(args, table):
            await_growth(table)
            [old] = hosts()
            evacuate(old)
            wait_for("the hand-over", lambda: old not in hosts())
            [new] = hosts()
            cluster.signal([old, new], signal.SIGKILL)
            wait_for("the restart", lambda: cluster.start([new]) is None)
            await_growth(table)
        table.node.controller = urls["controller-1"]
        # This controller may still hold a connection to the killed process. A client repeats a 503 with its key.
        status, response = post(table, [{"id": "bad"}], "first")
        if status == 503:
            status, response = post(table, [{"id": "bad"}], "first")
        assert status == 200 and response["duplicate"]


def test_acknowledged_rows_and_appends_survive_the_loss_of_each_host(args):
    with Playground(args.gamay, shape={"controller": 1, "broker": 1, "server": 2}) as cluster:
        urls = SimpleNamespace(controller=cluster.nodes["controller-1"]["url"], broker=cluster.nodes["broker-1"]["url"])
        table = Table(urls, HTTP, config={"segmentsConfig": {"replication": "2"}}).__enter__()
        batches, counts = itertools.count(0, 5), [0]

        def append():
            first = next(batches)
            assert post(table, ids(first, first + 5), str(first))[0] == 200

        def read():
            rows = table.query(f"SELECT count(*), count(DISTINCT id) FROM {table.name}")
            if isinstance(rows[0], list):
                assert rows[0][0] == rows[0][1] >= counts[-1], (rows, counts[-1])
                counts.append(rows[0][0])

        def host():
            """Waits for a log with an in-sync follower."""

            def find():
                log = cluster.request("controller-1", "/cluster/catalog")["tables"][0]["streamLog"]
                folders = list(cluster.folder.glob(f"*/streams/*/*/{log['epoch']}"))
                return log["inSyncFollowers"] and folders and folders[0].relative_to(cluster.folder).parts[0]

            return wait_for("two copies of the log", find)

        controller = ["--controller", urls.controller]
        append()
        with repeatedly(append, 0.02), repeatedly(read, 0.01):
            lost = host()
            cluster.signal([lost], signal.SIGKILL)
            wait_for("the takeover", lambda: list(cluster.folder.glob("*/streams/*/*/2")))
            for folder in [cluster.folder / lost / "streams", *(cluster.folder / lost).glob("**/journal")]:
                shutil.rmtree(folder)
            await_growth(table)
            cluster.start([lost])

            # A host that comes back after it was replaced must acknowledge nothing.
            frozen = host()
            assert frozen != lost
            cluster.signal([frozen], signal.SIGSTOP)
            wait_for("the takeover", lambda: list((cluster.folder / lost).glob("streams/*/*/3")))
            await_growth(table)
            cluster.signal([frozen], signal.SIGCONT)
            assert host() == lost

            # A planned takeover fails no request, not even one without a key.
            # The gate refuses until the controller has heard from the server that was frozen.
            begin = ["maintenance", "begin", cluster.nodes[lost]["instance"], *controller]
            wait_for("the maintenance gate", lambda: [cluster.gamay(*begin)], retried=(ChildProcessError,))
            while not list((cluster.folder / frozen).glob("streams/*/*/4")):
                first = next(batches)
                assert table.call("POST", "/rows", lines(ids(first, first + 5)))[0] == 200
            await_growth(table)
        table.await_ids(range(next(batches)))
