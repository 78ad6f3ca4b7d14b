"""Stands in for the container runtime: runs the JSON spec in its argument in a mount namespace of its own."""

import ctypes
import errno
import json
import os
import sys
from pathlib import Path

LIBC = ctypes.CDLL(None, use_errno=True)
NEW_MOUNT_NAMESPACE, DROP_CAPABILITY, NO_NEW_PRIVILEGES = 0x20000, 24, 38
READ_ONLY, REMOUNT, BIND, RECURSIVE, PRIVATE = 1, 32, 4096, 16384, 1 << 18
ALLOW, FAIL_WITH = 0x7FFF0000, 0x50000
# The calls that Gamay makes and that containerd's default profile refuses without capabilities.
REFUSED = "io_uring_setup io_uring_enter io_uring_register mbind set_mempolicy get_mempolicy move_pages".split()


def check(result):
    if result:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def mount(source, target, flags, kind=None):
    check(LIBC.mount(os.fsencode(source), os.fsencode(target), kind, ctypes.c_ulong(flags), None))


def build_root(spec):
    root = Path(spec["root"])
    check(LIBC.unshare(NEW_MOUNT_NAMESPACE))
    mount("none", "/", RECURSIVE | PRIVATE)
    mount("none", root, 0, b"tmpfs")
    system = [(path, path, True) for path in ("/usr", "/lib", "/lib64", "/sys") if os.path.exists(path)]
    for source, path, read_only in [*system, ("/proc", "/proc", False), ("/dev", "/dev", False), *spec["mounts"]]:
        target = root / path.lstrip("/")
        target.mkdir(parents=True, exist_ok=True)
        mount(source, target, BIND | RECURSIVE)
        if read_only:
            mount("none", target, REMOUNT | BIND | READ_ONLY)
    if spec["readOnlyRootFilesystem"]:
        mount("none", root, REMOUNT | BIND | READ_ONLY)
    os.chroot(root)
    os.chdir("/")


def drop_privileges(spec, seccomp):
    assert spec["capabilities"] == {"drop": ["ALL"]} and spec["seccompProfile"] == {"type": "RuntimeDefault"}
    assert not spec["allowPrivilegeEscalation"]
    for capability in range(int(Path("/proc/sys/kernel/cap_last_cap").read_text()) + 1):
        check(LIBC.prctl(DROP_CAPABILITY, capability, 0, 0, 0))
    os.setgroups([spec["fsGroup"]])
    os.setgid(spec["runAsGroup"])
    os.setuid(spec["runAsUser"])
    check(LIBC.prctl(NO_NEW_PRIVILEGES, 1, 0, 0, 0))

    seccomp.seccomp_init.restype = ctypes.c_void_p
    rules = ctypes.c_void_p(seccomp.seccomp_init(ALLOW))
    for name in REFUSED:
        number = seccomp.seccomp_syscall_resolve_name(name.encode())
        check(seccomp.seccomp_rule_add(rules, FAIL_WITH | errno.EPERM, number, 0))
    check(seccomp.seccomp_load(rules))


if __name__ == "__main__":
    spec, seccomp = json.loads(sys.argv[1]), ctypes.CDLL("libseccomp.so.2")
    build_root(spec)
    drop_privileges(spec, seccomp)
    os.execve(f"/usr/local/bin/{spec['command'][0]}", spec["command"], spec["env"])
