from __future__ import annotations

import glob
import inspect
import ipaddress
import re
import sys
from pathlib import Path

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.gamay.cluster.plugins.module_utils import files, interrupts, network

DOCUMENTATION = """
module: kernel_settings
short_description: Set sysctl and sysfs values, now and at each boot
description:
  - If the kernel refuses a value, the others get their previous values back.
  - Settings that the kernel or the hardware does not have are returned in C(absent).
  - Also returns the C(files) and C(kernel_paths) that it manages, and in check mode whether a change is C(pending).
author: The Gamay authors
options:
  sysctl: {description: Values by sysctl name., type: dict, default: {}}
  sysfs: {description: Values by path or glob pattern., type: dict, default: {}}
  interrupts:
    description: An interface, or its address. Its interrupts are spread over the nearest cores, now and at each start.
    type: str
    default: ""
"""

SYSCTL_FILE = Path("/etc/sysctl.d/90-gamay.conf")
SYSFS_FILE = Path("/etc/tmpfiles.d/gamay.conf")
INTERRUPTS_SCRIPT = Path("/usr/local/lib/gamay-interrupts.py")
INTERRUPTS_UNIT = Path("/etc/systemd/system/gamay.service.d/interrupts.conf")


def refuse(module: AnsibleModule, path: str, value: str, reason: object) -> None:
    hint = "Correct or remove it in host_tuning_sysctl or host_tuning_sysfs."
    module.fail_json(f"Cannot set {path} to {value}: {reason}. {hint}")


def check_value(module: AnsibleModule, path: str, value: str) -> None:
    """Refuses what is known to be wrong without writing it."""
    content = Path(path).read_text().strip()
    choices = re.sub(r"[\[\]]", "", content).split()
    if not Path(path).stat().st_mode & 0o200:
        refuse(module, path, value, "it is read-only")
    # An I/O scheduler is not listed until the write has loaded its module.
    if "[" in content and value not in choices and Path(path).name != "scheduler":
        refuse(module, path, value, f"the choices are {', '.join(choices)}")
    if path.startswith("/proc/sys/") and content.isdigit() and value[:1].isalpha():
        refuse(module, path, value, "it takes a number")


def set_all_or_none(module: AnsibleModule, values: dict[str, str]) -> None:
    previous: dict[str, str] = {}
    for path, value in values.items():
        old = files.kernel_value(path)
        try:
            files.set_kernel_value(path, value)
        except OSError as error:
            for written in reversed(previous):
                files.set_kernel_value(written, previous[written])
            refuse(module, path, value, error.strerror)
        previous[path] = old


def interface_to_spread(module: AnsibleModule) -> str | None:
    name: str = module.params["interrupts"]
    if not name:
        return None
    if Path("/run/systemd/system").exists() and module.run_command("systemctl is-active irqbalance")[0] == 0:
        module.warn("The interrupts are left to irqbalance. Disable it, or unset host_tuning_interrupts.")
        return None
    try:
        interface: str = network.local_addresses(module).get(str(ipaddress.ip_address(name)), "")
    except ValueError:
        interface = name
    if not re.fullmatch(r"\w[\w.-]*", interface) or not Path("/sys/class/net", interface).exists():
        module.fail_json(f"Cannot spread the interrupts: {name} is not an interface of this host, or its address.")
    return interface


def boot_files(module: AnsibleModule, interface: str | None) -> dict[Path, str | None]:
    sysctl = sorted(f"{name} = {value}\n" for name, value in module.params["sysctl"].items())
    sysfs = sorted(f"w {pattern} - - - - {value}\n" for pattern, value in module.params["sysfs"].items())
    # `+` runs it outside the unit's sandbox, and `-` starts the node even if it fails.
    python = "/usr/bin/python3" if Path("/usr/bin/python3").exists() else sys.executable
    unit = f"[Service]\nExecStartPre=-+{python} -I {INTERRUPTS_SCRIPT} {interface}\n"
    return {
        SYSCTL_FILE: files.HEADER + "".join(sysctl),
        SYSFS_FILE: files.HEADER + "".join(sysfs),
        INTERRUPTS_SCRIPT: files.HEADER + inspect.getsource(interrupts) if interface else None,
        INTERRUPTS_UNIT: files.HEADER + unit if interface else None,
    }


def main() -> None:
    options = {
        "sysctl": {"type": "dict", "default": {}},
        "sysfs": {"type": "dict", "default": {}},
        "interrupts": {"type": "str", "default": ""},
    }
    module = AnsibleModule(options, supports_check_mode=True)
    patterns = {"/proc/sys/" + name.replace(".", "/"): value for name, value in module.params["sysctl"].items()}
    patterns |= module.params["sysfs"]
    wanted = {path: " ".join(str(value).split()) for pattern, value in patterns.items() for path in glob.glob(pattern)}
    values = {path: value for path, value in wanted.items() if files.kernel_value(path) != value}
    for path, value in values.items():
        check_value(module, path, value)

    interface = interface_to_spread(module)
    affinities = interrupts.affinities(interface) if interface else {}
    if interface and not affinities:
        module.warn(f"{interface} has no MSI interrupts to spread.")
    managed = boot_files(module, interface)
    contents = {file: content for file, content in managed.items() if files.read(file) != content}
    before = {path: files.kernel_value(path) for path in values} | {str(file): files.read(file) for file in contents}
    after = values | {str(file): content for file, content in contents.items()}

    if not module.check_mode:
        set_all_or_none(module, values)
        # Written last, so that a value that the kernel refuses is not kept for the next boot.
        for file, content in contents.items():
            files.write(file, content)
        # An affinity does not count as a change, or one that the kernel manages would restart the node in every run.
        for refusal in interrupts.spread(affinities):
            module.warn(refusal)
    module.exit_json(
        changed=bool(after),
        pending=bool(after) and module.check_mode,
        diff={"before": before, "after": after},
        absent=[pattern for pattern in patterns if not glob.glob(pattern)],
        affinities=affinities,
        files=[str(file) for file in managed],
        kernel_paths=[*wanted, *affinities],
    )


if __name__ == "__main__":
    main()
