from __future__ import annotations

import os
from pathlib import Path

from ansible.module_utils.basic import AnsibleModule

DOCUMENTATION = """
module: data_volume
short_description: Format empty disks with XFS and mount them
description:
  - Several disks become one RAID 0 array. A volume that this module made is mounted as it is, and its
    array is assembled first if the system does not know it.
  - A disk is empty if it is not in use, has no signature or partition table, and its first MiB is zero.
    Any other disk is refused, and there is no option to force it.
  - Check mode returns the C(missing_packages) that the volume needs, whether a change is C(pending), and whether the
    disks are C(empty).
author: The Gamay authors
options:
  disks: {description: Block devices., type: list, elements: path, required: true}
  path: {description: The mount point., type: path, required: true}
"""

LABEL = "gamay"
ARRAY = f"/dev/md/{LABEL}"
FSTAB = Path("/etc/fstab")
BLOCK_DEVICES = Path("/sys/block")


def probe(module: AnsibleModule, device: str) -> dict[str, str]:
    """Reads the device itself, since the caches of udev and blkid may be out of date."""
    code, output, error = module.run_command(["blkid", "--probe", "--output=export", device])
    if code not in (0, 2) or error:
        module.fail_json(f"Cannot tell what is on {device}: {error}")
    return dict(line.split("=", 1) for line in output.splitlines())


def require_empty(module: AnsibleModule, disk: str, advice: str) -> None:
    found = probe(module, disk)
    content = found.get("TYPE") or ("a partition table" if "PTTYPE" in found else None)
    try:
        # O_EXCL fails on a block device that is mounted or held by RAID, LVM or swap.
        with open(os.open(disk, os.O_RDONLY | os.O_EXCL), "rb") as device:
            content = content or ("unknown data" if any(device.read(1 << 20)) else None)
    except OSError as error:
        module.fail_json(f"{disk} was not formatted: {error.strerror}. Name an unused disk.")
    if content:
        module.fail_json(f"{disk} is not empty: it holds {content}. {advice}")


def is_volume(found: dict[str, str]) -> bool:
    return (found.get("TYPE"), found.get("LABEL")) == ("xfs", LABEL)


def is_array_member(found: dict[str, str]) -> bool:
    # A member's label is the name of its array, as HOMEHOST:NAME.
    return found.get("TYPE") == "linux_raid_member" and found.get("LABEL", "").split(":")[-1] == LABEL


def refuse_other_disks(module: AnsibleModule, problem: str) -> None:
    module.fail_json(f"{problem}. Nothing was erased. Name exactly the disks from which the volume was made.")


def holds_array(module: AnsibleModule, disks: list[str]) -> bool:
    """Whether the disks are members of one Gamay array. Otherwise they must be empty."""
    found = {disk: probe(module, disk) for disk in disks}
    if len(disks) > 1 and all(map(is_array_member, found.values())):
        if len({member["UUID"] for member in found.values()}) > 1:
            refuse_other_disks(module, "The disks belong to different Gamay volumes")
        return True
    if own := [disk for disk in disks if is_volume(found[disk]) or is_array_member(found[disk])]:
        refuse_other_disks(module, f"There is a Gamay volume with another set of disks on {', '.join(own)}")
    for disk in disks:
        require_empty(module, disk, advice="Name another disk, or erase this one yourself.")
    return False


def arrays(disks: list[str], active: bool) -> dict[str, set[str]]:
    """The arrays that hold any of the disks, with the names of their members."""
    found = {}
    for array in BLOCK_DEVICES.glob("md*"):
        members = set(os.listdir(array / "slaves"))
        if members & {Path(disk).name for disk in disks}:
            if ((array / "md/array_state").read_text().strip() != "inactive") == active:
                found[f"/dev/{array.name}"] = members
    return found


def running_array(module: AnsibleModule, disks: list[str]) -> str | None:
    for array, members in arrays(disks, active=True).items():
        if members != {Path(disk).name for disk in disks}:
            refuse_other_disks(module, f"The array {array} consists of {', '.join(sorted(members))}")
        return array
    return None


def assemble(module: AnsibleModule, disks: list[str]) -> str:
    # udev may have begun an array with some of the disks, which keeps them busy.
    for partial in arrays(disks, active=False):
        module.run_command(["mdadm", "--stop", partial], check_rc=True)
    error = module.run_command(["mdadm", "--assemble", ARRAY, *disks])[2]
    if not (array := running_array(module, disks)):
        refuse_other_disks(module, f"The disks hold a Gamay volume, but its array does not start: {error.strip()}")
    return str(array)


def existing_volume(module: AnsibleModule, disks: list[str]) -> str | None:
    names = {Path(disk).name for disk in disks}
    whole = [array for array, members in arrays(disks, active=True).items() if members == names]
    devices = disks if len(disks) == 1 else whole
    return next((device for device in devices if is_volume(probe(module, device))), None)


def provide_volume(module: AnsibleModule, disks: list[str]) -> str:
    """Assembles or creates the volume. In check mode it exits instead."""
    is_array = holds_array(module, disks)
    array = running_array(module, disks) if is_array else None
    tools = {"xfsprogs": "mkfs.xfs"} | ({"mdadm": "mdadm"} if len(disks) > 1 else {})
    missing = [package for package, tool in tools.items() if not module.get_bin_path(tool)]
    if module.check_mode:
        module.exit_json(changed=True, pending=True, empty=not is_array, missing_packages=missing)
    if missing:
        module.fail_json(f"Install {' and '.join(missing)} first. The disks were not changed.")
    if not is_array:
        return create_volume(module, disks)
    array = array or assemble(module, disks)
    if is_volume(probe(module, array)):
        return array
    # A run that was interrupted before mkfs leaves an empty array.
    require_empty(module, array, advice="If it held a Gamay volume, examine it with xfs_repair -n.")
    return create_volume(module, [array])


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
    volume = volume or provide_volume(module, disks)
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
    changed = diff["before"] != diff["after"]
    module.exit_json(
        changed=changed, pending=changed and module.check_mode, empty=False, diff=diff, missing_packages=[]
    )


if __name__ == "__main__":
    main()
