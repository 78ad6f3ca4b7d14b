"""Checks the whole inventory on the control node."""

import functools
import hashlib
import subprocess
from collections.abc import Iterator, Mapping
from typing import Any

# Ansible has no public way to ask for a value's file without printing the lines around it, which may hold secrets.
from ansible._internal._datatag._tags import Origin
from ansible_collections.gamay.cluster.plugins.plugin_utils import settings
from ansible_collections.gamay.cluster.plugins.plugin_utils.settings import Problem

from ansible.plugins.action import ActionBase  # type: ignore[attr-defined]  # mypy finds this directory instead

Host = Mapping[str, Any]


@functools.cache
def package_digest(path: str) -> str | None:
    try:
        with open(path, "rb") as file:
            return hashlib.file_digest(file, "sha256").hexdigest() if file.peek().startswith(b"!<arch>\n") else None
    except OSError:
        return None


@functools.cache
def profile_error(cli: str, profile: str) -> str | None:
    try:
        done = subprocess.run([cli, "profile", "show", "--", profile], capture_output=True, text=True, timeout=120)
    except OSError as error:
        return f"cannot be checked ({error}); install gamay on the control node, or set gamay_cli to its path"
    return f"is invalid: {done.stderr.strip()}" if done.returncode else None


def check_host(host: Host, variables: Host) -> Iterator[Problem]:
    skus = variables.get("gamay_skus", {})
    if host["sku"] and host["sku"] not in skus:
        yield Problem("gamay_sku", f"must be a key of gamay_skus: {', '.join(skus) or 'it has none'}")
    if not package_digest(host["package"]):
        yield Problem("gamay_package", f"must be a Debian package, but {host['package']} is missing or is none")
    if host["profile"] and (error := profile_error(host["cli"], host["profile"])):
        if "gamay_profile" in variables:
            yield Problem("gamay_profile", error)
        else:
            yield Problem(f"gamay_skus.{host['sku']}.profile", error, skus[host["sku"]]["profile"])
    for names in (settings.PORTS, [*settings.UDP_PORTS, "quic"]):
        if len({int(host["options"].get(f"{name}-port", 0)) for name in names}) < len(names):
            yield Problem("gamay_options", f"must have different ports for {', '.join(names)}")


def check_cluster(hosts: Mapping[str, Host]) -> Iterator[tuple[str, Problem]]:
    first, shared = next(iter(hosts.items()))
    owners: dict[str, str] = {}
    for name, host in hosts.items():
        if (owner := owners.setdefault(host["address"], name)) != name:
            yield name, Problem("gamay_address", f"must differ from that of {owner}", host["address"])
        for key in settings.CLUSTER_WIDE:
            if host[key] != shared[key]:
                yield name, Problem(f"gamay_{key}", f"must be the same on all hosts, but differs on {first}")
    for role in ("controller", "broker", "server"):
        if not any(role in host["roles"] for host in hosts.values()):
            yield first, Problem("gamay_roles", f"must include {role} on at least one host")
    if unknown := set(shared["hosts"]) - set(hosts):
        yield first, Problem("gamay_hosts", f"must name hosts of the group gamay, not {', '.join(sorted(unknown))}")
    zones = sorted({host["zone"] for host in hosts.values()})
    if shared["maintenance_zone"] not in ("", *zones):
        yield first, Problem("gamay_maintenance_zone", f"must be one of {', '.join(zones)}")


def refusal(problems: list[tuple[str, Problem]], hostvars: Mapping[str, Host]) -> dict[str, Any]:
    lines: dict[str, list[str]] = {}
    for name, problem in problems:
        variables = hostvars[name]
        origin = Origin.get_tag(problem.source) or Origin.get_tag(variables.get(problem.key.split(".")[0]))
        lines.setdefault(f"{origin or variables['inventory_file']}: {problem.key} {problem.message}", []).append(name)
    listed = [f"{line} (on {', '.join(names[:3])}{', ...' * (len(names) > 3)})" for line, names in lines.items()]
    return {"failed": True, "msg": "\n".join(["The inventory is invalid; nothing was changed.", *listed])}


class ActionModule(ActionBase):  # type: ignore[misc]
    _requires_connection = False

    def run(self, tmp: None = None, task_vars: Any = None) -> dict[str, Any]:
        super().run(tmp, task_vars)
        _, arguments = self.validate_argument_spec({"required": {"type": "list", "elements": "str", "default": []}})
        hostvars = {name: task_vars["hostvars"][name] for name in task_vars["groups"].get("gamay", [])}
        if not hostvars:
            return {"failed": True, "msg": "The inventory has no hosts in the group gamay."}
        hosts, problems = {}, []
        for name, variables in hostvars.items():
            given = settings.given(variables)
            found = [*settings.LABEL("inventory_hostname", name), *settings.record(settings.RULES)("", given)]
            missing = [key for key in arguments["required"] if key not in given]
            found += [Problem(key, f"is required by this playbook; pass -e {key}=VALUE") for key in missing]
            if not found:
                hosts[name] = settings.resolve(variables)
                found += check_host(hosts[name], variables)
            problems += [(name, problem) for problem in found]
        if problems := problems or list(check_cluster(hosts)):
            return refusal(problems, hostvars)
        shared = next(iter(hosts.values()))
        return {key: shared[key] for key in settings.CLUSTER_WIDE} | {
            "controllers": {name: host["controller_url"] for name, host in hosts.items() if host["controller_url"]},
            "packages": {host["package"]: package_digest(host["package"]) for host in hosts.values()},
        }
