"""The files that configure a node."""

from __future__ import annotations

import contextlib
import json
from pathlib import Path
from typing import Any

from ansible_collections.gamay.cluster.plugins.module_utils import files

BINARY = Path("/usr/bin/gamay")
FLAGS = Path("/etc/gamay/node.toml")
PROFILE = Path("/etc/gamay/profile.toml")
ENVIRONMENT = Path("/etc/gamay/environment")
UNIT = Path("/etc/systemd/system/gamay.service.d/ansible.conf")
# In the data directory.
SAVED_FLAGS = "saved-flags.toml"
# Exists from the first write of a change until the node serves again.
SNAPSHOT = Path("/var/lib/gamay-snapshot.json")


def format_flags(flags: dict[str, Any]) -> str:
    # Any other order would count as a change on existing hosts, and restart them.
    names = sorted(flags, key=lambda name: (name == "profile", name))
    lines = [f"{name} = {json.dumps(flags[name])}\n" for name in names]
    return "".join([files.HEADER, *lines])


def format_environment(environment: dict[str, str]) -> str:
    escaped = {name: value.replace("\\", "\\\\").replace('"', '\\"') for name, value in environment.items()}
    lines = [f'{name}="{escaped[name]}"\n' for name in sorted(escaped, key=str.lower)]
    return "".join([files.HEADER, *lines])


def endpoints(content: str | None, *others: str) -> dict[str, Any]:
    """The address and the ports in a file of flags, and the flags `others`. Python before 3.11 has no TOML parser."""
    found = {}
    for line in (content or "").splitlines():
        name, _, value = line.partition(" = ")
        if name in ("listen", *others) or name.endswith("-port"):
            with contextlib.suppress(ValueError):
                found[name] = json.loads(value)
    return found
