"""Records surface.json from nodes that have opened the new archives."""

import re
import tempfile
from pathlib import Path

from harness import free_ports

from compat import check

# The help does not list them.
PINOT_COMMANDS = """AddSchema UpdateSchema AddTable ChangeTableState DeleteTable DeleteSchema CreateSegment
    UploadSegment ImportData LaunchDataIngestionJob PostQuery""".split()

# The answers of these routes depend on the host or on jobs that expire, or asking has an effect.
UNSTABLE_ROUTES = (
    r"/(appconfigs|auth/oidc|debug/serverRoutingStats|deleted|jobs|loggers|periodictask|queries|sql|query|table/|tasks)"
)
# These fields come and go, or have ids as their keys.
UNSTABLE_FIELDS = (
    r"\.(problems|unusedSettings|warnings|notes|recordCounts|checks|history|events|jobs|claims?)[.\[]|\.\d{6}"
)
JOB_METRICS = ("gamay_job", "gamay_rebalance")
PATH_VALUES = {"tableName": "hybrid_log", "schemaName": "loaded_log", "databaseName": "quotas_log"}

NODE_PROBES = [
    ["broker", "POST", "/query/sql", {"sql": "SELECT count(*) FROM hybrid_log"}],
    ["broker", "POST", "/query", {"sql": "SELECT count(*) FROM loaded_log JOIN merged_log USING (id)"}],
    ["controller", "GET", "/tables/merged_log/consumingSegmentsInfo"],
    ["controller", "POST", "/applicationQuotas/probe?maxQueriesPerSecond=1"],
    ["controller", "POST", "/databases/probe/quotas?maxQueriesPerSecond=1"],
    "status",
    "table list",
    "table show hybrid_log",
    "stream status merged_log",
    "segment list loaded_log",
    "segment inspect segment.seg",
    "ingest rows.csv --table probe --replace",
    "rebalance loaded_log --dry-run",
    "backup saved --table loaded_log",
    "restore saved --replace --dry-run",
]
CLUSTER_PROBES = [
    *(["controller", "GET", path] for path in ("/users", "/tokens", "/audit", "/auth/info", "/cluster/certificates")),
    ["controller", "PUT", "/connections/probe", {"tables": ["*"], "settings": {"sasl.username": "probe"}}],
    "connection list",
    "oidc show",
    "user list",
    "user update reader_of_pooled_log --max-timeout-ms 1000 --dry-run",
    "oidc delete --dry-run",
    "connection delete probe --dry-run",
]


def commands(node, command="gamay"):
    yield command
    listing = node.cli(*command.split()[1:], "--help").partition("\nCommands:\n")[2].partition("\n\n")[0]
    for name in re.findall(r"^  (?!help )([\w-]+)", listing, re.M):
        yield from commands(node, f"{command} {name}")


def readable_routes(node):
    for listener in check.LISTENERS[:2]:
        for route, operations in node.call(listener, "GET", "/openapi.json")["paths"].items():
            is_known = set(re.findall(r"{(.*?)}", route)) <= PATH_VALUES.keys()
            if "get" in operations and is_known and not re.match(UNSTABLE_ROUTES, route):
                request = [listener, "GET", route.format(**PATH_VALUES)]
                if node.send(*request)[0] == 200:
                    yield request


def response(node, request):
    """A request is a command line, or the arguments of `Node.send`."""
    probe = {"cli": [*request.split(), "--json"]} if isinstance(request, str) else {"http": request}
    found = check.fields(node, probe) if "cli" in probe else set(check.field_paths(node.call(*request)))
    return probe | {"wait": True, "fields": sorted(name for name in found if not re.search(UNSTABLE_FIELDS, name))}


def responses(node, requests):
    return [probe for request in requests if (probe := response(node, request))["fields"]]


def settle(node, cases, source):
    for case in cases:
        if source in case["on"]:
            check.require_answer(node, case)


def record(gamay, release, cases):
    with tempfile.TemporaryDirectory() as work:
        node = check.Node(gamay, Path(work), free_ports(len(check.LISTENERS)))
        names = [*commands(node), *(f"gamay {name}" for name in PINOT_COMMANDS)]
        surface = {"commands": {name: sorted(check.flags(node, name)) for name in names}}
        check.unpack(release / "data.tar.gz", node.folder)
        check.add_probe_inputs(release, node)
        # What any host can offer.
        with node.running("--executor=threads", "--shards=1"):
            settle(node, cases, "data")
            surface["routes"] = {listener: check.routes(node, listener) for listener in check.LISTENERS[:2]}
            surface["responses"] = responses(node, [*readable_routes(node), *NODE_PROBES])
            surface["metrics"] = sorted(name for name in check.metrics(node) if not name.startswith(JOB_METRICS))
        surface["documentedMetrics"] = sorted(check.documented_metrics(node))
        with check.opened_cluster(release, gamay, node.folder) as [controller, *_]:
            settle(controller, cases, "cluster")
            asked = [["controller", "GET", case["get"]] for case in cases if "/migrations/" in case.get("get", "")]
            surface["clusterResponses"] = responses(controller, [*CLUSTER_PROBES, *asked])
    return surface
