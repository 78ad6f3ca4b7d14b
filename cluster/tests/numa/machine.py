"""A Debian guest under QEMU's software emulation: two NUMA nodes of two cores with two threads, and NVMe disks."""

import re
import shutil
import subprocess
from pathlib import Path

import ansible.module_utils
from harness import Process
from system.packaging.packages import run, small_debian

REPOSITORY = Path(__file__).resolve().parents[3]
PACKAGES = "systemd,udev,kmod,python3,iproute2,xfsprogs,mdadm"
BOOT_SECONDS = 900
UNIT = """[Unit]
Wants=multi-user.target
After=multi-user.target
SuccessAction=reboot
FailureAction=reboot

[Service]
Type=oneshot
Environment=PYTHONPATH=/opt/test
ExecStart=/usr/bin/python3 -u -m numa.guest %i
StandardOutput=file:/dev/ttyS1
"""


def base_system(cache):
    """Debian's cloud kernel has NVMe and ext4 built in, so it needs no initrd."""
    root = small_debian(cache, PACKAGES)
    if not (cache / "vmlinuz").exists():
        version = re.search(r"Depends: linux-image-(\S+)", run("apt-cache", "depends", "linux-image-cloud-amd64"))[1]
        run("apt-get", "download", f"linux-image-{version}", cwd=cache)
        run("dpkg-deb", "--extract", next(cache.glob(f"linux-image-{version}_*.deb")), cache / "kernel")
        run("cp", "-a", next(cache.glob("kernel/**/lib/modules")), root / "usr/lib")
        run("chroot", root, "depmod", version)
        shutil.copy(cache / f"kernel/boot/vmlinuz-{version}", cache / "vmlinuz")
    return root


class Machine:
    def __init__(self, cache, folder, gamay):
        self.cache = cache
        self.folder = folder
        self.root = folder / "root"
        self.files = self.root / "opt/test"
        run("cp", "-a", base_system(cache), self.root)
        run("truncate", "--size=1G", folder / "data0", folder / "data1", folder / "blank")
        run("strip", "-o", self.root / "usr/bin/gamay", gamay)
        run("chroot", self.root, "useradd", "--system", "gamay")
        units = self.root / "etc/systemd/system"
        shutil.rmtree(units / "timers.target.wants")
        shutil.copy(REPOSITORY / "cluster/package/gamay.service", units)
        (units / "test@.service").write_text(UNIT)
        for source, name in [
            (Path(ansible.module_utils.__file__).parents[1], "ansible"),
            (REPOSITORY / "ansible", "ansible_collections/gamay/cluster"),
            (REPOSITORY / "cluster/tests/harness", "harness"),
            (Path(__file__).parent, "numa"),
        ]:
            shutil.copytree(source, self.files / name)

    def install_system(self):
        """Replaces the system disk, and keeps the others."""
        (self.folder / "system").unlink(missing_ok=True)
        run("mkfs.ext4", "-q", "-d", self.root, self.folder / "system", "2G")

    def remove_mdadm(self):
        """The next installation assembles no array at boot. The guest can put the program back."""
        (self.root / "usr/sbin/mdadm").rename(self.files / "mdadm")
        for rule in self.root.glob("usr/lib/udev/rules.d/*-md-*"):
            rule.unlink()

    def boot(self, step):
        """Runs a step of guest.py, and returns when the guest has shut down to reboot."""
        output = self.cache / f"{step}.log"
        output.write_text("")
        # The network card is plugged into a hub without other ports.
        hardware = """-nodefaults -display none -no-reboot -machine q35 -accel tcg -cpu Westmere -m 3G
            -smp sockets=2,cores=2,threads=2
            -object memory-backend-ram,id=m0,size=2G -numa node,cpus=0-3,memdev=m0
            -object memory-backend-ram,id=m1,size=1G -numa node,cpus=4-7,memdev=m1
            -netdev hubport,id=net,hubid=0 -device virtio-net-pci,netdev=net,romfile=""".split()
        for disk in ("system", "data0", "data1", "blank"):
            hardware += ["-drive", f"file={disk},id={disk},if=none,format=raw,cache=unsafe"]
            hardware += ["-device", f"nvme,drive={disk},serial={disk}"]
        kernel = "root=/dev/nvme0n1 rootwait rw console=ttyS0 quiet panic=-1 mitigations=off net.ifnames=0"
        kernel += " init=/lib/systemd/systemd"
        command = ["qemu-system-x86_64", *hardware, "-serial", "stdio", "-serial", f"file:{output}"]
        command += ["-kernel", self.cache / "vmlinuz", "-append", f"{kernel} systemd.unit=test@{step}.service"]
        with Process(self.cache / "console.log").launch(command, cwd=self.folder) as qemu:
            qemu.wait_until(output.read_text)
            try:
                assert qemu.process.wait(BOOT_SECONDS) == 0, qemu.output()
            except subprocess.TimeoutExpired:
                raise AssertionError(f"{step} timed out:\n{output.read_text()}\n{qemu.output()}") from None
            print(output.read_text(), end="", flush=True)
            assert f"passed: {step}" in output.read_text(), qemu.output()[-4000:]
