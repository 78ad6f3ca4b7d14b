"""Certificate rotation and the loss of controllers, while clients that never retry check each result."""

import contextlib
import json
import shutil
import subprocess
import threading
import time

from harness import wait_for

from system.cluster.members import Members, fails

CONTROLLERS = ["controller-1", "controller-2", "controller-3"]
ROLES = {**dict.fromkeys(CONTROLLERS, "controller"), "broker-1": "broker", "server-1": "server"}


@contextlib.contextmanager
def reading(cluster):
    """Each query opens a TLS connection to the broker, which calls the server."""
    cluster.load("fixed", range(200))
    wait_for("the table", lambda: cluster.has("broker-1", "fixed", 200))
    done, outcomes = threading.Event(), []

    def read():
        while not done.wait(0.02):
            try:
                outcomes.append(cluster.has("broker-1", "fixed", 200))
            except Exception as error:
                outcomes.append(repr(error))

    thread = threading.Thread(target=read)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()
    assert set(outcomes) == {True}, set(outcomes)
    print(f"     {len(outcomes)} correct queries, 0 failed", flush=True)


def await_voters(cluster, count):
    wait_for("the voters", lambda: len(cluster.json("catalog", "show")["raft"]["voters"]) == count)


def age_certificate(tls):
    """Signs a stopped controller a certificate that was issued 700 days ago."""
    identity = json.loads((tls.parent / "identity").read_text())
    name = f"gamay://{identity['cluster']}/{identity['node']}/controller/{int(time.time()) - 700 * 86400}"
    names = f"subjectAltName=URI:{name},DNS:n{identity['node']}.node.gamay.internal,DNS:localhost,IP:127.0.0.1,IP:::1"
    command = "openssl req -x509 -key node-key.pem -CA ca.pem -CAkey ca-key.pem -subj /CN=old -days 30 -out node.pem"
    extensions = ["-addext", names, "-addext", "basicConstraints=CA:FALSE"]
    subprocess.run([*command.split(), *extensions], cwd=tls, check=True, capture_output=True)


def rotate(cluster):
    def of_nodes(status, key):
        return {node[key] for node in status["nodes"]}

    def keys():
        return {file.read_text() for file in cluster.folder.glob("*/tls/*-key*.pem")}

    cluster.stop("controller-3")
    age_certificate(cluster.folder / "controller-3/tls")
    cluster.start("controller-3")
    before = wait_for("the renewal", lambda: (found := cluster.json("cluster", "certificates"))["converged"] and found)
    assert min(of_nodes(before, "expiresAtMs")) > 1000 * (time.time() + 729 * 86400)
    old_keys, renewed = keys(), cluster.json("cluster", "rotate-certificates")
    assert not of_nodes(renewed, "fingerprint") & of_nodes(before, "fingerprint")
    assert keys() & old_keys == {(cluster.folder / "controller-1/tls/ca-key.pem").read_text()}

    fails("rotate-ca prepare", cluster.gamay, "cluster", "rotate-ca", "activate")
    assert cluster.json("cluster", "rotate-ca", "prepare", "--dry-run")["phase"] == "stable"
    assert [cluster.json("cluster", "rotate-ca", "prepare")["changed"] for _ in range(2)] == [True, False]
    fails("lacks the new CA", cluster.gamay, "cluster", "rotate-ca", "activate")
    cluster.use("controller-2")
    cluster.stop("controller-3")
    fails(cluster.nodes["controller-3"]["instance"], cluster.gamay, "cluster", "rotate-ca", "activate")
    cluster.start("controller-3")
    cluster.gamay("cluster", "rotate-ca", "activate")
    after = cluster.json("cluster", "rotate-ca", "retire")
    assert after["phase"] == "stable" and before["caBundle"] not in after["caBundle"]
    assert not of_nodes(after, "issuer") & of_nodes(before, "issuer") and not keys() & old_keys
    cluster.use("controller-1")


def lose_two_controllers(cluster):
    """The survivor has missed the last load."""
    cluster.load("t", range(100))
    cluster.stop("controller-3")
    cluster.load("t", range(100, 200))
    lost = cluster.wipe("controller-1", "controller-2")
    report = cluster.json("catalog", "recover", "--data-dir", "controller-3")
    assert (report["recoveryEpoch"], set(report["removed"]), report["missingSegments"]) == (1, lost, []), report
    assert report["source"] != "this data directory"
    cluster.start("controller-3")
    cluster.use("controller-3")
    cluster.load("t", range(200, 300))
    wait_for("all rows", lambda: cluster.has("broker-1", "t", 300))
    fails("removed from the cluster", cluster.start, "lost-controller-1")
    assert cluster.json("cluster", "status")["frozen"]
    fails("gamay catalog resume", cluster.gamay, "table", "purge", "t", "--dry-run")
    assert cluster.json("catalog", "resume")["changed"] and not cluster.json("cluster", "status")["frozen"]


def lose_all_controllers(cluster):
    """The new controller has another address."""
    cluster.load("t", range(300, 400))
    cluster.wipe("controller-3")
    recover = ["catalog", "recover", "--data-dir", "controller-4", "--deep-store", cluster.store]
    fails("--ca-key FILE or --new-ca", cluster.gamay, *recover)
    fails("is running", cluster.gamay, *recover, "--new-ca")
    assert cluster.json(*recover, "--ca-key", "lost-controller-3/tls/ca-key.pem")["recoveryEpoch"] == 2
    start_recovered(cluster, "controller-4", "--zone=z1")
    cluster.join("controller-5", "controller")
    cluster.join("controller-6", "controller")
    await_voters(cluster, 3)
    cluster.load("t", range(400, 500))
    wait_for("all rows", lambda: cluster.has("broker-1", "t", 500))


def start_recovered(cluster, name, *flags):
    cluster.add(name, *flags)
    cluster.use(name)
    wait_for("a certificate for the new address", lambda: cluster.json("catalog", "show"))


def rotate_and_recover(cluster):
    await_voters(cluster, 3)
    cluster.create_stream("controller-1", "events")
    cluster.append("controller-1", "events", range(100))
    with reading(cluster):
        rotate(cluster)
        lose_two_controllers(cluster)
        cluster.append("controller-3", "events", range(100, 200))
        lose_all_controllers(cluster)
    cluster.append("controller-4", "events", range(200, 300))
    wait_for("the stream", lambda: cluster.has("broker-1", "events", 300))


def lose_every_node(cluster):
    cluster.load("t", range(500, 600))
    lost = cluster.wipe(*cluster.nodes)
    report = cluster.json("catalog", "recover", "--data-dir=controller-7", "--deep-store", cluster.store, "--new-ca")
    assert (set(report["removed"]), report["source"]) == (lost, "the deep store"), report
    start_recovered(cluster, "controller-7")
    cluster.join("broker-2", "broker,server")
    wait_for("all rows", lambda: cluster.has("broker-2", "t", 600))


def damaged_archive(cluster):
    """Running nodes fill a gap in the archive. Without them, the operator must accept the loss."""
    recover = ["catalog", "recover", "--data-dir=controller-2", "--deep-store", cluster.store, "--ca-key=key.pem"]
    shutil.copy(cluster.folder / "controller-1/tls/ca-key.pem", cluster.folder / "key.pem")
    cluster.load("t", range(100))
    fails("the quorum is not lost", cluster.gamay, *recover, "--dry-run")
    cluster.stop("controller-1")
    fails("start this controller", cluster.gamay, "catalog", "recover", "--data-dir=controller-1")
    cluster.start("controller-1")
    wait_for("a second snapshot", lambda: len(list(cluster.folder.glob("store/catalog/*/*.snapshot"))) == 2)
    intact = set(cluster.folder.glob("store/catalog/*/*"))
    cluster.load("t", range(100, 200))
    wait_for("all rows", lambda: cluster.has("broker-1", "t", 200))
    cluster.wipe("controller-1")
    for file in set(cluster.folder.glob("store/catalog/*/*")) - intact:
        file.write_bytes(file.read_bytes()[:-1])
    report = cluster.json(*recover, "--dry-run")
    assert (report["source"], report["segments"]) == (cluster.nodes["broker-1"]["instance"], 4), report
    assert not (cluster.folder / "controller-2").exists()

    cluster.stop("broker-1")
    fails("--allow-data-loss", cluster.gamay, *recover)
    assert cluster.json(*recover, "--allow-data-loss")["segments"] == 2
    cluster.start("broker-1")
    start_recovered(cluster, "controller-2")
    assert cluster.processes["broker-1"].process.wait(60) == 1, "a node that is ahead of the recovery restarts"
    cluster.start("broker-1")
    cluster.load("t", range(100, 130))
    wait_for("the rows of the new epoch", lambda: cluster.has("broker-1", "t", 130))

    cluster.start("lost-controller-1")
    wait_for(
        "the old leader to halt", lambda: "recovered without" in (cluster.folder / "lost-controller-1.log").read_text()
    )


def test_no_node_takes_the_recovery_command_for_the_controller(args):
    """Its connection would outlive the command, and keep the node from the controller until it timed out."""
    with Members(args.gamay, ROLES, env={"GAMAY_LOG": "info,cluster_consensus::network=debug"}) as cluster:
        await_voters(cluster, 3)
        cluster.load("t", range(100))
        for name in CONTROLLERS:
            cluster.stop(name)
        logs = {log: len(log.read_text()) for log in (cluster.folder / "broker-1.log", cluster.folder / "server-1.log")}
        cluster.json("catalog", "recover", "--data-dir=controller-3")
        written = "".join(log.read_text()[start:] for log, start in logs.items())
        assert "a call failed" in written
        assert "unknown method" not in written, written


def test_rotation_and_recovery_fail_no_query(args):
    with Members(args.gamay, ROLES) as cluster:
        rotate_and_recover(cluster)
