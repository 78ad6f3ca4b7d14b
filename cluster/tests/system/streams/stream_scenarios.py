"""What happens to Kafka topics in production: gaps, aborted transactions, retention, re-creation and bad messages."""

import re
import time

from confluent_kafka import Consumer, TopicPartition
from harness import Node, eventually

from system.streams.kafka_fixture import shared_kafka
from system.streams.stream_tables import Table, ids, shared_node

START = "stream.kafka.consumer.prop.auto.offset.reset"


def setup(args, topic_config=None):
    kafka, node = shared_kafka(), shared_node(args.gamay)
    topic = kafka.create_topic(config=topic_config)
    return kafka, topic, lambda more=None, **rest: Table(node, kafka.stream_configs(topic, more), **rest)


def test_markers_aborted_transactions_and_an_idle_restart(args):
    kafka, topic, table = setup(args)
    producer = kafka.producer(transactional=True, settings={"batch.size": 2000})

    def transact(rows, end):
        producer.begin_transaction()
        kafka.produce(topic, rows, producer=producer)
        end()

    with table({"max.partition.fetch.bytes": "4000"}) as committed:
        transact(ids(5), producer.commit_transaction)
        transact(ids(100, 3100), producer.abort_transaction)
        committed.await_offset(3007)
        transact(ids(5, 9), producer.commit_transaction)
        committed.await_offset(3012)
        committed.await_ids(range(9))
        committed.stream("commit")
        transact(ids(50, 52), producer.abort_transaction)
        committed.crash()
        committed.await_offset(3015)
        committed.await_ids(range(9))
        assert committed.system("stream_events", "kind") == []
    with table({"stream.kafka.isolation.level": "read_uncommitted"}) as everything:
        everything.await_rows("count(*)", [[3011]])


def test_compaction_gaps(args):
    kafka, topic, table = setup(
        args, {"cleanup.policy": "compact", "segment.ms": "1000", "min.cleanable.dirty.ratio": "0"}
    )
    producer, old = kafka.producer(), int(time.time() - 600) * 1000
    for n, key in enumerate("aabbbc"):
        kafka.produce(topic, [{"id": n}], producer=producer, key=key, timestamp=old + (5000 if key == "c" else 0))
    consumer = Consumer({**kafka.client, "group.id": topic, "enable.auto.commit": False})

    def first_offset():
        consumer.assign([TopicPartition(topic, 0, 0)])
        return consumer.poll(60).offset()

    eventually(first_offset, 1)
    consumer.close()
    with table() as compacted:
        compacted.await_ids([1, 4, 5])
        assert compacted.system("stream_events", "kind") == []


def test_recreated_topic(args):
    kafka, topic, table = setup(args)

    def recreate(rows):
        kafka.delete_topic(topic)
        eventually(lambda: topic in kafka.admin.list_topics().topics, False)
        kafka.produce(kafka.create_topic(name=topic), rows)

    kafka.produce(topic, ids(5))
    with table() as events:
        events.await_ids(range(5))
        # Longer than our offset while the node runs, then shorter while it is down.
        for before, after, run in (5, 30, lambda change: change()), (30, 32, events.crash):
            run(lambda before=before, after=after: recreate(ids(before, after)))
            events.await_stall("created again")
            events.await_ids(range(before))
            events.stream("reset", "--to", "smallest")
            events.await_ids(range(after))
            events.stream("commit")


def test_retention_passes_the_offset(args):
    kafka, topic, table = setup(args)
    kafka.produce(topic, ids(3))
    with table() as resumes, table({"stream.lost.offset.policy": "pause"}) as pauses:
        for each in resumes, pauses:
            each.await_ids(range(3))
            each.stream("commit")
        resumes.crash(lambda: (kafka.produce(topic, ids(3, 10)), kafka.delete_records(topic, 8)))
        resumes.await_ids([0, 1, 2, 8, 9])
        resumes.await_system("stream_events", "from_offset, to_offset", [[3, 8]])
        pauses.await_stall("offsets 3 to 7")
        pauses.await_ids(range(3))
        pauses.stream("reset", "--to", "smallest")
        pauses.await_ids([0, 1, 2, 8, 9])


def test_start_time_and_rate_limit(args):
    kafka, topic, table = setup(args)
    now = int(time.time())
    for n, hours in enumerate([5, 3, 1]):
        kafka.produce(topic, [{"id": n}], timestamp=(now - hours * 3600) * 1000)
    for start, first in ("2h", 2), (time.strftime("%FT%TZ", time.gmtime(now - 4 * 3600)), 1), ("1s", 3):
        with table({START: start}) as events:
            events.await_offset(3)
            events.await_rows("id", [[n] for n in range(first, 3)])
    kafka.produce(topic, ids(3, 110))
    started = time.monotonic()
    with table({"topic.consumption.rate.limit": "100"}) as limited:
        limited.await_ids(range(110))
        assert time.monotonic() - started >= 1


def test_tombstones(args):
    kafka, topic, table = setup(args)
    kafka.produce(topic, [None] * 10_000, key="k")
    with table({"stream.bad.message.policy": "stop"}) as events:
        events.await_offset(10_000)
        kafka.produce(topic, [{"id": 1}, None, {"id": 2}])
        events.await_ids([1, 2])
        counter = rf"realtime_tombstones_total\S*{events.name}\S* (\d+)"
        eventually(lambda: re.findall(counter, Node.text("GET", events.node.controller + "/metrics")), ["10001"])


def test_bad_messages_values_and_times(args):
    kafka, topic, table = setup(args)
    good = {"id": 1, "name": "a", "n": 1, "day": "2026-01-31"}
    kafka.produce(
        topic,
        [
            good,
            b'{"id": 2,',
            {**good, "name": "half", "n": "x"},
            {**good, "day": "31/01/2026"},
            b"",
            b"\xff",
            {**good, "id": 3, "name": "b"},
        ],
    )
    day = {"name": "day", "dataType": "STRING", "format": "SIMPLE_DATE_FORMAT|yyyy-MM-dd", "granularity": "1:DAYS"}
    shape = {
        "columns": {"name": "STRING", "n": "INT"},
        "schema": {"dateTimeFieldSpecs": [day]},
        "config": {"segmentsConfig": {"timeColumnName": "day"}},
    }
    with table(**shape) as skips, table({"stream.bad.message.policy": "stop"}, **shape) as stops:
        skips.await_dead_letters({1: "invalid JSON", 2: "column 'n'", 3: "column 'day'", 4: "invalid JSON", 5: "UTF-8"})
        skips.await_offset(7)
        skips.stream("commit")
        skips.await_rows("id, name, n", [[1, "a", 1], [3, "b", 1]])
        stops.await_stall("offset 1")
        stops.await_ids([1])
    with table(ingestion={"continueOnError": True}, **shape) as lenient:
        lenient.await_offset(7)
        lenient.stream("commit")
        lenient.await_rows('count(*), count(n), count("day")', [[4, 3, 3]])
