import glob
import re
from pathlib import Path

from ansible.module_utils.basic import AnsibleModule

DOCUMENTATION = """
module: kernel_settings
short_description: Set sysctl and sysfs values, now and at each boot
description: Settings that the kernel or the hardware does not have are returned in C(absent).
author: The Gamay authors
options:
  sysctl: {description: Values by sysctl name., type: dict, default: {}}
  sysfs: {description: Values by path or glob pattern., type: dict, default: {}}
"""


def current(path: str) -> str:
    content = Path(path).read_text()
    # Such as `always [madvise] never`.
    selected = re.search(r"\[(.*?)\]", content)
    return selected[1] if selected else " ".join(content.split())


def main() -> None:
    options = {name: {"type": "dict", "default": {}} for name in ("sysctl", "sysfs")}
    module = AnsibleModule(options, supports_check_mode=True)
    sysctl, sysfs = module.params["sysctl"], module.params["sysfs"]
    patterns = {"/proc/sys/" + name.replace(".", "/"): value for name, value in sysctl.items()} | sysfs
    wanted = {path: " ".join(str(value).split()) for pattern, value in patterns.items() for path in glob.glob(pattern)}
    found = {path: current(path) for path in wanted}
    # Written last, so that a value that the kernel refuses is not kept for the next boot.
    for path, lines in (
        ("/etc/sysctl.d/90-gamay.conf", [f"{name} = {value}\n" for name, value in sysctl.items()]),
        ("/etc/tmpfiles.d/gamay.conf", [f"w {pattern} - - - - {value}\n" for pattern, value in sysfs.items()]),
    ):
        wanted[path] = "# Managed by Ansible.\n" + "".join(sorted(lines))
        found[path] = Path(path).read_text() if Path(path).exists() else ""
    changes = {path: value for path, value in wanted.items() if found[path] != value}
    for path in [] if module.check_mode else changes:
        try:
            Path(path).parent.mkdir(exist_ok=True)
            Path(path).write_text(changes[path])
        except OSError as error:
            hint = "Correct or remove it in host_tuning_sysctl or host_tuning_sysfs."
            module.fail_json(f"Cannot set {path} to {changes[path]}: {error.strerror}. {hint}")
    module.exit_json(
        changed=bool(changes),
        diff={"before": {path: found[path] for path in changes}, "after": changes},
        absent=[pattern for pattern in patterns if not glob.glob(pattern)],
    )


if __name__ == "__main__":
    main()
