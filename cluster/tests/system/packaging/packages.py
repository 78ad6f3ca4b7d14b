"""The .deb under systemd, and the last stage of the Dockerfile: both in a small Debian that debootstrap makes once.

The containers share the machine's network, as `docker run --network host` does.
"""
import contextlib
import json
import os
import re
import shutil
import subprocess
import tempfile
from pathlib import Path

from system.packaging.environments import refuse_io_uring
from harness import Node, Process, free_ports
from system.packaging.quickstart import check_bare_quickstart

DOCKERFILE = Path(__file__).resolve().parents[3] / "package/Dockerfile"


def run(*command, **options):
    done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=600, **options)
    assert done.returncode == 0, f"{command}\n{done.stdout}"
    return done.stdout


def small_debian(folder, include="systemd", suite=None):
    """This machine's release or `suite`, from the mirror that its apt uses, with what the package depends on."""
    release = re.search(r"^VERSION_CODENAME=(\S+)", Path("/etc/os-release").read_text(), re.M).group(1)
    root = folder / f"root-{suite or release}"
    if not root.exists():
        run("apt-get", "update", "--quiet")                        # names no target before it has seen them
        targets = run("apt-get", "indextargets", "--format", "$(RELEASE) $(COMPONENT) $(REPO_URI)", "Created-By: Packages")
        mirror = re.search(rf"^{release} main (\S+)", targets, re.M).group(1)
        started = root.with_suffix(".started")
        shutil.rmtree(started, ignore_errors=True)
        run("debootstrap", "--variant=minbase", f"--include={include}", suite or release, str(started), mirror)
        started.rename(root)
    return root


@contextlib.contextmanager
def machine(args):
    """A copy of the small Debian, and the package."""
    (package,) = Path(args.debian).glob("gamay_*.deb")
    with tempfile.TemporaryDirectory(prefix="gamay-debian-", dir=args.debian) as folder:
        run("cp", "-a", "--reflink=auto", str(small_debian(Path(args.debian))), f"{folder}/root")
        yield Path(folder, "root"), package.resolve()


def cannot(args):
    """Why this machine runs no container, or None."""
    if not args.debian:
        return "no --debian folder was given"
    if os.geteuid() != 0:
        return "needs root to make a container"
    missing = [tool for tool in ("debootstrap", "systemd-nspawn") if not shutil.which(tool)]
    if missing:
        return f"needs {' and '.join(missing)} (Debian's packages debootstrap and systemd-container)"
    try:
        root = small_debian(Path(args.debian))
    except AssertionError as error:
        return f"no small Debian can be made here: {str(error)[-300:]}"
    tried = subprocess.run(container(root, "--read-only", "true"), capture_output=True, text=True)
    return None if tried.returncode == 0 else f"systemd-nspawn makes no container here: {tried.stderr.strip()}"


def container(root, *command):
    return ["systemd-nspawn", "--quiet", "--register=no", "--keep-unit", "--directory", str(root), *command]


@contextlib.contextmanager
def running(command, log, **options):
    """A container; ends with the exit code of what it ran."""
    with Process(log).launch(command, **options) as started:
        yield started
        assert started.terminate(60) == 0, started.output()


def test_service(args):
    """systemd starts the unit with all of its limits, as a user that exists only then, and stops it."""
    if reason := cannot(args):
        return reason
    controller, broker = free_ports(2)
    urls = [f"http://127.0.0.1:{controller}", f"http://127.0.0.1:{broker}"]
    with machine(args) as (root, package):
        shutil.copy(package, root / "tmp/gamay.deb")
        run("chroot", root, "dpkg", "--install", "/tmp/gamay.deb")
        assert run("chroot", root, "systemd-analyze", "verify", "--man=no", "gamay.service") == ""
        run("chroot", root, "systemd-analyze", "security", "--offline=yes", "--threshold=30", "gamay.service")
        for page in ("man/man1/gamay.1", "man/man1/gamay-start.1", "bash-completion/completions/gamay"):
            assert (root / "usr/share" / page).stat().st_size > 0
        options = f'GAMAY_OPTIONS="--controller-port {controller} --broker-port {broker}"\n'
        (root / "etc/default/gamay").write_text(options)

        log = root.with_name("boot.log")
        with running(container(root, "--boot"), log) as started:
            started.wait_until(lambda: Node.text("GET", urls[1] + "/health"), 60)
            (init,) = Path(f"/proc/{started.process.pid}/task/{started.process.pid}/children").read_text().split()
            inside = ["nsenter", "--all", "--target", init]
            started.wait_until(lambda: run(*inside, "systemctl", "is-active", "gamay"), 60, AssertionError)
            main = run(*inside, "systemctl", "show", "--value", "--property", "MainPID", "gamay").strip()
            user = re.search(r"^Uid:\s+(\d+)", run(*inside, "cat", f"/proc/{main}/status"), re.M).group(1)
            assert int(user) >= 61184, f"the node runs as {user}, not as a dynamic user"
            run(args.gamay, "ingest", f"{args.sample_data}/airlines.parquet", "--table", "airlines", "--controller", urls[0])
            run(*inside, "systemctl", "restart", "gamay")
            answer = json.loads(Node.text("POST", urls[1] + "/query/sql", {"sql": "SELECT COUNT(*) FROM airlines"}))
            assert answer["resultTable"]["rows"] == [[16]], answer
            run(*inside, "systemctl", "stop", "gamay")
            assert run(*inside, "systemctl", "show", "--value", "--property", "Result", "gamay") == "success\n"


def test_quickstart(args):
    """The installed package needs no checkout: the container has none."""
    if reason := cannot(args):
        return reason
    with machine(args) as (root, package):
        shutil.copy(package, root / "tmp/gamay.deb")
        run("chroot", root, "dpkg", "--install", "/tmp/gamay.deb")
        command = container(root, "--kill-signal=SIGTERM", "--user=nobody", "--chdir=/var/tmp", "gamay", "quickstart")
        check_bare_quickstart(command, root.parent)


def test_tarball(args, tmp_path):
    """The files of `make dist` match their checksums, and the tarball installs as the manual says."""
    if not args.debian:
        return "no --debian folder was given"
    (package,) = Path(args.debian).glob("gamay_*.deb")
    dist, prefix = tmp_path / "dist", tmp_path / "local"
    run("env", "PORTABLE=yes", "sh", DOCKERFILE.with_name("dist.sh"), package, dist)
    (tarball,) = dist.glob("gamay-*-linux-*.tar.gz")
    (rpm,) = dist.glob("gamay-*.rpm")
    assert "libssl.so.3" in run("rpm", "--query", "--package", "--requires", rpm)
    assert run("sha256sum", "--check", "SHA256SUMS", cwd=dist) == f"{package.name}: OK\n{rpm.name}: OK\n{tarball.name}: OK\n"
    prefix.mkdir()
    run("tar", "--extract", "--file", tarball, "--directory", prefix, "--strip-components", "1", "--no-overwrite-dir")
    assert (prefix / "share/man/man1/gamay.1").stat().st_size > 0
    notices = (prefix / "share/doc/gamay/third-party-notices").read_text()
    assert all(owner in notices for owner in ("Brice Goglin", "Jason Evans", "Magnus Edenhill")), "hwloc, jemalloc, librdkafka"
    query = "SELECT name FROM 'airlines.parquet' WHERE carrier = 'B6'"
    assert "JetBlue" in run(prefix / "bin/gamay", "sql", query, cwd=args.sample_data)


def last_stage():
    """The Dockerfile's instructions behind its last FROM."""
    text = re.sub(r"^#.*\n", "", DOCKERFILE.read_text(), flags=re.M).replace("\\\n", " ")
    lines = re.split(r"^FROM .*\n", text, flags=re.M)[-1].splitlines()
    return dict(line.split(maxsplit=1) for line in lines if line)


def test_container_image(args):
    """Its commands run here as a container engine runs them, io_uring refused as in the default seccomp profile."""
    if reason := cannot(args):
        return reason
    stage = last_stage()
    assert int(stage["USER"]) > 0
    mount, command = re.match(r"--mount=\S*,target=(\S+)\s+(.*)", stage["RUN"]).groups()
    controller, broker = free_ports(2)
    addresses = {"GAMAY_CONTROLLER": f"http://127.0.0.1:{controller}", "GAMAY_BROKER": f"http://127.0.0.1:{broker}"}
    with machine(args) as (root, package):
        run(*container(root, f"--bind-ro={package}:{mount}", "/bin/sh", "-c", command))
        start = json.loads(stage["ENTRYPOINT"]) + json.loads(stage["CMD"])
        start += ["--controller-port", str(controller), "--broker-port", str(broker)]
        health = json.loads(re.search(r"CMD (.*)", stage["HEALTHCHECK"]).group(1))
        log = root.with_name("run.log")
        stopped_by = f"--kill-signal={stage['STOPSIGNAL']}"
        with running(container(root, stopped_by, f"--user={stage['USER']}", *start), log, preexec_fn=refuse_io_uring) as started:
            check = ["chroot", f"--userspec={stage['USER']}", root, *health]
            said = started.wait_until(lambda: run(*check, env={**os.environ, **addresses}), 60, AssertionError)
            assert "OK" in said, said
            answer = json.loads(Node.text("POST", addresses["GAMAY_BROKER"] + "/query/sql", {"sql": "SELECT 1"}))
            assert answer["resultTable"]["rows"] == [[1]], answer
        assert "io_uring" in log.read_text() and "SIGTERM: stopping" in log.read_text(), log.read_text()
