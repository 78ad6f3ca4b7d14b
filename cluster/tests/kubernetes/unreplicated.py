"""A cluster with one controller, one broker and one replica, where the gate has nothing to spare."""

import time

from kubernetes.release import Release, wait

POOLS = {
    "controller": None,
    "broker": None,
    "all": {"roles": ["controller", "broker", "server"], "replicasPerZone": {"c": 1}},
    "server": {"replicasPerZone": {"b": 1}},
}
FIRST, SERVER = "gamay-all-c-0", "gamay-server-b-0"


def has_all_rows(release):
    response = release.request("broker", "/query", {"sql": "SELECT sum(id) FROM t"})
    return not response["exceptions"] and response["resultTable"]["rows"] == [[10]]


def move_sole_replicas(release):
    refusal = release.evict(SERVER)
    assert refusal.status == 429 and "sole replicas" in refusal.text, refusal
    wait("the replicas to move", lambda: release.claims()[0]["approved"])
    # The pod has stayed, so the operator must leave its claim to expire.
    time.sleep(4)
    assert release.claims()[0]["expiresAtMs"] <= (time.time() + 120) * 1000

    worker, release.kubelet.held = release.worker(SERVER), {SERVER}
    release.evict(SERVER).checked()
    worker.join(60)
    assert not worker.is_alive() and has_all_rows(release)
    release.kubelet.held = set()
    release.await_health()


def allow_downtime(release):
    refusal = release.evict(FIRST)
    assert refusal.status == 429 and "maintenance.allowDowntime" in refusal.text, refusal
    # The same upgrade replaces the operator's certificate and key.
    credentials, operators = release.secret("gamay-operator"), release.pods("gamay/operator").keys()
    release.kubectl("delete", "secret", "gamay-operator")
    release.apply("--set=maintenance.allowDowntime=true")
    wait("the new operator", lambda: not operators & release.pods("gamay/operator").keys())
    assert not credentials.items() & release.secret("gamay-operator").items()
    release.evict(FIRST).checked()
    release.await_health()
    assert has_all_rows(release)


def force_replace(release, admin):
    """Neither a forced upgrade nor a forced rollback to the time before the cluster touches its credentials."""
    force, pods = ["--force-replace", "--server-side=false"], release.uids()
    release.apply(*force)
    assert release.secret("gamay-admin") == admin
    operators = release.pods("gamay/operator").keys()
    release.helm("rollback", "gamay", "1", *force)
    wait("the new operator", lambda: not operators & release.pods("gamay/operator").keys())
    release.await_pods()
    assert release.secret("gamay-admin") == admin
    assert release.uids() == pods and has_all_rows(release)


def prove(kubelet):
    release = Release(kubelet, "small", {"pools": POOLS})
    release.apply("--wait", "--timeout=90s")
    admin = release.secret("gamay-admin")
    release.log_in(admin["ca.pem"], admin["token"], "gamay-controller.small", "gamay-broker.small")
    release.await_health()
    (release.folder / "t.csv").write_text("id\n1\n2\n3\n4\n")
    release.gamay("ingest", "t.csv", "--table=t", "--rows-per-segment=1")
    move_sole_replicas(release)
    allow_downtime(release)
    force_replace(release, admin)
    print("     unreplicated: sole replicas moved first, and the only controller needed allowDowntime", flush=True)
