"""Fixed scenarios, each of one fault that the soak test can also draw."""

import contextlib
import json
import os
import random
import shutil
import signal
import subprocess
import threading
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor

from harness import Process, request, wait_for

from soak.faults import DAY, Faults, copy_running, dropped, fill_disk, isolated, only_each_other
from soak.nodes import PLANES, REQUEST_ERRORS, SoakCluster, run
from soak.tables import PUSH, RETENTION_DAYS, Flagged, Table, select_ids
from soak.timeline import Timeline

# By name: the shape of the cluster, and the test.
SCENARIOS = {}
UNDELETE_ALL = "/deleted/segments/t/undelete?all=true"
OLD_ID = 10**9


def scenario(shape):
    def register(test):
        SCENARIOS[test.__name__] = shape, test
        return test

    return register


def run_scenario(name, gamay, folder):
    shape, test = SCENARIOS[name]
    folder.mkdir(parents=True)
    with SoakCluster(gamay, folder, shape) as cluster:
        lab = Lab(cluster)
        lab.await_health()
        lab.await_witnesses()
        test(lab)
        assert not lab.timeline.violations, lab.timeline.report()
    for process in cluster.processes:
        assert "panicked at" not in process.output(), f"{process.log} has a panic"


def failure(action):
    try:
        action()
    except REQUEST_ERRORS as error:
        return str(error)
    raise AssertionError("it succeeded")


def soon(what, condition, seconds=30):
    return wait_for(what, condition, seconds, REQUEST_ERRORS, pause=0.1)


class Lab:
    def __init__(self, cluster):
        self.cluster, self.timeline = cluster, Timeline(cluster.folder / "timeline.txt")
        self.controllers, self.brokers, self.servers = map(cluster.having, ("controller", "broker", "server"))

    def table(self, name, replication=3, controller=None):
        """A table with one segment."""
        table = Table(name, self.cluster, self.timeline, random.Random(0))
        table.controller, table.timeout = controller or self.controllers[0], 20
        table.create(replication)
        table.push()
        return table

    def is_whole(self, table, brokers=None):
        """Whether the brokers return exactly the acknowledged rows. Raises Flagged."""
        found = [select_ids(broker, table.name) for broker in brokers or self.cluster.having("broker")]
        return all(ids is not None and sorted(ids) == sorted(min(table.model.states(), key=len)) for ids in found)

    def await_health(self):
        controllers = self.cluster.having("controller")
        soon("a healthy cluster", lambda: all(self.cluster.status(node)["healthy"] for node in controllers), 60)

    def await_witnesses(self):
        """Until the catalog rests. The leader adds new nodes to the witnesses in two steps, 250 ms apart.

        Before the second, the nodes that joined first still count as a set of their own, so cutting one stops changes.
        """

        def applied_index():
            lines = self.metrics(self.controllers[0]).splitlines()
            return next(line for line in lines if line.startswith("gamay_catalog_applied_index"))

        def rests():
            before = applied_index()
            time.sleep(1)
            return applied_index() == before

        soon("the witnesses to be recorded", rests)

    def await_cause(self, node, *causes):
        """Until another controller shows the node as sick."""

        def is_shown():
            entry = self.cluster.registration(node)
            return entry["state"] == "sick" and {problem["cause"] for problem in entry["problems"]} & set(causes)

        soon(f"{node} to be shown with one of {causes}", is_shown, 15)

    def leader_first(self):
        return sorted(self.controllers, key=lambda node: self.cluster.registration(node)["raft"] != "leader")

    def check(self, node, role, route="/health"):
        return request("GET", node.url(role) + route, timeout=5).status

    def metrics(self, node):
        with urllib.request.urlopen(node.url("controller") + "/metrics", timeout=5) as response:
            return response.read().decode()

    def holder(self, table):
        """The server of a table with one replica and one segment."""
        (segment,) = table.call("GET", f"/tables/{table.name}/idealstate")["OFFLINE"].values()
        return next(node for node in self.servers if f"Server_{node.address}_{PLANES['query']}" in segment)


def restore_controller(lab, table, while_alone):
    """Restores the only controller from before a load, and recovers the cluster as the status says."""
    (controller,), copy = lab.controllers, lab.cluster.folder / "old-data"
    others = [node for node in lab.cluster.members if node is not controller]
    copy_running(controller, copy)
    table.push()
    controller.kill()
    shutil.rmtree(controller.data)
    run("mv", copy, controller.data)
    with isolated(controller, others) if while_alone else contextlib.nullcontext():
        controller.start()
        controller.await_ready()
        for number in range(while_alone):
            table.call("POST", "/cluster/configs", {"key": str(number)})

    # Other nodes may name the remedy a moment before the controller has stopped.
    soon("the remedy", lambda: "gamay catalog recover" in (lab.cluster.status(controller)["catalogError"] or ""))
    assert not lab.cluster.status(controller)["healthy"] and lab.check(controller, "controller") == 503
    assert "gamay catalog recover" in failure(lambda: table.call("POST", "/cluster/configs", {"key": "refused"}))
    # It cannot know that no such table was dropped.
    assert "out of date" in failure(lambda: table.call("POST", "/deleted/tables/other/undelete"))
    assert "out of date" in failure(lambda: table.call("POST", UNDELETE_ALL))

    controller.kill()
    lab.cluster.command([controller], "catalog", "recover", "--data-dir", controller.data, timeout=60)
    controller.start()
    lab.await_health()
    table.push()
    assert lab.is_whole(table)


@scenario("one-controller")
def a_restored_controller_refuses_changes(lab):
    restore_controller(lab, lab.table("t"), while_alone=0)


@scenario("one-controller")
def a_restored_controller_that_has_logged_more_is_noticed(lab):
    restore_controller(lab, lab.table("t"), while_alone=20)


@scenario("separate")
def restored_controllers_are_recovered_through_one_of_them(lab):
    cluster, table, first = lab.cluster, lab.table("t"), lab.controllers[0]
    for node in lab.controllers:
        copy_running(node, cluster.folder / f"old-{node}")
    lab.await_health()
    table.push()
    for node in lab.controllers:
        node.kill()
        shutil.rmtree(node.data)
        run("mv", cluster.folder / f"old-{node}", node.data)
    for node in lab.controllers:
        node.start()
    remedy = "stop one controller and run `gamay catalog recover`"
    soon("the remedy", lambda: remedy in json.dumps(cluster.status(first)))

    first.kill()
    recover = ["catalog", "recover", "--data-dir", first.data, "--json"]
    report = soon("the recovery", lambda: cluster.command([first], *recover, timeout=60))
    assert json.loads(report)["removed"] == []
    first.start()
    lab.await_health()
    table.push()
    assert lab.is_whole(table)


@scenario("combined")
def a_restored_voter_does_not_vote_before_it_has_caught_up(lab):
    leader, restored, lagging = lab.leader_first()
    table, copy = lab.table("t", controller=leader), lab.cluster.folder / "old-data"
    copy_running(restored, copy)
    restored.kill()
    restored.start()
    restored.await_ready()
    lab.await_health()
    # The others have seen the second start by now.
    time.sleep(2)
    with isolated(lagging, [leader, restored]):
        table.push()
        leader.kill()
        restored.kill()
    shutil.rmtree(restored.data)
    run("mv", copy, restored.data)
    restored.start()
    restored.await_ready()

    # These two are a majority, but neither has the load.
    soon("the remedy", lambda: "gamay catalog recover" in json.dumps(lab.cluster.status(restored)))
    assert 'invariant_violations_total{invariant="boot_count"} 1' in lab.metrics(restored)
    leader.start()
    lab.await_health()
    assert lab.is_whole(table)


@scenario("one-controller")
def requests_that_wait_for_a_server_do_not_delay_others(lab):
    table = lab.table("t")
    lab.servers[0].signal(signal.SIGSTOP)
    with ThreadPoolExecutor(8) as pool:
        reloads = [pool.submit(table.reload) for _ in range(8)]
        time.sleep(1)
        table.call("POST", "/cluster/configs", {"key": "value"})
        assert not any(reload.done() for reload in reloads)
        lab.servers[0].signal(signal.SIGCONT)


@scenario("one-controller")
def retention_does_not_wait_for_a_slow_purge(lab):
    table, dropped_table = lab.table("t"), lab.table("dropped")
    dropped_table.call("DELETE", "/tables/dropped?retention=1s")
    time.sleep(1.5)
    # The purge waits for this server to delete its files.
    lab.servers[0].signal(signal.SIGSTOP)
    with ThreadPoolExecutor() as pool:
        purge = pool.submit(table.call, "POST", "/periodictask/run?taskname=DeletedSegmentPurger")
        time.sleep(0.5)
        table.retention()
        time.sleep(0.5)
        assert not purge.done()
        lab.servers[0].signal(signal.SIGCONT)


@scenario("combined")
def a_wrong_clock_ends_no_recovery_window(lab):
    leader, table = lab.leader_first()[0], lab.table("t")
    (rows,) = table.model.states()
    table.drop()
    table.controller, leader.control.clock_offset_seconds = leader, 8 * DAY
    table.call("POST", "/cluster/configs", {"key": "value"})
    table.call("POST", "/periodictask/run?taskname=DeletedSegmentPurger")
    table.undelete("tables", rows)
    lab.await_cause(leader, "clock")
    leader.control.clock_offset_seconds = 0
    lab.await_health()
    assert lab.is_whole(table)


@scenario("combined")
def a_wrong_clock_expires_no_segment(lab):
    tables = [lab.table(f"t{number}") for number in range(6)]
    for node in lab.controllers:
        node.control.clock_offset_seconds = 60 * DAY
        for _ in range(3):
            tables[0].retention()
        node.control.clock_offset_seconds = 0
        time.sleep(2)
        lab.await_health()
    assert all(map(lab.is_whole, tables))


def table_with_one_old_segment(lab, name, window):
    """The oldest of its three segments expires in a day."""
    table = lab.table(name)
    table.push()
    old_ms = int(time.time() - (RETENTION_DAYS - 1) * DAY) * 1000
    table.call("POST", f"{PUSH}{name}_OFFLINE", f"id,ts\n{OLD_ID},{old_ms}\n".encode())
    config = table.call("GET", f"/tables/{name}")["OFFLINE"]
    config["segmentsConfig"]["deletedSegmentsRetentionPeriod"] = window
    table.call("PUT", f"/tables/{name}", config)
    return table


def keeps_old_segment(lab, table):
    for task in ("RetentionManager", "DeletedSegmentPurger") * 2:
        table.call("POST", f"/periodictask/run?taskname={task}")
    return OLD_ID in select_ids(lab.brokers[0], table.name)


@scenario("combined")
def a_jump_of_all_clocks_expires_no_segment(lab):
    table = table_with_one_old_segment(lab, "t", "7d")
    for days in (3, 12, 0):
        for node in lab.controllers:
            node.control.clock_offset_seconds = days * DAY
        time.sleep(3)
        lab.await_health()
        assert keeps_old_segment(lab, table)
        assert f"gamay_retention_held_tables {int(days > 0)}" in lab.metrics(lab.controllers[0])


def restart_with_clocks_ahead(lab, days):
    for node in lab.controllers:
        node.kill()
    for node in lab.controllers:
        node.control.clock_offset_seconds = days * DAY
        node.start()
    lab.await_health()


def push_aged_row(table, row_id, days):
    table.call(
        "POST", f"{PUSH}{table.name}_OFFLINE", f"id,ts\n{row_id},{int(time.time() - days * DAY) * 1000}\n".encode()
    )


@scenario("combined")
def a_start_with_wrong_clocks_expires_no_segment(lab):
    tables = [table_with_one_old_segment(lab, name, window) for name, window in (("t", "7d"), ("u", "0d"))]
    for days in (12, 12, 20, 0):
        restart_with_clocks_ahead(lab, days)
        assert all(keeps_old_segment(lab, table) for table in tables)
        assert f"gamay_retention_held_tables {2 if days else 0}" in lab.metrics(lab.controllers[0])


@scenario("combined")
def retention_resumes_after_downtime(lab):
    idle, fed = (table_with_one_old_segment(lab, name, "7d") for name in "tu")
    final = table_with_one_old_segment(lab, "v", "0d")
    restart_with_clocks_ahead(lab, 12)
    assert "approve=true" in failure(lambda: idle.call("POST", "/tables/t/retention"))
    # This row is due even without the downtime.
    push_aged_row(idle, OLD_ID + 1, RETENTION_DAYS + 1)
    assert keeps_old_segment(lab, idle) and OLD_ID + 1 not in select_ids(lab.brokers[0], "t")
    # The hosts may have been down for two days, and be ten days ahead.
    push_aged_row(fed, OLD_ID + 2, -2)
    assert keeps_old_segment(lab, fed)
    # A daily batch is up to two days behind the clock.
    for table, days in (fed, -10), (final, -12):
        push_aged_row(table, OLD_ID + 1, days)
    assert not keeps_old_segment(lab, fed)
    for table in (idle, final):
        assert keeps_old_segment(lab, table)
        table.call("POST", f"/tables/{table.name}/retention?approve=true")
        assert not keeps_old_segment(lab, table)
    # The new row may have had the wrong time too, so the recovery window is longer.
    restart_with_clocks_ahead(lab, 12 + 8)
    assert not keeps_old_segment(lab, fed)
    fed.call("POST", "/deleted/segments/u/undelete?all=true")
    soon("the restored segment", lambda: OLD_ID in select_ids(lab.brokers[0], "u"))


@scenario("combined")
def a_start_with_wrong_clocks_keeps_the_history_of_an_upsert_table(lab):
    call = lab.table("t").call
    schema = call("GET", "/schemas/t") | {"schemaName": "s", "primaryKeyColumns": ["id"]}
    config = {"tableName": "s", "tableType": "REALTIME", "tableIndexConfig": {"streamConfigs": {"streamType": "http"}}}
    config["segmentsConfig"] = call("GET", "/tables/t")["OFFLINE"]["segmentsConfig"] | {"schemaName": "s"}
    config["upsertConfig"] = {"mode": "FULL"}
    call("POST", "/tableConfigs?paused=true", {"tableName": "s", "schema": schema, "realtime": config})
    for days in (RETENTION_DAYS - 1, 2, 1):
        call("POST", f"{PUSH}s_REALTIME", f"id,ts\n{days},{int(time.time() - days * DAY) * 1000}\n".encode())
    call("POST", "/tables/s/resumeConsumption")
    restart_with_clocks_ahead(lab, 12)
    assert "1 of the 3 segments" in failure(lambda: call("POST", "/tables/s/retention"))
    soon("all rows", lambda: len(select_ids(lab.brokers[0], "s")) == 3)
    call("POST", "/tables/s/retention?approve=true")
    soon("the expiry", lambda: sorted(select_ids(lab.brokers[0], "s")) == [1, 2])


@scenario("combined")
def a_wrong_clock_signs_no_certificate(lab):
    node = lab.controllers[1]
    certificate = (node.data / "tls/node.pem").read_text()
    node.control.clock_offset_seconds = 500 * DAY
    time.sleep(4)
    node.control.clock_offset_seconds = 0
    assert (node.data / "tls/node.pem").read_text() == certificate

    # Without peers it cannot know better, so it must replace that certificate afterwards.
    with isolated(node, [other for other in lab.controllers if other is not node]):
        node.kill()
        node.control.clock_offset_seconds = 500 * DAY
        node.start()
        soon("a certificate from the future", lambda: (node.data / "tls/node.pem").read_text() != certificate)
        node.control.clock_offset_seconds = 0
    lab.await_health()


@scenario("one-controller")
def the_default_deep_store_outlives_its_controller(lab):
    cluster, (old,), table = lab.cluster, lab.controllers, lab.table("t", replication=1)
    server, new = lab.holder(table), cluster.join("controller", "b")
    Faults(cluster, rng=None, proxy=None).remove(old)
    old.kill()
    cluster.forget(old)
    soon("a new copy", lambda: any(path.is_file() for path in (new.data / "deepstore").rglob("*")))

    server.kill()
    cluster.forget(server)
    cluster.administer("cluster", "remove", cluster.registration(server)["id"], "--force")
    soon("the repair", lambda: lab.is_whole(table))


@scenario("combined")
def a_backup_through_a_stale_node_fails(lab):
    stale, *others = lab.controllers
    table = lab.table("t", controller=others[0])

    def back_up(node):
        flags = ["--broker", node.url("broker"), "--json"]
        return json.loads(lab.cluster.command([node], "backup", "saved", *flags, timeout=30))["rows"]

    with isolated(stale, others):
        table.push()
        assert back_up(others[0]) == 20
        manifest = (lab.cluster.folder / "saved/backup.json").read_text()
        assert "out of date" in failure(lambda: back_up(stale))
        assert (lab.cluster.folder / "saved/backup.json").read_text() == manifest


@scenario("combined")
def a_stale_controller_does_not_report_that_there_was_nothing_to_do(lab):
    leader, other, stale = lab.leader_first()
    table = lab.table("t", controller=leader)
    with isolated(stale, [leader, other]):
        table.call("DELETE", "/segments/t")
        table.controller = stale
        assert "nothing was changed" in failure(lambda: table.call("POST", UNDELETE_ALL))
        # A dry run needs no quorum.
        table.call("POST", UNDELETE_ALL + "&dryRun=true")
        # Nor does cancelling a query.
        assert request("DELETE", stale.url("controller") + "/clientQuery/none", timeout=5).status == 404


@scenario("one-controller")
def a_repeated_change_is_not_acknowledged_before_queries_see_it(lab):
    (controller,), table = lab.controllers, lab.table("t")
    table.call("DELETE", "/segments/t")
    with only_each_other([controller]):
        for _ in range(2):
            assert "queries may not see it" in failure(lambda: table.call("POST", UNDELETE_ALL))
    lab.await_health()
    table.call("POST", UNDELETE_ALL)
    assert lab.is_whole(table)


@scenario("one-controller")
def a_broker_that_is_behind_flags_its_answers_or_catches_up(lab):
    (controller,), (broker,), table = lab.controllers, lab.brokers, lab.table("t")
    with isolated(broker, [controller]):
        table.push()
        assert "out of date" in failure(lambda: lab.is_whole(table))
        soon("failed readiness", lambda: lab.check(broker, "broker", "/health/readiness") == 503)

        # Now nothing can change, so the servers' copies are the newest.
        controller.kill()
        soon("the broker to catch up", lambda: lab.is_whole(table))
        for _ in range(30):
            assert lab.is_whole(table)
            time.sleep(0.5)
        assert lab.check(broker, "broker") == 200


@scenario("combined")
def a_broker_with_a_blocked_control_port_flags_its_answers(lab):
    leader, other, blocked = lab.leader_first()
    table = lab.table("t", controller=leader)
    with dropped([leader, other], [blocked], PLANES["control"]):
        table.push()
        assert "out of date" in failure(lambda: lab.is_whole(table, [blocked]))
    lab.await_health()
    assert lab.is_whole(table)


@scenario("one-controller")
def a_controller_that_is_cut_from_most_nodes_acknowledges_no_change(lab):
    (controller,), (broker,) = lab.controllers, lab.brokers
    first, second, third = (lab.table(name) for name in ("first", "second", "third"))
    (rows,) = second.model.states()
    load_again = ["ingest", third.new_file()[0], "--table=third", "--skip-loaded"]
    lab.cluster.administer(*load_again)
    with isolated(controller, [broker]):
        with isolated(controller, lab.servers):
            assert "queries may not see it" in failure(first.drop)
            assert "cannot be changed" in failure(second.drop)
            soon("the broker's lease to end", lambda: lab.cluster.registration(broker)["state"] == "down")
            assert "cannot be changed" in failure(second.drop)
            assert set(select_ids(broker, "second")) == rows
            # The controller cannot tell whether the load that added the file was acknowledged.
            assert "queries may not see it" in failure(lambda: lab.cluster.administer(*load_again))

        # The broker has not heard that it is recorded as down, so the first change must still wait for it.
        soon("a change", lambda: third.drop() is None)
        with contextlib.suppress(Flagged):
            assert select_ids(broker, "third") is None
    lab.await_health()
    assert select_ids(broker, "first") is None and set(select_ids(broker, "second")) == rows


def assert_split_stays_refused(lab, table, cut_off, add_nodes):
    """Most witnesses are cut from the controller, whose side then grows to outnumber them."""
    (broker,), (rows,) = lab.brokers, table.model.states()
    with only_each_other(cut_off):
        soon("the broker's lease to end", lambda: lab.cluster.registration(broker)["state"] == "down")
        for node in add_nodes():
            soon(f"{node} to be up", lambda node=node: lab.cluster.registration(node)["state"] == "up")
        time.sleep(2)
        assert "cannot be changed" in failure(table.drop)
        assert set(select_ids(broker, table.name)) == rows
    lab.await_health()
    table.drop()
    assert select_ids(broker, table.name) is None


@scenario("one-controller")
def nodes_that_join_during_a_partition_do_not_outvote_the_others(lab):
    cut_off = lab.brokers + lab.servers[:2]
    assert_split_stays_refused(lab, lab.table("t"), cut_off, lambda: [lab.cluster.join("server", z) for z in "abc"])


@scenario("one-controller")
def nodes_that_return_during_a_partition_do_not_outvote_the_others(lab):
    table, (stays, *stopped) = lab.table("t"), lab.servers
    for node in stopped:
        node.kill()
    soon("their leases to end", lambda: all(lab.cluster.registration(node)["state"] == "down" for node in stopped))
    time.sleep(2)

    def start_again():
        for node in stopped:
            node.start()
        return stopped

    assert_split_stays_refused(lab, table, [*lab.brokers, stays], start_again)


@scenario("one-controller")
def a_decommission_during_a_partition_outvotes_no_node(lab):
    table, leaving = lab.table("t"), [lab.cluster.join("server", zone) for zone in "bc"]
    time.sleep(2)
    ids = [lab.cluster.registration(node)["id"] for node in leaving]
    with only_each_other([*lab.brokers, lab.servers[0], *leaving]):
        # Their leases still last.
        lab.cluster.administer("decommission", *ids, "--no-wait")
        soon("the job to wait", lambda: "gamay cluster remove" in lab.cluster.administer("jobs", "list", "--json"))
        time.sleep(8)
        assert "cannot be changed" in failure(table.drop)
    soon("their removal", lambda: not any(map(lab.cluster.registration, leaving)))


@scenario("one-controller")
def a_node_that_may_run_behind_a_partition_is_not_removed(lab):
    table, leaving = lab.table("t"), [lab.cluster.join(role, "b") for role in ("broker", "server")]
    time.sleep(2)
    ids, cut_off = [lab.cluster.registration(node)["id"] for node in leaving], [*leaving, *lab.brokers, lab.servers[0]]
    with only_each_other(cut_off):
        soon("their leases to end", lambda: all(lab.cluster.registration(node)["state"] == "down" for node in cut_off))
        for node in ids:
            refusal = failure(lambda node=node: lab.cluster.administer("cluster", "remove", node))
            assert "behind a partition" in refusal, refusal
        lab.cluster.administer("decommission", *ids, "--no-wait")
        soon("the job to wait", lambda: "remove --force" in lab.cluster.administer("jobs", "list", "--json"))
        assert "cannot be changed" in failure(table.drop)
    soon("their removal", lambda: not any(map(lab.cluster.registration, leaving)))


@scenario("one-controller")
def most_witnesses_can_be_replaced_once_they_are_down(lab):
    table, lost = lab.table("t"), lab.brokers + lab.servers[:2]
    for node in lost:
        node.kill()
        lab.cluster.forget(node)
    soon("their leases to end", lambda: all(lab.cluster.registration(node)["state"] == "down" for node in lost))
    for node in lost:
        lab.cluster.join(*node.roles, node.zone)
    ids = [lab.cluster.registration(node)["id"] for node in lost]
    lab.cluster.administer("cluster", "remove", ids[0], "--force")
    lab.cluster.command(lab.controllers, "decommission", *ids[1:], timeout=90)
    table.push()
    assert lab.is_whole(table)


@scenario("one-controller")
def most_witnesses_can_be_decommissioned_at_once(lab):
    table = lab.table("t")
    leaving = [lab.cluster.join(role, "a") for role in ["broker"] + ["server"] * 4]
    time.sleep(2)
    ids = [lab.cluster.registration(node)["id"] for node in leaving]
    for node in leaving:
        lab.cluster.forget(node)
    lab.cluster.command(lab.controllers, "decommission", *ids, timeout=90)
    table.push()
    assert lab.is_whole(table)


@scenario("one-controller")
def nodes_that_fail_one_by_one_or_are_removed_stop_no_change(lab):
    first, second, third = lab.servers
    tables = [lab.table(f"t{number}") for number in range(3)]
    for node in (*lab.brokers, first, second):
        node.kill()
        soon(f"the lease of {node} to end", lambda node=node: lab.cluster.registration(node)["state"] == "down")
        time.sleep(2)
        tables.pop().drop()

    third.kill()
    lab.cluster.join("server", "a")
    time.sleep(3)
    assert "cannot be changed" in failure(lambda: lab.table("refused", replication=1))
    Faults(lab.cluster, rng=None, proxy=None).remove(third, "--force")
    lab.table("accepted", replication=1)


@scenario("one-controller")
def a_broker_that_no_change_waits_for_asks_its_peers(lab):
    (controller,), (broker,), table = lab.controllers, lab.brokers, lab.table("t")
    with isolated(broker, [controller]):
        soon("the broker's lease to end", lambda: lab.cluster.registration(broker)["state"] == "down")
        table.push()
        controller.signal(signal.SIGSTOP)
        soon("the broker to catch up", lambda: lab.is_whole(table))
        controller.signal(signal.SIGCONT)
        soon("a change", lambda: table.drop() is None)
        with contextlib.suppress(Flagged):
            assert select_ids(broker, table.name) is None


@scenario("one-controller")
def a_table_can_be_dropped_while_all_other_nodes_are_stopped_on_purpose(lab):
    table = lab.table("t")
    for node in lab.brokers + lab.servers:
        node.kill()
    time.sleep(3)
    assert "controller.tableChanges.requireMajority" in failure(table.drop)
    table.call("POST", "/cluster/configs", {"controller.tableChanges.requireMajority": "false"})
    table.drop()
    # The setting does not change who counts, even once their leases have ended.
    lab.cluster.join("server", "a")
    time.sleep(5)
    table.call("POST", "/cluster/configs", {"controller.tableChanges.requireMajority": "true"})
    assert "cannot be changed" in failure(lambda: table.create(1))


@scenario("one-controller")
def a_broker_with_a_hung_disk_flags_its_answers(lab):
    (broker,), table = lab.brokers, lab.table("t")
    broker.control.hang_syncs = 1
    table.push()
    assert "out of date" in failure(lambda: lab.is_whole(table))
    broker.control.hang_syncs = 0
    soon("the broker to catch up", lambda: lab.is_whole(table))


@scenario("one-controller")
def changes_do_not_wait_for_the_only_broker_while_its_disk_fails(lab):
    (broker,), table = lab.brokers, lab.table("t")
    for field, value in (("syncs_to_fail", 1 << 60), ("hang_syncs", 1)):
        setattr(broker.control, field, value)
        table.push()
        lab.await_cause(broker, "catalog", "disk_failed")
        started = time.monotonic()
        for _ in range(10):
            table.push()
        # Each wait would take 3 s.
        assert time.monotonic() - started < 15
        assert "out of date" in failure(lambda: lab.is_whole(table))
        setattr(broker.control, field, 0)
        lab.await_health()
        assert lab.is_whole(table)


@scenario("combined")
def an_isolated_node_flags_its_answers_and_is_not_chosen(lab):
    alone, *others = lab.controllers
    table = lab.table("t", controller=others[0])

    def is_flagged():
        with contextlib.suppress(Flagged):
            return select_ids(alone, table.name) is None
        return True

    with isolated(alone, others):
        soon("a failed health check", lambda: lab.check(alone, "controller") == 503, 10)
        lab.cluster.command(lab.controllers, "ingest", table.new_file()[0], "--table", "other", timeout=20)
        soon("flagged answers", is_flagged, 15)
        soon("failed readiness", lambda: lab.check(alone, "broker", "/health/readiness") == 503, 5)
        assert lab.check(alone, "broker", "/health/liveness") == 200
    lab.await_health()
    assert lab.is_whole(table)


@scenario("combined")
def concurrent_loads_add_each_file_once(lab):
    table = lab.table("t")
    for _ in range(5):
        table.ingest_twice()
    assert lab.is_whole(table)


@scenario("one-controller")
def loads_go_on_without_a_server_whose_disk_fails(lab):
    server, table = lab.servers[0], lab.table("t")
    for field, value in (("syncs_to_fail", 1 << 60), ("hang_syncs", 1)):
        setattr(server.control, field, value)
        started = time.monotonic()
        table.push()
        print(f"     with {field}, a load took {time.monotonic() - started:.1f} s", flush=True)
        assert lab.is_whole(table)
        lab.await_cause(server, "catalog", "disk_failed", "behind")
        assert lab.check(server, "server") == 503
        setattr(server.control, field, 0)
        lab.await_health()


@scenario("combined")
def a_controller_with_a_failed_log_is_no_vote_and_resumes(lab):
    leader, follower, third = lab.leader_first()
    table = lab.table("t", controller=leader)
    follower.control.syncs_to_fail = 1 << 60
    table.call("POST", "/cluster/configs", {"key": "value"})
    lab.await_cause(follower, "catalog")
    soon("the risk to show", lambda: not lab.cluster.status(leader)["zones"][third.zone]["keepsQuorum"], 5)
    assert "QUORUM" in json.dumps(table.call("POST", "/maintenance/claims", claim_of(lab, third))["denied"])

    follower.control.syncs_to_fail = 0
    lab.await_health()
    third.kill()
    table.push()


def claim_of(lab, node):
    return {"instances": [lab.cluster.registration(node)["instance"]], "reason": "test", "dryRun": True}


@scenario("one-controller")
def a_full_server_gets_no_segments(lab):
    full, table = lab.servers[0], lab.table("t", replication=1)
    filler = fill_disk(full)
    for _ in range(6):
        table.push()
    assert lab.is_whole(table)
    lab.await_cause(full, "disk_full")
    filler.unlink()
    lab.await_health()


@scenario("one-controller")
def a_segment_that_does_not_fit_goes_to_another_server(lab):
    full, rows = lab.servers[0], lab.cluster.folder / "large.csv"
    filler = fill_disk(full)
    # Above the reserve, and below the size of a segment.
    os.truncate(filler, filler.stat().st_size - (9 << 20))
    rows.write_text("word\n" + "".join(f"w{os.urandom(1000).hex()}\n" for _ in range(30_000)))
    lab.await_health()
    lab.cluster.command(lab.controllers, "ingest", rows, "--table=t", "--rows-per-segment=10000", timeout=90)
    lab.await_cause(full, "disk_full")
    assert "30000" in lab.cluster.administer("sql", "--csv", "SELECT count(*) FROM t")


@scenario("one-controller")
def queries_avoid_a_blocked_port(lab):
    server, table = lab.servers[0], lab.table("t")
    time.sleep(2)
    with dropped(lab.brokers, [server], PLANES["query"]):
        blocked, last_slow = time.monotonic(), 0.0
        while (started := time.monotonic()) < blocked + 8:
            assert lab.is_whole(table)
            if time.monotonic() - started > 1:
                last_slow = time.monotonic() - blocked
        print(f"     the last slow query ended {last_slow:.1f} s after the block", flush=True)
        assert last_slow < 5
        soon("the link to show", lambda: "query port" in json.dumps(lab.cluster.registration(lab.brokers[0])))
        assert not lab.cluster.status(lab.controllers[0])["healthy"]
    lab.await_health()


@scenario("combined")
def queries_prefer_a_sick_server_to_unreachable_ones(lab):
    """A node that reaches no other one counts as sick itself."""
    node, *others = lab.servers
    stream = {"tableIndexConfig": {"streamConfigs": {"streamType": "http"}}, "segmentsConfig": {"replication": 3}}
    schema = {"schemaName": "s", "dimensionFieldSpecs": [{"name": "id", "dataType": "LONG"}]}
    for path, body in ("/schemas", schema), ("/tables", {"tableName": "s", "tableType": "REALTIME", **stream}):
        request("POST", node.url("controller") + path, body).checked()
    soon("an append", lambda: request("POST", node.url("controller") + "/tables/s/rows", {"id": 7}).checked())
    soon("the row", lambda: all(select_ids(server, "s") == [7] for server in lab.servers))
    time.sleep(2)
    with dropped(lab.cluster.members, others, PLANES["query"]):
        lab.await_cause(node, "unreachable")
        # More than the budget for hedges.
        for _ in range(100):
            assert select_ids(node, "s", timeout=2) == [7]
    lab.await_health()


@scenario("one-controller")
def a_blocked_port_is_shown_before_any_query(lab):
    server = lab.servers[0]
    for plane in ("query", "bulk"):
        with dropped([node for node in lab.cluster.members if node is not server], [server], PLANES[plane]):
            lab.await_cause(server, "unreachable")
            assert f"its {plane} port (UDP {PLANES[plane]})" in lab.cluster.administer("cluster", "status")
        lab.await_health()


def move(lab, nodes, with_seeds=False):
    table = lab.table("t")
    for node in nodes:
        node.kill()
        node.address = lab.cluster.new_address()
    for node in nodes:
        node.start(*(lab.cluster.seeds() if with_seeds else []))
    lab.await_health()
    table.push()
    assert lab.is_whole(table)


@scenario("combined")
def most_controllers_get_new_addresses(lab):
    move(lab, lab.controllers[:2])


@scenario("separate")
def all_controllers_get_new_addresses(lab):
    move(lab, lab.controllers)


@scenario("combined")
def all_nodes_get_new_addresses_and_seeds(lab):
    move(lab, lab.cluster.members, with_seeds=True)


@scenario("combined")
def a_node_listens_on_all_addresses_and_advertises_a_name(lab):
    lab.cluster.down()
    data = lab.cluster.folder / "wildcard"
    command = [lab.cluster.binary, "start", "--data-dir", data, "--listen=0.0.0.0"]
    assert "--advertise" in subprocess.run(command, capture_output=True, text=True, timeout=30).stderr
    with Process(lab.cluster.folder / "wildcard.log").launch([*command, "--advertise=localhost"]) as node:
        node.wait_for_output(r"(?m)^ready$")
        assert "https://127.0.0.1:9000" in node.output()
        lab.cluster.command([], "health", "--data-dir", data, timeout=20)


@scenario("one-controller")
def a_copied_data_directory_displaces_no_node(lab):
    cluster, original, table = lab.cluster, lab.servers[0], lab.table("t")
    clone = cluster.create("server", original.zone)
    copy_running(original, clone.data)
    clone.start()
    soon("the copy to be refused", lambda: clone.exit_code() == 1)
    assert f"already running at {original.address}" in clone.process.output()

    # A copy cannot tell a paused node from one that has moved.
    original.signal(signal.SIGSTOP)
    clone.start()
    soon("the copy to register", lambda: clone.address in cluster.registration(original)["instance"])
    clone.kill()
    original.signal(signal.SIGCONT)
    soon("the original to register again", lambda: original.address in cluster.registration(original)["instance"])
    lab.await_health()
    assert lab.is_whole(table)


@scenario("one-controller")
def a_controller_stops_while_a_load_waits(lab):
    (controller,), table = lab.controllers, lab.table("t")
    for server in lab.servers:
        server.control.hang_syncs = 1
    table.timeout = 1
    failure(table.push)
    assert controller.process.terminate() == 0


@scenario("one-controller")
def a_slow_consumer_is_not_hedged_to_one_without_the_rows(lab):
    (broker,), table = lab.brokers, lab.table("t")
    schema = {"schemaName": "s", "dimensionFieldSpecs": [{"name": "id", "dataType": "LONG"}]}
    config = {"tableName": "s", "tableType": "REALTIME", "tableIndexConfig": {"streamConfigs": {"streamType": "http"}}}
    table.call("POST", "/schemas", schema)
    table.call("POST", "/tables", config | {"segmentsConfig": {"replication": "1"}})
    table.call("POST", "/tables/s/rows", {"id": 7})

    def consumers():
        (segment,) = table.call("GET", "/tables/s/idealstate")["REALTIME"].values()
        return [node for node in lab.servers if f"Server_{node.address}_{PLANES['query']}" in segment]

    soon("the row", lambda: select_ids(broker, "s") == [7])
    (host,) = consumers()
    with isolated(host, [node for node in lab.servers if node is not host]):
        table.call("PUT", "/tables/s", config | {"segmentsConfig": {"replication": "2"}})
        table.call("POST", "/tables/s/rebalance?type=REALTIME")
        soon("a second consumer", lambda: len(consumers()) == 2)
        # The new consumer cannot read the log. It gives up waiting for it after five seconds.
        until = time.monotonic() + 8
        while time.monotonic() < until:
            assert all(select_ids(broker, "s") == [7] for _ in range(30))
            host.signal(signal.SIGSTOP)
            threading.Timer(0.2, host.signal, [signal.SIGCONT]).start()
            assert select_ids(broker, "s") == [7]
