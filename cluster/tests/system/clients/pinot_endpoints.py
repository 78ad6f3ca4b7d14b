"""Pinot's most used REST endpoints, which pinot_endpoints.txt lists, and what the less common of them do."""

import json
import re
import subprocess
from pathlib import Path

from harness import Node, Playground, call, eventually, wait_for

from system.cluster.members import fails, json_lines
from system.streams.stream_tables import Table, shared_node

# Not offered. The error must give the reason.
DECLINED = {
    "/cluster/configs/groovy/": "Groovy",
    "timeseries": "time-series engine",
    "/routing/": "follows the catalog",
    "/ingestionMetrics": "stale",
    "POST /instances$": "joinTokens",
    "(PUT /tenants|DELETE /tables)/{}/instancePartitions": "computed",
    "/logicalTables": "logical tables",
    "/materializedViews": "materialized views",
}


def ok(*request):
    status, answer = call(*request)
    assert status == 200, (request, answer)
    return answer


def test_every_endpoint_is_offered_or_explained(args):
    node, offered, missing = shared_node(args.gamay), set(), []
    for role in ("controller", "broker"):
        for path, methods in ok("GET", getattr(node, role) + "/openapi.json")["paths"].items():
            offered |= {(role, re.sub(r"\{\w+}", "{}", path), method.upper()) for method in methods}
    lines = Path(__file__).with_suffix(".txt").read_text().splitlines()
    wanted = {(role, path, method) for role, path, *methods in map(str.split, lines) for method in methods}
    print(f"     {len(wanted & offered)} of {len(wanted)} endpoints are offered")
    others = {("controller", path, "GET") for path in ("/logicalTables", "/materializedViews")}
    for role, path, method in sorted(wanted - offered | others):
        reason = next((reason for pattern, reason in DECLINED.items() if re.search(pattern, f"{method} {path}")), None)
        if not reason or reason not in call(method, getattr(node, role) + path.replace("{}", "x"))[1]["error"]:
            missing.append(f"{role} {method} {path}")
    assert not missing, missing


def test_features_out_of_scope_are_named(args):
    node = shared_node(args.gamay)
    schema = {"schemaName": "t", "dimensionFieldSpecs": [{"name": "c", "dataType": "STRING"}]}
    for name, config in (
        ("Groovy", {"ingestionConfig": {"filterConfig": {"filterFunction": "Groovy({c > 1}, c)"}}}),
        ("CLP", {"fieldConfigList": [{"name": "c", "encodingType": "RAW", "compressionCodec": "CLP"}]}),
        ("materialized views", {"isMaterializedView": True}),
    ):
        body = {"schema": schema, "offline": {"tableName": "t", "tableType": "OFFLINE", **config}}
        answer = call("POST", node.controller + "/tableConfigs/tune", body)[1]
        assert name in str(answer.get("error") or answer["unusedSettings"]), answer


def test_stream_diagnosis_and_copy(args):
    node = shared_node(args.gamay)
    with Table(node, {"streamType": "http"}) as table, Node(args.gamay, "start") as other:
        url = f"{node.controller}/tables/{table.name}"
        ok("POST", url + "/rows", json_lines([1, 2]))
        table.await_ids([1, 2])
        assert ok("GET", url + "/status")["ingestionStatus"]["ingestionState"] == "HEALTHY"
        assert call("POST", url + "/pauseTopicConsumption?topicIndices=1")[0] == 400
        assert ok("POST", url + "/pauseTopicConsumption?topicIndices=0")["pauseFlag"]
        marks = {"watermarks": [{"partitionGroupId": 0, "sequenceNumber": 1, "offset": 2}]}
        eventually(lambda: ok("GET", url + "/consumerWatermarks"), marks)
        assert "paused" in ok("GET", url + "/status")["ingestionStatus"]["errorMessage"]
        assert ok("GET", url + "/aggregateMetadata")["numRows"] == 2
        [consuming] = ok("POST", url + "/resumeTopicConsumption?topicIndices=0")["consumingSegments"]
        [state] = ok("GET", f"{node.controller}/debug/segments/{table.name}/{consuming}")["serverState"].values()
        assert state["idealState"] == "CONSUMING"

        copy, source = f"{other.controller}/tables/{table.name}", {"sourceClusterUri": node.controller}
        assert ok("POST", copy + "/copy", source)["watermarkInductionResult"] == marks
        assert [call("POST", copy + "/copy?dryRun=false", source)[0] for _ in range(2)] == [200, 409]
        assert ok("GET", copy + "/consumerWatermarks")["watermarks"][0]["sequenceNumber"] == 1

        # Gamay answers as Pinot does, so it can stand in as the source. `make test-import` uses a real Pinot.
        ok("DELETE", f"{other.controller}/tableConfigs/{table.name}")
        command = [args.gamay, "import-pinot", "--controller", node.controller, "--to", other.controller, "--json"]
        for flags, action in ((["--dry-run"], "create"), ([], "create"), ([], "unchanged")):
            [entry] = json.loads(subprocess.check_output([*command, "--tables", table.name, *flags]))["entries"]
            assert (entry["status"], entry["action"]) == ("works", action), entry
        assert ok("GET", copy + "/pauseStatus")["pauseFlag"]


def test_query_tools(args):
    node = shared_node(args.gamay)
    with Table(node, {"streamType": "http"}, {"a": "INT", "b": "INT"}) as table:
        select = f"SELECT id FROM {table.name}"
        ok("POST", f"{node.controller}/tables/{table.name}/rows", json_lines(range(12)))
        table.await_ids(range(12))
        assert ok("POST", node.controller + "/query/tableNames", {"sql": select}) == [table.name]
        for rest, code in (("", None), (" WHERE nothing = 1", "UNKNOWN_COLUMN")):
            assert ok("POST", node.controller + "/validateMultiStageQuery", {"sql": select + rest})["errorCode"] == code
        # Only the single-stage mode has a default limit.
        for rest, findings in ((" LIMIT 20", []), ("", ["the rows differ"])):
            assert ok("POST", node.broker + "/query/compare", {"sql": select + rest})["comparisonAnalysis"] == findings
        first, same, different = (
            ok("POST", node.broker + "/query/sql/queryFingerprint", {"sql": f"{select} WHERE {rest}"})["queryHash"]
            for rest in ("a IN (1, 2, 3)", "a in (4) -- comment", "b IN (4)")
        )
        assert first == same != different

        table.schema["dimensionFieldSpecs"][0]["cardinality"] = 1_000_000
        filters = {"id = 1 AND a IN (1, 2)": 5, "b BETWEEN 1 AND 5": 4, "b = 1": 0.1, "nothing = 1": 1}
        workload = {
            "schema": table.schema,
            "queriesWithWeights": {f"{select} WHERE {f}": w for f, w in filters.items()},
        }
        advice = ok("PUT", node.controller + "/tables/recommender", workload)
        indexes = {"invertedIndexColumns": ["a"], "rangeIndexColumns": ["b"], "bloomFilterColumns": ["id"]}
        assert advice["indexConfig"] == {"sortedColumn": "id", **indexes}, advice
        assert list(advice["flaggedQueries"]["flaggedQueries"]) == [f"{select} WHERE nothing = 1"]
    metrics = ok("GET", node.controller + "/schemas/fieldSpec")["fieldTypes"]["METRIC"]["allowedDataTypes"]
    assert metrics["INT"] == {"nullDefault": 0} and "STRING" not in metrics, metrics
    assert sum(thread["cputimeMS"] for thread in ok("GET", node.broker + "/debug/threads/resourceUsage")) > 0
    assert ok("GET", node.broker + "/appconfigs")["runtimeConfig"]["memoryLimitBytes"] > 0
    assert ok("GET", node.broker + "/instance/tags") == ["DefaultTenant_BROKER"]


def test_log_levels(args):
    node = shared_node(args.gamay)
    with Table(node, {"streamType": "http"}) as table:
        for level in ("WARN", "INFO"):
            ok("PUT", f"{node.controller}/loggers/cluster_api?level={level}")
            assert ok("GET", node.controller + "/loggers/cluster_api::realtime")["level"] == level
            table.call("POST", f"/resumeConsumption?comment=at{level}")
    [instance, [file]], *_ = ok("GET", node.controller + "/loggers/instances").items()
    for log in (
        node.output(),
        Node.text("GET", f"{node.controller}/loggers/instances/{instance}/download?filePath={file}"),
    ):
        assert "atINFO" in log and "atWARN" not in log


def test_instances_and_partitions(args):
    with Playground(args.gamay, shape={"controller": 1, "broker": 1, "server": 2}) as cluster:

        def send(path, body=None, method=None):
            return cluster.request("controller-1", path, body, method)

        def errors():
            return cluster.request("broker-1", "/query/sql", {"sql": "SELECT sum(id) FROM t"})["exceptions"]

        def await_move(answer, server):
            assert answer["OFFLINE"]["partitionToInstancesMap"] == {"0_0": [server]}, answer
            wait_for("the job", lambda: send("/jobs/" + answer["OFFLINE"]["jobId"])["status"] == "DONE")
            assert list(send("/tables/t/externalview")["OFFLINE"].values()) == [{server: "ONLINE"}]

        send("/cluster/configs", {"gamay.server.releaseDelay": "1s"})
        groups = {"replicaGroupBased": True, "numReplicaGroups": 1, "numInstancesPerReplicaGroup": 1}
        schema = {"schemaName": "t", "dimensionFieldSpecs": [{"name": "id", "dataType": "LONG"}]}
        config = {"tableName": "t", "tableType": "OFFLINE", "quota": {"maxQueriesPerSecond": "0.1"}}
        config["instanceAssignmentConfigMap"] = {"OFFLINE": {"replicaGroupPartitionConfig": groups}}
        send("/tableConfigs", {"schema": schema, "offline": config})
        send(
            "/ingestFromFile?tableNameWithType=t_OFFLINE&batchConfigMapStr=%7B%22inputFormat%22:%22csv%22%7D",
            b"id\n1\n",
        )
        wait_for("the quota", lambda: "quota" in str(errors()))
        send(f"/brokers/instances/{cluster.nodes['broker-1']['instance']}/qps?state=DISABLE", {})
        wait_for("no quota", lambda: not any(errors() for _ in range(5)))

        layout = send("/tables/t/instancePartitions")["OFFLINE"]
        [old] = layout["partitionToInstancesMap"]["0_0"]
        [new] = set(send("/tenants/DefaultTenant/metadata")["ServerInstances"]) - {old}
        await_move(send(f"/tables/t/replaceInstance?oldInstanceId={old}&newInstanceId={new}", {}), new)
        await_move(send("/tables/t/instancePartitions", layout, "PUT"), old)
        wider = {**layout, "partitionToInstancesMap": {"0_0": [old, new]}}
        fails("same shape", send, "/tables/t/instancePartitions", wider, "PUT")
        for untagged, safe in (([old], True), ([old, new], False)):
            changes = [{"instanceName": name, "newTags": []} for name in untagged]
            assert {verdict["isSafe"] for verdict in send("/instances/updateTags/validate", changes)} == {safe}
        fails("`port` cannot", send, f"/instances/{old}", {"port": 1, "tags": []}, "PUT")
        send(f"/instances/{old}", {"host": "127.0.0.1", "type": "SERVER", "tags": []}, "PUT")
        await_move(send("/tables/t/assignInstances", {}), new)
        of_tenant = send("/tenants/DefaultTenant/instancePartitions?instancePartitionType=OFFLINE")
        assert of_tenant["partitionToInstancesMap"] == {"0_0": [new]}
        send("/tenants/DefaultTenant?type=SERVER&state=disable", {})
        assert [send(f"/instances/{name}")["enabled"] for name in (old, new)] == [True, False]
        send(f"/instances/{new}/state", b"enable")

        stream = {
            "tableName": "s",
            "tableType": "REALTIME",
            "tableIndexConfig": {"streamConfigs": {"streamType": "http"}},
        }
        send("/tableConfigs", {"schema": {**schema, "schemaName": "s"}, "realtime": stream})
        assert send("/debug/tables/t")[0]["segmentDebugInfos"] == [] and send("/invalidconfigs") == {}
        cluster.manage("stop", next(name for name, node in cluster.nodes.items() if node["instance"] == new))
        [segment] = wait_for("a problem", lambda: send("/debug/tables/t")[0]["segmentDebugInfos"])
        assert segment["serverState"][new]["externalView"] == "UNREACHABLE"
        assert send("/tables/t/status")["ingestionStatus"]["ingestionState"] == "UNHEALTHY"
        stalled = send("/tables/s/badLLCSegmentsPerPartition")["0"]
        assert send("/tables/s/pauselessDebugInfo")["instanceToErrorSegmentsMap"] == {new: stalled}
        verdicts = send(f"/instances/dropInstance/validate?instanceNames={old}&instanceNames={new}")
        assert [[issue["code"] for issue in v["issues"]] for v in verdicts] == [["IS_ALIVE"], ["CONTAINS_RESOURCE"]]
