#!/usr/bin/env python3
"""Truncates Kafka's logs as an unclean election does, and lets them grow past the offsets that tables have consumed.

The broker is killed, gets back older copies of its partitions, and continues them in a new leader epoch.
"""

import argparse
import os
import shutil
import signal

from harness import Node

from system.streams.kafka_fixture import Kafka
from system.streams.kafka_sources import NO_EXTRA_PORTS
from system.streams.stream_tables import Table, ids


def transact(kafka, topic, rows, commit=True):
    producer = kafka.producer(transactional=True)
    producer.begin_transaction()
    kafka.produce(topic, rows, producer=producer)
    (producer.commit_transaction if commit else producer.abort_transaction)()


def check_truncation(kafka, restarted, frozen):
    plain, transactional, intact = (kafka.create_topic() for _ in range(3))
    logs = [kafka.dir / "data" / f"{topic}-0" for topic in (plain, transactional)]
    for topic in plain, transactional, intact:
        kafka.produce(topic, ids(5))
    for log in logs:
        shutil.copytree(log, kafka.dir / log.name)
    kafka.produce(plain, ids(5, 10))
    # This table's offset follows a marker.
    transact(kafka, transactional, ids(5, 9))

    def table(node, topic):
        return Table(node, kafka.stream_configs(topic))

    with (
        table(restarted, plain) as committed,
        table(restarted, transactional) as after_marker,
        table(restarted, intact) as unharmed,
        table(frozen, plain) as running,
        table(frozen, intact) as running_unharmed,
    ):
        for each, end in (committed, 10), (after_marker, 10), (unharmed, 5):
            each.await_offset(end)
            each.stream("commit")
        running.await_offset(10)
        running_unharmed.await_offset(5)

        def truncate():
            kafka.kill()
            for log in logs:
                shutil.rmtree(log)
                shutil.move(kafka.dir / log.name, log)
            kafka.start()
            for topic in plain, transactional:
                kafka.produce(topic, ids(105, 120))
            transact(kafka, intact, ids(50, 52), commit=False)

        frozen.process.send_signal(signal.SIGSTOP)
        try:
            committed.crash(truncate)
        finally:
            frozen.process.send_signal(signal.SIGCONT)

        for each, count in (committed, 10), (after_marker, 9), (running, 10):
            each.await_stall("truncated below offset 10, to offset 5")
            each.await_ids(range(count))
        print("three tables report the truncation")

        # The last row is of the old epoch and the offset of the new one, which is no truncation.
        for each in unharmed, running_unharmed:
            each.await_offset(8)
        unharmed.stream("commit")
        unharmed.crash(lambda: kafka.produce(intact, ids(5, 7)))
        for each in unharmed, running_unharmed:
            each.await_ids(range(7))
        print("two tables on an intact log continue")

        committed.await_stall("truncated")
        for each in committed, running:
            each.stream("reset", "--partitions", "0", "--to", "5")
            each.await_ids([*range(10), *range(105, 120)])
        after_marker.stream("reset", "--partitions", "0", "--to", "10")
        after_marker.await_ids([*range(9), *range(110, 120)])
        print("all continue after a reset")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gamay", type=os.path.abspath, required=True)
    gamay = parser.parse_args().gamay
    with (
        Kafka() as kafka,
        Node(gamay, "start", NO_EXTRA_PORTS) as restarted,
        Node(gamay, "start", NO_EXTRA_PORTS) as frozen,
    ):
        check_truncation(kafka, restarted, frozen)


if __name__ == "__main__":
    main()
