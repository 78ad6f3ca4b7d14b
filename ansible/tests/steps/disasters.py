"""A new CA, and the loss of controllers."""

import json
import re
import ssl

from deployment import BY_ORIGIN, CONTROLLERS, DATA, FLIGHTS, MEMBERS, SERVERS
from hosts import ADDRESSES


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
        cluster.await_scrapes(6)
    assert (cluster.secrets / "ca-key.pem").read_text().strip() == cluster.sh("c1", f"cat {DATA}/tls/ca-key.pem")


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


def lost_controllers(cluster):
    """With the saved CA key, the servers stay members and keep running."""
    servers = [cluster.nodes()[name]["id"] for name in SERVERS]
    for name in CONTROLLERS:
        cluster.sh(name, f"systemctl kill --signal=KILL gamay; systemctl stop gamay; find {DATA} -mindepth 1 -delete")
    with cluster.stopping(CONTROLLERS):
        cluster.play("recover", hosts="b1")
    cluster.await_health()
    assert [cluster.nodes()[name]["id"] for name in SERVERS] == servers
    assert {name: node["zone"] for name, node in cluster.nodes().items()} == {name: name[0] for name in MEMBERS}
    assert all(cluster.rows(name, FLIGHTS) == BY_ORIGIN for name in CONTROLLERS)
    cluster.sh("b1", "test ! -e /run/gamay-ca-key.pem")
    cluster.gamay("catalog", "resume")


STEPS = [certificates, recovery, lost_controllers]
