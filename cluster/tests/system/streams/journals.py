"""Uncommitted rows while Kafka is down: restarts, new replicas, the maintenance gate and DELETE."""

import json
import shutil
import signal
import time

from harness import Playground, SingleNode, wait_for

from system.streams.consumer_fixture import Table, refusal
from system.streams.kafka_fixture import Kafka
from system.streams.realtime_operations import repeatedly

RATE_LIMIT = "topic.consumption.rate.limit"
TOTALS = "SELECT count(*), sum(id) FROM @"


def rows(*bounds, **more):
    return [{"id": n, "ts": 1_700_000_000_000, "name": f"secret-{n}-", **more} for n in range(*bounds)]


def totals(ids):
    return [[len(ids), sum(ids)]]


def is_flagged(table):
    response = table.query(TOTALS)
    return response["partialResult"] and bool(response["exceptions"])


def await_flag_or(table, expected):
    """Until the answer is right, it must be flagged."""

    def is_right():
        response = table.query(TOTALS)
        assert response["exceptions"] or response["resultTable"]["rows"] == expected, response
        return not response["exceptions"]

    wait_for("an answer without a flag", is_right)


def delete(table, condition):
    return table.rows(f"DELETE FROM @ WHERE {condition}")[0][0]


def journaled(folder):
    return b"".join(file.read_bytes() for file in folder.glob("**/journal/*.journal"))


def test_one_node_restarts_from_its_journal_or_flags_its_answers(args):
    with Kafka() as kafka, SingleNode(args.gamay) as node:
        appended = Table(node, {"name": "STRING"}, kafka=kafka, backlog=rows(100))
        settings = {"upsertConfig": {"mode": "FULL", "deleteRecordColumn": "gone"}}
        latest = Table(node, {"gone": "BOOLEAN"}, kafka=kafka, backlog=rows(10), **settings)
        for table, more in (appended, rows(100, 300)), (latest, rows(5, gone=True)):
            table.commit()
            table.send(*more)
            table.catch_up()
        kafka.kill()

        node.restart()
        await_flag_or(appended, totals(range(300)))
        await_flag_or(latest, totals(range(5, 10)))

        assert b"secret-299-" in journaled(node.data)
        assert delete(appended, "id = 299") == 1
        wait_for("the erasure", lambda: b"secret-299-" not in journaled(node.data))

        # After a power loss, the journal may lack its last second.
        node.down()
        for path in node.data.glob("**/journal/complete.json"):
            path.write_text(json.dumps({**json.loads(path.read_text()), "bootId": "an earlier boot"}))
        node.up()
        latest.await_stall("may lack rows")
        assert is_flagged(latest) and is_flagged(appended)
        assert "no server has all rows" in refusal(lambda: delete(latest, "id = 7 OPTION(timeoutMs=2000)"))

        kafka.start()
        await_flag_or(appended, totals(range(299)))
        await_flag_or(latest, totals(range(5, 10)))


def test_replicas_share_their_journals(args):
    shape = {"controller": 1, "broker": 1, "server": 3}
    with Kafka() as kafka, Playground(args.gamay, shape=shape) as cluster:
        table = Table(cluster, {"name": "STRING"}, kafka=kafka, replicas=2, backlog=rows(100))
        table.commit()
        table.send(*rows(100, 200))
        table.catch_up()
        instances = {node["instance"]: name for name, node in cluster.nodes.items()}
        behind, ahead = (instances[instance] for [instance] in table.partitions("server"))
        cluster.signal([behind], signal.SIGKILL)
        table.send(*rows(200, 300))
        table.expect(TOTALS, totals(range(300)))
        kafka.kill()

        def check():
            assert table.rows(TOTALS) == totals(range(300))

        def await_replicas(count):
            offsets = "SELECT count(*) FROM system.partitions WHERE current_offset = 300 AND error NOT LIKE '%lack%'"
            table.expect(offsets, [[count]])

        def restart(name, meanwhile=str):
            instance = cluster.nodes[name]["instance"]
            controller = ["--controller", cluster.nodes["controller-1"]["url"]]
            wait_for("the claim", lambda: cluster.gamay("maintenance", "begin", instance, *controller) is not None)
            cluster.manage("stop", name)
            meanwhile()
            cluster.start([name])
            cluster.gamay("maintenance", "end", instance, *controller)

        def lose_journal(name):
            for journal in list((cluster.folder / name).glob("**/journal")):
                shutil.rmtree(journal)

        # With the only complete replica down, even a new broker must not take the other one's word.
        cluster.signal([ahead, "broker-1"], signal.SIGKILL)
        cluster.start([behind, "broker-1"])
        table.await_stall("may lack rows")
        assert is_flagged(table)
        cluster.start([ahead])
        await_flag_or(table, totals(range(300)))

        with repeatedly(check, 0.05):
            await_replicas(2)
            restart(ahead, lambda: lose_journal(ahead))
            restart(behind)
            table.config["segmentsConfig"]["replication"] = 3
            table.call("/tables/@", table.config, "PUT")
            table.call("/tables/@/rebalance?type=REALTIME")
            await_replicas(3)


def test_a_replica_that_was_suspended_needs_a_peer_or_the_stream(args):
    shape = {"controller": 1, "broker": 1, "server": 2}
    with Kafka() as kafka, Playground(args.gamay, shape=shape) as cluster:
        table = Table(cluster, kafka=kafka, replicas=2, backlog=rows(10))
        table.catch_up()
        cluster.signal(["server-1"], signal.SIGSTOP)
        # Longer than a fetch, whose response would otherwise bring the new rows.
        time.sleep(6)
        table.send(*rows(10, 50))
        table.expect(TOTALS, totals(range(50)))
        kafka.kill()
        cluster.signal(["server-2", "broker-1"], signal.SIGKILL)
        cluster.signal(["server-1"], signal.SIGCONT)
        cluster.start(["broker-1"])
        table.await_stall("may lack rows")
        assert is_flagged(table)
        kafka.start()
        await_flag_or(table, totals(range(50)))


def test_the_rate_limit_does_not_slow_a_replay(args):
    with SingleNode(args.gamay) as node:
        table = Table(node, backlog=rows(4000))
        table.catch_up()
        # At this rate the stream would take over an hour to repeat the rows.
        table.stream[RATE_LIMIT] = "1"
        table.call("/tables/@", table.config, "PUT")
        node.restart()
        await_flag_or(table, totals(range(4000)))


def test_a_paused_replica_reads_the_rows_that_a_dead_one_has_shown(args):
    with Playground(args.gamay, shape={"controller": 1, "broker": 1, "server": 2}) as cluster:
        table = Table(cluster, replicas=2, stream={RATE_LIMIT: 20}, backlog=rows(1))
        table.catch_up()
        cluster.signal(["server-1"], signal.SIGSTOP)
        stopped = time.monotonic()
        table.send(*rows(1, 40))
        table.expect(TOTALS, totals(range(40)))
        cluster.signal(["server-2"], signal.SIGKILL)
        table.call("/tables/@/pauseConsumption")
        table.send(*rows(40, 60))
        # After a gap of 5 s, of which one may precede the signal, it reads to the end of the stream instead.
        end = 40 if time.monotonic() - stopped < 3.5 else 60
        time.sleep(0 if end == 40 else 3)
        cluster.signal(["server-1"], signal.SIGCONT)
        await_flag_or(table, totals(range(end)))
        table.expect("SELECT DISTINCT committed_offset FROM system.partitions WHERE table_name = '@'", [[end]])


def test_a_pause_does_not_vouch_for_a_replica_that_was_suspended(args):
    with Playground(args.gamay, shape={"controller": 1, "broker": 1, "server": 2}) as cluster:
        table = Table(cluster, replicas=2, stream={RATE_LIMIT: 20}, backlog=rows(1))
        table.catch_up()
        cluster.signal(["server-1"], signal.SIGSTOP)
        time.sleep(5)
        table.send(*rows(1, 60))
        table.expect(TOTALS, totals(range(60)))
        cluster.signal(["server-2", "broker-1"], signal.SIGKILL)
        cluster.start(["broker-1"])
        table.call("/tables/@/pauseConsumption")
        cluster.signal(["server-1"], signal.SIGCONT)
        await_flag_or(table, totals(range(60)))


def test_removed_messages_are_not_skipped_while_a_replica_that_has_them_is_down(args):
    with Playground(args.gamay, shape={"controller": 1, "broker": 1, "server": 2}) as cluster:
        table = Table(cluster, replicas=2, backlog=rows(10))
        table.catch_up()
        cluster.signal(["server-1"], signal.SIGKILL)
        table.send(*rows(10, 50))
        table.expect(TOTALS, totals(range(50)))
        cluster.signal(["server-2"], signal.SIGKILL)
        table.send(*rows(50, 60))
        table.kafka.delete_records(table.topic, 50)
        controller = ["--controller", cluster.nodes["controller-1"]["url"]]
        wait_for("the failures", lambda: cluster.gamay("cluster", "status", "--json", *controller).count('"down"') == 2)
        cluster.start(["server-1"])
        table.await_stall("may have the removed messages")
        cluster.start(["server-2"])
        table.expect(TOTALS, totals(range(60)))
