from collections.abc import Callable, Iterable, Mapping
from typing import Any

DOCUMENTATION = """
name: batches
short_description: The order of a rolling change
description: Splits the selected hosts into lists of names, each within one zone.
options:
  _input: {description: Entries of C(hostvars)., type: list, elements: dict, required: true}
  size: {description: The largest batch., type: int, required: true}
"""


def batches(hosts: Iterable[Mapping[str, Any]], size: int) -> list[list[str]]:
    groups: dict[tuple[bool, bool, str], list[str]] = {}
    ordered = sorted(hosts, key=lambda host: not host["gamay_node"].get("interrupted"))
    interrupted = {host["gamay"]["zone"] for host in ordered if host["gamay_node"].get("interrupted")}
    for host in ordered:
        if host["gamay_selected"]:
            # Stopped nodes go first, because the gate may let no other stop until they are back. Then comes the zone of
            # an interrupted change, whose nodes may run without serving.
            zone = host["gamay"]["zone"]
            key = (host["gamay_node"]["running"], zone not in interrupted, zone)
            groups.setdefault(key, []).append(host["inventory_hostname"])
    return [names[start : start + size] for _, names in sorted(groups.items()) for start in range(0, len(names), size)]


class FilterModule:
    def filters(self) -> dict[str, Callable[..., object]]:
        return {"batches": batches}
