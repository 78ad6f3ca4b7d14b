from collections.abc import Callable

from ansible_collections.gamay.cluster.plugins.plugin_utils.endpoints import urls

DOCUMENTATION = """
name: urls
short_description: The URLs of a node
description: Returns its C(url), C(metrics_url) and C(controller_url).
options:
  _input: {description: Flags of C(gamay start) with the address and the ports., type: dict, required: true}
  roles: {description: The roles of the node., type: list, elements: str, required: true}
"""


class FilterModule:
    def filters(self) -> dict[str, Callable[..., object]]:
        return {"urls": urls}
