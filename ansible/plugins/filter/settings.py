from collections.abc import Callable

from ansible_collections.gamay.cluster.plugins.plugin_utils.settings import resolve

DOCUMENTATION = """
name: settings
short_description: A host's Gamay settings
description: Merges the C(gamay_) variables of a host with those of its SKU and the defaults.
options:
  _input: {description: An entry of C(hostvars)., type: dict, required: true}
"""


class FilterModule:
    def filters(self) -> dict[str, Callable[..., object]]:
        return {"settings": resolve}
