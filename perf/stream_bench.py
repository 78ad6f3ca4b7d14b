#!/usr/bin/env python3
"""Measures Kafka ingestion beside ClickHouse's Kafka engine: CPU cost, freshness, memory, restarts and idling.

Both engines read the same topic of lz4-compressed JSON events. Only the engine's own process is charged.
"""

import argparse
import contextlib
import json
import os
import random
import sys
import tempfile
import threading
import time
import uuid
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "cluster/tests"))
import duckdb
from bench import gate
from confluent_kafka import Consumer, TopicPartition
from harness import Node, Process, free_ports, wait_for
from system.streams.kafka_fixture import Kafka, shared_kafka
from system.streams.stream_tables import Table

# Name: Gamay's type, ClickHouse's type, and the value of row i.
COLUMNS = {
    "id": ("LONG", "Int64", "i"),
    "ts": ("LONG", "Int64", "1767225600000 + i"),
    "user_id": ("INT", "Int32", "hash(i + 1e9) % 100000"),
    "price": ("DOUBLE", "Float64", "hash(i + 2e9) % 100000 / 100"),
    "url": ("STRING", "String", "'/page/' || hash(i + 3e9) % 10000"),
    "latency": ("INT", "Int32", "hash(i + 4e9) % 2000"),
    "country": ("STRING", "String", "'c' || hash(i + 5e9) % 50"),
    "event": ("STRING", "String", "'event_' || hash(i + 6e9) % 20"),
    "status": ("INT", "Int32", "200 + hash(i + 7e9) % 8"),
    "device": ("STRING", "String", "'device' || hash(i + 8e9) % 5"),
}
UPSERT = {
    "upsertConfig": {"mode": "FULL", "comparisonColumns": ["ts"]},
    "routing": {"instanceSelectorType": "strictReplicaGroup"},
}
STEPS = 10
IDLE_TABLES, IDLE_PARTITIONS = 30, 1000
PARTS = ["rate", "freshness", "growth", "restart", "idle"]


def events(start: int, end: int) -> list[str]:
    fields = ", ".join(f"'{name}': {column[2]}" for name, column in COLUMNS.items())
    return [row[0] for row in duckdb.sql(f"SELECT to_json({{{fields}}}) FROM range({start}, {end}) t(i)").fetchall()]


def produce(topic: str, start: int, end: int, kafka: Any = None) -> None:
    settings = {"compression.type": "lz4", "linger.ms": 50, "enable.idempotence": True}
    producer = (kafka or shared_kafka()).producer(settings=settings)
    for first in range(start, end, 50_000):
        for event in events(first, min(first + 50_000, end)):
            producer.produce(topic, event)
        producer.flush()


def cpu_seconds(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def heap_bytes(pid: int) -> int:
    return int(Path(f"/proc/{pid}/status").read_text().partition("RssAnon:")[2].split()[0]) * 1024


def wait(done: Callable[[], bool], pause: float = 0.25) -> None:
    wait_for("the rows", done, 300, retried=(), pause=pause)


def check(found: list[Any], rows: int) -> None:
    if list(map(int, found)) != [rows, rows * (rows - 1) // 2]:
        raise ValueError(f"count and sum(id) of {rows} events are {found}")


def gamay_table(node: Any, topic: str, flush_rows: int, upsert: bool = False, kafka: Any = None) -> Any:
    flush = {"realtime.segment.flush.threshold.rows": str(flush_rows)}
    stream = (kafka or shared_kafka()).stream_configs(topic, flush)
    columns = {name: column[0] for name, column in COLUMNS.items()}
    return Table(node, stream, columns, schema={"primaryKeyColumns": ["id"]}, config=UPSERT if upsert else {})


def gamay_cost(table: Any, rows: int, since: float) -> float:
    """CPU-seconds until `rows` events are in committed segments."""
    wait(lambda: table.call("GET", "/metadata?type=REALTIME")[1]["numRows"] >= rows)
    used = cpu_seconds(table.node.process.pid) - since
    check(table.query(f"SELECT count(*), sum(id) FROM {table.name}")[0], rows)
    return used


def gamay_rate(gamay: str, topic: str, rows: int, runs: int, upsert: bool) -> float:
    costs = []
    with Node(gamay, "start") as node:
        for _ in range(runs):
            since = cpu_seconds(node.process.pid)
            with gamay_table(node, topic, rows // 2, upsert) as table:
                costs.append(gamay_cost(table, rows, since))
    return rows / min(costs)


@contextlib.contextmanager
def clickhouse(binary: str) -> Iterator[tuple[int, Callable[[str], str]]]:
    [port] = free_ports(1)

    def sql(text: str) -> str:
        return str(Node.text("POST", f"http://127.0.0.1:{port}/", text, timeout=120).strip())

    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "config.xml").write_text(f"""<yandex>
            <logger><level>warning</level><log>{folder}/log</log></logger><path>{folder}/</path>
            <listen_host>127.0.0.1</listen_host><http_port>{port}</http_port>
            <mark_cache_size>5368709120</mark_cache_size><kafka><auto_offset_reset>smallest</auto_offset_reset></kafka>
            <profiles><default/></profiles><quotas><default/></quotas>
            <users><default><password/><networks><ip>127.0.0.1</ip></networks>
            <profile>default</profile><quota>default</quota></default></users></yandex>""")
        with Process(Path(folder, "output")).launch([binary, f"--config-file={folder}/config.xml"]) as server:
            server.wait_until(lambda: sql("SELECT 1"), 30)
            yield server.process.pid, sql


def clickhouse_rate(binary: str, topic: str, rows: int, runs: int) -> tuple[str, float]:
    columns = ", ".join(f"{name} {column[1]}" for name, column in COLUMNS.items())
    costs = []
    with clickhouse(binary) as (pid, sql):
        for _ in range(runs):
            since = cpu_seconds(pid)
            source = f"Kafka('{shared_kafka().address}', '{topic}', '{uuid.uuid4()}', 'JSONEachRow')"
            sql(f"CREATE TABLE events ({columns}) ENGINE = MergeTree ORDER BY tuple()")
            sql(f"CREATE TABLE source ({columns}) ENGINE = {source}")
            sql("CREATE MATERIALIZED VIEW pipe TO events AS SELECT * FROM source")
            wait(lambda: int(sql("SELECT sum(rows) FROM system.parts WHERE active")) >= rows)
            costs.append(cpu_seconds(pid) - since)
            check(sql("SELECT count(), sum(id) FROM events").split(), rows)
            for name in "pipe", "source", "events":
                sql(f"DROP TABLE {name}")
        return sql("SELECT version()"), rows / min(costs)


def freshness(gamay: str, seconds: float, rate: int) -> dict[str, float]:
    """Milliseconds from produce() until a query returns the event. `rate` other events a second cause four commits."""
    kafka = shared_kafka()
    topic, producer = kafka.create_topic(), kafka.producer(settings={"linger.ms": 0})
    load = events(0, int(rate * seconds))
    delays: list[float] = []

    def send_load() -> None:
        for number, event in enumerate(load):
            if number % 200 == 0:
                time.sleep(max(0, started + number / rate - time.monotonic()))
                producer.poll(0)
            producer.produce(topic, event)

    def probe(number: int) -> float:
        sent = time.monotonic()
        producer.produce(topic, json.dumps({"id": -number}))
        wait(lambda: table.query(f"SELECT count(*) FROM {table.name} WHERE id = {-number}") == [[1]], 0.0005)
        return (time.monotonic() - sent) * 1000

    with Node(gamay, "start") as node, gamay_table(node, topic, len(load) * 2 // 9 or 10**6) as table:
        for number in range(1, 20):
            probe(number)
        started, sender = time.monotonic(), threading.Thread(target=send_load)
        sender.start()
        while time.monotonic() < started + seconds:
            delays.append(probe(20 + len(delays)))
            time.sleep(random.uniform(0, 0.03))
        sender.join()
        commits = table.call("GET", "/metadata?type=REALTIME")[1]["numSegments"]
    producer.flush()
    kafka.delete_topic(topic)
    delays.sort()
    return {
        "p50": delays[len(delays) // 2],
        "p99": delays[len(delays) * 99 // 100],
        "max": delays[-1],
        "probes": len(delays),
        "commits": commits,
    }


def kafka_delay(seconds: float) -> float:
    """The p99 in milliseconds from produce() until a bare consumer has the event, which no table can beat."""
    kafka = shared_kafka()
    topic, producer = kafka.create_topic(), kafka.producer(settings={"linger.ms": 0})
    consumer = Consumer({**kafka.client, "group.id": "bare", "enable.auto.commit": False})
    consumer.assign([TopicPartition(topic, 0, 0)])
    delays, deadline = [], time.monotonic() + seconds
    while time.monotonic() < deadline:
        sent = time.monotonic()
        producer.produce(topic, "{}")
        consumer.poll(30)
        delays.append((time.monotonic() - sent) * 1000)
        time.sleep(random.uniform(0, 0.03))
    consumer.close()
    kafka.delete_topic(topic)
    warm = sorted(delays[20:])
    return warm[len(warm) * 99 // 100]


def growth(gamay: str, topic: str, rows: int, settle: float) -> dict[str, dict[str, list[float]]]:
    """Feeds a plain and an upsert table, each on its own node, ten times `rows` events."""
    found: dict[str, dict[str, list[float]]] = {
        kind: {"cpu_seconds": [], "heap_bytes": []} for kind in ("plain", "upsert")
    }
    with Node(gamay, "start") as one, Node(gamay, "start") as other:
        tables = {"plain": gamay_table(one, topic, rows // 2), "upsert": gamay_table(other, topic, rows // 2, True)}
        for step in range(STEPS):
            if step:
                produce(topic, step * rows, (step + 1) * rows)
            for kind, table in tables.items():
                since = cpu_seconds(table.node.process.pid)
                if step:
                    table.stream("resume")
                else:
                    table.__enter__()
                found[kind]["cpu_seconds"].append(gamay_cost(table, (step + 1) * rows, since))
                # Paused, so that every step reads a backlog as the first did.
                table.stream("pause")
            if step in (0, STEPS - 1):
                # The allocator returns freed pages gradually.
                time.sleep(settle)
                for kind, table in tables.items():
                    found[kind]["heap_bytes"].append(heap_bytes(table.node.process.pid))
    return found


def restart(gamay: str, rows: int) -> float:
    """Seconds from a start after kill -9 until a query returns all uncommitted rows. Kafka is down."""
    with Kafka() as kafka, Node(gamay, "start") as node:
        topic = kafka.create_topic()
        produce(topic, 0, rows, kafka)
        table = gamay_table(node, topic, 2 * rows, kafka=kafka).__enter__()
        totals = f"SELECT count(*), sum(id) FROM {table.name}"
        wait(lambda: table.query(totals) == [[rows, rows * (rows - 1) // 2]])
        if table.call("GET", "/metadata?type=REALTIME")[1]["numRows"]:
            raise ValueError("some rows were committed; the node needs more memory")
        kafka.kill()
        node.kill()
        started = time.monotonic()
        node.start(*node.flags)
        answer = wait_for("an answer", lambda: not (found := node.query(totals))["exceptions"] and found, pause=0.02)
        seconds = time.monotonic() - started
        check(answer["resultTable"]["rows"][0], rows)
    return seconds


def idle(gamay: str, seconds: float) -> dict[str, float]:
    """What a node uses while none of its partitions gets a message."""
    with Kafka() as kafka, Node(gamay, "start") as node:
        pid = node.process.pid
        for number in range(IDLE_TABLES):
            topic = kafka.create_topic(len(range(number, IDLE_PARTITIONS, IDLE_TABLES)))
            gamay_table(node, topic, 10**6, kafka=kafka).__enter__()
        consuming = "SELECT count(*) FROM system.partitions WHERE state = 'consuming'"
        wait(lambda: node.rows(consuming) == [[IDLE_PARTITIONS]])
        time.sleep(seconds)
        since, started, threads = cpu_seconds(pid), time.monotonic(), 0
        while time.monotonic() < started + 2 * seconds:
            threads = max(threads, len(os.listdir(f"/proc/{pid}/task")))
            time.sleep(0.1)
        return {"core_share": (cpu_seconds(pid) - since) / (time.monotonic() - started), "threads": threads}


class Report:
    def __init__(self) -> None:
        self.missed: list[str] = []

    def __call__(self, what: str, value: str, target: str, met: bool) -> None:
        print(f"{what:<40}{value:<44}target {target}", flush=True)
        self.missed += [] if met else [what]


def report_growth(report: Report, grown: dict[str, dict[str, list[float]]], rows: int) -> None:
    per_key = (grown["upsert"]["heap_bytes"][-1] - grown["plain"]["heap_bytes"][-1]) / (STEPS * rows)
    report(f"memory per key, {STEPS * rows:,} keys", f"{per_key:.1f} bytes", "32 bytes", per_key <= 32)
    for kind, series in grown.items():
        first, *_, last = (cost / rows * 1e6 for cost in series["cpu_seconds"])
        report(
            f"CPU per row, first and tenth, {kind}",
            f"{first:.2f} and {last:.2f} µs",
            "within 1.25x",
            last <= 1.25 * first,
        )
    first, last = (size / 2**20 for size in grown["plain"]["heap_bytes"])
    report("anonymous memory, 1x and 10x rows", f"{first:.0f} and {last:.0f} MiB", "within 1.25x", last <= 1.25 * first)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gamay", required=True)
    parser.add_argument("--clickhouse", help="path of clickhouse-server; without it the rates are not compared")
    parser.add_argument("--rows", type=int, default=1_000_000, help="events per run; a restart has five times as many")
    parser.add_argument("--runs", type=int, default=3, help="the best run counts")
    parser.add_argument("--seconds", type=float, default=12, help="of each freshness run and each wait for memory")
    parser.add_argument("--only", nargs="+", choices=PARTS, default=PARTS, help="what to measure")
    parser.add_argument("--out", type=Path, help="write the measurements as JSON")
    gate.add_flag(parser)
    args = parser.parse_args()
    rows, report = args.rows // 2 * 2, Report()
    result: dict[str, Any] = {"rows": rows}

    if "idle" in args.only:
        used = result["idle"] = idle(args.gamay, args.seconds)
        what, share = f"{IDLE_PARTITIONS:,} idle partitions", used["core_share"]
        report(f"{what}, CPU", f"{share:.1%} of a core", "5%", share < 0.05)
        report(f"{what}, threads", f"{used['threads']}", "200", used["threads"] < 200)
    if "restart" in args.only:
        seconds = result["restart"] = restart(args.gamay, 5 * rows)
        report(f"restart, {5 * rows:,} uncommitted rows", f"{seconds:.1f} s", "5 s", seconds <= 5)
    if has_topic := {"rate", "growth"} & set(args.only):
        topic = shared_kafka().create_topic()
        produce(topic, 0, rows)
    if "rate" in args.only:
        if args.clickhouse:
            version, peer = result["clickhouse"] = clickhouse_rate(args.clickhouse, topic, rows, args.runs)
            print(f"ClickHouse {version}: {peer:,.0f} events per CPU-second", flush=True)
        for kind, target in ("plain", 1.2), ("upsert", 0.7):
            rate = result[kind] = gamay_rate(args.gamay, topic, rows, args.runs, kind == "upsert")
            if not args.clickhouse:
                print(f"{rate:,.0f} events per CPU-second, {kind}", flush=True)
                continue
            value = f"{rate:,.0f} ({rate / peer:.2f}x)"
            report(f"events per CPU-second, {kind}", value, f"{target}x", rate >= target * peer)
    if "freshness" in args.only:
        result["bare consumer"] = kafka_delay(args.seconds)
        print(f"A bare Kafka consumer: p99 {result['bare consumer']:.1f} ms", flush=True)
        for kind, load, target in ("low load", 0, 20), ("across commits", min(20_000, rows // 10), 250):
            delay = result[kind] = freshness(args.gamay, args.seconds, load)
            value = "{p99:.1f} ms (p50 {p50:.1f}, max {max:.0f}, {commits} commits)".format(**delay)
            report(f"visible after, p99, {kind}", value, f"{target} ms", delay["p99"] <= target)
    if "growth" in args.only:
        result["growth"] = growth(args.gamay, topic, rows, args.seconds)
        report_growth(report, result["growth"], rows)
    if has_topic:
        shared_kafka().delete_topic(topic)
    if args.out:
        args.out.write_text(json.dumps(result, indent=2))
    return gate.exit_code(args, report.missed)


if __name__ == "__main__":
    sys.exit(main())
