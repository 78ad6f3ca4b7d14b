"""Fixed scenarios in which a replica of a stream is sick, cut off, suspended, or has lost acknowledged rows."""

import contextlib
import itertools
import shutil
import signal
import time
from concurrent.futures import ThreadPoolExecutor

from harness import request
from system.streams.kafka_fixture import Kafka

from soak.faults import DAY, Faults, copy_running, dropped, fill_disk, isolated
from soak.nodes import PLANES, run
from soak.scenarios import failure, scenario, soon
from soak.tables import Flagged, select_ids

COMPACTION = {"taskType": "UpsertCompactionTask", "tableName": "s_REALTIME", "taskConfigs": {"bufferTimePeriod": "0s"}}


class Stream:
    """A table in which the row at each offset has that offset as its id."""

    def __init__(self, lab, replication=2, source=None):
        self.lab, self.ids, self.url = lab, itertools.count(), lab.controllers[0].url("controller")
        schema = {"schemaName": "s", "dimensionFieldSpecs": [{"name": "id", "dataType": "LONG"}]}
        config = {
            "tableName": "s",
            "tableType": "REALTIME",
            "segmentsConfig": {"replication": replication},
            "tableIndexConfig": {"streamConfigs": source or {"streamType": "http"}},
        }
        for path, body in ("/schemas", schema), ("/tables", config):
            request("POST", self.url + path, body).checked()
        if not source:
            self.append()

    def log(self):
        return request("GET", self.url + "/cluster/catalog").checked().ok()["tables"][0]["streamLog"]

    def host(self):
        """Waits for an in-sync follower."""
        soon("two copies of the log", lambda: self.log()["inSyncFollowers"])
        (host,) = (node for node in self.lab.servers if list(node.data.glob(f"streams/*/*/{self.log()['epoch']}")))
        return host

    def follower(self):
        (follower,) = (node for node in self.lab.servers if list(node.data.glob("streams/*/*/*.replica")))
        return follower

    def append(self):
        row = next(self.ids)
        headers = {"Idempotency-Key": str(row)}
        url = self.url + "/tables/s/rows"
        appended = soon("an append", lambda: request("POST", url, {"id": row}, headers, 6).checked().ok())
        assert appended["firstOffset"] == row, appended
        return row

    def append_and_check(self):
        expected = list(range(self.append() + 1))
        soon("every row", lambda: sorted(select_ids(self.lab.brokers[0], "s")) == expected)


@contextlib.contextmanager
def suspended(nodes):
    for node in nodes:
        node.signal(signal.SIGSTOP)
    yield
    for node in nodes:
        node.signal(signal.SIGCONT)


@scenario("combined")
def a_pause_keeps_the_rows_that_a_cut_off_node_has_shown(lab):
    leader, other, cut_off = lab.leader_first()
    with Kafka() as kafka, ThreadPoolExecutor() as pool:
        topic, shown = kafka.create_topic(1), set()
        kafka.produce(topic, [{"id": 0}])
        Stream(lab, 3, kafka.stream_configs(topic))
        soon("the first row", lambda: all(select_ids(broker, "s") for broker in lab.brokers))
        lab.await_health()
        with isolated(cut_off, [leader, other]):
            pause = pool.submit(request, "POST", leader.url("controller") + "/tables/s/pauseConsumption", timeout=30)
            rows, deadline = itertools.count(1), time.monotonic() + 18
            while time.monotonic() < deadline:
                kafka.produce(topic, [{"id": next(rows)}])
                with contextlib.suppress(Flagged):
                    shown.update(select_ids(cut_off, "s"))
                time.sleep(0.2)
            pause.result().checked()
            assert len(shown) > 1
            soon("every row that was shown", lambda: shown <= set(select_ids(other, "s")), 5)


@scenario("one-controller")
def a_replica_that_missed_a_seal_hides_no_late_rows_of_a_hybrid_table(lab):
    (broker,), call = lab.brokers, lab.table("t").call
    moved_ms, newer_ms = (int(time.time() - days * DAY) * 1000 for days in (6, 1))
    with Kafka() as kafka:
        topic = kafka.create_topic(1)
        half = {"tableName": "s", "segmentsConfig": {"timeColumnName": "ts", "replication": "2"}}
        realtime = half | {"tableType": "REALTIME", "tableIndexConfig": {"streamConfigs": kafka.stream_configs(topic)}}
        schema, offline = call("GET", "/schemas/t") | {"schemaName": "s"}, half | {"tableType": "OFFLINE"}
        call("POST", "/tableConfigs", {"tableName": "s", "schema": schema, "realtime": realtime, "offline": offline})
        kafka.produce(topic, [{"id": 0, "ts": moved_ms}, {"id": 1, "ts": newer_ms}])
        soon("the first rows", lambda: sorted(select_ids(broker, "s")) == [0, 1])
        lab.await_health()
        (segment,) = call("GET", "/tables/s/idealstate")["REALTIME"].values()
        stale, other = (node for node in lab.servers if f"Server_{node.address}_{PLANES['query']}" in segment)
        with isolated(stale, lab.controllers):
            soon("the server to be down", lambda: lab.cluster.registration(stale)["state"] in ("sick", "down"))
            call("POST", "/tables/s/forceCommit")
            task = {"taskType": "RealtimeToOfflineSegmentsTask", "tableName": "s_REALTIME", "taskConfigs": {}}
            soon("a move to start", lambda: call("POST", "/tasks/execute", task))
            soon("the move", lambda: call("GET", "/tables/s/idealstate")["OFFLINE"], 60)
            # The stale replica adds both to the segment whose old rows were moved.
            kafka.produce(topic, [{"id": 2, "ts": moved_ms}, {"id": 3, "ts": newer_ms}])
            time.sleep(2)
            # No answer has shown the broker the next segment yet.
            with dropped([broker], [other], PLANES["query"]):
                for _ in range(3):
                    with contextlib.suppress(Flagged):
                        assert sorted(ids := select_ids(broker, "s")) == [0, 1, 2, 3], ids
        soon("every row", lambda: sorted(select_ids(broker, "s")) == [0, 1, 2, 3])


@scenario("one-controller")
def appends_leave_a_host_whose_disk_is_full(lab):
    stream = Stream(lab)
    full = stream.host()
    filler = fill_disk(full)
    stream.append_and_check()
    filler.unlink()
    assert stream.host() is not full
    stream.append_and_check()


@scenario("one-controller")
def a_healthy_server_with_little_space_takes_appends(lab):
    stream = Stream(lab)
    for server in lab.servers:
        # Between the nodes' --disk-reserve-mib and its default.
        run("mount", "-o", "remount,size=64m", server.disk)
    lab.await_health()
    stream.append_and_check()
    assert stream.log()["inSyncFollowers"]


@scenario("one-controller")
def appends_leave_a_host_whose_fsync_hangs(lab):
    stream = Stream(lab)
    hung = stream.host()
    hung.control.hang_syncs = 1
    stream.append_and_check()
    hung.control.hang_syncs = 0
    lab.await_health()
    assert stream.host() is not hung
    stream.append_and_check()


@scenario("one-controller")
def an_unreachable_host_does_not_drop_the_follower_that_must_replace_it(lab):
    stream = Stream(lab)
    host = stream.host()
    others = [node for node in lab.servers if node is not host]
    with dropped(lab.cluster.members, [host], PLANES["bulk"]):
        # A follower is as silent while it waits for a large response.
        with suspended(others):
            time.sleep(9)
        stream.append_and_check()


@scenario("combined")
def appends_from_its_own_process_do_not_make_a_host_reachable(lab):
    stream = Stream(lab)
    host, follower = stream.host(), stream.follower()
    stream.url = follower.url("controller")
    with dropped(lab.cluster.members, [host], PLANES["bulk"]):
        with suspended([follower]), contextlib.suppress(TimeoutError):
            # Long enough for the follower to be recorded as down, which leaves the host one other controller.
            time.sleep(3.5)
            request("POST", host.url("controller") + "/tables/s/rows", {"id": 1}, {"Idempotency-Key": "1"}, 6)
        stream.append_and_check()


@scenario("one-controller")
def an_unreachable_follower_does_not_replace_a_healthy_host(lab):
    stream = Stream(lab)
    host, follower = stream.host(), stream.follower()
    with dropped(lab.cluster.members, [follower], PLANES["bulk"]):
        time.sleep(7)
        stream.append_and_check()
    assert stream.host() is host


@scenario("one-controller")
def a_host_that_was_replaced_while_suspended_does_not_trust_its_old_log(lab):
    stream, broker = Stream(lab), lab.brokers[0]
    old, new = stream.host(), stream.follower()
    with dropped(lab.cluster.members, [old], PLANES["control"]):
        with suspended([old]):
            stream.append_and_check()
            time.sleep(3)
            for node in new, broker:
                node.kill()
            broker.start()
            broker.await_ready()
        time.sleep(5)
    deadline = time.monotonic() + 15
    while time.monotonic() < deadline:
        with contextlib.suppress(Flagged):
            assert sorted(select_ids(broker, "s")) == [0, 1]
        time.sleep(0.25)
    new.start()
    stream.append_and_check()


def restore(stream, node, while_down=lambda: None):
    """Restarts a server from a copy of its directory that lacks five acknowledged rows."""
    copy = stream.lab.cluster.folder / "old-data"
    copy_running(node, copy)
    for _ in range(5):
        stream.append()
    node.kill()
    while_down()
    shutil.rmtree(node.data)
    run("mv", copy, node.data)
    node.start()
    node.await_ready()


@scenario("one-controller")
def a_restored_host_takes_back_no_acknowledged_row(lab):
    stream = Stream(lab)
    restore(stream, stream.host())
    stream.append_and_check()
    stream.host()
    stream.append_and_check()


@scenario("one-controller")
def a_follower_whose_fsync_fails_keeps_its_copy(lab):
    stream = Stream(lab)
    host, follower = stream.host(), stream.follower()
    restore(stream, host, lambda: setattr(follower.control, "syncs_to_fail", 1 << 60))
    time.sleep(6)
    follower.control.syncs_to_fail = 0
    stream.append_and_check()


def outlast_failover(stream, other):
    """While the only whole copy is down, no query lacks its rows without a flag."""
    deadline = time.monotonic() + 25
    while time.monotonic() < deadline:
        with contextlib.suppress(Flagged):
            assert len(select_ids(stream.lab.brokers[0], "s")) == 6
        time.sleep(0.5)
    other.start()
    stream.append_and_check()


@scenario("one-controller")
def a_restored_host_waits_for_a_follower_that_is_down(lab):
    stream = Stream(lab)
    host, follower = stream.host(), stream.follower()
    restore(stream, host, follower.kill)
    outlast_failover(stream, follower)


@scenario("one-controller")
def a_restored_follower_does_not_replace_a_host_that_is_down(lab):
    stream = Stream(lab)
    host, follower = stream.host(), stream.follower()
    restore(stream, follower, host.kill)
    outlast_failover(stream, host)


@scenario("one-controller")
def the_last_copy_of_a_log_is_removed_only_by_force(lab):
    stream = Stream(lab)
    host, follower = stream.host(), stream.follower()
    with suspended([follower]):
        stream.append()
        host.kill()
    remove = ["cluster", "remove", lab.cluster.registration(host)["id"], "--dry-run"]
    for _ in range(10):
        refusal = failure(lambda: lab.cluster.administer(*remove))
        assert "uncommitted rows of s_REALTIME" in refusal, refusal
        time.sleep(0.5)
    host.start()
    stream.append_and_check()


@scenario("combined")
def a_recovery_names_the_logs_that_it_loses(lab):
    stream = Stream(lab)
    copies = [stream.host(), stream.follower()]
    for node in lab.servers:
        node.kill()
    for node in lab.servers:
        recover = ["catalog", "recover", "--data-dir", node.data, "--dry-run", "--json"]
        report = lab.cluster.command([node], *recover, timeout=60)
        assert ("uncommitted rows of s_REALTIME" in report) == (node not in copies), report
    for node in lab.servers:
        node.start()
    stream.append_and_check()


def restart_both_after(stream, harm):
    host, follower = stream.host(), stream.follower()
    stream.append()
    for node in host, follower:
        node.kill()
    harm(next(host.data.glob(f"streams/*/*/{stream.log()['epoch']}")))
    for node in host, follower:
        node.start()
    stream.append_and_check()


@scenario("one-controller")
def a_restarted_follower_replaces_a_host_whose_log_is_missing(lab):
    restart_both_after(Stream(lab), shutil.rmtree)


@scenario("one-controller")
def a_restarted_follower_replaces_a_host_whose_log_is_damaged(lab):
    restart_both_after(Stream(lab), lambda log: (log / "keys").write_text("damaged"))


def lose_one_of_two(stream, lost, restarted):
    for node in lost, restarted:
        node.kill()
    restarted.start()
    restarted.await_ready()
    stream.lab.cluster.forget(lost)
    Faults(stream.lab.cluster, rng=None, proxy=None).remove(lost, "--force")
    stream.append_and_check()


@scenario("one-controller")
def a_restarted_host_goes_on_once_its_lost_follower_is_removed(lab):
    stream = Stream(lab)
    host = stream.host()
    lose_one_of_two(stream, stream.follower(), host)


@scenario("one-controller")
def a_restarted_follower_takes_over_once_its_lost_host_is_removed(lab):
    stream = Stream(lab)
    lose_one_of_two(stream, stream.host(), stream.follower())


@scenario("combined")
def a_replica_that_was_suspended_does_not_answer_with_its_old_rows(lab):
    stream = Stream(lab, replication=3)
    soon("three copies of the log", lambda: len(stream.log()["inSyncFollowers"]) == 2)
    host = stream.host()
    node = next(node for node in lab.servers[1:] if node is not host)
    soon("the first row", lambda: select_ids(node, "s") == [0])
    node.signal(signal.SIGSTOP)
    stream.append_and_check()
    time.sleep(5)
    with ThreadPoolExecutor() as pool:
        answers = [pool.submit(select_ids, node, "s") for _ in range(4)]
        time.sleep(0.2)
        node.signal(signal.SIGCONT)
    for answer in answers:
        with contextlib.suppress(Flagged):
            assert sorted(answer.result()) == [0, 1]
    soon("both rows", lambda: sorted(select_ids(node, "s")) == [0, 1])


def upsert_table(lab, segments_wanted, replication=3):
    """Creates `s` with one old row in each segment. Returns another table, through which to send requests."""
    table = lab.table("t")
    time_column = {"name": "ts", "dataType": "LONG", "format": "EPOCH", "granularity": "1:SECONDS"}
    schema = {"schemaName": "s", "primaryKeyColumns": ["ts"], "dateTimeFieldSpecs": [time_column]}
    retention = {"retentionTimeUnit": "DAYS", "retentionTimeValue": "7"}
    segments = {"timeColumnName": "ts", "replication": replication, **retention}
    config = {"tableName": "s", "tableType": "REALTIME", "segmentsConfig": segments, "upsertConfig": {"mode": "FULL"}}
    table.call("POST", "/schemas", schema)
    table.call("POST", "/tables", config | {"tableIndexConfig": {"streamConfigs": {"streamType": "http"}}})
    for ts in range(1_700_000_000_000, 1_700_000_000_000 + segments_wanted):
        soon("an append", lambda ts=ts: table.call("POST", "/tables/s/rows", {"ts": ts}))
        soon("the row", lambda ts=ts: str(ts) in table.command("sql", "--csv", "SELECT ts FROM s"))
        table.command("stream", "commit", "s")
    return table


@scenario("one-controller")
def a_task_is_planned_without_a_server_whose_fsync_hangs(lab):
    table = upsert_table(lab, 3)
    lab.await_health()
    lab.servers[0].control.hang_syncs = 1
    table.call("POST", "/cluster/configs", {"key": "value"})
    # The first request comes before the server is recorded as down, and the second after.
    for seconds in 20, 4:
        table.timeout = seconds
        table.call("POST", "/tasks/execute", COMPACTION)
    lab.servers[0].control.hang_syncs = 0


@scenario("one-controller")
def a_task_waits_for_a_sick_server_that_has_the_only_copy(lab):
    table = upsert_table(lab, 1, replication=1)
    (server,) = (node for node in lab.servers if list(node.data.glob("streams/*/*/*")))
    server.control.hang_syncs = 1
    table.call("POST", "/cluster/configs", {"key": "value"})
    lab.await_cause(server, "catalog", "disk_failed")
    with ThreadPoolExecutor() as pool:
        planned = pool.submit(table.call, "POST", "/tasks/execute", COMPACTION)
        # After 5 s the controller would try another replica. After 10 s the server itself gives up.
        time.sleep(6.5)
        assert not planned.done(), planned.result()
        server.control.hang_syncs = 0
    planned.result()


@scenario("one-controller")
def requests_for_retention_share_a_run_when_one_is_slow(lab):
    table = upsert_table(lab, 1)

    def run_time(number):
        # Each request passes the other table first, and at another time.
        time.sleep(0.1 * number)
        runs = table.call("POST", "/periodictask/run?taskname=RetentionManager")["runs"]
        assert [run["table"] for run in runs] == ["t_OFFLINE", "s_REALTIME"], runs
        return runs[1]["timeMs"]

    # The first run waits for this consumer.
    lab.servers[0].signal(signal.SIGSTOP)
    with ThreadPoolExecutor(8) as pool:
        assert len(set(pool.map(run_time, range(8)))) <= 2
