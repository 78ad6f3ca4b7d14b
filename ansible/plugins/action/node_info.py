"""Adds to the module's result how far the host's clock is from that of the control node."""

import time
from typing import Any

from ansible.plugins.action import ActionBase  # type: ignore[attr-defined]  # mypy finds this directory instead


class ActionModule(ActionBase):  # type: ignore[misc]
    def run(self, tmp: None = None, task_vars: Any = None) -> dict[str, Any]:
        super().run(tmp, task_vars)
        sent = time.time()
        result: dict[str, Any] = self._execute_module(task_vars=task_vars)
        if "time" in result:
            result["clock_offset"] = [result["time"] - time.time(), result["time"] - sent]
        return result
