import re
from typing import Any

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.gamay.cluster.plugins.module_utils.api import Api, ApiError, run_module, wait

DOCUMENTATION = """
module: migration_step
short_description: Wait until a step of an in-place migration may stop its host
description: Fails if the step is for another host, or has ended. Returns its C(action), V(migrate) or V(rollback).
author: The Gamay authors
extends_documentation_fragment: gamay.cluster.api
options:
  task: {description: The value of C(GAMAY_TASK)., type: str, required: true}
  host: {description: The host id., type: str, required: true}
  timeout: {description: Seconds to wait., type: int, default: 0}
"""


def main(module: AnsibleModule, api: Api) -> dict[str, Any]:
    if not (task := re.fullmatch(r"(?P<job>[\w.-]+)/(?P<token>\d+-(?P<node>\d+)-\d+)", module.params["task"])):
        raise ApiError("GAMAY_TASK is not a step of a migration. Run this playbook with gamay migrate start --exec.")
    path = f"/migrations/{task['job']}"
    migration = api.call("GET", path)
    if migration["options"]["mode"] != "in-place":
        raise ApiError("This playbook migrates in place. To replace hosts, use add_hosts and decommission.")
    step: dict[str, Any] = next((host for host in migration["hosts"] if str(host["nodeId"]) == task["node"]), {})
    if step and "hostId" not in step:
        raise ApiError("The controllers are too old for this playbook. Run rolling_upgrade first.")
    if step.get("hostId") != module.params["host"]:
        raise ApiError(f"The step is not for {module.params['host']}. Pass --limit {{hostId}} to the playbook.")

    def problems() -> list[str]:
        may_stop = api.call("POST", f"{path}/tasks/{task['token']}/heartbeat", {})["mayStop"]
        return [] if may_stop else ["gamay migrate status says why"]

    wait("The host must not stop now", problems, module.params["timeout"])
    return {"changed": False, "action": "rollback" if step["rollback"] else "migrate"}


if __name__ == "__main__":
    run_module(
        main,
        task={"type": "str", "required": True},
        host={"type": "str", "required": True},
        timeout={"type": "int", "default": 0},
    )
