#!/usr/bin/env python3
"""A data directory of feature level 5 opens whole: a journal, TTL watermarks, a merged segment and a hybrid watermark.

Running this module with the path of a binary writes the archive. Never write it again; add another for a new level.
"""

import json
import os
import sys
import tarfile
import tempfile
from pathlib import Path

from harness import Node, eventually, free_ports, request

from system.streams.kafka_fixture import shared_kafka

ARCHIVE = Path(__file__).with_name("level-5.tar.gz")
DAY = 86_400_000
START = 19_000 * DAY
COUNTER = {"mode": "PARTIAL", "partialUpsertStrategies": {"n": "INCREMENT"}, "metadataTTL": 100}
ANSWERS = {
    "SELECT count(*), sum(id) FROM journaled": [[50, 1225]],
    # Key 1 had expired when its second row came.
    "SELECT id, n FROM merged ORDER BY 1": [[1, 1], [1, 1], [2, 3], [3, 2]],
    "SELECT count(*), sum(id) FROM hybrid": [[4, 10]],
    "SELECT count(*), sum(id) FROM hybrid_OFFLINE": [[2, 3]],
}


def variables(brokers):
    return {"GAMAY_CONFIG_VARIABLES": "BROKERS", "BROKERS": brokers}


def post(node, path, body=None):
    return request("POST", node.controller + path, body).checked().ok()


def append(node, table, *rows):
    lines = [json.dumps({"id": key, "ts": START + time, "n": 1}) for key, time in rows]
    post(node, f"/tables/{table}/rows", "\n".join(lines).encode())


def await_answers(node, answers):
    def rows(sql):
        response = node.query(sql)
        return response["exceptions"] or response["resultTable"]["rows"]

    eventually(lambda: {sql: rows(sql) for sql in answers}, answers)


def write_archive(gamay):
    def create(name, stream, halves=("realtime",), **more):
        schema = {
            "schemaName": name,
            "primaryKeyColumns": ["id"],
            "dimensionFieldSpecs": [{"name": "id", "dataType": "LONG"}],
            "metricFieldSpecs": [{"name": "n", "dataType": "LONG"}],
            "dateTimeFieldSpecs": [{"name": "ts", "dataType": "LONG", "format": "EPOCH", "granularity": "1:SECONDS"}],
        }
        body = {"tableName": name, "schema": schema}
        for half in halves:
            body[half] = {"tableName": name, "tableType": half.upper(), "segmentsConfig": {"timeColumnName": "ts"}}
        # The consuming segments must not become old enough for a seal.
        stream = stream | {"realtime.segment.flush.threshold.time": "36500d"}
        body["realtime"] |= {"tableIndexConfig": {"streamConfigs": stream}, **more}
        post(node, "/tableConfigs", body)

    def commit(table, offset):
        of_table = f"FROM system.partitions WHERE table_name = '{table}'"
        await_answers(node, {f"SELECT current_offset {of_table}": [[offset]]})
        post(node, f"/tables/{table}/forceCommit")
        await_answers(node, {f"SELECT committed_offset {of_table}": [[offset]]})

    def run_task(kind, table):
        [job] = post(node, "/tasks/execute", {"taskType": kind, "tableName": table}).values()
        eventually(lambda: request("GET", f"{node.controller}/jobs/{job}").ok()["status"], "DONE")

    kafka = shared_kafka()
    with tempfile.TemporaryDirectory() as folder:
        with Node(gamay, "start", data_dir=f"{folder}/data", env=variables(kafka.address)) as node:
            topic = kafka.create_topic()
            kafka.produce(topic, [{"id": key, "ts": START} for key in range(50)])
            create("journaled", kafka.stream_configs(topic, {"stream.kafka.broker.list": "${BROKERS}"}))

            create("merged", {"streamType": "http"}, upsertConfig=COUNTER)
            append(node, "merged", (1, 0), (2, 90), (3, 90), (2, 180), (3, 180))
            commit("merged", 5)
            append(node, "merged", (1, 181))
            commit("merged", 6)
            run_task("UpsertCompactMergeTask", "merged")
            append(node, "merged", (2, 182))

            create("hybrid", {"streamType": "http"}, ("offline", "realtime"))
            append(node, "hybrid", (1, 0), (2, 1), (3, DAY))
            commit("hybrid", 3)
            run_task("RealtimeToOfflineSegmentsTask", "hybrid")
            append(node, "hybrid", (4, 2))
            await_answers(node, ANSWERS)
            eventually(lambda: len(list(Path(node.data_dir).rglob("complete.json"))), 3)

        def anonymous(entry):
            entry.uid, entry.gid, entry.uname, entry.gname = 0, 0, "", ""
            return entry

        with tarfile.open(ARCHIVE, "x:gz") as archive:
            archive.add(f"{folder}/data", "data", filter=anonymous)


def test_a_data_directory_of_level_5_opens_whole(args):
    [no_kafka] = free_ports(1)
    with tempfile.TemporaryDirectory() as folder:
        with tarfile.open(ARCHIVE) as archive:
            archive.extraction_filter = getattr(tarfile, "data_filter", None)
            archive.extractall(folder)
        # The keys must come from the segments' hidden columns.
        for snapshot in Path(folder).rglob("upsert.snapshot"):
            snapshot.unlink()
        with Node(args.gamay, "start", data_dir=f"{folder}/data", env=variables(f"127.0.0.1:{no_kafka}")) as node:
            await_answers(node, ANSWERS)
            append(node, "merged", (1, 183), (3, 183))
            await_answers(node, {"SELECT id, n FROM merged ORDER BY 1, 2": [[1, 1], [1, 2], [2, 3], [3, 3]]})


if __name__ == "__main__":
    write_archive(os.path.abspath(sys.argv[1]))
