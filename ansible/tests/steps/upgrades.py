"""From the old package to the new one, and back."""

from deployment import DATA, MEMBERS, changes, repackage
from harness import supported_feature_level, wait_for
from steps.settings import impossible_profile


def broken_package(cluster):
    """A binary that does not run stops no node. One that fails later is replaced by the previous package."""
    package, before = cluster.folder / "broken.deb", cluster.live_state()
    repackage(cluster.args.package, "/bin/false", package)
    with cluster.stopping([]):
        cluster.play("rolling_upgrade", package=package, fails_with="The node would not start")
    with cluster.load(), cluster.stopping(["a1", "a2"]):
        cluster.play("rolling_upgrade", package=cluster.crashing_package(), fails_with="Serving again")
    assert cluster.live_state() == before and not cluster.claims()


def interrupted_upgrade(cluster):
    before = cluster.live_state(["b2"])
    with cluster.load(), cluster.stopping(["b2"]):
        cluster.interrupt("rolling_upgrade", "--limit=b2", package=cluster.crashing_package(), at="Start the node")
        assert cluster.sh("b2", "head -c 2 /usr/bin/gamay") == "#!"
        cluster.play("rollback", "--limit=b2", resume="true")
    assert cluster.live_state(["b2"]) == before and not cluster.claims()


def builds(cluster):
    """The size of each node's running binary."""
    script = "stat -Lc %s /proc/$(systemctl show --value --property=MainPID gamay)/exe"
    return [cluster.sh(name, script) for name in MEMBERS]


def feature_level(cluster):
    return cluster.get("/cluster/catalog")["featureLevel"]


def dedicated_hosts(cluster):
    """The hosts whose nodes were last started with the profile `dedicated`."""
    return [name for name in MEMBERS if 'profile = "dedicated"' in cluster.sh(name, f"cat {DATA}/saved-flags.toml")]


def rollback(cluster):
    """Two zones, and so most of the controllers, run the new build and go back."""
    old, new_package = builds(cluster), cluster.package("new")
    dedicated = dedicated_hosts(cluster)
    is_older_level = feature_level(cluster) < supported_feature_level(cluster.args.gamay)
    cluster.play("rollback", package=new_package, fails_with="No host has run")
    with cluster.load(), cluster.stopping(MEMBERS[:4]):
        cluster.play("rolling_upgrade", "--limit=!c1,!c2", package=new_package)
        assert [size in old for size in builds(cluster)] == [False] * 4 + [True] * 2
        assert dedicated_hosts(cluster) == (dedicated or MEMBERS[:4])
        cluster.ingest("airlines", "while_mixed")
        if is_older_level:
            cluster.play("finalize", fails_with="not upgraded")
        else:
            assert not changes(cluster.play("finalize"))
        cluster.play("rollback")
    assert dedicated_hosts(cluster) == dedicated
    assert builds(cluster) == old and cluster.rows("a1", "SELECT count(*) FROM while_mixed") == [[16]]


def upgrade(cluster):
    level, new_level = feature_level(cluster), supported_feature_level(cluster.args.gamay)
    skus = {name: node["sku"] for name, node in cluster.nodes().items()}
    with cluster.inventory() as group:
        group["vars"]["gamay_package"] = cluster.package("new")
    with cluster.load(), cluster.stopping(MEMBERS):
        cluster.play("rolling_upgrade")
        cluster.play("finalize", "--check")
        assert feature_level(cluster) == level
        assert bool(changes(cluster.play("finalize"))) == (level < new_level)
    assert dedicated_hosts(cluster) == MEMBERS and {name: node["sku"] for name, node in cluster.nodes().items()} == skus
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


def start_check(cluster):
    """The new binary tests more than flags and profiles, and does so as the user of the service."""
    options = {"shards": 1, "memory-mib": 1024, "tls-cert": "/root/node.pem", "tls-key": "/root/node-key.pem"}
    cluster.sh("b1", f"cp {DATA}/tls/node*.pem /root")
    with cluster.stopping([]), cluster.variables("b1", gamay_options=options):
        cluster.play("site", "--limit=b1", fails_with="Permission denied")
    with cluster.stopping([]):
        cluster.play("site", "--limit=b1", deep_store="file:///mnt", fails_with="deep store")
    impossible_profile(cluster)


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


STEPS = [broken_package, interrupted_upgrade, rollback, upgrade, start_check, profiles]
