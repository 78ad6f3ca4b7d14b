"""Settings are tested first, written under a claim, and restored after a failure."""

import contextlib
import itertools

from deployment import (
    DATA,
    SECRET,
    SNAPSHOT,
    changes,
)


def drift(cluster):
    cluster.sh("a2", "sed -i s/noatime/atime/ /etc/fstab")
    cluster.sh("b1", "echo 128 >/proc/sys/net/core/somaxconn")
    cluster.sh("c2", f"echo 'queries-max = 1' | tee -a /etc/gamay/node.toml {DATA}/saved-flags.toml")
    drifted = ["a2", "b1", "c2"]
    planted = {("a2", "Format and mount the disks"), ("b1", "Tune the kernel"), ("c2", "Write the node's settings")}
    planted |= set(itertools.product(drifted, ["Obtain a maintenance claim", "Stop the node"]))
    before = cluster.live_state()
    with cluster.stopping([]):
        assert (changed := changes(cluster.play("site", "--check"))) == planted, changed
    assert cluster.live_state() == before
    with cluster.stopping(drifted):
        changed = changes(cluster.play("site", "--limit=a2,b1,c2"))
    assert changed == planted | set(itertools.product(drifted, ["Start the node", "End the claim"])), changed
    assert "queries-max" not in cluster.sh("c2", f"cat {DATA}/saved-flags.toml")


def unmounted_volume(cluster):
    """The host looks empty, but its node must come back."""
    node = cluster.nodes()["b2"]["id"]
    cluster.sh("b2", "systemctl stop gamay; umount /srv/gamay")
    changed = changes(cluster.play("site", "--limit=b2", api_host="spare"))
    assert changed == {("b2", "Format and mount the disks"), ("b2", "Start the members")}, changed
    assert cluster.nodes()["b2"]["id"] == node


def impossible_profile(cluster):
    """The profile is valid, but not on these hosts. A node that is killed afterwards still starts."""
    file = cluster.folder / "impossible.toml"
    file.write_text('name = "large"\n[shards]\ncpus = "1000-1023"\n')
    before = cluster.live_state()
    with cluster.stopping([]):
        log = cluster.play("site", profile=file, fails_with="The node would not start")
    assert "names CPUs 1000-1023" in log and cluster.live_state() == before and not cluster.claims()
    cluster.sh("b1", "systemctl kill --signal=KILL gamay; systemctl restart gamay")
    cluster.await_health()


def new_settings(cluster):
    return cluster.variables(
        gamay_options={"shards": 1, "memory-mib": 1024, "queries-max": 77},
        gamay_environment={"EXAMPLE_SECRET": SECRET, "FAULT": "on"},
        host_tuning_sysctl={"net.core.somaxconn": 6000},
        host_tuning_interrupts=True,
    )


@contextlib.contextmanager
def failing_start(cluster, name):
    """With the new settings the service fails, in a way that no check can foresee."""
    path = "/run/systemd/system/gamay.service.d/fault.conf"
    line = 'ExecStartPre=sh -c "! printenv FAULT"'
    cluster.sh(name, f"mkdir -p $(dirname {path}); printf '[Service]\n{line}\n' >{path}; systemctl daemon-reload")
    try:
        yield
    finally:
        cluster.sh(name, f"rm {path}; systemctl daemon-reload")


def failed_batch(cluster):
    """a2 does not start, so it and a1, which does, get their files and kernel settings back."""
    before = cluster.live_state()
    with cluster.load(), cluster.stopping(["a1", "a2"]), new_settings(cluster), failing_start(cluster, "a2"):
        log = cluster.play("site", fails_with="Serving again with the previous settings and package: a1, a2")
    assert {("a1", "Tune the kernel"), ("a1", "Write the node's settings"), ("a1", "Start the node")} <= changes(log)
    assert {host for host, _ in changes(log)} == {"a1", "a2"}
    assert cluster.live_state() == before and not cluster.claims()


def unhealthy_batch(cluster):
    """c2 moves to a closed port. The check refuses that; without the check, the host is restored."""
    before = cluster.live_state(["c2"])
    options = {"shards": 1, "memory-mib": 1024, "server-port": 8197}
    with cluster.variables("c2", gamay_options=options), cluster.hosts.firewall("c2", "tcp dport 8197"):
        with cluster.stopping([]):
            cluster.play("site", "--limit=c2", fails_with="a1 cannot reach tcp/8197 of c2")
        with cluster.load(), cluster.stopping(["c2"]):
            log = cluster.play("site", "--limit=c2", check_ports="false", health_timeout=15, fails_with="Serving again")
    assert "Not healthy" in log and cluster.live_state(["c2"]) == before and not cluster.claims()


def interrupted_run(cluster):
    """The run dies with a1 serving and a2 failing. The next one fails too, and goes back to the state before both."""
    before = cluster.live_state()
    with cluster.load(), cluster.stopping(["a1", "a2"]), new_settings(cluster), failing_start(cluster, "a2"):
        cluster.interrupt("site", "--limit=a1,a2", at="Note the failure")
        for name in ("a1", "a2"):
            assert cluster.sh(name, f"grep -q FAULT /etc/gamay/environment; stat -c %a {SNAPSHOT}") == "600"
        cluster.play("site", "--limit=a1,a2", fails_with="gamay_resume=true")
        cluster.play("site", "--limit=a1,a2", resume="true", fails_with="Serving again")
    assert cluster.live_state() == before and not cluster.claims()


def broken_files(cluster):
    """Two controllers cannot start, so there is no quorum that could grant a claim for their repair."""
    before = cluster.live_state(["a1", "b1"])
    for name in ("a1", "b1"):
        cluster.sh(name, "echo 'unknown = 1' >>/etc/gamay/node.toml; ! systemctl restart gamay")
    cluster.play("site", "--limit=a1,b1")
    cluster.await_health()
    assert cluster.live_state(["a1", "b1"]) == before


def offline_change(cluster):
    """A stopped node gets its settings without a claim, although it could start with those that it has."""
    before = cluster.live_state(["c1"])
    cluster.sh("c1", "systemctl stop gamay; echo 'queries-max = 9' >>/etc/gamay/node.toml")
    changed = changes(cluster.play("site", "--limit=c1", offline="true"))
    assert changed == {("c1", "Write the node's settings"), ("c1", "Start the members")}, changed
    assert cluster.live_state(["c1"]) == before


STEPS = [
    drift,
    unmounted_volume,
    impossible_profile,
    failed_batch,
    unhealthy_batch,
    interrupted_run,
    broken_files,
    offline_change,
]
