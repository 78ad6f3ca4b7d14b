"""A migration's steps: one for each host, counted by their effect, limited in time, and ended with their executor."""

import json
import os
import shlex
import subprocess
import time
from pathlib import Path
from signal import SIGKILL, SIGTERM

import pytest
from harness import wait_for

from system.fleet.fleet_load import Fleet
from system.fleet.maintenance import check_rows, load

START = ["migrate", "start", "--mode=in-place", "--observe-seconds=0"]
# Its child ignores SIGTERM, and writes down its process id.
HUNG = "(trap '' TERM; exec sleep 600) & echo $! >pid; wait"


@pytest.fixture
def fleet(args):
    with Fleet(args.gamay, shape={"controller": 1, "broker": 1, "server": 2}) as fleet:
        load(fleet, "two", 2)
        yield fleet


def shell(script, *placeholders):
    return f"--exec={shlex.join(['sh', '-c', script, *placeholders])}"


def in_background(fleet, *arguments):
    with (fleet.folder / "executor.log").open("w") as log:
        process = subprocess.Popen([fleet.binary, *arguments], env=fleet.env, cwd=fleet.folder, stdout=log, stderr=log)
    fleet.cleanup.callback(process.kill)
    return process


def read(fleet, name):
    return wait_for(f"the file {name}", lambda: (fleet.folder / name).read_text(), retried=OSError)


def status(fleet):
    return fleet.json("migrate", "status")


def cancel(fleet, *flags):
    fleet.gamay("migrate", "cancel", *flags)
    wait_for("the cancellation", lambda: status(fleet)["status"] == "CANCELLED")


def is_running(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rsplit(") ", 1)[1][0] != "Z"
    except OSError:
        return False


def test_a_step_counts_only_after_a_restart(fleet):
    assert "did not restart" in fleet.refusal(*START, "--roles=server", "--return-timeout-seconds=1", "--exec=true")
    assert [host["phase"] for host in status(fleet)["hosts"]] == ["failed", "pending"]
    cancel(fleet)
    assert "2 of 2 hosts migrated" in fleet.gamay(*START, "--roles=server", "--expect=nothing", "--exec=true")

    # As with `shutdown -r +1`, each restart comes well after its command has ended.
    executor = in_background(fleet, *START, "--roles=server", shell("echo $0 >$0.due", "{hostId}"))
    for name in ("server-1", "server-2"):
        read(fleet, f"{name}.due")
        wait_for("the step's result", lambda: "waiting for it to restart" in status(fleet)["message"])
        time.sleep(2)
        [claim] = fleet.call("/maintenance/claims")["claims"]
        assert claim["approved"] == fleet.instances(name) and executor.poll() is None, claim
        fleet.manage("restart", name)
    assert executor.wait(120) == 0


def test_a_scheduled_restart_keeps_its_claim_through_a_rollback_and_a_cancellation(fleet):
    executor = in_background(fleet, *START, "--roles=server", "--exec=true")
    wait_for("the step's result", lambda: "waiting for it to restart" in status(fleet)["message"])
    [claim] = fleet.call("/maintenance/claims")["claims"]
    fleet.gamay("migrate", "rollback")
    wait_for("the rollback to begin", lambda: status(fleet)["hosts"][1]["phase"] == "skipped")
    fleet.gamay("migrate", "cancel")
    wait_for("the advice", lambda: "to restart; `gamay migrate cancel --force`" in status(fleet)["message"])
    assert fleet.call(f"/maintenance/claims/{claim['claimId']}")["approved"] == fleet.instances("server-1")
    cancel(fleet, "--force")
    assert executor.wait(60) == 1 and not fleet.call("/maintenance/claims")["claims"]


def test_a_host_is_claimed_and_changed_once_with_all_its_nodes(fleet):
    fleet.manage("add", "--role=server", "--zone=a", "--", "--host-id=server-1")
    fleet.manage("add", "--role=broker", "--zone=a", "--", "--host-id=server-1")
    load(fleet, "one", 1)
    shared = sorted(fleet.instances("server-1", "server-3", "broker-2"))
    alone = fleet.json("maintenance", "check", *fleet.instances("broker-2"))
    assert "not claimed, but on the same host" in alone["warnings"][0]
    refused = fleet.call("/maintenance/claims", {"instances": ["server-1"], "dryRun": True})
    assert not refused["approved"] and sorted(node["instance"] for node in refused["denied"]) == shared, refused
    waves = fleet.json(*START, "--roles=server", "--dry-run")["waves"]
    assert [sorted(wave["instances"]) for wave in waves] == [shared, fleet.instances("server-2")]
    assert len(fleet.json(*START, "--roles=server", "--unit=instance", "--dry-run")["waves"]) == 3

    script = "echo $0 >>hosts; until [ -e go ]; do sleep 0.1; done"
    executor = in_background(fleet, *START, "--instances", *fleet.instances("server-3"), shell(script, "{hostId}"))
    read(fleet, "hosts")
    [claim] = fleet.call("/maintenance/claims")["claims"]
    assert sorted(claim["approved"]) == shared
    fleet.signal(["server-1", "server-3", "broker-2"], SIGKILL)
    for table in ("one", "two"):
        check_rows(fleet, table)
    fleet.start(["server-1", "server-3", "broker-2"])
    (fleet.folder / "go").touch()
    assert executor.wait(120) == 0 and read(fleet, "hosts") == "server-1\n"
    assert "1 of 1 hosts migrated" in status(fleet)["message"]

    # A command that names an instance runs for each selected one, under the host's claim.
    pids = {name: node["pid"] for name, node in fleet.nodes.items()}
    fleet.gamay(*START, "--roles=server", "--instances=server-1", "--exec", fleet.step("restart {instance}"))
    fleet.manage("status")
    assert sorted(name for name, pid in pids.items() if fleet.nodes[name]["pid"] != pid) == ["server-1", "server-3"]


def test_a_command_learns_that_its_host_must_not_stop(fleet):
    ask = shlex.join([fleet.binary, "migrate", "may-stop"])
    script = f"""echo $GAMAY_TASK >task; until [ -e go ]; do sleep 0.1; done
        {ask} --json >refused || echo $? >code; {ask} --wait && echo yes >approved"""
    executor = in_background(fleet, *START, "--instances=server-1", "--expect=nothing", shell(script))
    fleet.gamay("migrate", "may-stop", "--task", read(fleet, "task").strip())
    fleet.signal(["server-2"], SIGKILL)
    wait_for("the suspension", lambda: "suspended, it must not stop: table `two" in status(fleet)["message"])
    assert status(fleet)["hosts"][0]["mayStop"] is False
    wait_for("the executor's warning", lambda: "must not stop now" in read(fleet, "executor.log"))
    (fleet.folder / "go").touch()
    assert read(fleet, "code") == "1\n" and json.loads(read(fleet, "refused")) == {"mayStop": False}

    fleet.manage("add", "--role=broker", "--zone=a", "--", "--host-id=server-1")
    fleet.start(["server-2"])
    wait_for("the unclaimed node to show", lambda: "a node without a claim" in status(fleet)["message"])
    assert "must not stop" in fleet.refusal("migrate", "may-stop", "--task", read(fleet, "task").strip())
    assert not (fleet.folder / "approved").exists()
    fleet.manage("stop", "broker-2")
    assert executor.wait(120) == 0 and read(fleet, "approved")


def test_a_hung_command_ends(fleet):
    def hang(*arguments):
        (fleet.folder / "pid").unlink(missing_ok=True)
        executor = in_background(fleet, *arguments, shell(HUNG))
        return executor, int(read(fleet, "pid"))

    executor, pid = hang(*START, "--roles=server", "--step-timeout-seconds=2")
    wait_for("the claim to end", lambda: not fleet.call("/maintenance/claims")["claims"])
    assert not is_running(pid), "the claim must outlast the command"
    assert executor.wait(60) == 1 and "took longer than 2 s" in status(fleet)["message"]
    cancel(fleet)

    executor, pid = hang(*START, "--roles=server")
    assert "--force" in fleet.refusal("migrate", "skip", "server-1")
    fleet.gamay("migrate", "cancel")
    wait_for("the advice", lambda: "cancel --force" in status(fleet)["message"])
    cancel(fleet, "--force")
    assert not is_running(pid) and executor.wait(60) == 1

    executor, pid = hang("migrate", "resume")
    (fleet.folder / "pid").unlink()
    fleet.gamay("migrate", "skip", "server-1", "--force")
    following = int(read(fleet, "pid"))
    assert not is_running(pid) and [host["phase"] for host in status(fleet)["hosts"]] == ["skipped", "running"]
    executor.send_signal(SIGKILL)
    wait_for("the command to end with its executor", lambda: not is_running(following))


def test_a_command_ends_with_a_terminated_executor(fleet):
    executor = in_background(fleet, *START, "--roles=server", shell(HUNG))
    pid = int(read(fleet, "pid"))
    executor.send_signal(SIGTERM)
    wait_for("the command to end with its executor", lambda: not is_running(pid))


def test_a_command_ends_within_its_lease_when_no_controller_answers(fleet):
    executor = in_background(fleet, *START, "--roles=server", shell(HUNG))
    pid = int(read(fleet, "pid"))
    fleet.manage("stop", "controller-1")
    wait_for("the command to end", lambda: not is_running(pid), 60)
    assert executor.poll() is None and "no controller renews the lease" in read(fleet, "executor.log")


def test_a_node_that_a_command_has_started_outlives_an_outage_of_the_controllers(fleet):
    in_background(fleet, *START, "--roles=server", shell("sleep 90 & echo $! >pid; until [ -e go ]; do sleep 1; done"))
    pid = int(read(fleet, "pid"))
    fleet.manage("stop", "controller-1")
    (fleet.folder / "go").touch()
    time.sleep(42)  # The executor gives up on a running command after 38 s.
    assert is_running(pid) and "no controller renews the lease" not in read(fleet, "executor.log")
    os.kill(pid, SIGKILL)
