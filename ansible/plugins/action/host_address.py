"""Looks a name up on the control node if the host's own resolver does not give one of its addresses."""

from typing import Any

from ansible_collections.gamay.cluster.plugins.module_utils.network import look_up

from ansible.plugins.action import ActionBase  # type: ignore[attr-defined]  # mypy finds this directory instead


class ActionModule(ActionBase):  # type: ignore[misc]
    def run(self, tmp: None = None, task_vars: Any = None) -> dict[str, Any]:
        super().run(tmp, task_vars)
        result: dict[str, Any] = self._execute_module(task_vars=task_vars)
        # Debian maps a host's own name to 127.0.1.1.
        if result.get("unresolved") and (found := look_up(self._task.args["selector"])):
            result = self._execute_module(module_args=self._task.args | {"resolved": found}, task_vars=task_vars)
        return result
