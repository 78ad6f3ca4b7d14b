#!/usr/bin/env python3
"""`gamay import-pinot` against a real Pinot 0.11 and Kafka, for `make test-import`.

Pinot listens on all addresses, so the test runs in a network namespace that has only loopback.
"""

import argparse
import json
import os
import subprocess

from harness import Node, call, eventually

from system.fleet.pinot_fixture import COLUMNS, Pinot, isolate
from system.streams.kafka_fixture import Kafka


def define_tables(pinot, kafka):
    topic = kafka.create_topic()
    kafka.produce(topic, [{"id": n % 3, "name": str(n), "ts": 1_700_000_000_000 + n} for n in range(9)])
    stream = pinot.stream_configs(kafka, topic)
    realtime = {"kind": "REALTIME", "tableIndexConfig": {"streamConfigs": stream}}
    upsert = {"upsertConfig": {"mode": "FULL"}, "routing": {"instanceSelectorType": "strictReplicaGroup"}}
    script = {"columnName": "name", "transformFunction": "Groovy({a + b}, a, b)"}
    pinot.table("plain", tableIndexConfig={"invertedIndexColumns": ["name"], "sortedColumn": ["id"]})
    pinot.table("renamed", schema={"schemaName": "shared"})
    pinot.table("tuned", tableIndexConfig={"loadMode": "HEAP"})
    pinot.table("scripted", ingestionConfig={"transformConfigs": [script]})
    pinot.table("hybrid")
    pinot.table("hybrid", **realtime)
    pinot.table("latest", schema={"primaryKeyColumns": ["id"]}, **realtime, **upsert)


def check(binary, pinot, node):
    def gamay(*arguments, code=0):
        env = {**os.environ, "GAMAY_CONTROLLER": node.controller}
        done = subprocess.run([binary, *arguments], env=env, capture_output=True, text=True)
        assert done.returncode == code, done
        return done

    def report(*flags, code=1):
        output = gamay("import-pinot", "--controller", pinot.url, "--json", *flags, code=code).stdout
        return {entry["name"]: entry for entry in json.loads(output)["entries"]}

    print(gamay("import-pinot", "--controller", pinot.url, "--dry-run", code=1).stdout)
    assert "not a Gamay" in gamay("import-pinot", "--controller", node.controller, "--to", pinot.url, code=1).stderr
    planned = report("--dry-run")
    assert call("GET", node.controller + "/schemas")[1] == []
    working = dict.fromkeys(["hybrid", "latest", "plain", "renamed", "shared"], "works")
    statuses = {name: entry["status"] for name, entry in planned.items()}
    assert statuses == {**working, "tuned": "differs", "scripted": "unsupported"}, planned
    assert "Groovy" in str(planned["scripted"]) and "loadMode" in str(planned["tuned"])
    assert report() == planned
    assert {entry["action"] for entry in report().values()} == {"unchanged", "skip"}

    (pinot.dir / "rows.csv").write_text("id,name,ts\n7,seven,1700000000000\n")
    gamay("ingest", pinot.dir / "rows.csv", "--table", "renamed")
    assert node.rows("SELECT id, name FROM renamed") == [[7, "seven"]]
    assert call("GET", node.controller + "/tables/latest/pauseStatus")[1]["pauseFlag"]
    for table, rows in (("latest", 3), ("hybrid", 9)):
        gamay("stream", "resume", table)
        eventually(lambda t=table: node.query(f"SELECT count(*) FROM {t}").get("resultTable", {}).get("rows"), [[rows]])

    pinot.post("/schemas", {"schemaName": "plain", **COLUMNS, "metricFieldSpecs": [{"name": "m", "dataType": "INT"}]})
    assert "--overwrite" in str(report("--tables=plain"))
    assert report("--tables=plain", "--overwrite", code=0)["plain"]["action"] == "update"
    assert node.rows("SELECT m FROM plain") == []


def copy_between_clusters(binary, source, kafka):
    """Pinot 0.11 has no watermarks, so the source is Gamay. The copy reads only what the source has not committed."""
    call("POST", source.controller + "/tables/hybrid/forceCommit")
    eventually(
        lambda: call("GET", source.controller + "/tables/hybrid/consumerWatermarks")[1]["watermarks"][0]["offset"], 9
    )
    with Node(binary, "start") as target:
        url = target.controller + "/tables/hybrid/copy?dryRun=false&verbose=true"
        status, answer = call("POST", url, {"sourceClusterUri": source.controller})
        assert status == 200, answer
        topic = answer["tableConfig"]["tableIndexConfig"]["streamConfigs"]["stream.kafka.topic.name"]
        kafka.produce(topic, [{"id": 42, "ts": 1_700_000_000_042}])
        eventually(lambda: target.query("SELECT id FROM hybrid").get("resultTable", {}).get("rows"), [[42]])


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gamay", required=True, type=os.path.abspath)
    args = parser.parse_args()
    isolate(["0.11.0"])
    with Pinot() as pinot, Kafka() as kafka, Node(args.gamay, "start") as node:
        define_tables(pinot, kafka)
        check(args.gamay, pinot, node)
        copy_between_clusters(args.gamay, node, kafka)
    print("ok   pinot_import")


if __name__ == "__main__":
    main()
