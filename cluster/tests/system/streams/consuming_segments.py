"""How a server cuts a Kafka partition into segments, and what it does with bad messages and without memory."""

import signal

from harness import Playground, SingleNode, wait_for

from system.streams.consumer_fixture import ROWS, Table, field

TOTALS = "SELECT count(*), count(DISTINCT id), max(id) FROM @"
LETTERS = "SELECT partition_id, message_offset, payload FROM system.dead_letters WHERE table_name = '@' ORDER BY 2"


def numbered(start, end, **more):
    return [{"id": n, "ts": n, "v": n * 7 % 10, **more} for n in range(start, end)]


def totals(count):
    return [[count, count, count - 1]]


def test_a_segment_ends_inside_a_fetched_batch_also_after_a_crash_at_each_step_of_its_commit(args):
    with SingleNode(args.gamay) as node:
        table = Table(node, stream={ROWS: 100}, backlog=numbered(0, 250))
        for step, point in enumerate(["sealed", "built", "stored", "proposed", None], 1):
            count = 250 * step
            table.expect(TOTALS, totals(count))
            wait_for("the commits", lambda count=count: table.segments() == [[100]] * (count // 100))
            if point:
                node.restart(GAMAY_CRASH_POINT=f"commit.{point}")
                table.send(*numbered(count, count + 250))
                assert node.process.wait(60) == -signal.SIGKILL
                node.up()
        ranges = table.rows("SELECT min(id), max(id) FROM @ GROUP BY $segmentName ORDER BY 1 LIMIT 100")
        assert ranges == [[first, min(first + 99, 1249)] for first in range(0, 1250, 100)], ranges


def test_flush_by_time_and_size_with_sort_order_indexes_and_an_added_column(args):
    tree = {"dimensionsSplitOrder": ["v"], "functionColumnPairs": ["COUNT__*"]}
    index = {"sortedColumn": ["v"], "invertedIndexColumns": ["id"], "starTreeIndexConfigs": [tree]}
    with SingleNode(args.gamay) as node:
        timed = Table(
            node, stream={"realtime.segment.flush.threshold.time": "1s"}, index=index, backlog=numbered(0, 50)
        )
        sized = Table(
            node, stream={ROWS: 0, "realtime.segment.flush.threshold.segment.size": "20K"}, backlog=numbered(0, 40_000)
        )
        timed.expect(
            "SELECT sum(\"rows\"), min(sorted_by), min(star_trees) FROM system.segments WHERE table_name = '@'",
            [[50, "v", 1]],
        )
        timed.expect("SELECT v FROM @ WHERE $docId IN (1, 49) ORDER BY $docId", [[0], [9]])
        assert (
            timed.rows("SELECT max(index_bytes) FROM system.columns WHERE table_name = '@' AND name = 'id'")[0][0]
            > 0
        )
        sized.expect(TOTALS, totals(40_000))
        wait_for("a file of about 20 KiB", lambda: any(10_000 < size < 40_000 for [size] in sized.segments("bytes")))

        sized.schema["dimensionFieldSpecs"].insert(0, field("added", "STRING"))
        sized.call("/schemas/@", sized.schema, "PUT")
        sized.send(*numbered(40_000, 40_002, added="yes"))
        by_added = ("SELECT added, count(*) FROM @ GROUP BY 1 ORDER BY 2", [["yes", 2], [None, 40_000]])
        sized.expect(*by_added)
        sized.commit()
        sized.expect(*by_added)


def test_a_commit_keeps_the_values_of_every_type_beyond_one_block(args):
    kinds = {
        "STRING": lambda n: f"s{n % 97}",
        "JSON": lambda n: {"n": n},
        "BYTES": lambda n: f"{n % 5:02x}",
        "BIG_DECIMAL": lambda n: f"{n % 7}.5",
        "BOOLEAN": lambda n: n % 3 == 0,
        "DOUBLE": lambda n: n / 4,
        "FLOAT": lambda n: n % 9 / 2,
        "TIMESTAMP": lambda n: 1_700_000_000_000 + n,
        "INT": lambda n: n % 4 or None,
        "STRING[]": lambda n: ["a", "b"][: n % 3] or None,
    }
    rows = [{"id": n, **{f"c{at}": value(n) for at, value in enumerate(kinds.values())}} for n in range(66_000)]
    sample = "SELECT * FROM @ WHERE id % 101 = 0 ORDER BY id LIMIT 1000"
    with SingleNode(args.gamay) as node:
        table = Table(
            node, {f"c{at}": kind for at, kind in enumerate(kinds)}, index={"sortedColumn": ["c0"]}, backlog=rows
        )
        table.expect(TOTALS, totals(66_000))
        consuming = table.rows(sample)
        table.commit()
        assert table.segments() == [[66_000]]
        assert table.rows(sample) == consuming


def test_a_column_that_outgrows_its_limit_seals_the_segment_early(args):
    with SingleNode(args.gamay, ["--memory-mib=512"]) as node:
        # The limit is 16 MiB here, at 16 bytes per list element.
        table = Table(node, {"tags": "INT[]"}, {ROWS: 1_000_000}, backlog=numbered(0, 2500, tags=[1] * 1000))
        table.expect(TOTALS, totals(2500))
        assert 1000 < wait_for("an early commit", table.segments)[0][0] < 2500
        assert table.rows("SELECT countmv(tags) FROM @") == [[2_500_000]]


def test_consumption_pauses_without_memory_and_resumes_when_some_is_freed(args):
    with SingleNode(args.gamay, ["--memory-mib=256"]) as node:
        # Sixteen string comparison columns make a key cost 700 bytes.
        columns = {f"c{n}": "STRING" for n in range(16)}
        settings = {
            "upsertConfig": {"comparisonColumns": list(columns)},
            "backlog": [{"id": n} for n in range(110_000)],
        }
        first = Table(node, columns, **settings)
        first.expect("SELECT count(*) FROM @", [[110_000]])
        second = Table(node, columns, **settings)
        second.await_stall("--memory-mib")
        wait_for("an early commit", second.segments)
        assert 0 < second.rows("SELECT count(*) FROM @")[0][0] < 110_000
        first.call("/tables/@", method="DELETE")
        second.expect(TOTALS, totals(110_000))


def test_a_bad_message_stops_the_partition_or_is_recorded_once(args):
    messages = [*numbered(0, 2), b"{broken", *numbered(2, 4), {"id": "five"}]
    letters = [[0, 2, "{broken"], [0, 5, '{"id": "five"}']]
    with SingleNode(args.gamay) as node:
        table = Table(node, stream={"stream.bad.message.policy": "stop"}, backlog=messages)
        table.await_stall("offset 2")
        table.expect(TOTALS, totals(2))
        assert table.rows(LETTERS) == []
        table.stream["stream.bad.message.policy"] = "deadLetter"
        table.call("/tables/@", table.config, "PUT")
        table.expect(LETTERS, letters)
        assert "five" in table.rows("SELECT reason FROM system.dead_letters WHERE message_offset = 5")[0][0]
        node.restart()
        table.commit()
        table.send(b"alone in its segment")
        table.commit()
        node.restart()
        table.expect(LETTERS, [*letters, [0, 6, "alone in its segment"]])
        table.expect(TOTALS, totals(4))


def test_a_partition_moves_with_its_dead_letters_and_the_rows_that_kafka_has_deleted(args):
    with Playground(args.gamay, shape={"controller": 1, "broker": 1, "server": 1}) as cluster:
        table = Table(cluster, stream={ROWS: 100}, backlog=[b"bad", *numbered(0, 250)], upsertConfig={"mode": "FULL"})
        table.kafka.delete_records(table.topic, table.catch_up())
        cluster.manage("add", "--role=server", "--zone=b")
        old, new = (cluster.nodes[name]["instance"] for name in cluster.named("server"))
        table.call(f"/instances/{old}/updateTags?tags=spare_REALTIME", method="PUT")
        table.call("/tables/@/rebalance?type=REALTIME")

        def has_moved():
            response = table.query(TOTALS)
            assert not response["exceptions"] and response["resultTable"]["rows"] == totals(250), response
            return table.partitions("server, state") == [[new, "consuming"]]

        wait_for("the move", has_moved)
        consumed = f'rows_consumed_total{{table="{table.name}'
        wait_for("the old consumer to stop", lambda: consumed not in cluster.request("server-1", "/metrics"))
        cluster.signal(["server-1"], signal.SIGKILL)
        table.send(*numbered(200, 300))
        table.expect(TOTALS, totals(300))
        table.expect(LETTERS, [[0, 0, "bad"]])
        assert table.rows("SELECT * FROM system.stream_events") == []
