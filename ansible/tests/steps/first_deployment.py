"""From empty hosts to a cluster."""

import contextlib
import re
import socket
import ssl

import yaml
from deployment import (
    BY_ORIGIN,
    CONTROLLERS,
    DATA,
    FLIGHTS,
    MEMBERS,
    REPOSITORY,
    SECRET,
    SERVERS,
    changes,
)
from harness import wait_for
from hosts import ADDRESSES


def wrong_clock(cluster):
    """The hosts share one clock, so only the Python of b2 is given another time."""
    cluster.hosts.write("b2", "/opt/python", '#!/bin/sh\nexec faketime -f +5m /usr/bin/python3 "$@"\n', mode=0o755)
    with cluster.variables("b2", ansible_python_interpreter="/opt/python"):
        log = cluster.play("site", fails_with="The clocks differ: b2 is at least")
    assert set(re.findall(r"(\w+) is at least \d+ s (\w+)", log)) == {("b2", "ahead")} and not changes(log)


def used_disks(cluster):
    """One disk with content stops the play before any disk is formatted."""
    cluster.sh("b2", "mkfs.ext4 -q /opt/data-disk")
    cluster.sh("c2", "echo precious | dd of=/opt/data-disk seek=100")
    log = cluster.play("site", fails_with="is not empty")
    assert "it holds ext4" in log and "it holds unknown data" in log and not changes(log)
    assert "ext4" in cluster.sh("b2", "blkid -p /opt/data-disk")
    for name in ("b2", "c2"):
        cluster.sh(name, "blkdiscard --force /opt/data-disk")
    # Check mode only reads the kernel settings, so it can use the defaults. Two are read-only in a network namespace.
    defaults = yaml.safe_load((REPOSITORY / "ansible/roles/host_tuning/defaults/main.yml").read_text())
    del defaults["host_tuning_sysctl"]["net.core.rmem_max"], defaults["host_tuning_sysctl"]["net.core.wmem_max"]
    with cluster.variables(**defaults):
        log = cluster.play("site", "--check")
    assert ("a2", "Format and mount the disks") in changes(log) and "vm.max_map_count = 1048576" in log
    cluster.sh("a2", "cmp -n 1048576 /opt/data-disk /dev/zero; test ! -e /etc/gamay")


def closed_ports(cluster):
    """Each closed port is named with its direction, and no node starts."""
    occupy = f"import socket, time; s = socket.create_server(('{ADDRESSES['b1']}', 5432)); time.sleep(600)"
    cluster.sh("b1", f'systemd-run --collect --unit=occupant python3 -c "{occupy}"')
    firewall = cluster.hosts.firewall
    with firewall("a2", "udp dport 8098"), firewall("c1", f"ip saddr {ADDRESSES['b2']} tcp dport 9000"):
        try:
            log = cluster.play("site", fails_with="cannot open tcp/5432")
        finally:
            cluster.sh("b1", "systemctl stop occupant")
    closed = {(name, "udp/8098", "a2") for name in MEMBERS if name != "a2"} | {("b2", "tcp/9000", "c1")}
    assert set(re.findall(r"(\w+) cannot reach (\S+) of (\w+)", log)) == closed
    for name in MEMBERS:
        assert cluster.sh(name, "test ! -e /usr/bin/gamay; ss --no-header --listening --udp") == ""


def without_literal_addresses(cluster):
    stack = contextlib.ExitStack()
    for name, variables in {
        "a1": {"ansible_host": "a1.gamay.test", "gamay_options": {"shards": 1, "memory-mib": 1024}},
        "b1": {"gamay_address": "eth0"},
        "c1": {"gamay_address": "198.18.0.0/24"},
        "a2": {"gamay_address": "{{ ansible_facts.eth0.ipv4.address }}", "gamay_zone": "{{ ansible_hostname[0] }}"},
    }.items():
        stack.enter_context(cluster.variables(name, **variables))
    return stack


def dead_host(cluster):
    """The cluster starts without its first controller."""
    with without_literal_addresses(cluster), cluster.hosts.firewall("a1", "iifname eth0"):
        cluster.play("site", "--limit=!a1", fails_with="gamay_bootstrap=true")
        cluster.play("site", "--limit=!a1", bootstrap="true")
    assert sorted(cluster.nodes()) == MEMBERS[1:]


def site(cluster):
    with without_literal_addresses(cluster):
        cluster.play("site")
    # From here on the inventory has the same addresses as literals.
    with cluster.inventory() as group:
        group["hosts"]["a1"]["gamay_options"] = group["vars"]["gamay_options"] | {"allowed-host": ["a1.gamay.test"]}
    assert (cluster.secrets / "ca-key.pem").read_text().strip() == cluster.sh("c1", f"cat {DATA}/tls/ca-key.pem")
    assert (cluster.secrets / "ca-key.pem").stat().st_mode & 0o777 == 0o600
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
    cluster.await_scrapes(6)


def addresses(cluster):
    """A name is in the certificate, and runs that contact no controller's host still find the controllers."""
    tls = ssl.create_default_context(cafile=cluster.secrets / "ca.pem")
    tls.wrap_socket(socket.create_connection((ADDRESSES["a1"], 8099)), server_hostname="a1.gamay.test").close()
    with without_literal_addresses(cluster):
        assert not changes(cluster.play("finalize", "--check"))
        assert not changes(cluster.play("site", "--limit=c2,spare"))
    with cluster.variables("b2", gamay_address="a1.gamay.test"):
        cluster.play("site", "--limit=b2", fails_with="matches 0 of this host's addresses")
    with cluster.variables("b2", gamay_address="{{ ansible_facts.eth9.ipv4.address }}"):
        cluster.play("site", "--limit=b2", fails_with="gamay_address cannot be evaluated")


def second_run(cluster):
    with cluster.stopping([]):
        assert not (changed := changes(cluster.play("site"))), changed


STEPS = [wrong_clock, used_disks, closed_ports, dead_host, site, addresses, second_run]
