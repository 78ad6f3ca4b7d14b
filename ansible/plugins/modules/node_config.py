from __future__ import annotations

import json
import os
import stat
import tempfile
from pathlib import Path
from typing import Any

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.gamay.cluster.plugins.module_utils import files, node_files, packages, ports, start_check
from ansible_collections.gamay.cluster.plugins.module_utils.package_history import History
from ansible_collections.gamay.cluster.plugins.module_utils.redaction import redact

DOCUMENTATION = """
module: node_config
short_description: Test the settings of a node on its host, and write them
description:
  - Settings that the binary refuses are never written. The module does not restart the node.
  - Returns whether a change is C(pending), whether it has C(new_endpoints), and the C(files) that it manages.
author: The Gamay authors
options:
  state: {description: V(tested) changes no live file., type: str, choices: [tested, present], required: true}
  flags: {description: Flags of C(gamay start)., type: dict, required: true}
  profile: {description: A built-in profile. The default is V(dedicated) if the binary has it., type: str}
  profile_content: {description: A profile in TOML instead., type: str}
  environment: {description: The environment variables as a JSON object., type: str, required: true}
  unit: {description: The overrides of the systemd unit., type: str, required: true}
  uid: {description: The user id of the service., type: int, required: true}
  package: {description: Test with the binary of this package instead of the installed one., type: path}
"""

DEFAULT_PROFILE = "dedicated"
# Hardened hosts run no program from /tmp or /var.
SCRATCH_PARENT = "/usr/local/lib"


def wanted_flags(module: AnsibleModule, binary: Path | None) -> dict[str, Any]:
    profile = module.params["profile"] if module.params["profile_content"] is None else str(node_files.PROFILE)
    if not profile and binary and start_check.has_profile(binary, DEFAULT_PROFILE):
        profile = DEFAULT_PROFILE
    return dict(module.params["flags"]) | ({"profile": profile} if profile else {})


def has_permissions(path: Path, uid: int, mode: int) -> bool:
    return path.exists() and (path.stat().st_uid, stat.S_IMODE(path.stat().st_mode)) == (uid, mode)


def file_mode(path: Path) -> int:
    return 0o600 if path == node_files.ENVIRONMENT else 0o644


def changed_files(module: AnsibleModule, flags: dict[str, Any]) -> dict[Path, str]:
    wanted = {
        node_files.PROFILE: module.params["profile_content"],
        node_files.ENVIRONMENT: node_files.format_environment(json.loads(module.params["environment"])),
        node_files.UNIT: module.params["unit"],
        node_files.FLAGS: node_files.format_flags(flags),
    }
    return {
        path: content
        for path, content in wanted.items()
        if content is not None and (files.read(path) != content or not has_permissions(path, 0, file_mode(path)))
    }


def tested_flags(module: AnsibleModule, scratch: Path) -> dict[str, Any]:
    binary, package = node_files.BINARY, module.params["package"]
    if package and Path(package).exists():
        binary = scratch / "gamay"
        packages.extract_binary(module, Path(package), binary)
    elif module.check_mode and (package or not binary.exists()):
        module.warn("Check mode does not upload the package, so the settings were not tested with it.")
        return wanted_flags(module, binary if binary.exists() else None)
    flags = wanted_flags(module, binary)
    if package or changed_files(module, flags):
        staged = dict(flags)
        if module.params["profile_content"] is not None:
            staged["profile"] = str(scratch / "profile.toml")
            files.write(scratch / "profile.toml", module.params["profile_content"])
        start_check.check(binary, staged, json.loads(module.params["environment"]), module.params["uid"], scratch)
    return flags


def test(module: AnsibleModule) -> dict[str, Any]:
    """Returns the flags to write."""
    with tempfile.TemporaryDirectory(prefix="gamay-check-", dir=SCRATCH_PARENT) as scratch:
        os.chmod(scratch, 0o755)
        try:
            return tested_flags(module, Path(scratch))
        except start_check.Refused as refusal:
            if not (module.params["package"] and isinstance(refusal, start_check.MissingLibrary)):
                reason = redact(str(refusal), json.loads(module.params["environment"]).values())
                module.fail_json(f"The node would not start, so its settings were not changed: {reason}")
    module.warn("The package needs a library that the host lacks. The settings are tested once it is installed.")
    return wanted_flags(module, None)


def provide_directories(module: AnsibleModule, data_dir: Path) -> bool:
    """Returns whether any was wrong. A test only creates the missing ones."""
    wanted = dict.fromkeys([node_files.FLAGS.parent, node_files.UNIT.parent, data_dir.parent], (0, 0o755))
    wanted[data_dir] = (module.params["uid"], 0o700)
    wrong = {path: permissions for path, permissions in wanted.items() if not has_permissions(path, *permissions)}
    for path, (uid, mode) in wrong.items():
        if not module.check_mode and (module.params["state"] == "present" or not path.exists()):
            path.mkdir(parents=True, exist_ok=True)
            os.chown(path, uid, -1)
            path.chmod(mode)
    return bool(wrong)


def check_installation(module: AnsibleModule, data_dir: Path) -> None:
    if (data_dir / "identity").exists():
        owner = (data_dir / "identity").stat().st_uid
        if owner != module.params["uid"]:
            module.fail_json(f"gamay_uid must stay {owner}, which owns the files in {data_dir}.")
    current = History.load().current
    if module.params["package"] and current and not packages.find_upload(module, current):
        module.warn(f"{packages.UPLOADS} lacks the installed package. If this host fails, run rollback to restore it.")


def main() -> None:
    options = {
        "state": {"type": "str", "choices": ["tested", "present"], "required": True},
        "flags": {"type": "dict", "required": True},
        "profile": {"type": "str"},
        "profile_content": {"type": "str"},
        # A secret dict would have each of its values, however short, masked in the results.
        "environment": {"type": "str", "required": True, "no_log": True},
        "unit": {"type": "str", "required": True},
        "uid": {"type": "int", "required": True},
        "package": {"type": "path"},
    }
    module = AnsibleModule(options, mutually_exclusive=[("profile", "profile_content")], supports_check_mode=True)
    os.umask(0o022)
    data_dir = Path(module.params["flags"]["data-dir"])
    saved_flags = data_dir / node_files.SAVED_FLAGS
    check_installation(module, data_dir)
    if not module.check_mode:
        # An interrupted run may have left one.
        ports.stop_listener()
    wrong_directories = provide_directories(module, data_dir)
    flags = test(module)
    changes = changed_files(module, flags)

    if module.params["state"] == "tested":
        live = node_files.endpoints(files.read(node_files.FLAGS))
        managed = [node_files.FLAGS, node_files.PROFILE, node_files.ENVIRONMENT, node_files.UNIT, saved_flags]
        module.exit_json(
            pending=bool(changes or wrong_directories or module.params["package"]),
            new_endpoints=live != node_files.endpoints(node_files.format_flags(flags)),
            files=[str(path) for path in managed],
        )
    diff = [
        {"before_header": str(path), "after_header": str(path), "before": files.read(path) or "", "after": content}
        for path, content in changes.items()
        if path != node_files.ENVIRONMENT
    ]
    if changes and not module.check_mode:
        if node_files.FLAGS in changes:
            # Otherwise a flag that is removed from the inventory would keep its last value.
            files.write(saved_flags, None)
        for path, content in changes.items():
            files.write(path, content, file_mode(path))
        module.run_command("systemctl daemon-reload", check_rc=True)
    module.exit_json(changed=bool(changes or wrong_directories), diff=diff)


if __name__ == "__main__":
    main()
