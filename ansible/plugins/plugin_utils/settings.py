"""The inventory's variables, with their defaults and allowed values."""

import difflib
import ipaddress
import os
import re
from collections.abc import Callable, Container, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from ansible.errors import AnsibleUndefinedVariable
from ansible_collections.gamay.cluster.plugins.plugin_utils import endpoints

ROLES = ("controller", "broker", "server", "minion")
PORTS = endpoints.HTTP_PORTS | {"postgres": 5432, "flight": 8815}
UDP_PORTS = {"query": 8098, "control": 8095, "bulk": 8096}
# The playbooks set these.
INTERNAL = {"gamay_api", "gamay_inventory", "gamay_node", "gamay_resolved", "gamay_selected"}


@dataclass(frozen=True)
class Problem:
    key: str
    message: str
    # A value that Ansible has tagged with its file and line.
    source: object = None


Rule = Callable[[str, Any], Iterator[Problem]]


def rule(allowed: str, accepts: Callable[[Any], object]) -> Rule:
    def check(key: str, value: Any) -> Iterator[Problem]:
        if value is None:
            yield Problem(key, f"is not set; set it to {allowed}")
        elif not accepts(value):
            # The value is left out of the message, because it may be a secret.
            yield Problem(key, f"must be {allowed}", value)

    return check


def text(allowed: str, pattern: str) -> Rule:
    return rule(allowed, lambda value: isinstance(value, str) and re.fullmatch(pattern, value, re.ASCII))


def number(low: int, high: int) -> Rule:
    return rule(
        f"an integer from {low} to {high}",
        lambda value: re.fullmatch("[0-9]+", str(value)) and low <= int(value) <= high,
    )


def choice(*names: str) -> Rule:
    return rule(f"one of {', '.join(names)}", lambda value: value in names)


def list_of(item: Rule, low: int, high: int) -> Rule:
    def check(key: str, value: Any) -> Iterator[Problem]:
        if not isinstance(value, list) or not low <= len(value) == len(set(map(str, value))) <= high:
            yield Problem(key, f"must be a list of {low} to {high} distinct items", value)
        else:
            for index, element in enumerate(value):
                yield from item(f"{key}[{index}]", element)

    return check


def mapping(entry: Callable[[str, Any, Any], Iterator[Problem]]) -> Rule:
    def check(key: str, value: Any) -> Iterator[Problem]:
        if not isinstance(value, Mapping):
            yield Problem(key, "must be a mapping", value)
        else:
            for name, element in value.items():
                yield from entry(f"{key}.{name}".lstrip("."), name, element)

    return check


def map_of(keys: Rule, values: Rule) -> Rule:
    return mapping(lambda key, name, value: iter([*keys(key, name), *values(key, value)]))


def record(fields: Mapping[str, Rule]) -> Rule:
    def entry(key: str, name: Any, value: Any) -> Iterator[Problem]:
        if name in fields:
            return fields[name](key, value)
        similar = difflib.get_close_matches(str(name), fields, 1, 0.8)
        hint = f"did you mean {similar[0]}?" if similar else f"the keys are {', '.join(fields)}"
        return iter([Problem(key, f"is unknown; {hint}", name if "." in key else value)])

    return mapping(entry)


def is_ip_address(value: Any) -> bool:
    try:
        ipaddress.ip_address(str(value))
    except ValueError:
        return False
    return True


def is_host_address(value: Any) -> bool:
    try:
        address = ipaddress.ip_interface(str(value)).ip
    except ValueError:
        # A DNS name or an interface. Digits and dots alone are a mistyped address.
        return isinstance(value, str) and bool(re.fullmatch(r"(?!localhost$|[\d.]+$)\w[\w.-]{0,253}", value, re.ASCII))
    return not (address.is_loopback or address.is_unspecified or address.is_multicast)


def is_local_file(value: Any) -> bool:
    return isinstance(value, str) and os.path.isfile(os.path.expanduser(value))


LABEL = text("a string of 1 to 128 letters, digits or -_.:", r"[\w.:-]{1,128}")
ADDRESS = rule(
    "an IP address, DNS name, interface or subnet that other hosts can reach (default: ansible_host)", is_host_address
)
LINE = text("one line of text", r"[^\n\r\0]+")
PATH = r"(/\w[\w.:+-]*)+"
AZURE_HOST = r"[a-z0-9]+\.(dfs|blob)\.core\.(windows\.net|chinacloudapi\.cn|usgovcloudapi\.net)"
BUCKET = rf"s3://[\w.-]+|gs://[a-z0-9_.-]+|(az|abfss?|adl2|wasbs?)://[a-z0-9-]+(@{AZURE_HOST})?"
DEEP_STORE = rf"file://{PATH}/?|({BUCKET})(/[\w./=-]*)?"
BOOLEAN = rule("true or false", lambda value: str(value).lower() in ("true", "false"))
KERNEL_VALUE = rule("a number or words", lambda value: re.fullmatch(r"(?!(True|False|None)$)[\w +-]+", str(value)))
MIB_MAX, WEEK = 1 << 30, 7 * 24 * 3600
OPTIONS = {
    **{f"{name}-port": number(1024, 65535) for name in (*PORTS, *UDP_PORTS, "quic", "grpc")},
    "allowed-host": list_of(text("NAME or NAME:PORT", r"([\w.-]+|\[[0-9a-fA-F:]+\])(:\d{1,5})?"), 0, 64),
    "caller-micros": number(0, 10_000),
    "controller-mode": choice("dual", "pinot-only", "helix-only"),
    "dialect": choice("gamay", "pinot"),
    "disk-reserve-mib": number(0, MIB_MAX),
    "executor": choice("auto", "glommio", "threads"),
    "join-nice": number(0, 19),
    "memory-mib": number(64, MIB_MAX),
    "queries-max": number(1, 1_000_000),
    "query-log": text("an absolute path", PATH),
    "query-memory-mib": number(1, MIB_MAX),
    "query-timeout-ms": number(1, WEEK * 1000),
    "residency": choice("resident", "mapped", "streamed"),
    "shards": number(1, 4096),
    "spill-mib": number(0, MIB_MAX),
    "tags": list_of(LABEL, 0, 64),
    "tls-cert": text("an absolute path", PATH),
    "tls-key": text("an absolute path", PATH),
    "weight": number(1, 100_000),
}
SKU = {"disks": list_of(text("an absolute path", PATH), 0, 64), "profile": LINE, "options": record(OPTIONS)}

# Each variable without its prefix, with its rule and default.
PER_HOST: dict[str, tuple[Rule, Any]] = {
    "address": (ADDRESS, None),
    "zone": (LABEL, None),
    "roles": (list_of(choice(*ROLES), 1, len(ROLES)), ["controller", "broker", "server"]),
    "package": (text("the path of a .deb or .rpm file on the control node", r".+\.(deb|rpm)"), None),
    "sku": (LABEL, ""),
    "skus": (map_of(LABEL, record(SKU)), {}),
    "disks": (SKU["disks"], []),
    "profile": (SKU["profile"], ""),
    "options": (SKU["options"], {}),
    "volume": (
        text("an absolute path outside /home, /root and /tmp", rf"(?!/(home|root|tmp)(/|$)){PATH}"),
        "/srv/gamay",
    ),
    "environment": (map_of(text("the name of an environment variable", r"[A-Za-z_]\w*"), LINE), {}),
}
CLUSTER_WIDE: dict[str, tuple[Rule, Any]] = {
    "deep_store": (text("file:///PATH or an s3://, gs://, az:// or abfss:// prefix", DEEP_STORE), ""),
    "uid": (number(100, 60_000), 842),
    "secrets_dir": (LINE, None),
    "api_host": (LINE, "localhost"),
    "cli": (LINE, "gamay"),
    "batch_size": (number(1, 2000), 1),
    "claim_timeout": (number(0, 86_400), 120),
    "health_timeout": (number(1, 86_400), 900),
    "settle_seconds": (number(0, 3600), 10),
    "job_timeout": (number(1, WEEK), 86_400),
    "allow_downtime": (BOOLEAN, False),
    "resume": (BOOLEAN, False),
    "hosts": (LINE, ""),
    "maintenance": (choice("begin", "end"), ""),
    "maintenance_zone": (LABEL, ""),
    "maintenance_seconds": (number(60, WEEK), 4 * 3600),
    "rotate": (choice("nodes", "prepare-ca", "finish-ca"), "nodes"),
    "bootstrap": (BOOLEAN, False),
    "offline": (BOOLEAN, False),
    "check_ports": (BOOLEAN, True),
    "clock_skew_seconds": (number(1, 1 << 31), 10),
    "backup_ca_key": (BOOLEAN, True),
    "os_upgrade": (BOOLEAN, False),
    "host_tasks": (rule("the path of a file of tasks on the control node", is_local_file), ""),
    "reboot": (BOOLEAN, False),
    "reboot_timeout": (number(1, 86_400), 1800),
    "bundle_dir": (LINE, "gamay-support"),
}
SETTINGS = PER_HOST | CLUSTER_WIDE
RULES = {f"gamay_{name}": check for name, (check, _) in SETTINGS.items()} | {
    "host_tuning_interrupts": BOOLEAN,
    "host_tuning_sysctl": map_of(text("a sysctl name", r"\w+(\.[\w-]+)+"), KERNEL_VALUE),
    "host_tuning_sysfs": map_of(text("an absolute path or pattern", r"(/[\w.:*?\[\]-]+)+"), KERNEL_VALUE),
}


def names(variables: Mapping[str, Any]) -> list[str]:
    return [name for name in variables if name in RULES or (name.startswith("gamay_") and name not in INTERNAL)]


def undefined(variables: Mapping[str, Any]) -> dict[str, str]:
    """The variables whose templates use something that is not defined, with Ansible's message."""
    found = {}
    for name in names(variables):
        try:
            variables[name]
        except AnsibleUndefinedVariable as error:
            found[name] = error.message
    return found


def given(variables: Mapping[str, Any], without: Container[str] = ()) -> dict[str, Any]:
    """The variables that a host sets, and those that it must have."""
    return {
        "gamay_address": variables.get("ansible_host", variables["inventory_hostname"]),
        "gamay_secrets_dir": os.path.expanduser("~/.config/gamay/") + os.path.basename(variables["inventory_dir"]),
        "gamay_zone": None,
        "gamay_package": None,
    } | {name: variables[name] for name in names(variables) if name not in without}


def resolve(variables: Mapping[str, Any], without: Container[str] = ()) -> dict[str, Any]:
    """A valid host's settings without its secrets. Its own variables override those of its SKU."""
    own = {name.removeprefix("gamay_"): value for name, value in given(variables, without).items()}
    sku = own.get("skus", {}).get(own.get("sku"), {})
    host = {name: own.get(name, sku.get(name, default)) for name, (_, default) in SETTINGS.items()}
    del host["environment"], host["skus"]
    # Values from `--extra-vars KEY=VALUE` are strings.
    for name, (_, default) in SETTINGS.items():
        if isinstance(default, int):
            host[name] = str(host[name]).lower() == "true" if isinstance(default, bool) else int(host[name])
    paths = ["package", "secrets_dir", "host_tasks", "bundle_dir"]
    for name in [*paths, "profile"] if host["profile"].endswith(".toml") else paths:
        host[name] = host[name] and os.path.abspath(os.path.expanduser(host[name]))
    resolved = variables.get("gamay_resolved", {})
    host["address"] = resolved.get("address", host["address"])
    host["resolved"] = is_ip_address(host["address"])
    host["roles"] = [role for role in ROLES if role in host["roles"]]
    host["hosts"] = [name.strip() for name in host["hosts"].split(",") if name]
    host["data_dir"] = f"{host['volume']}/data"
    flags = {
        "data-dir": host["data_dir"],
        "listen": host["address"],
        "host-id": variables["inventory_hostname"],
        "zone": host["zone"],
        "roles": host["roles"],
        "sku": host["sku"],
        "deep-store": host["deep_store"] if "controller" in host["roles"] else "",
    }
    options = {f"{name}-port": port for name, port in (PORTS | UDP_PORTS).items()} | dict(sku.get("options", {}))
    host["options"] = options | dict(host["options"]) | {name: value for name, value in flags.items() if value}
    if resolved.get("dns_name"):
        # This puts the name into the certificate.
        allowed = [*host["options"].get("allowed-host", []), resolved["dns_name"]]
        host["options"]["allowed-host"] = list(dict.fromkeys(allowed))
    host |= endpoints.urls(host["options"], host["roles"]) | endpoints.ports(host["options"], host["roles"])
    return host
