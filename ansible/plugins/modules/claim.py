from typing import Any

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.gamay.cluster.plugins.module_utils.api import Api, ApiError, run_module, wait

DOCUMENTATION = """
module: claim
short_description: Obtain or end a maintenance claim
description:
  - Succeeds only if all nodes may stop now. After a partial approval it keeps no claim.
  - In check mode it asks the gate without claiming.
author: The Gamay authors
extends_documentation_fragment: gamay.cluster.api
options:
  nodes: {description: Node ids., type: list, elements: str, required: true}
  reason: {description: Shown to operators. Claims with another reason are never ended., type: str, required: true}
  state: {description: Whether the nodes are claimed., type: str, choices: [present, absent], default: present}
  ttl: {description: Seconds until the claim expires., type: int, default: 600}
  timeout: {description: Seconds for which a refused request is repeated., type: int, default: 0}
  allow_downtime: {description: Also stop a sole replica or voter or the last broker., type: bool, default: false}
  existing:
    description: What to do with claims that have the same reason. V(renew) keeps one that covers the nodes.
    type: str
    choices: [respect, replace, renew]
    default: respect
"""

CLAIMS = "/maintenance/claims"


def claimed(claim: dict[str, Any]) -> set[str]:
    return {str(instance["nodeId"]) for instance in claim["instances"]}


def end(api: Api, claim_id: str, nodes: set[str]) -> None:
    try:
        api.call("DELETE", f"{CLAIMS}/{claim_id}?instances={','.join(nodes)}")
    except ApiError as error:
        if error.status != 404:
            raise


def request(module: AnsibleModule, api: Api, ignored: list[str]) -> list[str]:
    body = {
        "instances": module.params["nodes"],
        "reason": module.params["reason"],
        "ttlSeconds": module.params["ttl"],
        "allowDowntime": module.params["allow_downtime"],
        "deploy": True,
    }
    # The dry run avoids draining some nodes again and again while others are denied.
    verdict = api.call("POST", CLAIMS, body | {"dryRun": True})
    if not verdict["denied"] and not module.check_mode:
        verdict = api.call("POST", CLAIMS, body)
        if verdict["denied"] and verdict["claimId"]:
            end(api, verdict["claimId"], set(module.params["nodes"]))
    denials = [denial for denial in verdict["denied"] if denial["code"] not in ignored]
    hosts = {str(node["id"]): node["hostId"] for node in api.call("GET", "/cluster/status")["nodes"]} if denials else {}
    return [f"{hosts.get(each['instance'], each['instance'])}: {each['code']}: {each['reason']}" for each in denials]


def renew(module: AnsibleModule, api: Api, claim_id: str) -> list[str]:
    path = f"{CLAIMS}/{claim_id}"
    claim = api.call("GET", path) if module.check_mode else api.call("PUT", path, {"ttlSeconds": module.params["ttl"]})
    return ["{instance}: {waitingFor}".format(**node) for node in claim["instances"] if node["waitingFor"]]


def main(module: AnsibleModule, api: Api) -> dict[str, Any]:
    nodes, existing, timeout = set(module.params["nodes"]), module.params["existing"], module.params["timeout"]
    claims = api.call("GET", CLAIMS)["claims"]
    own = {claim["claimId"]: claimed(claim) for claim in claims if claim["reason"] == module.params["reason"]}
    if module.params["state"] == "absent":
        ending = [claim_id for claim_id, held in own.items() if held & nodes]
        for claim_id in [] if module.check_mode else ending:
            end(api, claim_id, nodes)
        return {"changed": bool(ending)}
    refused, ignored = "The maintenance gate refused to stop these nodes", []
    if existing == "renew" and (covering := [claim_id for claim_id, held in own.items() if held >= nodes]):
        wait(refused, lambda: renew(module, api, covering[0]), timeout)
        return {"changed": False}
    if existing == "replace" and own and module.check_mode:
        ignored = ["ALREADY_CLAIMED", "OTHER_ZONE"]
    elif existing == "replace":
        for claim_id, held in own.items():
            end(api, claim_id, held)
    elif existing == "respect" and own:
        refused = f"Another run holds a claim; if that run has ended, pass -e gamay_resume=true. {refused}"
    wait(refused, lambda: request(module, api, ignored), timeout)
    return {"changed": True}


if __name__ == "__main__":
    run_module(
        main,
        nodes={"type": "list", "elements": "str", "required": True},
        reason={"type": "str", "required": True},
        state={"type": "str", "choices": ["present", "absent"], "default": "present"},
        ttl={"type": "int", "default": 600},
        timeout={"type": "int", "default": 0},
        allow_downtime={"type": "bool", "default": False},
        existing={"type": "str", "choices": ["respect", "replace", "renew"], "default": "respect"},
    )
