import json
from pathlib import Path

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.gamay.cluster.plugins.module_utils import node_files
from ansible_collections.gamay.cluster.plugins.module_utils.api import API_OPTIONS
from ansible_collections.gamay.cluster.plugins.module_utils.redaction import redact

DOCUMENTATION = """
module: support_bundle
short_description: Run C(gamay support-bundle) with the journal and the settings of the service
description: The node may be stopped. The environment file is never included.
author: The Gamay authors
options:
  path: {description: The archive to write on the host., type: path, required: true}
  data_dir: {description: The data directory., type: path, required: true}
  secrets: {description: A JSON list of values to remove from the logs., type: str, required: true}
  api: {description: As for M(gamay.cluster.request). Without it the cluster's state is left out., type: dict}
"""

REPORTS = {
    "journal.log": "journalctl --unit=gamay --lines=20000 --output=short-iso-precise --no-pager",
    "kernel.log": "journalctl --dmesg --lines=2000 --output=short-iso-precise --no-pager",
    "service.txt": "systemctl status gamay --lines=0 --no-pager",
}


def write_reports(module: AnsibleModule) -> list[Path]:
    for name, command in REPORTS.items():
        text = redact("".join(module.run_command(command)[1:]), json.loads(module.params["secrets"]))
        Path(module.tmpdir, name).write_bytes(text.encode(errors="replace"))
    return [Path(module.tmpdir, name) for name in REPORTS]


def main() -> None:
    options = {
        "path": {"type": "path", "required": True},
        "data_dir": {"type": "path", "required": True},
        "secrets": {"type": "str", "required": True, "no_log": True},
        "api": {"type": "dict", "options": API_OPTIONS},
    }
    module = AnsibleModule(options)
    command = [str(node_files.BINARY), "support-bundle"]
    if not node_files.BINARY.exists() or module.run_command([*command, "--help"])[0]:
        module.fail_json("This host has no gamay with the command support-bundle. Upgrade it first.")
    environment = {}
    if api := module.params["api"]:
        ca = Path(module.tmpdir, "ca.pem")
        ca.write_text(api["ca"])
        controllers = ",".join(api["controllers"])
        environment = {"GAMAY_CONTROLLER": controllers, "GAMAY_CA_FILE": str(ca), "GAMAY_TOKEN": api["token"]}
    else:
        command.append("--host-only")
    included = [*write_reports(module), node_files.FLAGS, node_files.PROFILE, node_files.UNIT]
    command += [f"--include={path}" for path in included if path.exists()]
    if Path(module.params["data_dir"]).exists():
        command.append(f"--data-dir={module.params['data_dir']}")
    module.run_command([*command, f"--output={module.params['path']}"], environ_update=environment, check_rc=True)
    module.exit_json(changed=True)


if __name__ == "__main__":
    main()
