from typing import Any

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.gamay.cluster.plugins.module_utils.api import Api, ApiError, run_module, wait

DOCUMENTATION = """
module: request
short_description: Call the REST API of any available controller
description:
  - Returns the response as C(json). If the request starts a job, it waits until the job has succeeded.
  - In check mode a POST is sent as a dry run if O(dry_run) is set, and skipped otherwise.
author: The Gamay authors
extends_documentation_fragment: gamay.cluster.api
options:
  path: {description: The path., type: str, required: true}
  method: {description: The method., type: str, choices: [GET, POST], default: GET}
  body: {description: The JSON body., type: dict}
  fields: {description: Return only these fields of the response., type: list, elements: str}
  dry_run: {description: Where the route takes C(dryRun)., type: str, choices: [body, query]}
  timeout: {description: Seconds to wait for a job., type: int, default: 86400}
"""


def job_problems(api: Api, job_id: str) -> list[str]:
    job = api.call("GET", f"/jobs/{job_id}")
    if job["status"] in ("FAILED", "CANCELLED", "HALTED"):
        raise ApiError(f"Job {job_id} is {job['status']}: {job['message']}")
    return [] if job["status"] == "DONE" else [f"{job['status']}: {job['message']}"]


def main(module: AnsibleModule, api: Api) -> dict[str, Any]:
    method, path, body, fields = (module.params[name] for name in ("method", "path", "body", "fields"))
    changes = method == "POST"
    if changes and module.check_mode:
        if module.params["dry_run"] == "body":
            body = (body or {}) | {"dryRun": True}
        elif module.params["dry_run"] == "query":
            path += "&dryRun=true" if "?" in path else "?dryRun=true"
        else:
            return {"changed": True}
    response = api.call(method, path, body)
    if changes:
        for warning in response.get("warnings", []):
            module.warn(warning)
        if not module.check_mode and (job := response.get("jobId")):
            wait(f"Job {job} has not ended, and continues", lambda: job_problems(api, job), module.params["timeout"])
    return {"changed": changes, "json": {name: response[name] for name in fields} if fields else response}


if __name__ == "__main__":
    run_module(
        main,
        path={"type": "str", "required": True},
        method={"type": "str", "choices": ["GET", "POST"], "default": "GET"},
        body={"type": "dict"},
        fields={"type": "list", "elements": "str"},
        dry_run={"type": "str", "choices": ["body", "query"]},
        timeout={"type": "int", "default": 86400},
    )
