from collections.abc import Iterator
from typing import Any

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.gamay.cluster.plugins.module_utils.api import Api, run_module, wait

DOCUMENTATION = """
module: health
short_description: Wait until nodes serve
description: Each node must be ready and up, with all its replicas online and caught up. The cluster needs a leader.
author: The Gamay authors
extends_documentation_fragment: gamay.cluster.api
options:
  nodes: {description: The URL of each node by its id., type: dict, required: true}
  timeout: {description: Seconds to wait., type: int, default: 0}
  settle: {description: Seconds for which the nodes must stay healthy., type: int, default: 0}
  whole_cluster:
    description: Also require that every node is up, no replica is missing and the given brokers answer on each table.
    type: bool
    default: false
"""

QUERIED_TABLES_MAX = 100


def node_problems(api: Api, status: dict[str, Any], nodes: dict[str, str]) -> Iterator[str]:
    members = {str(node["id"]): node for node in status["nodes"]}
    raft = [node["raft"] for node in members.values() if node["raft"]]
    if not status["leader"]:
        yield "the controllers have no leader"
    if len(raft) >= 3 > len(raft) - raft.count("observer"):
        yield "fewer than three controllers vote"
    for node_id, url in nodes.items():
        api.send(url, "GET", "/health/readiness")
        if not (node := members.get(node_id)):
            yield f"the node at {url} is not a member"
        elif node["state"] != "up" or node["onlineReplicas"] < node["assignedReplicas"]:
            yield "{hostId} is {state} with {onlineReplicas} of {assignedReplicas} replicas online".format(**node)
    for claim in api.call("GET", "/maintenance/claims")["claims"]:
        for node in claim["instances"]:
            if str(node["nodeId"]) in nodes and not node["healthy"]:
                yield f"{node['hostId']} has not caught up"


def cluster_problems(api: Api, status: dict[str, Any], nodes: dict[str, str]) -> Iterator[str]:
    if status["catalogError"]:
        yield status["catalogError"]
    yield from (f"{table} is missing replicas" for table in status["underReplicatedTables"])
    for node in status["nodes"]:
        if node["state"] != "up":
            yield "{hostId} (node {id}) is {state}".format(**node)
        elif "broker" in node["roles"] and (url := nodes.get(str(node["id"]))):
            for table in status["tables"][:QUERIED_TABLES_MAX]:
                name = ".".join('"' + part.replace('"', '""') + '"' for part in table["table"].split("."))
                response = api.send(url, "POST", "/query/sql", {"sql": f"SELECT count(*) FROM {name}"})
                yield from (f"{url} fails on {name}: {error['message']}" for error in response["exceptions"])


def main(module: AnsibleModule, api: Api) -> dict[str, Any]:
    checks = [node_problems, cluster_problems] if module.params["whole_cluster"] else [node_problems]
    status: dict[str, Any] = {}

    def problems() -> list[str]:
        status.update(api.call("GET", "/cluster/status"))
        return [problem for check in checks for problem in check(api, status, module.params["nodes"])]

    failure = "Not healthy; see journalctl -u gamay on the host"
    wait(failure, problems, module.params["timeout"], module.params["settle"])
    for zone, loss in status["zones"].items() if module.params["whole_cluster"] else []:
        if loss["unavailableSegments"] or not loss["keepsQuorum"] or not loss["remainingBrokers"]:
            module.warn(f"Losing zone {zone} would cause an outage; see gamay cluster status")
    return {"changed": False}


if __name__ == "__main__":
    run_module(
        main,
        nodes={"type": "dict", "required": True},
        timeout={"type": "int", "default": 0},
        settle={"type": "int", "default": 0},
        whole_cluster={"type": "bool", "default": False},
    )
