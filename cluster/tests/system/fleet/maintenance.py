"""The maintenance gate, the executor protocol and host replacement, on one playground."""

from signal import SIGKILL

from harness import wait_for

from system.fleet.fleet_load import Fleet

CLAIMS = "/maintenance/claims"


def load(fleet, table, replication):
    (fleet.folder / "rows.csv").write_text("id\n" + "".join(f"{row}\n" for row in range(60)))
    fleet.gamay("ingest", "rows.csv", "--table", table, f"--replication={replication}", "--rows-per-segment=10")


def check_rows(fleet, table):
    response = fleet.request("broker-1", "/query", {"sql": f"SELECT sum(id) FROM {table}"})
    assert not response["exceptions"] and response["resultTable"]["rows"] == [[1770]], response


def denials(fleet, *names):
    verdict = fleet.call(CLAIMS, {"instances": names, "dryRun": True})
    return sorted(denied["code"] for denied in verdict["denied"])


def error_of(call, *arguments):
    try:
        raise AssertionError(f"{arguments} succeeded: {call(*arguments)}")
    except OSError as error:
        return str(error)


def claims(fleet):
    assert denials(fleet, "server-1", "server-2", "broker-1") == ["LAST_BROKER", "OTHER_ZONE"]
    assert "--allow-downtime" in fleet.refusal("migrate", "start", "--mode=in-place")
    assert "lower the replication" in fleet.refusal("decommission", "server-1")
    claim = fleet.json("maintenance", "begin", "server-1", "controller-1", "--reason=new kernel")
    assert sorted(claim["approved"]) == fleet.instances("controller-1", "server-1")
    assert "503" in error_of(fleet.request, "controller-1", "/health/readiness")
    before = fleet.metric("server-1", "leaf_requests")
    for _ in range(12):
        check_rows(fleet, "three")
    assert fleet.metric("server-1", "leaf_requests") == before
    assert claim["claimId"] in fleet.refusal("maintenance", "check", "server-2")

    path = f"{CLAIMS}/{claim['claimId']}"
    fleet.signal(["server-2", "controller-2"], SIGKILL)
    wait_for("the approval to be withdrawn", lambda: fleet.instances("server-1")[0] not in fleet.call(path)["approved"])
    fleet.gamay("maintenance", "end", *fleet.instances("server-1"))
    fleet.call(path, {"ttlSeconds": 1}, "PUT")
    wait_for("the claim to expire", lambda: not fleet.call(CLAIMS)["claims"])
    assert denials(fleet, "server-1", "controller-1") == ["QUORUM", "REPLICAS"]
    fleet.start(["server-2", "controller-2"])
    fleet.await_health()


def executors(fleet):
    job = fleet.call("/migrations", {"mode": "in-place", "roles": ["server"], "observeSeconds": 0})["jobId"]
    tasks = f"/migrations/{job}/tasks"
    assert job in fleet.refusal("maintenance", "check", "--deploy")
    [task] = wait_for("a task", lambda: fleet.call(tasks, {"executor": "one"})["tasks"])
    assert [fleet.call(tasks, {"executor": name})["tasks"] for name in ("one", "two")] == [[task], []]
    assert fleet.call(f"{tasks}/{task['token']}/heartbeat", {})["mayStop"]
    fleet.call(f"{tasks}/{task['token']}/result", {"success": False, "message": "no such package"})
    assert "no such package" in fleet.refusal("jobs", "wait", job)
    assert fleet.metric(fleet.leader(), 'migration_hosts{phase="failed"}') == 1
    assert "exit status: 1" in fleet.refusal("migrate", "retry", "--exec=false")
    assert "409" in error_of(fleet.call, f"{tasks}/{task['token']}/result", {"success": True})
    done = fleet.json("migrate", "skip", "server-1", "server-2", "--exec", fleet.step("restart {instance}"))
    [host] = [host for host in done["hosts"] if host["phase"] == "done"]
    assert "too little traffic" in host["message"], host
    assert fleet.metric("server-3", "segment_download_bytes") == 0


def drain(fleet):
    load(fleet, "one", 1)
    assert denials(fleet, "server-1") == ["SOLE_REPLICA"]
    fleet.gamay("maintenance", "check", "server-1", "--allow-downtime")
    claim = fleet.json("drain", "server-1")["claimId"]
    fleet.signal(["server-1"], SIGKILL)
    check_rows(fleet, "one")
    fleet.gamay("maintenance", "end", claim)


def replacement(fleet):
    fleet.manage("add", "--role=server", "--zone=a")
    assert fleet.json("replace-host", "server-1", "server-4", "--dry-run")["moves"]["segments"] == 6
    fleet.gamay("replace-host", "server-1", "server-4")
    fleet.manage("add", "--role=server", "--zone=a", "--", "--tags=spare")
    command = ["migrate", "start", "--mode=in-place", "--instances=server-4", "--return-timeout-seconds=1"]
    [host] = fleet.json(*command, "--exec", fleet.step("stop {instance}"))["hosts"]
    assert [host["phase"], host["replacement"]] == ["replaced", *fleet.instances("server-5")], host
    fleet.await_health()
    check_rows(fleet, "three")


def test_maintenance(args):
    with Fleet(args.gamay, shape={"controller": 3, "broker": 1, "server": 3}) as fleet:
        load(fleet, "three", 3)
        for check in (claims, executors, drain, replacement):
            check(fleet)
