from pathlib import Path

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.gamay.cluster.plugins.module_utils import node_files, packages
from ansible_collections.gamay.cluster.plugins.module_utils.package_history import History

DOCUMENTATION = """
module: install
short_description: Install a Gamay package
description:
  - Unlike M(ansible.builtin.apt), it also replaces another build of the same version, and records what it replaced.
  - It refuses to run while the node does, and leaves the node stopped. The replaced package is kept on the host.
author: The Gamay authors
options:
  path: {description: The .deb or .rpm on the host., type: path, required: true}
  sha256: {description: Its digest., type: str, required: true}
  feature_level: {description: The present feature level of the cluster., type: int, default: 0}
"""


def main() -> None:
    options = {
        "path": {"type": "path", "required": True},
        "sha256": {"type": "str", "required": True},
        "feature_level": {"type": "int", "default": 0},
    }
    module = AnsibleModule(options, supports_check_mode=True)
    path, digest, history = module.params["path"], module.params["sha256"], History.load()
    if history.current == digest or module.check_mode:
        module.exit_json(changed=history.current != digest)
    if module.sha256(path) != digest:
        module.fail_json(f"{path} is not the package that was checked. Run the playbook again.")
    if module.run_command("systemctl is-active gamay")[0] == 0:
        module.fail_json("The node is running. Use the playbook rolling_upgrade.")
    if history.current:
        history.replaced[history.current] = module.params["feature_level"]
    # After an interrupted installation, both an upgrade and a rollback must install again.
    History("", history.replaced).save()
    packages.install(module, Path(path))
    if not node_files.UNIT.exists():
        # The package's own unit would start a single node at the next boot.
        module.run_command("systemctl disable gamay", check_rc=True)
    history.replaced.pop(digest, None)
    History(digest, history.replaced).save()
    if history.current:
        for upload in set(packages.uploads()) - {Path(path), packages.find_upload(module, history.current)}:
            upload.unlink()
    module.exit_json(changed=True)


if __name__ == "__main__":
    main()
