"""Where the nodes listen."""

import json
import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from ansible_collections.gamay.cluster.plugins.module_utils import files

HTTP_PORTS = {"controller": 9000, "broker": 8099, "server": 8097}
CACHE_FILE = "endpoints.json"


def urls(flags: Mapping[str, Any], roles: Sequence[str]) -> dict[str, str | None]:
    flags = {"listen": "127.0.0.1", **{f"{name}-port": port for name, port in HTTP_PORTS.items()}, **flags}
    address = f"[{flags['listen']}]" if ":" in flags["listen"] else flags["listen"]
    by_role = {role: f"https://{address}:{flags[f'{role}-port']}" for role in HTTP_PORTS}
    return {
        "metrics_url": by_role.get(roles[0], by_role["server"]),
        "url": next((by_role[role] for role in ("broker", "controller") if role in roles), by_role["server"]),
        "controller_url": by_role["controller"] if "controller" in roles else None,
    }


def ports(flags: Mapping[str, Any], roles: Sequence[str]) -> dict[str, list[str]]:
    """All `ports` that a node opens, and the `peer_ports` among them that other hosts must reach."""

    def named(protocol: str, *names: str) -> list[str]:
        return [f"{protocol}/{int(flags[f'{name}-port'])}" for name in names if f"{name}-port" in flags]

    http = [role for role in ("controller", "broker") if role in roles] or ["server"]
    for_peers = named("tcp", *http) + named("udp", "query", "control", "bulk")
    for_clients = named("tcp", "postgres", "flight") + named("udp", "quic") if "broker" in roles else []
    for_clients += named("tcp", "grpc") if "server" in roles else []
    return {"peer_ports": for_peers, "ports": for_peers + for_clients}


def describe(name: str, host: Mapping[str, Any]) -> dict[str, Any]:
    keys = ("address", "zone", "roles", "data_dir", "peer_ports", "controller_url", "metrics_url")
    return {"name": name} | {key: host[key] for key in keys}


def load(directory: str) -> dict[str, Any]:
    """What earlier runs found on the hosts. It stands in for the hosts that a run does not contact."""
    return dict(json.loads(files.read(Path(directory, CACHE_FILE)) or "{}"))


def save(directory: str, endpoints: Mapping[str, Any]) -> None:
    if endpoints != load(directory):
        os.makedirs(directory, 0o700, exist_ok=True)
        files.write(Path(directory, CACHE_FILE), json.dumps(endpoints, indent=2), mode=0o600)
