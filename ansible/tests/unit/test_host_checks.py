import os

from ansible_collections.gamay.cluster.plugins.filter.probe_peers import probe_peers
from ansible_collections.gamay.cluster.plugins.filter.wrong_clocks import wrong_clocks
from ansible_collections.gamay.cluster.plugins.module_utils import network, ports
from ansible_collections.gamay.cluster.plugins.modules import host_address, port_listener
from module_case import ModuleCase

LOOPBACK = "127.0.0.1"


class HostChecks(ModuleCase):
    def test_clocks(self):
        assert wrong_clocks({"a": (-1, 1), "slow": (-40, 1)}, 10) == []
        assert wrong_clocks({"a": (-61, -60)}, 10) == ["a is at least 60 s behind"]
        assert wrong_clocks({"a": (-1, 1), "b": (60, 61)}, 10) == ["b is at least 59 s ahead"]
        # Only the control node is wrong.
        assert wrong_clocks({"a": (60, 61), "b": (60, 62)}, 10) == []

    def test_every_host_of_a_large_fleet_is_probed_from_every_zone(self):
        hosts = [{"name": number, "zone": number % 3, "roles": []} for number in range(300)]
        pairs = [(host["zone"], peer["name"]) for host in hosts for peer in probe_peers(hosts, host["name"], 8)]
        assert len(pairs) == 300 * 24 and len(set(pairs)) == 900

    def test_listeners_answer_and_free_their_ports(self):
        self.redirect(ports, "CONTROL_SOCKET")
        self.addCleanup(ports.stop_listener)
        for protocol in ("tcp", "udp"):
            listener = ports.bind(LOOPBACK, f"{protocol}/0")
            port = f"{protocol}/{listener.getsockname()[1]}"
            assert "in use" in self.call(port_listener, address=LOOPBACK, ports=[port])["problems"][0]
            assert not self.call(port_listener, address=LOOPBACK, ports=[port], pid=os.getpid())["problems"]
            ports.start_listener([listener])
            assert ports.probe(LOOPBACK, LOOPBACK, port, attempts=60) is None
            ports.stop_listener()
            ports.bind(LOOPBACK, port).close()

    def test_addresses(self):
        local = {"2001:db8::1": "eth0", "192.0.2.1": "eth0", "192.0.2.129": "eth1"}
        self.patch(network, local_addresses=lambda _: local, look_up=lambda _: ["127.0.1.1"])
        for selector, address in {
            "eth0": "192.0.2.1",
            "192.0.2.128/25": "192.0.2.129",
            "2001::/16": "2001:db8::1",
        }.items():
            assert self.call(host_address, selector=selector)["address"] == address
        self.call(host_address, selector="192.0.2.0/24", fails_with="matches 2")
        assert self.call(host_address, selector="a.test", fails_with="matches 0")["unresolved"]
