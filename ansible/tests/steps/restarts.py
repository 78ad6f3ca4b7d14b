"""Stopping nodes under claims."""

from deployment import MEMBERS, changes


def refused_claim(cluster):
    """The gate would approve a1 but not a2, so neither stops."""
    cluster.sh("c2", "systemctl stop gamay")
    with cluster.stopping([]):
        cluster.play("rolling_restart", "--limit=!c2", claim_timeout=2, fails_with="a2: REPLICAS")
    assert not cluster.claims()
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
    assert not cluster.claims()


def unreachable_host(cluster):
    """SSH to a2 fails as soon as its node has stopped."""
    override = "/run/systemd/system/gamay.service.d/offline.conf"
    hook = "ExecStopPost=+systemctl stop ssh"
    for path, line in ((override, hook), (override.replace("gamay", "ssh"), "KillMode=control-group")):
        cluster.sh("a2", f"mkdir -p $(dirname {path}); printf '[Service]\n{line}\n' >{path}; systemctl daemon-reload")
    with cluster.load(), cluster.stopping(["a1", "a2"]):
        cluster.play("rolling_restart", resume="true", claim_timeout=20, fails_with="a2 became unreachable")
        assert [node["hostId"] for claim in cluster.claims() for node in claim["instances"]] == ["a2"]
        cluster.sh("a2", f"rm {override}; systemctl daemon-reload; systemctl start ssh")
        cluster.play("rolling_restart", "--limit=a1,a2", resume="true")


def zone_maintenance(cluster):
    with cluster.load(), cluster.stopping(["b1", "b2"]):
        cluster.play("zone_maintenance", maintenance="begin", maintenance_zone="b")
        assert not changes(cluster.play("zone_maintenance", maintenance="begin", maintenance_zone="b"))
        assert sorted(name for name, node in cluster.nodes().items() if node["claimId"]) == ["b1", "b2"]
        second = {"maintenance": "begin", "maintenance_zone": "c", "claim_timeout": 0}
        cluster.play("zone_maintenance", **second, fails_with="OTHER_ZONE")
        cluster.play("zone_maintenance", maintenance="end", maintenance_zone="b")
    assert not cluster.claims()


STEPS = [refused_claim, lost_host, unreachable_host, zone_maintenance]
