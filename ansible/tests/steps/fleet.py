"""Adding, removing, rebooting and reinstalling hosts."""

import json
import re
import shlex

from deployment import MEMBERS
from harness import Process
from hosts import ADDRESSES
from system.packaging.packages import run

# Leaves only the content of the data disk.
REINSTALL = """set -e
dpkg --purge gamay xfsprogs
umount /srv/gamay
sed -i /gamay/d /etc/fstab
rm -r /srv/gamay /etc/gamay /etc/systemd/system/gamay* /etc/*.d/*gamay.conf /var/lib/gamay* /var/cache/gamay*
userdel gamay
systemctl daemon-reload
echo {{ migration_action }} >/opt/reinstalled
"""


def add_and_decommission(cluster):
    with cluster.inventory() as group:
        group["hosts"]["spare"] = {"gamay_zone": "a", "gamay_roles": ["server"]}
    with cluster.load(), cluster.stopping([]):
        with cluster.hosts.firewall("b2", f"ip saddr {ADDRESSES['spare']} udp dport 8096"):
            log = cluster.play("add_hosts", hosts="spare", fails_with="cannot reach")
        assert set(re.findall(r"\w+ cannot reach \S+ of \w+", log)) == {"spare cannot reach udp/8096 of b2"}
        cluster.play("add_hosts", hosts="spare")
        cluster.await_scrapes(7)
        cluster.play("decommission", "--check", hosts="spare")
        assert cluster.nodes()["spare"]["onlineReplicas"] > 0
        cluster.play("decommission", hosts="spare")
    assert sorted(cluster.nodes()) == MEMBERS
    state = cluster.sh("spare", "systemctl show --value --property=ActiveState,UnitFileState gamay")
    assert state.split() == ["inactive", "disabled"], state
    with cluster.inventory() as group:
        del group["hosts"]["spare"]
    cluster.await_health()


def offer_upgrade(cluster, name):
    """Installs version 1 of a package, and puts version 2 into the host's repository."""
    for version in (1, 2):
        control = f"Package: example\nVersion: {version}\nArchitecture: all\nMaintainer: Gamay\nDescription: Empty\n"
        cluster.hosts.write(name, "/opt/example/DEBIAN/control", control)
        cluster.sh(name, f"mkdir -p /opt/updates; dpkg-deb --build /opt/example /opt/updates/{version}.deb")
    run("sh", "-c", "dpkg-scanpackages . >Packages", cwd=cluster.hosts.root(name) / "opt/updates")
    cluster.hosts.write(name, "/etc/apt/sources.list.d/updates.list", "deb [trusted=yes] file:/opt/updates ./\n")
    cluster.sh(name, "dpkg --install /opt/updates/1.deb")


def reboot(cluster):
    names = ["a1", "a2", "b2"]
    offer_upgrade(cluster, "a2")
    with cluster.load(), cluster.hosts.rebooting(MEMBERS) as booted:
        cluster.play("rolling_reboot", "--check", "--limit=a2", os_upgrade="true")
        assert not booted and cluster.sh("a2", "dpkg-query --show example") == "example\t1"
        cluster.play("rolling_reboot", f"--limit={','.join(names)}", os_upgrade="true")
    assert sorted(booted[:2]) + booted[2:] == names and not cluster.claims(), booted
    assert cluster.sh("a2", "dpkg-query --show example") == "example\t2"


def migrate(cluster):
    """`gamay migrate` has a server reinstalled. It comes back as the same node, with the data on its volume."""
    tasks, node = cluster.folder / "reinstall.yml", cluster.nodes()["c2"]["id"]
    tasks.write_text("[]")

    def execute(*arguments, limit):
        step = shlex.join(cluster.command("migrate", "--limit", limit, host_tasks=tasks))
        command = [cluster.args.gamay, "migrate", *arguments, "--exec", step]
        environment = cluster.client_environment() | cluster.ansible
        with Process(cluster.folder / "migrate.log").launch(command, env=environment) as executor:
            return executor.process.wait(600), executor.output()

    with cluster.stopping([]):
        cluster.play("migrate", "--limit=c2", fails_with="GAMAY_TASK is not a step")
        # The hosts compete for the same CPUs, so their latencies cannot be compared.
        options = ["--mode=in-place", "--instances=c2", "--observe-seconds=2", "--latency-tolerance-percent=1000"]
        code, output = execute("start", *options, limit="b2")
        assert code and "The step is not for b2" in output, output[-3000:]
    with cluster.load(), cluster.stopping(["c2"]):
        tasks.write_text(json.dumps([{"ansible.builtin.fail": {"msg": "no image"}}]))
        code, output = execute("retry", limit="{hostId}")
        assert code and "the step failed: no image" in output, output[-3000:]
        cluster.sh("c2", "systemctl is-active gamay")
        tasks.write_text(json.dumps([{"ansible.builtin.shell": REINSTALL}]))
        code, output = execute("retry", limit="{hostId}")
        assert code == 0, output[-3000:]
    assert cluster.sh("c2", "cat /opt/reinstalled") == "migrate" and cluster.nodes()["c2"]["id"] == node
    assert re.search(rb"^gamay_segment_download_bytes_total\S* 0$", cluster.request("c2", 8097, "/metrics"), re.M)


STEPS = [add_and_decommission, reboot, migrate]
