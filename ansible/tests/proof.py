"""Runs every playbook against three zones of two hosts. Needs root.

Without STEP it runs all steps and removes the hosts. Named steps leave the hosts up: start with `up`, end with `down`.
"""

import argparse
import json
import os
import re
import shutil
import ssl
import subprocess
import sys
import time
from pathlib import Path

from deployment import (
    BY_ORIGIN,
    CONTROLLERS,
    FLIGHTS,
    MEMBERS,
    REPOSITORY,
    SECRET,
    SERVERS,
    Deployment,
    changes,
    repackage,
)
from harness import supported_feature_level, wait_for
from hosts import ADDRESSES, NETWORK, Hosts
from system.packaging.environments import refuse_io_uring
from system.packaging.packages import last_stage, run, running

DATA = "/srv/gamay/data"


def up(cluster):
    cluster.hosts.destroy()
    cluster.hosts.create()
    os.chown(cluster.folder / "deep", 842, 842)
    for name in [*MEMBERS, "spare"]:
        cluster.hosts.boot(name, with_disk=name in SERVERS)
        cluster.sh(name, "echo '[mq-deadline] none' >/opt/nvme0.scheduler")
    cluster.write_inventory()


def used_disks(cluster):
    """One disk with content stops the play before any disk is formatted."""
    cluster.sh("b2", "mkfs.ext4 -q /opt/data-disk")
    cluster.sh("c2", "echo precious | dd of=/opt/data-disk seek=100")
    log = cluster.play("site", fails_with="is not empty")
    assert "it holds ext4" in log and "it holds unknown data" in log and not changes(log)
    assert "ext4" in cluster.sh("b2", "blkid -p /opt/data-disk")
    for name in ("b2", "c2"):
        cluster.sh(name, "blkdiscard --force /opt/data-disk")
    # Check mode only reads the kernel settings, so it can use the defaults.
    with cluster.inventory() as group:
        del group["vars"]["host_tuning_sysctl"], group["vars"]["host_tuning_sysfs"]
    try:
        log = cluster.play("site", "--check")
    finally:
        cluster.write_inventory()
    assert ("a2", "Format and mount the disks") in changes(log) and "vm.max_map_count = 1048576" in log
    cluster.sh("a2", "cmp -n 1048576 /opt/data-disk /dev/zero; test ! -e /etc/gamay")


def await_scrapes(cluster, count):
    def scraped():
        query = "promtool query instant http://127.0.0.1:9090 'up == 1 and timestamp(up) > %d' || true"
        time.sleep(2)
        return cluster.sh("spare", query % started).count("=> 1") == count

    started = time.time()
    wait_for(f"Prometheus to scrape {count} nodes", scraped)


def site(cluster):
    cluster.play("site")
    cluster.ingest("flights", "flights")
    for broker in CONTROLLERS:
        wait_for("the flights", lambda broker=broker: cluster.rows(broker, FLIGHTS) == BY_ORIGIN)
    nodes = cluster.nodes()
    assert {name: node["zone"] for name, node in nodes.items()} == {name: name[0] for name in MEMBERS}
    assert [(nodes[name]["sku"], nodes[name]["weight"]) for name in SERVERS] == [("loop-4g", 50)] * 3
    assert re.search(r"xfs .*noatime", cluster.sh("a2", f"findmnt --target {DATA}"))
    environment = cluster.sh("a2", "cat /proc/$(systemctl show --value --property=MainPID gamay)/environ")
    assert f"EXAMPLE_SECRET={SECRET}" in environment.split("\0")
    # The settings are in effect, and the boot services restore them.
    files = "/proc/sys/net/core/somaxconn /opt/nvme0.scheduler"
    boot = f"echo 99 | tee {files} >/dev/null; "
    boot += "/lib/systemd/systemd-sysctl 90-gamay.conf; systemd-tmpfiles --create gamay.conf"
    assert cluster.sh("a2", f"cat {files}") == cluster.sh("a2", f"{boot}; cat {files}") == "5000\nnone"
    print("    ", cluster.sh("a2", "systemd-analyze security --threshold=30 gamay").splitlines()[-1])
    await_scrapes(cluster, 6)


def second_run(cluster):
    with cluster.stopping([]):
        assert not (changed := changes(cluster.play("site"))), changed


def drift(cluster):
    cluster.sh("a2", "sed -i s/noatime/atime/ /etc/fstab")
    cluster.sh("b1", "echo 128 >/proc/sys/net/core/somaxconn")
    cluster.sh("c2", f"echo 'queries-max = 1' | tee -a /etc/gamay/node.toml {DATA}/saved-flags.toml")
    tasks = ("Write the node's flags", "Forget the saved flags", "Obtain a maintenance claim", "Stop the node")
    planted = {("a2", "Format and mount the disks"), ("b1", "Tune the kernel"), *(("c2", task) for task in tasks)}
    with cluster.stopping([]):
        assert (changed := changes(cluster.play("site", "--check"))) == planted, changed
    with cluster.stopping(["c2"]):
        changed = changes(cluster.play("site", "--limit=a2,b1,c2"))
    assert changed == planted | {("c2", "Start the node"), ("c2", "End the claim")}, changed
    assert "queries-max" not in cluster.sh("c2", f"cat {DATA}/saved-flags.toml")


def unmounted_volume(cluster):
    """The host looks empty, but its node must come back."""
    node = cluster.nodes()["b2"]["id"]
    cluster.sh("b2", "systemctl stop gamay; umount /srv/gamay")
    changed = changes(cluster.play("site", "--limit=b2", api_host="spare"))
    assert changed == {("b2", "Format and mount the disks"), ("b2", "Start the members")}, changed
    assert cluster.nodes()["b2"]["id"] == node


def refused_claim(cluster):
    """The gate would approve a1 but not a2, so neither stops."""
    cluster.sh("c2", "systemctl stop gamay")
    with cluster.stopping([]):
        cluster.play("rolling_restart", "--limit=!c2", claim_timeout=2, fails_with="a2: REPLICAS")
    assert not cluster.get("/maintenance/claims")["claims"]
    cluster.sh("c2", "systemctl start gamay")
    cluster.await_health()


def lost_host(cluster):
    """The service of a2 reports that it has started, but runs no node."""
    override = "/etc/systemd/system/gamay.service.d/broken.conf"
    cluster.sh("a2", f"printf '[Service]\nType=simple\nExecStart=\nExecStart=sleep infinity\n' >{override}")
    with cluster.load():
        with cluster.stopping(["a1", "a2"]):
            cluster.play("rolling_restart", health_timeout=5, fails_with="Not healthy")
        cluster.sh("a2", f"rm {override}")
        with cluster.stopping([]):
            cluster.play("rolling_restart", claim_timeout=0, fails_with="gamay_resume=true")
        with cluster.stopping(MEMBERS):
            cluster.play("rolling_restart", resume="true")
    assert not cluster.get("/maintenance/claims")["claims"]


def unreachable_host(cluster):
    """SSH to a2 fails as soon as its node has stopped."""
    override = "/run/systemd/system/gamay.service.d/offline.conf"
    hook = "ExecStopPost=+systemctl stop ssh"
    for path, line in ((override, hook), (override.replace("gamay", "ssh"), "KillMode=control-group")):
        cluster.sh("a2", f"mkdir -p $(dirname {path}); printf '[Service]\n{line}\n' >{path}; systemctl daemon-reload")
    with cluster.load(), cluster.stopping(["a1", "a2"]):
        cluster.play("rolling_restart", resume="true", claim_timeout=20, fails_with="An earlier batch failed")
        cluster.sh("a2", f"rm {override}; systemctl daemon-reload; systemctl start ssh")
        cluster.play("rolling_restart", "--limit=a1,a2", resume="true")


def broken_package(cluster):
    """The binary exits at once. The upgrade stops in the first zone, and the rollback repairs it."""
    package = cluster.folder / "broken.deb"
    repackage(cluster.args.package, "/bin/false", package)
    with cluster.load(), cluster.stopping(["a1", "a2"]):
        cluster.play("rolling_upgrade", package=package, health_timeout=5, fails_with="Not healthy")
        cluster.play("rollback", resume="true")
    assert not cluster.get("/maintenance/claims")["claims"]


def zone_maintenance(cluster):
    with cluster.load(), cluster.stopping(["b1", "b2"]):
        cluster.play("zone_maintenance", maintenance="begin", maintenance_zone="b")
        assert not changes(cluster.play("zone_maintenance", maintenance="begin", maintenance_zone="b"))
        assert sorted(name for name, node in cluster.nodes().items() if node["claimId"]) == ["b1", "b2"]
        second = {"maintenance": "begin", "maintenance_zone": "c", "claim_timeout": 0}
        cluster.play("zone_maintenance", **second, fails_with="OTHER_ZONE")
        cluster.play("zone_maintenance", maintenance="end", maintenance_zone="b")
    assert not cluster.get("/maintenance/claims")["claims"]


def add_and_decommission(cluster):
    with cluster.inventory() as group:
        group["hosts"]["spare"] = {"gamay_zone": "a", "gamay_roles": ["server"]}
    with cluster.load(), cluster.stopping([]):
        cluster.play("add_hosts", hosts="spare")
        await_scrapes(cluster, 7)
        cluster.play("decommission", "--check", hosts="spare")
        assert cluster.nodes()["spare"]["onlineReplicas"] > 0
        cluster.play("decommission", hosts="spare")
    assert sorted(cluster.nodes()) == MEMBERS
    state = cluster.sh("spare", "systemctl show --value --property=ActiveState,UnitFileState gamay")
    assert state.split() == ["inactive", "disabled"], state
    with cluster.inventory() as group:
        del group["hosts"]["spare"]
    cluster.await_health()


def builds(cluster):
    """The size of each node's running binary."""
    script = "stat -Lc %s /proc/$(systemctl show --value --property=MainPID gamay)/exe"
    return [cluster.sh(name, script) for name in MEMBERS]


def feature_level(cluster):
    return cluster.get("/cluster/catalog")["featureLevel"]


def rollback(cluster):
    """Two zones, and so most of the controllers, run the new build and go back."""
    old, new_package = builds(cluster), cluster.package("new")
    is_older_level = feature_level(cluster) < supported_feature_level(cluster.args.gamay)
    cluster.play("rollback", package=new_package, fails_with="No host has run")
    with cluster.load(), cluster.stopping(MEMBERS[:4]):
        cluster.play("rolling_upgrade", "--limit=!c1,!c2", package=new_package)
        assert [size in old for size in builds(cluster)] == [False] * 4 + [True] * 2
        cluster.ingest("airlines", "while_mixed")
        if is_older_level:
            cluster.play("finalize", fails_with="not upgraded")
        else:
            assert not changes(cluster.play("finalize"))
        cluster.play("rollback")
    assert builds(cluster) == old and cluster.rows("a1", "SELECT count(*) FROM while_mixed") == [[16]]


def upgrade(cluster):
    level, new_level = feature_level(cluster), supported_feature_level(cluster.args.gamay)
    with cluster.inventory() as group:
        group["vars"]["gamay_package"] = cluster.package("new")
    with cluster.load(), cluster.stopping(MEMBERS):
        cluster.play("rolling_upgrade")
        cluster.play("finalize", "--check")
        assert feature_level(cluster) == level
        assert bool(changes(cluster.play("finalize"))) == (level < new_level)
    wait_for("the new feature level", lambda: feature_level(cluster) == new_level)
    with cluster.stopping([]):
        assert not changes(cluster.play("rolling_upgrade"))
    if level < new_level:
        with cluster.stopping([]):
            cluster.play("rollback", package=cluster.package("old"), fails_with="cannot go back")
        return
    # Finalizing changed nothing, so a zone can still go back.
    new = builds(cluster)
    with cluster.load(), cluster.stopping(["a1", "a2"]):
        cluster.play("rollback", "--limit=a1,a2", package=cluster.package("old"))
        assert [size in new for size in builds(cluster)] == [False] * 2 + [True] * 4
        cluster.play("rolling_upgrade")
    assert builds(cluster) == new


def profiles(cluster):
    file = cluster.folder / "profile.toml"
    file.write_text('name = "measured"\n[io]\nqueue_depth = 8\n')
    with cluster.inventory() as group:
        group["hosts"]["a1"]["gamay_profile"] = "small-container"
        group["hosts"]["a2"]["gamay_profile"] = str(file)
    with cluster.stopping(["a1", "a2"]):
        cluster.play("site", "--limit=a1,a2")
    assert cluster.nodes()["a1"]["sku"] == "small-container"
    assert "profile measured" in cluster.sh("a2", "journalctl -u gamay")


def certificates(cluster):
    def presented():
        return {ssl.get_server_certificate((ADDRESSES[name], 8097 if name in SERVERS else 8099)) for name in MEMBERS}

    def trusted():
        return set(re.findall(r"BEGIN CERTIFICATE-+([^-]+)", (cluster.secrets / "ca.pem").read_text()))

    first, old_ca = presented(), trusted()
    with cluster.load(), cluster.stopping([]):
        cluster.play("rotate_certificates", "--check")
        assert presented() == first
        cluster.play("rotate_certificates")
        assert not (second := presented()) & first and trusted() == old_ca
        cluster.play("rotate_certificates", rotate="prepare-ca")
        assert trusted() > old_ca
        cluster.play("rotate_certificates", rotate="finish-ca")
        assert not presented() & second and not trusted() & old_ca
        await_scrapes(cluster, 6)


def recovery(cluster):
    """The surviving controller misses the last load and the servers are down, so only the deep store has it."""
    cluster.play("recover", hosts="c1", fails_with="has a leader")
    cluster.sh("c1", "systemctl stop gamay")
    cluster.ingest("planes", "last_load")

    def tables(controller):
        catalog = json.loads(cluster.request(controller, 9000, "/cluster/catalog"))
        return {table["name"]: (table["segmentCount"], table["rows"]) for table in catalog["tables"]}

    committed = tables("a1")
    for name in ("a1", "b1"):
        cluster.sh(name, f"systemctl kill --signal=KILL gamay; systemctl stop gamay; find {DATA} -mindepth 1 -delete")
    cluster.sh("a1", f"systemctl start gamay || true; test ! -e {DATA}/identity")
    for name in SERVERS:
        cluster.sh(name, "systemctl stop gamay")
    cluster.play("recover", hosts="c1")
    cluster.await_health()
    for name in CONTROLLERS:
        assert tables(name) == committed, (tables(name), committed)
        assert cluster.rows(name, FLIGHTS) == BY_ORIGIN
        assert cluster.rows(name, "SELECT count(DISTINCT tailnum) FROM last_load") == [[3322]]
    cluster.gamay("catalog", "resume")
    cluster.ingest("airlines", "after_recovery")
    print(f"     segments and rows, before and after: {committed}")


def verify(cluster):
    assert not changes(cluster.play("verify"))
    cluster.sh("c2", "systemctl stop gamay")
    cluster.play("verify", "--limit=a1", fails_with="missing replicas")
    cluster.sh("c2", "systemctl start gamay")
    cluster.await_health()


def benchmark(cluster):
    baselines, tables = cluster.folder / "baselines", cluster.get("/tables")
    command = [cluster.args.bench_python, REPOSITORY / "perf/deployed.py", "--gamay", cluster.args.gamay]
    command += ["--suites=nycflights", "--runs=1", "--clients=2", "--seconds=0.5", f"--baselines={baselines}"]
    run(*command, "--save-baseline", env=cluster.client_environment())
    (path,) = baselines.glob("loop-4g/*.json")
    figures = json.loads(path.read_text())
    factors = dict.fromkeys(figures, 1000) | {"counts": 0.001}
    path.write_text(json.dumps({name: [min(times) * factors[name]] for name, times in figures.items()}))
    done = subprocess.run(command, env=cluster.client_environment(), capture_output=True, text=True)
    assert done.returncode == 1 and re.findall(r"^(\S+) .*REGRESSION", done.stdout, re.M) == ["counts"], done
    assert cluster.get("/tables") == tables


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


def down(cluster):
    cluster.hosts.destroy()


def main():
    order = [up, used_disks, site, second_run, drift, unmounted_volume]
    order += [refused_claim, lost_host, unreachable_host, broken_package, zone_maintenance, add_and_decommission]
    order += [rollback, upgrade, profiles, certificates, recovery, verify, benchmark, plain_package, container_image]
    steps = {step.__name__: step for step in [*order, down]}
    parser = argparse.ArgumentParser(description=__doc__)
    for name, meaning in {
        "package": "a .deb, whose binary is replaced",
        "gamay": "the new binary",
        "old-gamay": "an older binary, of the same or a lower feature level",
        "bench-python": "a Python with DuckDB",
        "cache": "a directory for the hosts",
    }.items():
        parser.add_argument(f"--{name}", required=True, type=os.path.abspath, help=meaning)
    parser.add_argument("steps", nargs="*", metavar="STEP", help=", ".join(steps))
    args = parser.parse_args()
    if os.geteuid() != 0 or not set(args.steps) <= set(steps):
        parser.error(f"run it as root, with any of these steps: {', '.join(steps)}")
    cluster = Deployment(args, Hosts(Path(args.cache)))
    for name in args.steps or steps:
        started = time.monotonic()
        if name not in ("up", "down"):
            cluster.hosts.enter_network()
        try:
            steps[name](cluster)
        except BaseException:
            print(f"FAIL {name}; the hosts stay up until `make test-ansible ARGS=down`", file=sys.stderr)
            raise
        print(f"ok   {name} ({time.monotonic() - started:.0f} s)", flush=True)


if __name__ == "__main__":
    main()
