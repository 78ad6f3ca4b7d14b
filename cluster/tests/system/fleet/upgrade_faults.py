#!/usr/bin/env python3
"""The long tests of upgrades and recovery, for `make test-upgrade`."""

import argparse
import os
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from harness import SeaweedFS, request, supported_feature_level, wait_for

from system.cluster import disaster_recovery as recovery
from system.cluster.checked_load import CheckedLoad
from system.cluster.members import Members, fails


def rolling_upgrade(args):
    """Upgrades, rolls back and upgrades again, with reads and writes in every mix of versions."""
    roles = {f"{role}-{n}": role for n in (1, 2, 3) for role in ("controller", "server", "broker")}
    del roles["broker-3"]
    new_level = supported_feature_level(args.gamay)
    with Members(args.previous, roles) as cluster, CheckedLoad(cluster) as load:
        cluster.await_health()
        cluster.create_stream("controller-1", "events")
        level, rows = cluster.json("catalog", "show")["featureLevel"], 0
        assert level <= new_level, f"--previous has feature level {level}, and --gamay only {new_level}"

        def roll(names, binary):
            nonlocal rows
            for name in names:
                with load.fault(f"{name} to the {'new' if binary == args.gamay else 'old'} version"):
                    load.avoid([name])
                    cluster.stop(name)
                    cluster.start(name, binary=binary)
                    cluster.await_health()
                    load.dead = set()
                    load.endure()
                    load.replace()
                    cluster.append("controller-1", "events", range(rows, rows := rows + 50))
                    wait_for(
                        "the stream", lambda n=rows: all(cluster.has(b, "events", n) for b in cluster.named("broker"))
                    )

        cluster.binary = args.gamay
        *most, last = roles
        roll(most, args.gamay)
        nodes = cluster.json("cluster", "versions")["nodes"]
        assert {node["supportedLevel"] for node in nodes} == {level, new_level}, nodes
        if level < new_level:
            fails(cluster.nodes[last]["instance"], cluster.gamay, "cluster", "finalize")
        else:
            finalized = cluster.json("cluster", "finalize")
            assert finalized["previousLevel"] == finalized["featureLevel"] == level, finalized
        if level < 5:
            delete = {"sql": "DELETE FROM events WHERE $totalDocs = 0"}
            url = cluster.nodes["broker-1"]["url"] + "/query/sql"
            reply = request("POST", url, delete, cluster.headers, tls=cluster.tls)
            assert "finalize the upgrade" in reply.text, reply.text
        roll([last], args.gamay)
        roll(roles, args.previous)
        roll(reversed(roles), args.gamay)
        with load.fault("finalize and rotate"):
            assert cluster.json("cluster", "finalize")["featureLevel"] == new_level
            recovery.rotate(cluster)
            cluster.stop(last)
            if level < new_level:
                fails("start the newer one", cluster.start, last, binary=args.previous)
            else:
                # Finalizing changed nothing, so the old version must still serve.
                cluster.start(last, binary=args.previous)
                cluster.await_health()
                load.endure()
                cluster.stop(last)
            cluster.start(last)
            load.endure()
        print(f"     {load.queries} correct queries, 0 failed")


class RefusingStore(BaseHTTPRequestHandler):
    def do_PUT(self):
        self.send_error(403)

    do_DELETE = do_POST = do_PUT


def cloud_store_before_finalize(args):
    """Nodes below feature level 5 could not open it."""
    with ThreadingHTTPServer(("127.0.0.1", 0), RefusingStore) as store:
        threading.Thread(target=store.serve_forever, daemon=True).start()
        settings = {"ENDPOINT": f"http://127.0.0.1:{store.server_port}", "ACCOUNT_NAME": "test", "ACCOUNT_KEY": "a2V5"}
        env = {f"AZURE_STORAGE_{name}": value for name, value in settings.items()}
        with Members(args.previous, {"controller-1": "controller", "server-1": "server"}, "", env) as cluster:
            level = cluster.json("catalog", "show")["featureLevel"]
            cluster.stop("controller-1")
            reason = "needs level 5" if level < 5 else "cannot write to the deep store"
            fails(reason, cluster.start, "controller-1", "--deep-store=az://gamay/a", binary=args.gamay)
            cluster.start("controller-1", binary=args.gamay)
        store.shutdown()


def restore_before_finalize(args):
    """The new CLI restores tables through an old controller, and through a new one at the old feature level."""
    with Members(args.previous, {"controller-1": "controller", "broker-1": "broker,server"}) as cluster:
        cluster.create_stream("controller-1", "events")
        cluster.append("controller-1", "events", range(50))
        wait_for("the rows", lambda: cluster.has("broker-1", "events", 50))
        (cluster.folder / "files.csv").write_text("id\n" + "".join(f"{n}\n" for n in range(30)))
        cluster.gamay("ingest", "files.csv", "--table", "files")
        cluster.binary = args.gamay
        cluster.gamay("backup", "backup", "--broker", cluster.nodes["broker-1"]["url"])
        for binary in (args.previous, args.gamay):
            cluster.stop("controller-1")
            cluster.start("controller-1", binary=binary)
            wait_for("a healthy cluster", lambda: cluster.request("controller-1", "/cluster/status")["healthy"])
            cluster.append("controller-1", "events", range(50, 60))
            wait_for("the later rows", lambda: cluster.has("broker-1", "events", 60))
            cluster.request("controller-1", "/tableConfigs/files", method="DELETE")
            cluster.gamay("restore", "backup", "--replace")
            wait_for("the restored rows", lambda: cluster.has("broker-1", "events", 50))
            wait_for("the restored files", lambda: cluster.has("broker-1", "files", 30))


def recovery_from_s3(args):
    s3 = SeaweedFS(args.weed)
    try:
        s3.start()
        with Members(args.gamay, recovery.ROLES, "s3://gamay/a/b", s3.env) as cluster:
            recovery.rotate_and_recover(cluster)
            recovery.lose_every_node(cluster)
    finally:
        s3.kill()


def damaged_archive(args):
    with Members(args.gamay, {"controller-1": "controller", "broker-1": "broker,server"}) as cluster:
        recovery.damaged_archive(cluster)


def two_survivors(args):
    """Three of five voters are lost. The second survivor follows without a restart, and votes again."""
    with Members(args.gamay, {f"controller-{n}": "controller" for n in range(1, 6)}) as cluster:
        recovery.await_voters(cluster, 5)
        cluster.request("controller-1", "/cluster/configs", {"kept": "1"})
        lost = cluster.wipe("controller-1", "controller-2", "controller-3")
        cluster.stop("controller-4")
        assert set(cluster.json("catalog", "recover", "--data-dir=controller-4")["removed"]) == lost
        cluster.start("controller-4")
        cluster.use("controller-4")
        cluster.join("controller-6", "controller")
        cluster.await_health()
        cluster.kill("controller-4")
        wait_for("a change", lambda: cluster.request("controller-5", "/cluster/configs", {"new": "2"}))
        assert {"kept", "new"} <= set(cluster.request("controller-5", "/cluster/configs"))


if __name__ == "__main__":
    upgrades = rolling_upgrade, cloud_store_before_finalize, restore_before_finalize
    listed = *upgrades, recovery_from_s3, damaged_archive, two_survivors
    tests = {test.__name__: test for test in listed}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gamay", required=True, type=os.path.abspath)
    parser.add_argument("--previous", type=os.path.abspath, help="a binary of the same or a lower feature level")
    parser.add_argument("--weed", type=os.path.abspath)
    parser.add_argument("--only", choices=tests)
    options = parser.parse_args()
    for chosen in [options.only] if options.only else tests:
        tests[chosen](options)
        print(f"ok   {chosen}", flush=True)
