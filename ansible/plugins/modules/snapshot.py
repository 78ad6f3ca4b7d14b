from __future__ import annotations

import json
import stat
from dataclasses import asdict
from pathlib import Path
from typing import Any

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.gamay.cluster.plugins.module_utils import files, node_files, packages
from ansible_collections.gamay.cluster.plugins.module_utils.node_files import SNAPSHOT
from ansible_collections.gamay.cluster.plugins.module_utils.package_history import History

DOCUMENTATION = """
module: snapshot
short_description: Save or restore the settings and the package of a host
description:
  - The snapshot is kept on the host, so a later run can undo an interrupted change. It holds none of the node's data.
  - V(restored) stops the node, and returns the C(endpoints) that it will have. Where the previous package cannot come
    back, it restores nothing and returns the C(obstacle). In both cases the snapshot is then removed.
author: The Gamay authors
options:
  state: {description: What to do., type: str, choices: [saved, restored, absent], required: true}
  data_dir: {description: The data directory., type: path, required: true}
  files: {description: The files to save. They need not exist., type: list, elements: path, default: []}
  kernel_paths: {description: The kernel settings to save., type: list, elements: path, default: []}
"""

BOOT_ID = Path("/proc/sys/kernel/random/boot_id")


def data_format(module: AnsibleModule) -> str:
    return (files.read(Path(module.params["data_dir"], "version")) or "").partition(" ")[0]


def describe_file(path: Path) -> dict[str, Any]:
    if not path.exists():
        return {"content": None}
    found = path.stat()
    return {"content": files.read(path), "mode": stat.S_IMODE(found.st_mode), "uid": found.st_uid, "gid": found.st_gid}


def save(module: AnsibleModule) -> None:
    if SNAPSHOT.exists():
        module.fail_json("Another run is changing this host. If that run has ended, pass -e gamay_resume=true.")
    snapshot = {
        "files": {path: describe_file(Path(path)) for path in module.params["files"]},
        "kernel": {path: files.kernel_value(path) for path in module.params["kernel_paths"] if Path(path).exists()},
        "boot": BOOT_ID.read_text(),
        "packages": asdict(History.load()),
        "data_format": data_format(module),
    }
    files.write(SNAPSHOT, json.dumps(snapshot), mode=0o600)


def restore_package(module: AnsibleModule, snapshot: dict[str, Any]) -> str:
    """Returns why it is impossible, if it is."""
    previous = History(**snapshot["packages"])
    if previous.current == History.load().current:
        return ""
    if snapshot["data_format"] != data_format(module):
        return "the upgrade was finalized, so the previous package would refuse the data directory"
    if not (package := packages.find_upload(module, previous.current)):
        return f"{packages.UPLOADS} lacks the previous package; run the playbook rollback"
    History("", History.load().replaced).save()
    packages.install(module, package)
    previous.save()
    return ""


def restore_settings(module: AnsibleModule, snapshot: dict[str, Any]) -> None:
    for path, saved in snapshot["files"].items():
        if describe_file(Path(path)) != saved:
            files.write(Path(path), **saved)
    rebooted = snapshot["boot"] != BOOT_ID.read_text()
    for path, value in reversed(snapshot["kernel"].items()):
        # After a reboot, the number of an interrupt may belong to another device.
        if Path(path).exists() and not (rebooted and path.startswith("/proc/irq/")):
            try:
                if files.kernel_value(path) != value:
                    files.set_kernel_value(path, value)
            except OSError as error:
                module.warn(f"{path} cannot go back to {value} without a reboot: {error.strerror}")
    module.run_command("systemctl daemon-reload", check_rc=True)


def restore(module: AnsibleModule) -> str:
    snapshot = json.loads(SNAPSHOT.read_text())
    # Also ends the restarts of a failing node. Status 5 means that the unit is not installed.
    code, _, error = module.run_command("systemctl stop gamay")
    if code not in (0, 5):
        module.fail_json(f"The node does not stop: {error}")
    if obstacle := restore_package(module, snapshot):
        module.warn(f"The host keeps its new state, because {obstacle}.")
    else:
        restore_settings(module, snapshot)
    # Failed starts count towards systemd's limit.
    module.run_command("systemctl reset-failed gamay")
    return obstacle


def main() -> None:
    options = {
        "state": {"type": "str", "choices": ["saved", "restored", "absent"], "required": True},
        "data_dir": {"type": "path", "required": True},
        "files": {"type": "list", "elements": "path", "default": []},
        "kernel_paths": {"type": "list", "elements": "path", "default": []},
    }
    module = AnsibleModule(options, supports_check_mode=True)
    restores = module.params["state"] == "restored" and SNAPSHOT.exists()
    obstacle = ""
    if not module.check_mode:
        if module.params["state"] == "saved":
            save(module)
        else:
            obstacle = restore(module) if restores else ""
            # Last, so that an interrupted restore is repeated.
            files.write(SNAPSHOT, None)
    module.exit_json(changed=restores, obstacle=obstacle, endpoints=node_files.endpoints(files.read(node_files.FLAGS)))


if __name__ == "__main__":
    main()
