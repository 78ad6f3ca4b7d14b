"""Upsert and dedup tables on Kafka, across commits, restarts and replicas."""

import shutil
import signal
from concurrent.futures import ThreadPoolExecutor

from harness import Playground, SingleNode, wait_for

from system.streams.consumer_fixture import ROWS, Table, field, refusal

LATEST = "SELECT id, v FROM @ ORDER BY id, v"
COUNTER = {"mode": "PARTIAL", "partialUpsertStrategies": {"n": "INCREMENT"}}
TWO_SERVERS = {"controller": 1, "broker": 1, "server": 2}


def row(key, time, value=None, **more):
    return {"id": key, "ts": time, "v": value, **more}


def restart_without_snapshots(node):
    node.down()
    snapshots = list(node.data.rglob("upsert.snapshot"))
    assert snapshots
    for snapshot in snapshots:
        snapshot.write_bytes(snapshot.read_bytes()[:-1])
    node.up()


def test_a_late_row_loses_and_is_counted_and_dropped_or_flagged(args):
    messages = [row(1, 20, 2), row(1, 10, 1), row(2, 5, 3)]
    cases = [
        ({}, [[1, None], [2, None], [3, None]]),
        ({"dropOutOfOrderRecord": True}, [[2, None], [3, None]]),
        ({"outOfOrderRecordColumn": "late"}, [[1, True], [2, False], [3, False]]),
    ]
    with SingleNode(args.gamay) as node:
        for config, stored in cases:
            table = Table(node, {"late": "BOOLEAN"}, backlog=messages, upsertConfig={"mode": "FULL", **config})
            assert not [
                unused for unused in table.created["unusedSettings"] if unused["key"].startswith(("upsert", "primary"))
            ], table.created
            for step in (table.catch_up, table.commit):
                step()
                table.expect(LATEST, [[1, 2], [2, 3]])
                assert table.rows("SET skipUpsert = true; SELECT v, late FROM @ ORDER BY v") == stored
            assert table.metric("upsert_out_of_order_rows") == 1


def test_partial_strategies_dedup_and_refused_configs(args):
    updates = {
        "INCREMENT": ("BIG_DECIMAL", ["1.5", None, "2.25"], "3.75"),
        "APPEND": ("STRING[]", [["b"], ["a", "b"], None], ["b", "a", "b"]),
        "UNION": ("INT[]", [[3], [1, 3], [2]], [1, 2, 3]),
        "IGNORE": ("STRING", [None, "first", "second"], "first"),
        "MAX": ("DOUBLE", [1.5, 9.5, 2.5], 9.5),
        "MIN": ("INT", [-4, 2, None], -4),
        "OVERWRITE": ("STRING", ["old", "new", None], "new"),
        "FORCE_OVERWRITE": ("LONG", [1, 2, None], None),
    }
    columns = {f"c_{name}": kind for name, (kind, _, _) in updates.items()}
    config = {"mode": "PARTIAL", "partialUpsertStrategies": {f"c_{name}": name for name in updates}}
    with SingleNode(args.gamay) as node:
        table = Table(node, {"id": "STRING", **columns}, upsertConfig=config)
        for step, then in enumerate([table.commit, table.catch_up, table.catch_up]):
            table.send(row("k", step, **{f"c_{name}": values[step] for name, (_, values, _) in updates.items()}))
            then()
        table.schema["dimensionFieldSpecs"].insert(0, field("added", "INT"))
        table.call("/schemas/@", table.schema, "PUT")
        table.send(row("k", 3, added=7), row("k", 4))
        table.expect(
            f"SELECT ts, added, {', '.join(columns)} FROM @", [[4, 7, *(merged for _, _, merged in updates.values())]]
        )

        dedup = Table(
            node,
            index={"sortedColumn": ["v"]},
            dedupConfig={"metadataTTL": 100},
            backlog=[row(1, 0, 9), row(1, 1, 8), row(2, 90, 7)],
        )
        dedup.commit()
        node.restart()
        dedup.send(row(1, 91, 6), row(3, 150, 5), row(2, 151, 4), row(1, 152, 3))
        dedup.expect(LATEST, [[1, 3], [1, 9], [2, 7], [3, 5]])
        assert dedup.metric("dedup_rows_dropped") == 2

        for wrong, reason in [
            ({"mode": "HALF"}, "PARTIAL"),
            ({"outOfOrderRecordColumn": "v"}, "BOOLEAN"),
            ({"comparisonColumns": ["v", "ts"], "metadataTTL": 5}, "exactly one comparison column"),
            ({"metadataTTL": "1d"}, "in the unit of the column"),
            ({"mode": "PARTIAL", "partialUpsertStrategies": {"v": "APPEND"}}, "multi-value"),
        ]:
            assert reason in refusal(lambda wrong=wrong: Table(node, upsertConfig=wrong))


def test_a_deleted_key_stays_deleted_when_segments_go_and_the_node_restarts(args):
    with SingleNode(args.gamay) as node:
        messages = [row(1, 1, 1), row(2, 1, 1), row(1, 5, gone=True), row(2, 2, 2), row(1, 3, 3), row(2, 3, 3)]
        table = Table(
            node, {"gone": "BOOLEAN"}, {ROWS: 2}, backlog=messages, upsertConfig={"deleteRecordColumn": "gone"}
        )
        table.expect("SELECT committed_offset, consuming_rows FROM system.partitions", [[6, 0]])
        [first], [with_marker], _ = table.segments("name")
        assert "would bring back" in refusal(lambda: table.call(f"/segments/@_REALTIME/{with_marker}", method="DELETE"))
        node.restart()
        table.expect(LATEST, [[2, 3]])
        assert "restoring an upsert snapshot" in node.log.read_text()
        # Then only the late row of key 1 is left.
        for name in (first, with_marker):
            table.call(f"/segments/@_REALTIME/{name}", method="DELETE")
        table.expect(LATEST, [[2, 3]])
        restart_without_snapshots(node)
        table.expect(LATEST, [[2, 3]])
        table.send(row(1, 9, 9))
        table.expect(LATEST, [[1, 9], [2, 3]])


def test_nothing_expires_or_is_consumed_until_all_segments_are_loaded(args):
    with SingleNode(args.gamay) as node:
        messages = [row(1, 1, 1), row(1, 2, gone=True), row(2, 1000, 2)]
        config = {"deleteRecordColumn": "gone", "deletedKeysTTL": 10, "snapshot": "DISABLE"}
        table = Table(node, {"gone": "BOOLEAN"}, {ROWS: 1}, backlog=messages, upsertConfig=config)
        table.expect("SELECT committed_offset, consuming_rows FROM system.partitions", [[3, 0]])
        node.down()
        [oldest], [link] = node.data.glob("deepstore/*/*/0"), node.data.glob("segments/*/0-0.seg")
        link.unlink()
        shutil.move(oldest, node.folder / "aside")
        table.send(row(3, 2000, 3))
        node.up()
        table.await_stall("waiting for segment")
        assert table.metric("realtime_rows_consumed") == 0
        assert table.query(LATEST)["exceptions"]
        shutil.move(node.folder / "aside", oldest)
        table.call("/segments/@/reload")
        table.expect(LATEST, [[2, 2], [3, 3]])
        assert table.metric("realtime_primary_keys") == 2


def on_each_replica(cluster, table, sql, expected):
    """The first replica answers from what it consumed, the second after a restart."""
    for stopped in cluster.named("server"):
        table.catch_up()
        cluster.manage("stop", stopped)
        table.expect(sql, expected)
        cluster.start([stopped])


def test_every_answer_has_each_key_once_and_ties_go_to_the_later_offset_on_all_replicas(args):
    keys, rounds = 200, 25
    tree = {"dimensionsSplitOrder": ["v"], "functionColumnPairs": ["COUNT__*", "SUM__n"]}
    index = {"sortedColumn": ["v"], "starTreeIndexConfigs": [tree]}
    with Playground(args.gamay, shape=TWO_SERVERS) as cluster, ThreadPoolExecutor() as pool:
        table = Table(cluster, {"n": "LONG"}, {ROWS: 450}, index, replicas=2, upsertConfig=COUNTER)

        def update(numbers):
            for number in numbers:
                # Equal times, and a sort order that reverses the arrival order.
                table.send(*(row(key, 1, -number, n=1) for key in range(keys)))
                table.catch_up()

        update([1])
        updating, answers = pool.submit(update, range(2, rounds + 1)), 0
        while not updating.done():
            assert table.rows("SELECT count(*) FROM @") == [[keys]]
            assert table.rows("SELECT count(*), count(DISTINCT id), max(abs(n + v)) FROM @") == [[keys, keys, 0]]
            answers += 1
        updating.result()
        table.commit()
        assert answers >= 5 and len(table.segments()) >= 5
        assert table.rows("SELECT max(v), min(n) FROM @") == [[-rounds, rounds]]
        assert table.rows("SELECT DISTINCT v FROM @") == [[-rounds]]
        on_each_replica(
            cluster, table, "SELECT v, count(*), sum(n) FROM @ GROUP BY v", [[-rounds, keys, keys * rounds]]
        )


def test_replicas_that_ran_past_the_sealed_offset_apply_each_increment_once(args):
    sums = "SELECT count(*), min(n), max(n) FROM @"
    with Playground(args.gamay, shape=TWO_SERVERS) as cluster:
        table = Table(cluster, {"n": "LONG"}, {ROWS: 100}, {"sortedColumn": ["id"]}, replicas=2, upsertConfig=COUNTER)
        table.catch_up()
        # No seal can be decided, so both replicas run past three boundaries.
        cluster.signal(["controller-1"], signal.SIGSTOP)
        try:
            table.send(*(row(n % 10, n, n=1) for n in range(350)))
            table.catch_up()
            assert table.partitions("consuming_rows, sealed_segments") == [[350, 0]] * 2
        finally:
            cluster.signal(["controller-1"], signal.SIGCONT)
        wait_for("the commits", lambda: table.partitions("consuming_rows") == [[50]] * 2)
        assert table.rows(sums) == [[10, 35, 35]]
        table.send(*(row(n % 10, 1000, n=1) for n in range(20)))
        on_each_replica(cluster, table, sums, [[10, 37, 37]])
        assert table.segments() == [[100]] * 3

        # Under load, a pause finds the replicas at different offsets.
        table.catch_up()
        with ThreadPoolExecutor() as pool:
            sending = pool.submit(lambda: [table.send(*(row(n, 1000, n=1) for n in range(10))) for _ in range(200)])
            while not sending.done():
                table.call("/tables/@/pauseConsumption")
                table.expect("SELECT DISTINCT state, consuming_rows FROM system.partitions", [["paused", 0]])
                assert table.rows("SELECT count(*) FROM @") == [[10]]
                table.call("/tables/@/resumeConsumption")
            sending.result()
        table.catch_up()
        table.expect(sums, [[10, 237, 237]])
