from collections.abc import Callable, Mapping, Sequence
from typing import Any

DOCUMENTATION = """
name: probe_peers
short_description: The hosts with which a host tests its ports
description:
  - Takes the next hosts of each zone and set of roles, since firewall rules usually differ by those.
  - Different hosts get different peers, so a large fleet is covered without testing every pair.
options:
  _input: {description: Entries of C(gamay_inventory.endpoints)., type: list, elements: dict, required: true}
  name: {description: The host., type: str, required: true}
  count: {description: The most peers of each kind., type: int, required: true}
"""

Host = Mapping[str, Any]


def probe_peers(hosts: Sequence[Host], name: str, count: int) -> list[Host]:
    kinds: dict[tuple[str, ...], list[Host]] = {}
    position = 0
    for host in hosts:
        kind = kinds.setdefault((host["zone"], *host["roles"]), [])
        if host["name"] == name:
            position = len(kind)
        else:
            kind.append(host)
    return [kind[(position + step) % len(kind)] for kind in kinds.values() for step in range(min(count, len(kind)))]


class FilterModule:
    def filters(self) -> dict[str, Callable[..., object]]:
        return {"probe_peers": probe_peers}
