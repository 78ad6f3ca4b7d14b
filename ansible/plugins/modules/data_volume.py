import os
from pathlib import Path

from ansible.module_utils.basic import AnsibleModule

DOCUMENTATION = """
module: data_volume
short_description: Format empty disks with XFS and mount them
description:
  - Several disks become one RAID 0 array. A volume that this module made is mounted as it is.
  - A disk is empty if it is not in use, has no signature or partition table, and its first MiB is zero.
    Any other disk is refused, and there is no option to force it.
  - Check mode returns the C(missing_packages) that formatting needs.
author: The Gamay authors
options:
  disks: {description: Block devices., type: list, elements: path, required: true}
  path: {description: The mount point., type: path, required: true}
"""

LABEL = "gamay"
ARRAY = f"/dev/md/{LABEL}"
FSTAB = Path("/etc/fstab")


def probe(module: AnsibleModule, device: str) -> dict[str, str]:
    """Reads the device itself, since the caches of udev and blkid may be out of date."""
    code, output, error = module.run_command(["blkid", "--probe", "--output=export", device])
    if code not in (0, 2) or error:
        module.fail_json(f"Cannot tell what is on {device}: {error}")
    return dict(line.split("=", 1) for line in output.splitlines())


def require_empty(module: AnsibleModule, disk: str) -> None:
    found = probe(module, disk)
    content = found.get("TYPE") or ("a partition table" if "PTTYPE" in found else None)
    try:
        # O_EXCL fails on a block device that is mounted or held by RAID, LVM or swap.
        with open(os.open(disk, os.O_RDONLY | os.O_EXCL), "rb") as device:
            content = content or ("unknown data" if any(device.read(1 << 20)) else None)
    except OSError as error:
        module.fail_json(f"{disk} was not formatted: {error.strerror}. Name an unused disk.")
    if content:
        module.fail_json(f"{disk} is not empty: it holds {content}. Name another disk, or erase this one yourself.")


def existing_volume(module: AnsibleModule, disks: list[str]) -> str | None:
    device = disks[0]
    if len(disks) > 1:
        names = {Path(disk).name for disk in disks}
        arrays = [path for path in Path("/sys/block").glob("md*") if set(os.listdir(path / "slaves")) == names]
        if not arrays:
            return None
        device = f"/dev/{arrays[0].name}"
    found = probe(module, device)
    return device if (found.get("TYPE"), found.get("LABEL")) == ("xfs", LABEL) else None


def create_volume(module: AnsibleModule, disks: list[str]) -> str:
    device = disks[0] if len(disks) == 1 else ARRAY
    if device == ARRAY:
        # With this home host, udev assembles the array at boot even after the host is renamed.
        shape = ["--level=0", f"--raid-devices={len(disks)}", "--homehost=any"]
        module.run_command(["mdadm", "--create", ARRAY, "--run", *shape, *disks], check_rc=True)
    module.run_command(["mkfs.xfs", "-L", LABEL, device], check_rc=True)
    return device


def main() -> None:
    options = {
        "disks": {"type": "list", "elements": "path", "required": True},
        "path": {"type": "path", "required": True},
    }
    module = AnsibleModule(options, supports_check_mode=True)
    disks, path = [os.path.realpath(disk) for disk in module.params["disks"]], Path(module.params["path"])
    if not disks or len(set(disks)) < len(disks) or not all(Path(disk).is_block_device() for disk in disks):
        module.fail_json(f"The disks must be distinct block devices, but they are: {', '.join(disks)}")
    volume = existing_volume(module, disks)
    mounted = volume is not None and path.is_mount() and path.stat().st_dev == os.stat(volume).st_rdev
    if not mounted and path.exists() and (path.is_mount() or any(path.iterdir())):
        module.fail_json(f"{path} is in use, and mounting the disks would hide its content. Choose another path.")
    if not volume:
        for disk in disks:
            require_empty(module, disk)
        if module.check_mode:
            tools = {"xfsprogs": "mkfs.xfs"} | ({"mdadm": "mdadm"} if len(disks) > 1 else {})
            missing = [package for package, tool in tools.items() if not module.get_bin_path(tool)]
            module.exit_json(changed=True, missing_packages=missing)
        volume = create_volume(module, disks)
    # With nofail a host whose disk has died still boots. The service requires the mount.
    entry = f"UUID={probe(module, volume)['UUID']} {path} xfs noatime,nodev,nosuid,nofail 0 0"
    lines = FSTAB.read_text().splitlines() if FSTAB.exists() else []
    own = [line for line in lines if not line.startswith("#") and line.split()[1:2] == [str(path)]]
    if own != [entry] and not module.check_mode:
        draft = FSTAB.with_suffix(".gamay")
        draft.write_text("".join(f"{line}\n" for line in lines if line not in own) + f"{entry}\n")
        module.atomic_move(str(draft), str(FSTAB))
        module.run_command("systemctl daemon-reload", check_rc=True)
    if not mounted and not module.check_mode:
        path.mkdir(parents=True, exist_ok=True)
        module.run_command(["mount", str(path)], check_rc=True)
        if not path.is_mount():
            module.fail_json(f"mount did not find {volume} by its UUID. Run the playbook again once udev has settled.")
    diff = {"before": {"fstab": own, "mounted": mounted}, "after": {"fstab": [entry], "mounted": True}}
    module.exit_json(changed=diff["before"] != diff["after"], diff=diff, missing_packages=[])


if __name__ == "__main__":
    main()
