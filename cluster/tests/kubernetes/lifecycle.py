"""A cluster that lives in pods, from its installation to its removal."""

import shutil
import ssl
import time
from pathlib import Path

from harness import Process, request

from kubernetes.load import Load
from kubernetes.network import inside, run
from kubernetes.release import ZONE_LABEL, Release, is_ready, wait

FOUNDER = "gamay-controller-a-0"
SERVICES = "gamay-controller.gamay.svc", "gamay-broker.gamay"
PROFILE = 'name = "from-label"\ndescription = "$(POD_NAME) stays text"\n'
POOLS = {
    "controller": {"sku": "general"},
    "broker": {"replicasPerZone": {"a": 1, "b": 1}, "nodeSelector": {"disks": "small"}},
    # Zone a has one such host, so its two servers share it.
    "server": {"replicasPerZone": {"a": 2, "b": 1, "c": 1}, "sku": "storage", "flags": {"weight": 200}},
}


def arguments(release, pod):
    return Path(f"/proc/{release.worker(pod).process.pid}/cmdline").read_text().split("\0")


def erase(directory):
    for path in directory.iterdir():
        shutil.rmtree(path) if path.is_dir() else path.unlink()


def install(release):
    release.kubelet.held = {"gamay-controller-c-0"}
    release.apply()
    release.await_log(FOUNDER, "all 3 controllers have started on empty volumes, and 2 have")
    release.kubelet.held = set()
    release.await_pods()
    admin = release.secret("gamay-admin")
    release.log_in(admin["ca.pem"], admin["token"], *SERVICES)
    release.await_health()

    pods = release.pods()
    assert len(pods) == len(release.members()) == 9
    for name, pod in pods.items():
        node, host = release.node_in(name), pod["spec"]["nodeName"]
        assert node["hostId"] == host == f"{node['sku']}-{node['zone']}", node
        assert name.startswith(f"gamay-{','.join(node['roles'])}-{node['zone']}-"), node
        assert release.worker(name).restarts == 0, name
    assert "--profile=dedicated" in arguments(release, "gamay-server-b-0")
    assert "/var/lib/gamay/kubernetes-profile.toml" in arguments(release, "gamay-broker-a-0")
    assert (release.worker("gamay-broker-a-0").volumes["data"] / "kubernetes-profile.toml").read_text() == PROFILE
    by_name = "https://gamay-server-b-0.gamay-nodes.gamay.svc.cluster.local:8097"
    request("GET", f"{by_name}/health", tls=release.tls).checked()
    print("     install: 9 pods in 3 zones have joined", flush=True)


def stacking(release, load):
    """Four servers on three hosts cannot hold four replicas."""
    (release.folder / "wide.csv").write_text("id\n1\n")
    release.gamay("ingest", "wide.csv", "--table=wide", "--replication=4")
    [servers] = release.request("controller", "/tables/wide/idealstate")["OFFLINE"].values()
    hosts = sorted(node["hostId"] for node in release.members().values() if node["instance"] in servers)
    assert hosts == ["storage-a", "storage-b", "storage-c"], hosts
    release.request("controller", "/tables/wide", method="DELETE")


def access(release, load):
    """The pods are restricted and hold no administrator's credentials, and the operator checks its callers."""
    assert "violates PodSecurity" in release.kubectl("run", "plain", "--image=gamay:1", check=False).stderr
    assert request("GET", release.nodes["controller"]["url"] + "/tables", tls=release.tls).status == 401
    admin = release.secret("gamay-admin")
    for worker in map(release.worker, release.pods()):
        process = Path(f"/proc/{worker.process.pid}")
        assert "Uid:\t10001" in (status := (process / "status").read_text()) and "Seccomp:\t2" in status
        places = [process / "environ", worker.log, *worker.volumes.values()]
        found = run("grep", "-rlF", "-e", admin["token"], "-e", admin["password"], *places, check=False).stdout
        assert not found, found
    for account, action in [
        ("node", "get secret/gamay-admin"),
        ("node", "get pods"),
        ("operator", "list secrets"),
        ("operator", "create secrets"),
        ("operator", "create secret/other"),
        ("operator", "delete pods"),
        ("operator", "patch statefulsets"),
    ]:
        user = f"--as=system:serviceaccount:gamay:gamay-{account}"
        assert release.kubectl("auth", "can-i", *action.split(), user, check=False).stdout == "no\n", action

    url = "https://gamay-operator.gamay.svc"
    tls = ssl.create_default_context(cadata=release.secret("gamay-operator")["ca.crt"])
    assert request("POST", f"{url}/admit/wrong", {"request": {"name": FOUNDER}}, tls=tls).status == 403
    without_pod = release.kubectl("create", "token", "gamay-node", "--audience=gamay-operator").stdout.strip()
    of_member = (release.worker(FOUNDER).volumes["enrollment"] / "token").read_text()
    for token, error in [("wrong", "only a pod"), (without_pod, "only a pod"), (of_member, "already runs a node")]:
        reply = request("POST", f"{url}/enroll", {"volume": "empty"}, {"Authorization": f"Bearer {token}"}, tls=tls)
        assert reply.status != 200 and error in reply.text, reply
    assert not release.claims()


def drain(release, load):
    """Zone b's drain waits until zone a is back with all its segments, also across a restart of the operator."""
    zone_a, zone_b, slow = f"--selector={ZONE_LABEL}=a", f"--selector={ZONE_LABEL}=b", "gamay-server-a-0"
    before, data = release.uids(), release.worker(slow).volumes["data"]
    release.kubectl("drain", zone_a, "--dry-run=server", "--timeout=30s")
    release.kubectl("delete", "pod", slow, "--dry-run=server")
    assert not release.claims() and release.uids() == before

    with release.gated() as stopped:
        release.kubectl("drain", zone_a, "--timeout=90s")
        assert len(claims := {claim["claimId"] for claim in release.claims()}) == 4
        wait("longer claims", lambda: all(c["expiresAtMs"] - c["createdAtMs"] > 86_000_000 for c in release.claims()))
        with release.without_operator():
            assert "failed calling webhook" in release.evict("gamay-server-b-0").text
            release.kubectl("delete", "pod", slow)
        second = Process(release.folder / "drain.log").launch(["kubectl", "drain", zone_b, "--timeout=180s"])
        second.wait_for_output("OTHER_ZONE", 30)
        assert "OTHER_ZONE" in release.kubectl("delete", "pod", "gamay-server-c-0", check=False).stderr
        assert {claim["claimId"] for claim in release.claims()} == claims

        # One server comes back without its segments, and cannot download them.
        erase(data / "segments")
        release.kubelet.held = {slow}
        release.kubectl("uncordon", zone_a)
        firewall = [*inside(release.worker(slow).address), "nft"]
        run(*firewall, "table ip t { chain c { type filter hook output priority 0; udp dport 8096 drop; }; }")
        release.kubelet.held = set()
        wait("the other claims to end", lambda: release.node_in(slow) and len(release.claims()) <= 1)
        time.sleep(8)
        assert [slow in claim["reason"] for claim in release.claims()] == [True]
        assert second.process.poll() is None and release.uids("gamay/zone=b").items() <= before.items()

        run(*firewall, "delete table ip t")
        assert second.process.wait(120) == 0, second.output()
        release.kubectl("uncordon", zone_b)
        release.await_pods()
    assert [name.split("-")[2] for name in stopped] == list("aaaabbb"), stopped


def bad_upgrade(release, load):
    """A setting with which no server starts stops one pod, and `helm rollback` repairs it."""
    with release.gated() as stopped:
        release.apply("--set=pools.server.profile=no_such_key=1")
        wait("a pod to fail", lambda: stopped and release.worker(stopped[0]).restarts)
        # Longer than the interval at which the operator makes the StatefulSets try again.
        time.sleep(18)
        release.helm("rollback", "gamay")
        release.await_pods()
    assert len(stopped) == 1, stopped


def upgrade(release, load):
    secrets = [release.secret(name) for name in ("gamay-operator", "gamay-admin")]
    members = release.members()
    assert release.node_in("gamay-server-b-0")["weight"] == 200
    release.values["image"]["tag"] = "2"
    del release.values["pools"]["server"]["flags"]
    with release.gated() as stopped:
        release.apply("--wait", "--timeout=240s")
        assert sorted(stopped) == sorted(release.pods()), stopped
        release.await_pods()
    assert {pod["spec"]["containers"][0]["image"] for pod in release.pods("").values()} == {"gamay:2"}
    assert secrets == [release.secret(name) for name in ("gamay-operator", "gamay-admin")]
    release.await_health()
    assert {number: node["weight"] for number, node in release.members().items()} == dict.fromkeys(members, 100)


def restart(release, load):
    """All pods die together and get new addresses, while the operator is down."""
    before, names = release.members(), set(release.pods())
    with release.without_operator(), load.outage():
        release.kubectl("label", "namespace", "gamay", "gamay/skip-gate=true")
        release.kubelet.held = names
        for worker in list(map(release.worker, names)):
            worker.process.kill()
        release.kubectl("delete", "pods", "--selector=gamay/release")
        release.kubelet.held = set()
        release.await_pods()
        release.kubectl("label", "namespace", "gamay", "gamay/skip-gate-")
        wait("the new addresses", lambda: all(map(release.node_in, names)))
    after = release.members()
    assert after.keys() == before.keys()
    assert not {node["instance"] for node in after.values()} & {node["instance"] for node in before.values()}


def lost_volume(release, load):
    """The founder starts empty while the quorum and the Secret are lost too, and still joins the old cluster."""
    cluster, old = release.status()["clusterId"], release.node_in(FOUNDER)["id"]
    data, other = release.worker(FOUNDER).volumes["data"], "gamay-controller-b-0"
    admin, path = release.secret("gamay-admin"), f"{release.path}/secrets/gamay-admin"
    release.kubelet.held = {FOUNDER, other}
    release.delete_unchecked(FOUNDER, other)
    wait("the loss of the quorum", lambda: not any(map(is_ready, release.pods("gamay/controller").values())))
    refusal = release.evict("gamay-server-c-0")
    assert refusal.status == 429 and "gamay/skip-gate=true" in refusal.text, refusal
    release.evict(other).checked()

    erase(data)
    release.api.call("PATCH", path, {"data": None})
    release.kubelet.held = {other}
    release.await_log(FOUNDER, "so no other is founded")
    release.api.call("PATCH", path, {"stringData": admin})
    release.await_log(FOUNDER, "no controller with a quorum")
    release.kubectl("delete", "pod", FOUNDER, "--timeout=30s")
    assert not (data / "identity").exists()

    release.kubelet.held = set()
    release.await_pods()
    assert release.status()["clusterId"] == cluster and release.node_in(FOUNDER)["id"] != old
    release.gamay("cluster", "remove", old)


def lost_secret(release, load):
    """Follows the steps of the manual, in their order."""
    release.request("controller", "/users", {"username": "ops", "password": "long enough", "role": "ADMIN"})
    token = release.gamay("token", "create", "ops").strip()
    # A broker learns of a token just after it is acknowledged.
    time.sleep(1)
    release.log_in(release.secret("gamay-admin")["ca.pem"], token, *SERVICES)
    release.kubectl("delete", "secret", "gamay-admin")
    data = release.worker(FOUNDER).volumes["data"]
    release.apply("--set=resetAdmin=true")
    release.delete_unchecked(FOUNDER)
    release.await_pods()
    files = {"ca.pem": "tls/ca.pem", "token": "admin.token", "password": "admin.password"}
    copies = [f"--from-literal={key}={(data / name).read_text().strip()}" for key, name in files.items()]
    with release.gated() as stopped:
        release.apply()
        release.kubectl("create", "secret", "generic", "gamay-admin", *copies)
        release.await_pods()
    assert stopped == [FOUNDER] and not (data / "admin.token").exists()


def scale_down(release, load):
    pod = "gamay-server-a-1"
    node = release.node_in(pod)["id"]
    release.values["pools"]["server"]["replicasPerZone"]["a"] = 1
    release.apply()
    release.await_event(f"gamay decommission {node}")
    assert is_ready(release.pods()[pod]) and not release.claims()
    release.gamay("decommission", node)
    release.await_pods()
    assert pod not in release.pods() and node not in release.members()


def reinstall(release, load):
    before = release.members()
    with load.outage():
        release.helm("uninstall", "gamay")
        wait("the pods to go", lambda: not release.pods(""))
        release.apply()
        release.await_pods()
        wait("the new addresses", lambda: all(map(release.node_in, release.pods())))
    assert release.members().keys() == before.keys()


STEPS = [stacking, access, drain, bad_upgrade, upgrade, restart, lost_volume, lost_secret, scale_down, reinstall]


def prove(kubelet, steps):
    release = Release(kubelet, "gamay", {"pools": POOLS, "skuProfiles": {"general": PROFILE}})
    install(release)
    with Load(release) as load:
        for step in steps:
            with load.step(step.__name__):
                step(release, load)
    # The webhooks outlive the namespace, and their operator does not.
    release.kubectl("delete", "namespace", "gamay", "--wait=false")
    wait("the pods of a deleted namespace to go", lambda: not release.pods(""))
