"""Installs packages with apt, or with rpm and dnf."""

from __future__ import annotations

import os
import shutil
import subprocess
import tarfile
from pathlib import Path

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.gamay.cluster.plugins.module_utils import files

APT = "apt-get --quiet --yes -o DPkg::Lock::Timeout=300 -o Dpkg::Options::=--force-confold".split()
# needrestart would restart a node that has no claim.
APT_ENVIRONMENT = {"DEBIAN_FRONTEND": "noninteractive", "NEEDRESTART_SUSPEND": "1"}
RPM = "rpm --upgrade --oldpackage --replacepkgs --replacefiles".split()
UPLOADS = Path("/var/cache")
START_BLOCKER = Path("/run/systemd/system/gamay.service.d/installing.conf")


def apt(module: AnsibleModule, *arguments: str) -> str:
    return str(module.run_command([*APT, *arguments], environ_update=APT_ENVIRONMENT, check_rc=True)[1])


def uploads() -> list[Path]:
    # The first version of the collection used one name for every upload.
    patterns = [f"gamay-{'?' * 64}.deb", f"gamay-{'?' * 64}.rpm", "gamay.deb"]
    return [path for pattern in patterns for path in UPLOADS.glob(pattern)]


def find_upload(module: AnsibleModule, digest: str) -> Path | None:
    candidates = [path for path in uploads() if path.stem in ("gamay", f"gamay-{digest}")]
    return next((path for path in candidates if module.sha256(str(path)) == digest), None)


def require_installer(module: AnsibleModule, package: Path) -> None:
    tool = "rpm" if package.suffix == ".rpm" else "apt-get"
    if not module.get_bin_path(tool):
        module.fail_json(f"gamay_package is a {package.suffix} file, but this host has no {tool}. Use the other kind.")


def extract_binary(module: AnsibleModule, package: Path, target: Path) -> None:
    require_installer(module, package)
    command = ["rpm2archive", "-"] if package.suffix == ".rpm" else ["dpkg-deb", "--fsys-tarfile", str(package)]
    with package.open("rb") as source, subprocess.Popen(command, stdin=source, stdout=subprocess.PIPE) as unpacker:
        try:
            with tarfile.open(fileobj=unpacker.stdout, mode="r|*", bufsize=1 << 16) as archive:
                for member in archive:
                    if member.name.lstrip("./") == "usr/bin/gamay" and (content := archive.extractfile(member)):
                        with target.open("wb") as binary:
                            shutil.copyfileobj(content, binary)
                        target.chmod(0o755)
                        return
        except tarfile.TarError as error:
            module.fail_json(f"gamay_package is damaged: {error}")
    module.fail_json("gamay_package does not contain /usr/bin/gamay.")


def install(module: AnsibleModule, package: Path) -> None:
    """Installs a Gamay package, whatever its version, and keeps its scripts from starting the node."""
    require_installer(module, package)
    # The condition ends with this process, even if it is killed.
    files.write(START_BLOCKER, f"[Unit]\nConditionPathExists=!/proc/{os.getpid()}\n")
    try:
        module.run_command("systemctl daemon-reload", check_rc=True)
        if package.suffix == ".rpm":
            module.run_command([*RPM, str(package)], check_rc=True)
        else:
            install_deb(module, package)
    finally:
        files.write(START_BLOCKER, None)
        module.run_command("systemctl daemon-reload")


def install_deb(module: AnsibleModule, package: Path) -> None:
    # apt refuses to work after an interrupted installation, until dpkg has replayed its journal.
    if any(Path("/var/lib/dpkg/updates").iterdir()):
        module.run_command("dpkg --force-confold --configure --pending", environ_update=APT_ENVIRONMENT)
    arguments = ["install", "--reinstall", "--allow-downgrades", "--no-remove", str(package)]
    if module.run_command([*APT, *arguments, "--download-only"], environ_update=APT_ENVIRONMENT)[0]:
        apt(module, "update")
    apt(module, *arguments)
