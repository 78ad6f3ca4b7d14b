"""Debian hosts with systemd and sshd, in systemd-nspawn containers on a network that reaches nothing else.

They share this machine's kernel, so /sys and all of /proc/sys but their own network settings are read-only for them.
Their only disks are loop devices on files of the test. They outlive the process that boots them.
"""

import contextlib
import ctypes
import hashlib
import os
import shutil
import signal
import subprocess
import threading
from pathlib import Path

from harness import Process, wait_for
from system.packaging.packages import container, run, small_debian

NETWORK = "gamay-ansible"
NAMES = ["a1", "a2", "b1", "b2", "c1", "c2", "spare", "image"]
ADDRESSES = {name: f"198.18.0.{number}" for number, name in enumerate(NAMES, 11)}
INSTALLED = "systemd,systemd-sysv,dbus,openssh-server,python3,python3-apt,iproute2,sudo,faketime"
INSTALLABLE = "libhwloc15 xfsprogs prometheus ca-certificates rpm"
BYTECODE_CACHE = Path(__file__).with_name("bytecode_cache") / "sitecustomize.py"
# In a container, systemd ignores the devices in fstab.
MOUNT_UNIT = "[Unit]\nBefore=gamay.service ssh.service\n[Service]\nType=oneshot\nExecStart=mount --all\n"


def base_system(cache):
    """What a hosting provider would install, with a local apt repository of what the roles may add."""
    folder = cache / hashlib.sha256(f"{INSTALLED} {INSTALLABLE}".encode()).hexdigest()[:8]
    folder.mkdir(parents=True, exist_ok=True)
    root = small_debian(folder, INSTALLED)
    if not (root / "opt/packages/Packages").exists():
        download = f"apt-get clean; apt-get update && apt-get install -dy --no-install-recommends {INSTALLABLE}"
        run(*container(root, "sh", "-c", download))
        shutil.copytree(root / "var/cache/apt/archives", root / "opt/packages", dirs_exist_ok=True)
        (root / "etc/apt/sources.list").write_text("deb [trusted=yes] file:/opt/packages ./\n")
        (root / "etc/resolv.conf").write_text("")
        (root / "etc/machine-id").write_text("")
        run("sh", "-c", "rm -r var/lib/apt/lists/* etc/systemd/system/timers.target.wants", cwd=root)
        run("sh", "-c", "dpkg-scanpackages . >Packages", cwd=root / "opt/packages")
    return root


def cgroups(name):
    """Each systemd needs a subtree of its own in the hierarchies that track processes."""
    top = Path("/sys/fs/cgroup")
    own = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    mounts = [(top, ""), (top / "unified", ""), (top / "systemd", "name=systemd")]
    return [Path(f"{path}{own[key]}", f"{NETWORK}-{name}") for path, key in mounts if (path / "cgroup.procs").exists()]


class Hosts:
    def __init__(self, cache):
        self.cache, self.folder = cache, cache / "run"

    def root(self, name):
        return self.folder / name / "root"

    def create(self):
        base = base_system(self.cache)
        (self.folder / "deep").mkdir(parents=True)
        run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", self.folder / "key")
        (self.folder / "known_hosts").write_text("* " + (base / "etc/ssh/ssh_host_ed25519_key.pub").read_text())
        run("ip", "netns", "add", NETWORK)
        switch = "link set lo up\nlink add switch up type bridge\naddress add 198.18.0.1/24 dev switch\n"
        run("ip", "-n", NETWORK, "-batch", "-", input=switch)
        for name, address in ADDRESSES.items():
            own, namespace = self.folder / name, f"{NETWORK}-{name}"
            run("ip", "netns", "add", namespace)
            run(*f"ip -n {NETWORK} link add {name} up master switch type veth peer eth0 netns {namespace}".split())
            links = f"link set lo up\nlink set eth0 up\naddress add {address}/24 dev eth0\n"
            run("ip", "-n", namespace, "-batch", "-", input=links)
            for part in ("root", "upper", "work"):
                (own / part).mkdir(parents=True)
            layers = f"lowerdir={base},upperdir={own}/upper,workdir={own}/work"
            run("mount", "-t", "overlay", "-o", layers, "overlay", own / "root")
            self.provision(name)

    def provision(self, name):
        run("chroot", self.root(name), "useradd", "--create-home", "deploy")
        self.write(name, "/home/deploy/.ssh/authorized_keys", (self.folder / "key.pub").read_text())
        self.write(name, "/etc/sudoers.d/deploy", "Defaults !fqdn\ndeploy ALL=(ALL) NOPASSWD: ALL\n")
        shutil.copy(BYTECODE_CACHE, next(self.root(name).glob("etc/python3.*")))
        self.write(name, "/etc/hostname", f"{name}\n")
        self.write(name, "/etc/hosts", f"127.0.0.1 localhost\n127.0.1.1 {name}.gamay.test {name}\n")
        self.write(name, "/etc/systemd/system/fstab.service", MOUNT_UNIT)
        self.write(name, "/etc/systemd/system/multi-user.target.d/fstab.conf", "[Unit]\nWants=fstab.service\n")

    def write(self, name, path, content, mode=0o644):
        file = self.root(name) / path.lstrip("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(content)
        file.chmod(mode)

    @contextlib.contextmanager
    def firewall(self, name, match):
        """Drops the incoming packets that match."""
        nft = ["ip", "netns", "exec", f"{NETWORK}-{name}", "nft"]
        chain = f"chain input {{ type filter hook input priority 0; {match} drop; }}"
        run(*nft, "-f", "-", input=f"table inet test {{\n{chain}\n}}\n")
        try:
            yield
        finally:
            run(*nft, "delete table inet test")

    def enter_network(self):
        with open(f"/run/netns/{NETWORK}") as namespace:
            assert ctypes.CDLL(None).setns(namespace.fileno(), 0) == 0
        for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
            del os.environ[name]

    def command(self, name, *arguments):
        network = f"--network-namespace-path=/run/netns/{NETWORK}-{name}"
        shared = f"--bind={self.folder}/deep:/mnt/deep"
        return container(self.root(name), f"--machine={NETWORK}-{name}", network, shared, *arguments)

    def boot(self, name, with_disk=False):
        own, options = self.folder / name, ["--boot", "--link-journal=no"]
        disk = self.root(name) / "opt/data-disk"
        if with_disk:
            run("truncate", "--size=4G", own / "disk")
            disk.symlink_to(run("losetup", "--find", "--show", own / "disk").strip())
        if disk.is_symlink():
            options.append(f"--bind={disk.readlink()}")
        groups = cgroups(name)
        (own / "cgroups").write_text("\n".join(map(str, groups)))

        def enter_cgroups():
            for group in groups:
                group.mkdir(exist_ok=True)
                (group / "cgroup.procs").write_text("0")

        command = ["env", "SYSTEMD_NSPAWN_API_VFS_WRITABLE=network", *self.command(name, *options)]
        host = Process(own / "boot.log").launch(command, preexec_fn=enter_cgroups, start_new_session=True)
        (own / "pid").write_text(str(host.process.pid))
        host.wait_for_output("Reached target")
        host.wait_until(lambda: self.sh(name, "systemctl is-active ssh"), retried=(OSError, AssertionError))
        self.sh(name, "test ! -w /proc/sys/vm/swappiness -a ! -w /sys/kernel")

    @contextlib.contextmanager
    def rebooting(self, names):
        """systemd-nspawn exits when its container reboots. This boots it again, and yields the names in that order."""
        done, booted = threading.Event(), []

        def watch():
            while not done.wait(0.2):
                for name in names:
                    if not self.runs(name):
                        self.remove_cgroups(name)
                        self.boot(name)
                        booted.append(name)

        watcher = threading.Thread(target=watch)
        watcher.start()
        try:
            yield booted
        finally:
            done.set()
            watcher.join()

    def runs(self, name):
        """The process id of the host's systemd-nspawn, if it runs."""
        with contextlib.suppress(OSError):
            pid = (self.folder / name / "pid").read_text()
            return str(self.root(name)) in Path(f"/proc/{pid}/cmdline").read_text() and pid

    def init(self, name):
        """The process id of the host's systemd, if it runs."""
        with contextlib.suppress(OSError, ValueError):
            if pid := self.runs(name):
                return int(Path(f"/proc/{pid}/task/{pid}/children").read_text())

    def sh(self, name, script):
        environment = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin"}
        return run("nsenter", "--all", f"--target={self.init(name)}", "sh", "-ec", script, env=environment).strip()

    def remove_cgroups(self, name):
        listed = self.folder / name / "cgroups"
        for group in listed.read_text().splitlines() if listed.exists() else []:
            remove = ["find", group, "-type", "d", "-delete"]
            wait_for(group, lambda remove=remove: not os.path.exists(remove[1]) or not subprocess.call(remove))

    def destroy(self):
        for name in NAMES:
            own = self.folder / name
            if init := self.init(name):
                os.kill(init, signal.SIGKILL)
                wait_for(f"{name} to stop", lambda name=name: not self.init(name))
            if (own / "disk").exists():
                for device in run("losetup", "-nO", "NAME", "--associated", own / "disk").split():
                    run("losetup", "--detach", device)
            if self.root(name).is_mount():
                run("umount", "--lazy", self.root(name))
            self.remove_cgroups(name)
        for namespace in Path("/run/netns").glob(f"{NETWORK}*"):
            run("ip", "netns", "delete", namespace.name)
        shutil.rmtree(self.folder, ignore_errors=True)
