"""DELETE FROM t WHERE: what queries see, and what is left on disk."""

import contextlib
import gzip
import random
import signal
import urllib.parse
import uuid

from harness import eventually

from system.files.task_fixture import Events, deployed, row, run_checks
from system.streams.kafka_fixture import shared_kafka
from system.streams.stream_tables import Table, ids, shared_node

STAR_TREE = {"starTreeIndexConfigs": [{"dimensionsSplitOrder": ["name"], "functionColumnPairs": ["SUM__n"]}]}
SORTED = {"sortedColumn": ["name"]}
PARTIAL = {"mode": "PARTIAL", "partialUpsertStrategies": {"n": "INCREMENT"}, "deleteRecordColumn": "gone"}


def new_secret():
    """The greatest value of its column, which a segment's footer holds uncompressed."""
    return "z" + uuid.uuid4().hex[:14]


def files_with(site, secret):
    """Searches every node's data directory and log, and the shared deep store."""
    found = []
    for name, node in site.nodes.items():
        for path in node.folder.rglob("*"):
            with contextlib.suppress(FileNotFoundError, IsADirectoryError):
                data = path.read_bytes()
                data = gzip.decompress(data) if data.startswith(b"\x1f\x8b\x08") else data
                if secret.encode() in data or secret.encode().hex().encode() in data:
                    found.append(f"{name}/{path.relative_to(node.folder)}")
    return found


def no_file_keeps_the_value(site):
    secret = new_secret()
    text = [{"name": "name", "indexTypes": ["TEXT"]}]
    offline = Events(site, "OFFLINE", tableIndexConfig=STAR_TREE, fieldConfigList=text)
    offline.push([row(1, secret), row(2)])
    site.call("DELETE", f"/segments/{offline}").ok()
    offline.push([row(3, secret), row(4)])
    offline.push([row(3, secret), row(4)])
    offline.push([row(5, secret)])
    hybrid = Events(site, "OFFLINE", "REALTIME", tableIndexConfig=SORTED)
    hybrid.push([row(1, secret), row(2, day=5)])
    hybrid.append([row(1, secret), row(2, day=5)], commit=True)
    hybrid.append([row(3, secret, 6), row(4, day=6), row(secret)])
    upsert = Events(site, "REALTIME", upsertConfig={"mode": "FULL"})
    upsert.append([row(1), row(2, secret)], commit=True)
    upsert.append([row(1, secret), row(2)])
    places = ["deepstore/", "segments/", "streams/", "dead-letters"]
    places += ["server/"] * ("server" in site.nodes) + ["/store/"] * ("--deep-store" in site.controller.flags)
    eventually(
        lambda: [place for place in places if place not in str(files_with(site, secret))],
        [],
        lambda: files_with(site, secret),
    )
    # A text index encodes its terms, so its whole folder must go.
    local = [name.removeprefix("controller/") for name in files_with(site, secret) if name.endswith(".seg")]
    indexes = [(site.controller.folder / name).with_suffix(".indexes") for name in local]
    eventually(lambda: any(folder.exists() for folder in indexes), True)
    assert site.rows(f"EXPLAIN DELETE FROM {offline} WHERE name = '{secret}'") == [[2, 2, True, None]]

    jobs = []
    for table, count, left in ((offline, 2, [[4]]), (hybrid, 2, [[2], [4]]), (upsert, 1, [[2]])):
        jobs.append(table.delete(f"name = '{secret}'", count))
        table.expect("id", left, "ORDER BY 1")
    with site.unchanged(" UNION ALL ".join(f"SELECT id FROM {t}" for t in (offline, hybrid, upsert)) + " ORDER BY 1"):
        for job in jobs:
            assert "erased" in site.wait(job)
    assert files_with(site, secret) == [], files_with(site, secret)
    assert not any(folder.exists() for folder in indexes)
    letters = site.rows(f"SELECT reason, payload FROM system.dead_letters WHERE table_name LIKE '{hybrid}%'")
    assert letters == [["erased by a DELETE", ""]], letters


@contextlib.contextmanager
def hidden_only(site, table, condition, count):
    """Holds the erasure back by pausing its job, which may have started one rewrite by then."""
    job = table.delete(condition, count)
    site.call("POST", f"/jobs/{job}/pause").ok()
    yield
    site.call("POST", f"/jobs/{job}/cancel").ok()
    site.wait(job)


def hidden_at_once(site):
    table = Events(site, "OFFLINE", tableIndexConfig=STAR_TREE)
    for part in range(3):
        table.push([row(part * 100 + n, "ab"[n // 15]) for n in range(30)])
    queries = [
        ("count(*), max(id), count(DISTINCT name)", [[45, 214, 1]], ""),
        ("name, sum(n)", [["a", 45]], "GROUP BY 1"),
        ("DISTINCT name", [["a"]], ""),
        ("id", [[214]], "ORDER BY id DESC LIMIT 1"),
    ]
    for columns, after, rest in queries:
        assert site.rows(f"SELECT {columns} FROM {table} {rest}") != after
    with hidden_only(site, table, "name = 'b'", 45):
        assert 409 in [site.call("GET", f"/segments/{table}/{name}").status for name in table.segments()]
        for query in queries:
            table.expect(*query)
        table.push([row(7, "b")])
        merged = table.run("MergeRollupTask", {"all.bucketTimePeriod": "1d", "all.bufferTimePeriod": "1d"})
        assert merged.startswith("46 rows"), merged
    table.expect("id", [[7]], "WHERE name = 'b'")


def backups_leave_deleted_rows_out(site):
    table = Events(site, "OFFLINE")
    for part in range(8):
        table.push([row(part * 2, "kept"), row(part * 2 + 1, "deleted")])
    backup = ["backup", f"backup-{table}", "--table", table.name, "--broker", site.broker.url("broker")]
    site.controller.gamay(*backup)
    with hidden_only(site, table, "name = 'deleted'", 8):
        # The folder has every file already, so no download is refused.
        assert "not erased yet" in site.controller.gamay(*backup, fails=True)
    site.controller.gamay(*backup)
    site.controller.gamay("restore", f"backup-{table}", "--replace")
    table.expect("name, count(*)", [["kept", 8]], "GROUP BY 1")


def upsert_versions(site):
    table = Events(site, "REALTIME", upsertConfig=PARTIAL, tableIndexConfig=SORTED)
    table.append([row(1, "old"), row(2, "old"), row(3, "x"), row(4, "old")], commit=True)
    table.append([row(1, "x", 1), row(2, "x", 1, gone=True), row(3, "new", 1)], commit=True)
    table.append([row(4, "x", 1)])
    after = ("id, name IS NULL, n", [[1, True, 1], [3, False, 2]], "ORDER BY 1")
    with hidden_only(site, table, "name = 'x'", 2):
        table.expect("id", [[3]], "OPTION(skipUpsert=true)")
        # Older than the deleted row, and must inherit nothing from it.
        table.append([row(1, None)])
        table.await_rows(*after)
        site.restart(site.controller)
        table.await_rows(*after)
    table.expect(*after)
    site.restart(site.controller)
    table.await_rows(*after)


def refusals_and_dry_runs(site):
    table, node = Events(site, "OFFLINE"), site.controller
    table.push([row(n) for n in range(30)])
    delete = f"DELETE FROM {table} WHERE id < 20"
    for sql in (
        f"DELETE FROM {table}",
        f"{delete}) OR (true",
        f"{delete} AND id IN (SELECT id FROM {table} WHERE id = 1)",
        f"DELETE FROM {table}_REALTIME WHERE true",
        "DELETE FROM system.tables WHERE true",
        f"SET dry_run = true; {delete}",
        f"SET dryRun = yes; {delete}",
    ):
        assert site.answer(sql)["exceptions"], sql
    assert "takes no LIMIT" in str(site.rows(f"{delete} LIMIT 1"))
    assert site.get("/sql?sql=" + urllib.parse.quote(delete))["exceptions"]
    for path, more in (("?dryRun=true", {}), ("", {"dryRun": True}), ("", {"queryOptions": "dryRun=true"})):
        answer = site.call("POST", "/sql" + path, {"sql": delete, **more}).ok()
        assert answer["resultTable"]["rows"] == [[20, 0, True, None]], answer
    writer = node.user("writer", tables=[table.name], permissions=["READ", "CREATE", "UPDATE"])
    stranger = node.user("stranger", tables=["other"], permissions=["READ", "DELETE"])
    for user in (writer, stranger):
        assert site.broker.sql(user, delete)["exceptions"][0]["errorCode"] == 180
    table.delete("1 = 0", 0)
    table.expect("count(*)", [[30]])
    eraser = node.user("eraser", tables=[table.name], permissions=["READ", "DELETE"])
    assert site.broker.sql(eraser, delete, "/query/sql")["resultTable"]["rows"][0][0] == 20
    entry = site.get("/audit")["entries"][0]
    assert (entry["user"], entry["request"], entry["status"]) == ("eraser", f"DELETE FROM {table}", 200), entry
    assert "\n10," in node.gamay("sql", "--csv", f"delete from {table} where true")
    table.expect("count(*)", [[0]])


def killed_controller(site):
    for point in ("delete.hidden", "delete.rewritten"):
        table, secret = Events(site, "REALTIME"), new_secret()
        table.append([row(1, secret), row(2)], commit=True)
        assert files_with(site, secret)
        site.restart(site.controller, point)
        with contextlib.suppress(OSError):
            site.call("POST", "/sql", {"sql": f"DELETE FROM {table} WHERE name = '{secret}'"})
        assert site.controller.process.wait(90) == -signal.SIGKILL
        site.restart(site.controller)
        site.wait(site.get("/jobs?kind=delete")["jobs"][0]["jobId"])
        table.await_rows("id", [[2]])
        assert files_with(site, secret) == []


def server_down(site):
    table, secret = Events(site, "OFFLINE"), new_secret()
    table.push([row(1, secret), row(2)])
    site.nodes["server"].kill()
    job = table.delete("id = 1", 1)
    with site.unchanged(f"SELECT id FROM {table}"):
        site.await_message(job, "is down")
        assert "server/" in str(files_with(site, secret))
        site.restart(site.nodes["server"])
        site.wait(job)
    assert files_with(site, secret) == []


def random_history(site):
    """Upserts, deletes, compactions and erasures overlap, and the table must follow a model."""
    rng, model, jobs = random.Random(1), {}, []
    table = Events(site, "REALTIME", upsertConfig=PARTIAL, tableIndexConfig=SORTED)
    for _ in range(25):
        rows = [row(rng.randrange(40), rng.choice("abcdef")) for _ in range(15)]
        table.append(rows, commit=rng.random() < 0.3)
        for new in rows:
            model[new["id"]] = [new["name"], model.get(new["id"], [None, 0])[1] + 1]
        name, before = rng.choice("abcdef"), len(model)
        model = {key: value for key, value in model.items() if value[0] != name}
        jobs.append(table.delete(f"name = '{name}'", before - len(model)))
        expected = ("id, name, n", [[key, *value] for key, value in sorted(model.items())], "ORDER BY 1")
        table.expect(*expected)
        table.execute("UpsertCompactionTask")
    for job in jobs:
        site.wait(job)
    table.expect(*expected)


def large_bitmaps(site):
    """The row numbers take several log entries."""
    table, file = Events(site, "OFFLINE"), site.controller.folder / "large.csv"
    file.write_text("id,ts\n" + "0,1\n1,1\n" * 1_200_000)
    site.controller.gamay("ingest", file, "--table", table.name)
    job = table.delete("$docId % 2 = 1 OPTION(timeoutMs=100000)", 1_200_000)
    table.expect("count(*)", [[1_200_000]])
    site.wait(job)
    table.expect("count(*)", [[1_200_000]])


CHECKS = (
    refusals_and_dry_runs,
    hidden_at_once,
    backups_leave_deleted_rows_out,
    no_file_keeps_the_value,
    upsert_versions,
)
LONG_CHECKS = (killed_controller, random_history, large_bitmaps)


def test_deletes_on_a_single_node(args):
    with deployed(args.gamay) as site:
        run_checks(site, *CHECKS)


def test_a_kafka_dedup_table_forgets_deleted_keys(args):
    kafka = shared_kafka()
    topic = kafka.create_topic(partitions=3)
    dedup = {"schema": {"primaryKeyColumns": ["id"]}, "config": {"dedupConfig": {"dedupEnabled": True}}}
    with Table(shared_node(args.gamay), kafka.stream_configs(topic), **dedup) as table:
        kafka.produce(topic, ids(4))
        kafka.produce(topic, ids(4, 8), partition=1)
        table.await_ids(range(8))
        assert table.query(f"DELETE FROM {table.name} WHERE id % 2 = 1")[0][0] == 4
        assert table.query(f"SELECT sum(id) FROM {table.name}") == [[12]]
        kafka.produce(topic, ids(2))
        table.await_ids([0, 1, 2, 4, 6])
        table.crash()
        table.await_ids([0, 1, 2, 4, 6])
