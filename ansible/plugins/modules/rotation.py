from typing import Any

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.gamay.cluster.plugins.module_utils.api import Api, ApiError, run_module, wait

DOCUMENTATION = """
module: rotation
short_description: Rotate the certificates of the nodes, or their CA
description: Waits until every node has followed, and returns the C(ca_bundle) that clients must trust.
author: The Gamay authors
extends_documentation_fragment: gamay.cluster.api
options:
  step:
    description: V(prepare-ca) adds a new CA. V(finish-ca) switches to it and retires the old one.
    type: str
    choices: [nodes, prepare-ca, finish-ca]
    required: true
  timeout: {description: Seconds to wait for the nodes., type: int, default: 120}
"""

PATH = "/cluster/certificates"
STEPS = {"nodes": ["nodes"], "prepare-ca": ["prepare"], "finish-ca": ["activate", "retire"]}


def lagging(api: Api) -> list[str]:
    status = api.call("GET", PATH)
    behind = [
        f"{node['instance']}: {node.get('error') or 'updating'}" for node in status["nodes"] if not node["current"]
    ]
    return [] if status["converged"] else behind or ["the controllers are copying the CA's key"]


def main(module: AnsibleModule, api: Api) -> dict[str, Any]:
    status, steps, changed = api.call("GET", PATH), STEPS[module.params["step"]], False
    if module.params["step"] == "finish-ca":
        if not set(status["caBundle"].split()) <= set(module.params["api"]["ca"].split()):
            raise ApiError("The saved ca.pem lacks the new CA. Run the playbook with gamay_rotate=prepare-ca first.")
        if status["phase"] == "stable":
            module.warn("No new CA is prepared, so there is nothing to finish.")
            steps = []
    for step in steps[:1] if module.check_mode else steps:
        changed |= api.call("POST", f"{PATH}/rotate?step={step}&dryRun={str(module.check_mode).lower()}")["changed"]
        if not module.check_mode:
            wait(f"Not all nodes have followed the step {step}", lambda: lagging(api), module.params["timeout"])
    return {"changed": changed, "ca_bundle": api.call("GET", PATH)["caBundle"]}


if __name__ == "__main__":
    run_module(
        main, step={"type": "str", "choices": list(STEPS), "required": True}, timeout={"type": "int", "default": 120}
    )
