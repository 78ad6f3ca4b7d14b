"""The REST client of the modules."""

import contextlib
import http.client
import json
import ssl
import time
from collections.abc import Callable
from typing import Any

from ansible.module_utils.basic import AnsibleModule

CONNECT_SECONDS, RESPONSE_SECONDS, FAILOVER_SECONDS = 5, 120, 30
API_OPTIONS = {
    "controllers": {"type": "list", "elements": "str", "required": True},
    "ca": {"type": "str", "required": True},
    "token": {"type": "str", "required": True, "no_log": True},
}


class ApiError(Exception):
    def __init__(self, message: str, status: int = 0) -> None:
        super().__init__(message)
        self.status = status


class Unavailable(ApiError):
    """Another node or a later attempt may succeed."""


class Api:
    def __init__(self, controllers: list[str], ca: str, token: str) -> None:
        self.controllers, self.token = list(controllers), token
        self.tls = ssl.create_default_context(cadata=ca)

    def send(self, node: str, method: str, path: str, body: object = None) -> Any:
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json"}
        address = node.removeprefix("https://")
        try:
            with contextlib.closing(
                http.client.HTTPSConnection(address, timeout=CONNECT_SECONDS, context=self.tls)
            ) as peer:
                peer.connect()
                peer.sock.settimeout(RESPONSE_SECONDS)
                peer.request(method, path, None if body is None else json.dumps(body), headers)
                response = peer.getresponse()
                content = response.read().decode(errors="replace")
        except (OSError, http.client.HTTPException) as error:
            raise Unavailable(f"{node}: {error}") from error
        if response.status >= 300:
            kind = Unavailable if response.status >= 500 else ApiError
            raise kind(f"{method} {node}{path}: HTTP {response.status}: {content[:2000]}", response.status)
        return json.loads(content) if "json" in response.getheader("Content-Type", "") else content

    def call(self, method: str, path: str, body: object = None) -> Any:
        """Stays with one controller while it responds, so that a module reads its own writes."""
        if not self.controllers:
            raise ApiError("The address of no controller is known yet. Run the playbook verify on all hosts first.")
        deadline = time.monotonic() + FAILOVER_SECONDS
        while True:
            errors = []
            for _ in range(len(self.controllers)):
                try:
                    return self.send(self.controllers[0], method, path, body)
                except Unavailable as error:
                    errors.append(str(error))
                    self.controllers.append(self.controllers.pop(0))
            if time.monotonic() > deadline:
                raise Unavailable(f"no controller is available: {'; '.join(errors)}")
            time.sleep(1)


def wait(failure: str, problems: Callable[[], list[str]], seconds: int, settle_seconds: int = 0) -> None:
    """Polls until there has been no problem for `settle_seconds`."""
    deadline, good_since = time.monotonic() + seconds, None
    while True:
        try:
            found = problems()
        except Unavailable as error:
            found = [str(error)]
        now = time.monotonic()
        good_since = None if found else good_since or now
        if good_since and now - good_since >= settle_seconds:
            return
        if found and now >= deadline:
            raise ApiError(f"{failure} (waited {seconds} s): {'; '.join(found[:20])}")
        time.sleep(1)


def run_module(action: Callable[[AnsibleModule, Api], dict[str, Any]], **options: dict[str, Any]) -> None:
    options["api"] = {"type": "dict", "required": True, "options": API_OPTIONS}
    module = AnsibleModule(options, supports_check_mode=True)
    try:
        module.exit_json(**action(module, Api(**module.params["api"])))
    except ApiError as error:
        module.fail_json(str(error))
