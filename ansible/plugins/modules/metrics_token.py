import secrets
from typing import Any

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.gamay.cluster.plugins.module_utils.api import Api, ApiError, run_module

DOCUMENTATION = """
module: metrics_token
short_description: Provide a token that may read the metrics
description: Unless O(current) works, returns a new C(token) of a read-only user. Set C(no_log) on the task.
author: The Gamay authors
extends_documentation_fragment: gamay.cluster.api
options:
  user: {description: The user. It is created if it is missing., type: str, required: true}
  current: {description: The token in use., type: str, default: ""}
"""


def main(module: AnsibleModule, api: Api) -> dict[str, Any]:
    user, current = module.params["user"], module.params["current"]
    try:
        if current:
            Api(**module.params["api"] | {"token": current}).call("GET", "/metrics")
            return {"changed": False}
    except ApiError as error:
        if error.status != 401:
            raise
    if module.check_mode:
        return {"changed": True}
    if f"{user}_ALL" not in api.call("GET", "/users")["users"]:
        account = {"username": user, "password": secrets.token_hex(), "role": "USER", "permissions": ["READ"]}
        api.call("POST", "/users", account)
    created = api.call("POST", "/tokens", {"username": user, "description": "metrics"})
    return {"changed": True, "token": created["token"]}


if __name__ == "__main__":
    run_module(main, user={"type": "str", "required": True}, current={"type": "str", "default": "", "no_log": True})
