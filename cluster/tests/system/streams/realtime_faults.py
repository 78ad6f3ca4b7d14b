#!/usr/bin/env python3
"""Kills servers, controllers and Kafka with SIGKILL while a transactional producer writes numbered rows.

Three tables of two replicas get the same rows: one appends, one upserts and counts, one deduplicates. Every answer
is checked. At the end each replica must hold exactly what an independent consumer reads from Kafka.
"""

import argparse
import collections
import json
import os
import random
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import Consumer, KafkaException, TopicPartition
from harness import Playground, wait_for

from system.streams.consumer_fixture import ROWS, Table
from system.streams.kafka_fixture import Kafka

PARTITIONS, KEYS, TRANSACTION_ROWS = 3, 600, 150
COLUMNS = {"n": "LONG", "aborted": "INT"}


class Load:
    """Row `v` has the key `v % KEYS` in the upsert table and `v` in the others. The dedup table gets it twice."""

    def __init__(self, cluster, kafka, seed):
        shared = {"replicas": 2, "partitions": PARTITIONS, "kafka": kafka, "index": {"sortedColumn": ["id"]}}
        flush = {ROWS: 700, "realtime.segment.flush.threshold.time": "3s"}
        counter = {"mode": "PARTIAL", "partialUpsertStrategies": {"n": "INCREMENT", "aborted": "MAX"}}
        self.tables = self.append, self.upsert, self.dedup = (
            Table(cluster, COLUMNS, flush, **shared),
            Table(cluster, COLUMNS, flush, upsertConfig=counter, **shared),
            Table(cluster, COLUMNS, flush, dedupConfig={}, **shared),
        )
        self.kafka, self.random, self.stopping = kafka, random.Random(seed), threading.Event()
        self.next, self.acknowledged, self.counts, self.producer = 0, set(), collections.Counter(), None

    def transact(self, rows, abort):
        numbers, self.next = range(self.next, self.next + rows), self.next + rows
        if self.producer is None:
            self.producer = self.kafka.producer(True, {"transactional.id": "faults"})
        self.producer.begin_transaction()
        for v in numbers:
            for table, key in ((self.append, v), (self.upsert, v % KEYS), (self.dedup, v), (self.dedup, v)):
                row = {"id": key, "v": v, "ts": v // 1000, "n": 1, "aborted": int(abort)}
                self.producer.produce(table.topic, json.dumps(row), partition=v % PARTITIONS)
        self.producer.flush(60)
        if abort:
            self.producer.abort_transaction(60)
            self.counts["aborted rows"] += rows
        else:
            self.producer.commit_transaction(60)
            self.acknowledged.update(numbers)

    def produce(self):
        # A new producer settles the transaction that a failed one left open.
        while not self.stopping.wait(0.1) or self.producer is None:
            try:
                self.transact(TRANSACTION_ROWS, self.random.random() < 0.25)
            except KafkaException:
                self.producer = None

    def check_answers(self):
        while not self.stopping.wait(0.1):
            for table in self.tables:
                response = table.query("SELECT count(*), count(DISTINCT id), max(aborted) FROM @")
                if response["exceptions"]:
                    self.counts["answers with an error"] += 1
                    print("   ", str(response["exceptions"])[:300], flush=True)
                    continue
                [[rows, keys, aborted]] = response["resultTable"]["rows"]
                assert rows == keys and not aborted and (table is not self.upsert or rows == KEYS), response
                self.counts["answers checked"] += 1

    def committed_numbers(self):
        consumer = Consumer(
            {**self.kafka.client, "group.id": "truth", "enable.partition.eof": True, "enable.auto.commit": False}
        )
        consumer.assign([TopicPartition(self.append.topic, partition, 0) for partition in range(PARTITIONS)])
        numbers, deadline = [], time.monotonic() + 120
        ends = {partition: self.kafka.end_offset(self.append.topic, partition) for partition in range(PARTITIONS)}
        while ends:
            assert time.monotonic() < deadline, "Kafka does not deliver"
            for message in consumer.consume(10_000, 0.2):
                if not message.error():
                    numbers.append(json.loads(message.value())["v"])
                elif message.offset() >= ends.get(message.partition(), 0):
                    ends.pop(message.partition(), None)
        consumer.close()
        assert self.acknowledged <= set(numbers), "Kafka itself lost rows"
        return sorted(numbers)

    def verify(self, numbers):
        counts, last = collections.Counter(v % KEYS for v in numbers), {v % KEYS: v for v in numbers}
        for table in (self.append, self.dedup):
            table.expect("SELECT count(*), max(aborted) FROM @", [[len(numbers), 0]])
            table.expect(f"SELECT v FROM @ ORDER BY v LIMIT {2 * len(numbers)}", [[v] for v in numbers])
        expected = [[key, last[key], counts[key], 0] for key in range(KEYS)]
        self.upsert.expect(f"SELECT id, v, n, aborted FROM @ ORDER BY id LIMIT {2 * KEYS}", expected)

    def await_replicas(self):
        self.append.expect("SELECT state, count(*) FROM system.partitions GROUP BY 1", [["consuming", 6 * PARTITIONS]])


def run(gamay, kills, seed):
    started, choice = time.monotonic(), random.Random(seed)
    shape = {"controller": 3, "broker": 1, "server": 3}
    with Kafka() as kafka, Playground(gamay, shape=shape) as cluster, ThreadPoolExecutor() as pool:
        load = Load(cluster, kafka, seed)
        load.transact(KEYS, abort=False)
        # From here on every replica has every key.
        load.upsert.expect("SELECT sum(\"rows\") FROM system.segments WHERE table_name = '@'", [[KEYS]])
        load.await_replicas()
        workers = [pool.submit(load.produce), pool.submit(load.check_answers)]
        try:
            for number in range(1, kills + 1):
                if any(worker.done() for worker in workers):
                    break
                time.sleep(choice.uniform(0, 1))
                kind = "kafka" if number % 12 == 5 else "controller" if number % 3 == 0 else "server"
                load.counts[f"{kind} kills"] += 1
                print(f"{time.monotonic() - started:5.0f} s  kill {number}: {kind}", flush=True)
                if kind == "kafka":
                    kafka.kill()
                    kafka.start()
                else:
                    victim = (
                        wait_for("a leader", cluster.leader) if number % 6 == 3 else choice.choice(cluster.named(kind))
                    )
                    cluster.signal([victim], signal.SIGKILL)
                    # Some outages outlast a few seals and the server's lease.
                    time.sleep(6 if number % 20 == 10 else choice.uniform(0, 1))
                    cluster.start([victim])
                load.await_replicas()
        finally:
            load.stopping.set()
        for worker in workers:
            worker.result()
        numbers = load.committed_numbers()
        # Each replica answers while the other one of its partition is stopped.
        for server in cluster.named("server"):
            load.await_replicas()
            cluster.manage("stop", server)
            load.verify(numbers)
            cluster.start([server])
        assert load.append.rows("SELECT * FROM system.stream_events") == []
        assert load.counts["answers checked"] > 20 * load.counts["answers with an error"], load.counts
        [[segments]] = load.append.rows("SELECT count(*) FROM system.segments")
    print(", ".join(f"{count} {what}" for what, count in sorted(load.counts.items())))
    print(f"{len(numbers)} rows, {segments} segments, {time.monotonic() - started:.0f} s: every replica equals Kafka")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gamay", required=True)
    parser.add_argument("--kills", type=int, default=100)
    parser.add_argument("--seed", type=int, default=1)
    arguments = parser.parse_args()
    run(os.path.abspath(arguments.gamay), arguments.kills, arguments.seed)
