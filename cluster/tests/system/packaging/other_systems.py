"""`make test-packages`: both packages through their life under systemd, and the binary on the oldest libraries."""

import argparse
import contextlib
import json
import os
import shutil
import tempfile
from functools import partial
from pathlib import Path

from harness import Node

from system.packaging.packages import DOCKERFILE, container, run, running, small_debian


@contextlib.contextmanager
def booted(root):
    """Yields a function that runs a shell command in the container, which has only a loopback network."""
    with running(container(root, "--boot", "--private-network"), root.with_name("boot.log")) as started:
        started.wait_for_output(r"Reached target.*Multi-User")
        pid = started.process.pid
        (init,) = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
        yield lambda command: run("nsenter", "--all", "--target", init, "sh", "-ec", command).strip()


def next_revision(package, folder):
    """The same package with a higher version and other default options."""
    files, newer = folder / "newer", folder / "newer.deb"
    run("dpkg-deb", "--raw-extract", package, files)
    run("sed", "-i", "/^Version:/s/$/.1/", files / "DEBIAN/control")
    run("sed", "-i", "1i# Changed.", files / "etc/default/gamay")
    run("dpkg-deb", "--build", "-Znone", files, newer)
    return newer


def check_life_cycle(shell, install, remove):
    def main_pid():
        return int(shell("systemctl show --value --property MainPID gamay"))

    def check_rows():
        answer = json.loads(shell("gamay sql --json 'SELECT max(id) FROM t'"))
        assert answer["resultTable"]["rows"] == [[7]], answer

    shell(f"{install} /srv/old/*")
    assert shell("systemctl is-enabled gamay; systemctl is-active gamay") == "enabled\nactive"
    shell("(echo id; seq 7) >/srv/t.csv; gamay ingest /srv/t.csv --table t")
    shell("echo GAMAY_LOG=error >>/etc/default/gamay")

    before = main_pid()
    shell(f"{install} /srv/new/*")
    upgraded = main_pid()
    assert upgraded not in (0, before), "an upgrade restarts the node"
    assert "GAMAY_LOG=error" in shell(f"cat /proc/{upgraded}/environ"), "an upgrade keeps the options"
    assert shell("systemctl is-enabled gamay") == "enabled"
    check_rows()

    shell(r"printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d; chmod +x /usr/sbin/policy-rc.d")
    shell(f"{install} /srv/old/*; rm /usr/sbin/policy-rc.d")
    assert main_pid() == upgraded, "policy-rc.d prevents the restart"

    shell(f"{remove} gamay; test ! -e /usr/bin/gamay; test ! -e /proc/{upgraded}")
    shell(f"{install} /srv/old/*")
    check_rows()

    shell(f"systemctl disable --now gamay; {install} /srv/new/*")
    assert main_pid() == 0, "an upgrade leaves a disabled node stopped"


def on_debian(suite, kind, package, folder):
    root = folder / "root"
    run("cp", "-a", small_debian(package.parent, "systemd,rpm", suite), root)
    for name, deb in {"old": package, "new": next_revision(package, folder)}.items():
        (root / "srv" / name).mkdir()
        if kind == "rpm":
            run("sh", DOCKERFILE.with_name("rpm.sh"), deb, root / "srv" / name)
        else:
            shutil.copy(deb, root / "srv" / name)

    with booted(root) as shell:
        if kind == "rpm":
            # rpm's database does not know the libraries that dpkg installed.
            check_life_cycle(shell, "rpm --upgrade --oldpackage --nodeps", "rpm --erase")
        else:
            check_life_cycle(shell, "dpkg --install --force-confold", "dpkg --remove")


def on_oldest_libraries(package, folder):
    """conda-forge's sysroot has the glibc of Enterprise Linux 9. Every symbol is bound at the start."""
    prefix = package.parent / "oldest-libraries"
    glibc = prefix / "x86_64-conda-linux-gnu/sysroot/lib64"
    if not glibc.exists():
        assert shutil.which("micromamba"), "install micromamba, which fetches the old libraries"
        versions = ["sysroot_linux-64=2.34", "libstdcxx-ng=11", "libgcc-ng=11", "openssl=3.0"]
        run("micromamba", "create", "--yes", "--no-deps", "--prefix", prefix, "--channel", "conda-forge", *versions)

    run("dpkg-deb", "--extract", package, folder)
    gamay = folder / "usr/bin/gamay"
    loader = [glibc / "ld-linux-x86-64.so.2", "--library-path", f"{glibc}:{prefix}/lib"]
    loaded = run(*loader, "--list", gamay)
    for library in ("libc.so.6", "libm.so.6", "libstdc++.so.6", "libgcc_s.so.1", "libssl.so.3"):
        assert f"{library} => {prefix}" in loaded, loaded

    (folder / "t.csv").write_text("x,y\n3,4\n")
    with Node(gamay, "start", wrap=loader, env={"LD_BIND_NOW": "1"}) as node:
        run(*loader, gamay, "ingest", folder / "t.csv", "--table", "t", "--controller", node.controller)
        assert node.rows("SELECT ST_Distance(ST_Point(0, 0), ST_Point(x, y)) FROM t") == [[5.0]]


STEPS = {
    "oldest-libraries": on_oldest_libraries,
    "rpm": partial(on_debian, "bookworm", "rpm"),
    "debian-12": partial(on_debian, "bookworm", "deb"),
    "debian-13": partial(on_debian, "trixie", "deb"),
}


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("package", type=Path)
    parser.add_argument("steps", nargs="*", default=list(STEPS), help=f"some of: {' '.join(STEPS)}")
    args = parser.parse_args()
    if not set(args.steps) <= set(STEPS):
        parser.error(f"the steps are: {' '.join(STEPS)}")
    if os.geteuid() != 0:
        parser.error("run this as root, which containers need")

    package = args.package.resolve()
    for step in args.steps:
        with tempfile.TemporaryDirectory(dir=package.parent) as folder:
            STEPS[step](package, Path(folder))
        print(f"ok {step}", flush=True)
    print(f"{len(args.steps)} passed, 0 failed")


if __name__ == "__main__":
    main()
