"""Runs a command on an arm64 kernel in QEMU, with ext4 on emulated NVMe and only a loopback network."""

import os
import re
import shlex
import shutil
import subprocess
import tempfile
import time
from pathlib import Path

HERE = Path(__file__).resolve().parent
TIMEOUT_S = 3600
INIT = """#!/busybox sh
/busybox mkdir -p /bin /proc /sys /dev /tmp
/busybox mount -t proc proc /proc
/busybox --install -s /bin
export PATH=/bin PROPTEST_RNG_SEED=1 GAMAY_TEST_SLOWDOWN=10 {variables}
mount -t sysfs sysfs /sys
mount -t devtmpfs devtmpfs /dev
ip link set lo up
date -s @{now} >/dev/null
ulimit -l unlimited
grep -m 1 KernelPageSize /proc/self/smaps
{command}
echo "exit code $?"
poweroff -nf
"""


def fetch(cache, name):
    path = cache / name
    if not path.exists():
        subprocess.run(["sh", HERE / "linux.sh", cache, name], check=True)
    return path


def make_disk(cache, folder, command, files):
    """The files keep their paths, which are compiled into the tests."""
    root, disk = folder / "root", folder / "disk"
    shutil.copytree(cache / "sysroot", root, symlinks=True, ignore=shutil.ignore_patterns("include", "share", "*.a"))
    shutil.copy(fetch(cache, "busybox"), root)
    subprocess.run(["cp", "--recursive", "--parents", *files, root], check=True)
    variables = [f"{name}={value}" for name, value in os.environ.items() if name.startswith(("PROPTEST_", "GAMAY_SLT"))]
    init = INIT.format(now=int(time.time()), variables=shlex.join(variables), command=shlex.join(map(str, command)))
    (root / "init").write_text(init)
    (root / "init").chmod(0o755)
    subprocess.run(["/sbin/mkfs.ext4", "-q", "-d", root, disk, "16G"], check=True, stdout=subprocess.DEVNULL)
    return disk


def run(cache, page_kib, command, files):
    """Prints and returns the output of a command that must succeed."""
    with tempfile.TemporaryDirectory(dir=cache) as folder:
        disk = make_disk(cache, Path(folder), command, files)
        qemu = (
            f"timeout --foreground {TIMEOUT_S} qemu-system-aarch64 -machine virt -cpu neoverse-n1 -smp 2 -m 6G".split()
        )
        qemu += ["-nodefaults", "-display", "none", "-serial", "stdio", "-no-reboot"]
        qemu += [
            "-drive",
            f"file={disk},format=raw,if=none,id=root,cache=unsafe",
            "-device",
            "nvme,drive=root,serial=0",
        ]
        qemu += ["-kernel", fetch(cache, f"linux-{page_kib}k")]
        qemu += ["-append", "root=/dev/nvme0n1 rootwait rw init=/init quiet panic=-1 transparent_hugepage=always"]
        output = ""
        with subprocess.Popen(qemu, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, errors="replace") as guest:
            for line in guest.stdout:
                print(line, end="", flush=True)
                output += line
    assert re.search(rf"KernelPageSize: +{page_kib} kB", output), f"no kernel with {page_kib} KiB pages started"
    assert "exit code 0\n" in output, f"the command failed, or took more than {TIMEOUT_S} s"
    return output
