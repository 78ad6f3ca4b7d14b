"""Other ways to install a node."""

import json
import re
import shutil
import subprocess
from pathlib import Path

from deployment import BY_ORIGIN, FLIGHTS, REPOSITORY
from harness import wait_for
from hosts import ADDRESSES, NETWORK
from system.packaging.environments import refuse_io_uring
from system.packaging.packages import last_stage, run, running


def as_rpm(package):
    folder = Path(f"{package}.rpms")
    if not folder.exists():
        run("sh", REPOSITORY / "cluster/package/rpm.sh", package, folder)
    return str(next(folder.iterdir()))


def rpm_host(cluster):
    """rpm installs, replaces and restores the package. The host is Debian, so an empty RPM declares its libraries."""
    package = as_rpm(cluster.package("new"))
    required = [line for line in run("rpm", "-qpR", package).splitlines() if not line.startswith(("rpmlib", "config"))]
    spec = "Name: base\nVersion: 1\nRelease: 1\nSummary: Empty\nLicense: None\nBuildArch: noarch\n"
    spec += "".join(f"Provides: {line.split()[0]}\n" for line in required) + "%description\n%files\n"
    cluster.hosts.write("spare", "/opt/base.spec", spec)
    cluster.sh("spare", "dpkg --purge gamay; rm -rf /srv/gamay /etc/gamay /var/lib/gamay-packages.json")
    cluster.sh("spare", "apt-get install --yes --no-install-recommends rpm")
    cluster.sh("spare", "export HOME=/root; rpmbuild -bb /opt/base.spec; rpm -U --force /root/rpmbuild/RPMS/*/*.rpm")
    with cluster.variables():
        with cluster.inventory() as group:
            group["hosts"]["spare"] = {"gamay_zone": "a", "gamay_roles": ["broker"], "gamay_package": package}
        cluster.play("site", "--limit=spare")
        crashing = as_rpm(cluster.crashing_package())
        cluster.play("rolling_upgrade", "--limit=spare", package=crashing, fails_with="Serving again")
        assert cluster.rows("spare", FLIGHTS) == BY_ORIGIN
    cluster.gamay("decommission", "spare")
    cluster.sh("spare", "export HOME=/root; rpm --verify gamay; rpm --erase gamay")


def join_token(cluster, roles):
    return cluster.gamay("cluster", "token", "--roles", roles, "--zone", "a")["token"]


def plain_package(cluster):
    """The .deb joins with its own unit, without Ansible."""
    cluster.sh("spare", "dpkg --purge gamay; rm -rf /etc/systemd/system/gamay.service.d; userdel gamay || true")
    root, address = cluster.hosts.root("spare"), ADDRESSES["spare"]
    settings = f'GAMAY_OPTIONS="--listen {address}"\nGAMAY_JOIN_TOKEN={join_token(cluster, "broker")}\n'
    (root / "etc/gamay/environment").write_text(settings)
    shutil.copy(cluster.package("new"), root / "opt/gamay.deb")
    for start in ("dpkg --install /opt/gamay.deb", "systemctl restart gamay"):
        cluster.sh("spare", start)
        wait_for("the new broker", lambda: cluster.rows("spare", FLIGHTS) == BY_ORIGIN)
    assert cluster.sh("spare", "gamay health --data-dir /var/lib/gamay") == f"broker https://{address}:8099: OK"
    print("    ", cluster.sh("spare", "systemd-analyze security --threshold=30 gamay").splitlines()[-1])
    cluster.gamay("decommission", address)


def container_image(cluster):
    """The Dockerfile's last stage, run as a container engine would run it."""
    stage, address, hosts = last_stage(), ADDRESSES["image"], cluster.hosts
    mount, build = re.match(r"--mount=\S*,target=(\S+)\s+(.*)", stage["RUN"]).groups()
    run(*hosts.command("image", f"--bind-ro={cluster.package('new')}:{mount}", "sh", "-c", build))
    start = [f"--user={stage['USER']}", f"--kill-signal={stage['STOPSIGNAL']}"]
    start += [f"--setenv=GAMAY_JOIN_TOKEN={join_token(cluster, 'server')}"]
    start += [*json.loads(stage["ENTRYPOINT"]), *json.loads(stage["CMD"]), "--listen", address]
    health = ["ip", "netns", "exec", f"{NETWORK}-image", "chroot", f"--userspec={stage['USER']}", hosts.root("image")]
    health += json.loads(stage["HEALTHCHECK"].partition("CMD ")[2])
    with running(hosts.command("image", *start), cluster.folder / "image.log", preexec_fn=refuse_io_uring):
        wait_for("the container to join", lambda: cluster.nodes().get(address, {}).get("state") == "up")
        wait_for("its health check", lambda: subprocess.run(health, capture_output=True).returncode == 0)
        cluster.gamay("rebalance", "flights", "--wait")
        assert cluster.nodes()[address]["onlineReplicas"] > 0 and cluster.rows("a1", FLIGHTS) == BY_ORIGIN
    assert subprocess.run(health, capture_output=True).returncode == 1
    cluster.gamay("decommission", address)


STEPS = [rpm_host, plain_package, container_image]
