"""Debian hosts with systemd and sshd, in systemd-nspawn containers on a network that reaches nothing else.

They share this machine's kernel, so /sys and all of /proc/sys but their own network settings are read-only for them.
Their only disks are loop devices on files of the test. They outlive the process that boots them.
"""

import contextlib
import ctypes
import os
import shutil
import signal
import subprocess
from pathlib import Path

from harness import Process, wait_for
from system.packaging.packages import container, run, small_debian

NETWORK = "gamay-ansible"
NAMES = ["a1", "a2", "b1", "b2", "c1", "c2", "spare", "image"]
ADDRESSES = {name: f"198.18.0.{number}" for number, name in enumerate(NAMES, 11)}
INSTALLABLE = "libhwloc15 xfsprogs prometheus ca-certificates"


def base_system(cache):
    """What a hosting provider would install, with a local apt repository of what the roles may add."""
    root = small_debian(cache, "systemd,dbus,openssh-server,python3,python3-apt")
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
            for part in ("root", "upper/root/.ssh", "work"):
                (own / part).mkdir(parents=True)
            shutil.copy(self.folder / "key.pub", own / "upper/root/.ssh/authorized_keys")
            layers = f"lowerdir={base},upperdir={own}/upper,workdir={own}/work"
            run("mount", "-t", "overlay", "-o", layers, "overlay", own / "root")

    def enter_network(self):
        with open(f"/run/netns/{NETWORK}") as namespace:
            assert ctypes.CDLL(None).setns(namespace.fileno(), 0) == 0
        for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
            del os.environ[name]

    def command(self, name, *arguments):
        network = f"--network-namespace-path=/run/netns/{NETWORK}-{name}"
        shared = f"--bind={self.folder}/deep:/mnt/deep"
        return container(self.root(name), f"--machine={NETWORK}-{name}", network, shared, *arguments)

    def boot(self, name, with_disk):
        own, options = self.folder / name, ["--boot", "--link-journal=no"]
        if with_disk:
            run("truncate", "--size=4G", own / "disk")
            device = run("losetup", "--find", "--show", own / "disk").strip()
            options.append(f"--bind={device}")
            (self.root(name) / "opt/data-disk").symlink_to(device)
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

    def init(self, name):
        """The process id of the host's systemd, if it runs."""
        with contextlib.suppress(OSError, ValueError):
            pid = (self.folder / name / "pid").read_text()
            if str(self.root(name)) in Path(f"/proc/{pid}/cmdline").read_text():
                return int(Path(f"/proc/{pid}/task/{pid}/children").read_text())

    def sh(self, name, script):
        environment = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin"}
        return run("nsenter", "--all", f"--target={self.init(name)}", "sh", "-ec", script, env=environment).strip()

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
            for group in (own / "cgroups").read_text().splitlines() if (own / "cgroups").exists() else []:
                remove = ["find", group, "-type", "d", "-delete"]
                wait_for(group, lambda remove=remove: not os.path.exists(remove[1]) or not subprocess.call(remove))
        for namespace in Path("/run/netns").glob(f"{NETWORK}*"):
            run("ip", "netns", "delete", namespace.name)
        shutil.rmtree(self.folder, ignore_errors=True)
