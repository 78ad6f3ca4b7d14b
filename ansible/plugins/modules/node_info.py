import contextlib
import json
import os
import time
from dataclasses import asdict
from pathlib import Path

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.gamay.cluster.plugins.module_utils import files, node_files
from ansible_collections.gamay.cluster.plugins.module_utils.package_history import History

DOCUMENTATION = """
module: node_info
short_description: Describe the node on a host
description:
  - Returns its C(id) and C(cluster), which are empty before it joins, its C(pid), C(endpoints) and C(packages),
    and whether it is C(configured), C(running), C(needs_restart) and C(has_admin_token).
  - C(interrupted) is true while a change is neither finished nor undone.
  - C(clock_offset) has the bounds in seconds of how far the clock is ahead of that of the control node.
  - Fails if the host runs a node that cannot become the one described.
author: The Gamay authors
options:
  data_dir: {description: The data directory., type: path, required: true}
  zone: {description: The expected zone., type: str, required: true}
  roles: {description: The expected roles., type: list, elements: str, required: true}
"""


def is_outdated(pid: int, started_micros: int) -> bool:
    """Comparing times also finds the changes of a run that was interrupted before its restarts."""
    started = time.time() - (time.monotonic() - started_micros / 1e6)
    files = [Path("/etc/gamay", name) for name in ("node.toml", "profile.toml", "environment")]
    files += Path("/etc/systemd/system/gamay.service.d").glob("*.conf")
    with contextlib.suppress(FileNotFoundError):
        if os.readlink(f"/proc/{pid}/exe").endswith(" (deleted)"):
            return True
    return any(file.exists() and file.stat().st_mtime > started for file in files)


def main() -> None:
    options = {
        "data_dir": {"type": "path", "required": True},
        "zone": {"type": "str", "required": True},
        "roles": {"type": "list", "elements": "str", "required": True},
    }
    module = AnsibleModule(options, supports_check_mode=True)
    if not any(map(module.get_bin_path, ("apt-get", "dnf"))) or not Path("/run/systemd/system").exists():
        module.fail_json("The host must have systemd, and apt or dnf.")
    data_dir = Path(module.params["data_dir"])
    identity = json.loads((data_dir / "identity").read_text()) if (data_dir / "identity").exists() else {}
    show = "systemctl show gamay --property=ActiveState,MainPID,ExecMainStartTimestampMonotonic"
    unit = dict(line.split("=", 1) for line in module.run_command(show, check_rc=True)[1].splitlines())
    running, pid = unit["ActiveState"] == "active", int(unit["MainPID"])
    if running and not identity:
        module.fail_json(f"gamay.service runs, but not in {data_dir}. Correct gamay_volume, or stop that node.")
    # A recovered controller gets its zone at its first start.
    if identity.get("zone") == "default" and not identity.get("joined_with"):
        del identity["zone"]
    for key in ("zone", "roles"):
        if identity.get(key) not in (None, module.params[key]):
            module.fail_json(f"gamay_{key} must stay {identity[key]}. To change it, decommission the node.")
    module.exit_json(
        id=str(identity.get("node", "")),
        cluster=identity.get("cluster", ""),
        running=running,
        pid=pid,
        needs_restart=running and is_outdated(pid, int(unit["ExecMainStartTimestampMonotonic"])),
        has_admin_token=(data_dir / "admin.token").exists(),
        configured=node_files.UNIT.exists() and node_files.FLAGS.exists(),
        endpoints=node_files.endpoints(files.read(node_files.FLAGS)),
        interrupted=node_files.SNAPSHOT.exists(),
        time=time.time(),
        packages=asdict(History.load()),
    )


if __name__ == "__main__":
    main()
