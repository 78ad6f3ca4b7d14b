from ansible.module_utils.basic import AnsibleModule
from ansible_collections.gamay.cluster.plugins.module_utils.packages import apt

DOCUMENTATION = """
module: system_packages
short_description: Install or upgrade packages of the operating system, with apt or dnf
description: It needs no facts and no Python bindings on the host. Check mode always reports a change.
author: The Gamay authors
options:
  install: {description: Names of packages., type: list, elements: str, default: []}
  upgrade: {description: Upgrade all packages within the installed release., type: bool, default: false}
"""

DNF = "dnf --assumeyes --setopt=install_weak_deps=False".split()


def main() -> None:
    options = {
        "install": {"type": "list", "elements": "str", "default": []},
        "upgrade": {"type": "bool", "default": False},
    }
    module = AnsibleModule(options, supports_check_mode=True)
    if module.check_mode:
        module.exit_json(changed=True)
    names = module.params["install"]
    uses_apt = module.get_bin_path("apt-get")
    listing = "dpkg-query --show" if uses_apt else "rpm --query --all"
    before = module.run_command(listing, check_rc=True)[1]
    if uses_apt:
        apt(module, "update")
        if names:
            apt(module, "install", "--no-install-recommends", "--no-remove", "--", *names)
        if module.params["upgrade"]:
            # A new kernel is a new package.
            apt(module, "upgrade", "--with-new-pkgs")
    else:
        if names:
            module.run_command([*DNF, "install", *names], check_rc=True)
        if module.params["upgrade"]:
            module.run_command([*DNF, "upgrade", "--refresh"], check_rc=True)
    module.exit_json(changed=module.run_command(listing, check_rc=True)[1] != before)


if __name__ == "__main__":
    main()
