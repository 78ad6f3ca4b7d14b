"""Checks the whole inventory on the control node."""

import contextlib
import functools
import hashlib
import re
import subprocess
from collections.abc import Container, Iterator, Mapping
from typing import Any

# Ansible has no public way to ask for a value's file without printing the lines around it, which may hold secrets.
from ansible._internal._datatag._tags import Origin
from ansible.errors import AnsibleUndefinedVariable
from ansible_collections.gamay.cluster.plugins.plugin_utils import endpoints, settings
from ansible_collections.gamay.cluster.plugins.plugin_utils.settings import Problem

from ansible.plugins.action import ActionBase  # type: ignore[attr-defined]  # mypy finds this directory instead

Host = Mapping[str, Any]
# Needed before any host is contacted.
WITHOUT_FACTS = {f"gamay_{name}" for name in ("roles", *settings.CLUSTER_WIDE)}


@functools.cache
def package_digest(path: str) -> str | None:
    magic = b"\xed\xab\xee\xdb" if path.endswith(".rpm") else b"!<arch>\n"
    try:
        with open(path, "rb") as file:
            return hashlib.file_digest(file, "sha256").hexdigest() if file.peek().startswith(magic) else None
    except OSError:
        return None


@functools.cache
def profile_error(cli: str, profile: str) -> str | None:
    try:
        done = subprocess.run([cli, "profile", "show", "--", profile], capture_output=True, text=True, timeout=120)
    except OSError as error:
        return f"cannot be checked ({error}); install gamay on the control node, or set gamay_cli to its path"
    return f"is invalid: {done.stderr.strip()}" if done.returncode else None


def check_variables(variables: Host, undefined: Mapping[str, str], required: list[str]) -> Iterator[Problem]:
    for key, message in undefined.items():
        may_be_fact = re.search("'ansible_|has no attribute", message)
        if not may_be_fact or variables.get("resolve_facts", {}).get("ansible_facts"):
            yield Problem(key, f"cannot be evaluated: {message}")
        elif key in WITHOUT_FACTS:
            yield Problem(key, f"cannot be evaluated, and must not use facts: {message}")
    given = {key: value for key, value in settings.given(variables, undefined).items() if key not in undefined}
    yield from settings.LABEL("inventory_hostname", variables["inventory_hostname"])
    yield from settings.record(settings.RULES)("", given)
    for key in required:
        if key not in given:
            yield Problem(key, f"is required by this playbook; pass -e {key}=VALUE")


def check_host(host: Host, variables: Host, deferred: Container[str]) -> Iterator[Problem]:
    skus = {} if "gamay_skus" in deferred else variables.get("gamay_skus", {})
    if host["sku"] and host["sku"] not in skus and "gamay_skus" not in deferred:
        yield Problem("gamay_sku", f"must be a key of gamay_skus: {', '.join(skus) or 'it has none'}")
    if host["package"] and not package_digest(host["package"]):
        kind = "an RPM" if host["package"].endswith(".rpm") else "a Debian"
        yield Problem("gamay_package", f"must be {kind} package, but {host['package']} is missing or is none")
    if host["profile"] and (error := profile_error(host["cli"], host["profile"])):
        if "gamay_profile" in variables:
            yield Problem("gamay_profile", error)
        else:
            yield Problem(f"gamay_skus.{host['sku']}.profile", error, skus[host["sku"]]["profile"])
    for names in ([*settings.PORTS, "grpc"], [*settings.UDP_PORTS, "quic"]):
        if len({int(host["options"].get(f"{name}-port", 0)) for name in names}) < len(names):
            yield Problem("gamay_options", f"must have different ports for {', '.join(names)}")


def check_cluster(hosts: Mapping[str, Host]) -> Iterator[tuple[str, Problem]]:
    first, shared = next(iter(hosts.items()))
    owners: dict[str, str] = {}
    for name, host in hosts.items():
        if host["resolved"] and (owner := owners.setdefault(host["address"], name)) != name:
            yield name, Problem("gamay_address", f"must differ from that of {owner}", host["address"])
        for key in settings.CLUSTER_WIDE:
            if host[key] != shared[key]:
                yield name, Problem(f"gamay_{key}", f"must be the same on all hosts, but differs on {first}")
    for role in ("controller", "broker", "server"):
        if not any(role in host["roles"] for host in hosts.values()):
            yield first, Problem("gamay_roles", f"must include {role} on at least one host")
    if unknown := set(shared["hosts"]) - set(hosts):
        yield first, Problem("gamay_hosts", f"must name hosts of the group gamay, not {', '.join(sorted(unknown))}")
    zones = sorted({host["zone"] for host in hosts.values() if host["zone"]})
    if all(host["zone"] for host in hosts.values()) and shared["maintenance_zone"] not in ("", *zones):
        yield first, Problem("gamay_maintenance_zone", f"must be one of {', '.join(zones)}")


def refusal(problems: list[tuple[str, Problem]], hostvars: Mapping[str, Host]) -> dict[str, Any]:
    lines: dict[str, list[str]] = {}
    for name, problem in problems:
        variables = hostvars[name]
        origin = Origin.get_tag(problem.source)
        with contextlib.suppress(AnsibleUndefinedVariable):
            origin = origin or Origin.get_tag(variables.get(problem.key.split(".")[0]))
        lines.setdefault(f"{origin or variables['inventory_file']}: {problem.key} {problem.message}", []).append(name)
    listed = [f"{line} (on {', '.join(names[:3])}{', ...' * (len(names) > 3)})" for line, names in lines.items()]
    return {"failed": True, "msg": "\n".join(["The inventory is invalid; nothing was changed.", *listed])}


def known_endpoints(hosts: Mapping[str, Host], secrets_dir: str) -> dict[str, Any]:
    cached = {} if all(host["resolved"] for host in hosts.values()) else endpoints.load(secrets_dir)
    return {
        name: endpoints.describe(name, host) if host["resolved"] else cached[name]
        for name, host in hosts.items()
        if host["resolved"] or name in cached
    }


class ActionModule(ActionBase):  # type: ignore[misc]
    _requires_connection = False

    def run(self, tmp: None = None, task_vars: Any = None) -> dict[str, Any]:
        super().run(tmp, task_vars)
        _, arguments = self.validate_argument_spec({"required": {"type": "list", "elements": "str", "default": []}})
        hostvars = {name: task_vars["hostvars"][name] for name in task_vars["groups"].get("gamay", [])}
        if not hostvars:
            return {"failed": True, "msg": "The inventory has no hosts in the group gamay."}
        hosts, problems, need_facts = {}, [], []
        for name, variables in hostvars.items():
            undefined = settings.undefined(variables)
            found = list(check_variables(variables, undefined, arguments["required"]))
            if not found:
                hosts[name] = settings.resolve(variables, without=undefined)
                found += check_host(hosts[name], variables, deferred=undefined)
                if undefined:
                    hosts[name]["resolved"] = False
                    need_facts.append(name)
            problems += [(name, problem) for problem in found]
        if problems := problems or list(check_cluster(hosts)):
            return refusal(problems, hostvars)
        shared = next(iter(hosts.values()))
        known = known_endpoints(hosts, shared["secrets_dir"])
        if not self._task.check_mode and any("gamay_resolved" in variables for variables in hostvars.values()):
            endpoints.save(shared["secrets_dir"], known)
        return {key: shared[key] for key in settings.CLUSTER_WIDE} | {
            "controllers": {name: host["controller_url"] for name, host in known.items() if host["controller_url"]},
            "packages": {path: package_digest(path) for host in hosts.values() if (path := host["package"])},
            "endpoints": known,
            "need_facts": need_facts,
            "unresolved": [name for name, host in hosts.items() if not host["resolved"]],
        }
