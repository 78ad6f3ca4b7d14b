"""Fixed scenarios in which a replica of an embedded stream is sick, suspended, or has lost acknowledged rows."""

import contextlib
import itertools
import shutil
import signal
import time
from concurrent.futures import ThreadPoolExecutor

from harness import request

from soak.faults import copy_running, dropped, fill_disk
from soak.nodes import PLANES, run
from soak.scenarios import scenario, soon
from soak.tables import Flagged, select_ids


class Stream:
    """A table in which the row at each offset has that offset as its id."""

    def __init__(self, lab, replication=2):
        self.lab, self.ids, self.url = lab, itertools.count(), lab.controllers[0].url("controller")
        schema = {"schemaName": "s", "dimensionFieldSpecs": [{"name": "id", "dataType": "LONG"}]}
        config = {
            "tableName": "s",
            "tableType": "REALTIME",
            "segmentsConfig": {"replication": replication},
            "tableIndexConfig": {"streamConfigs": {"streamType": "http"}},
        }
        for path, body in ("/schemas", schema), ("/tables", config):
            request("POST", self.url + path, body).checked()
        self.append()

    def log(self):
        return request("GET", self.url + "/cluster/catalog").checked().ok()["tables"][0]["streamLog"]

    def host(self):
        """Waits for an in-sync follower."""
        soon("two copies of the log", lambda: self.log()["inSyncFollowers"])
        (host,) = (node for node in self.lab.servers if list(node.data.glob(f"streams/*/*/{self.log()['epoch']}")))
        return host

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
        # Otherwise the follower usually wins the race.
        for step, seconds in (signal.SIGSTOP, 4), (signal.SIGCONT, 0):
            for node in others:
                node.signal(step)
            time.sleep(seconds)
        stream.append_and_check()


@scenario("one-controller")
def a_restored_host_takes_back_no_acknowledged_row(lab):
    stream, copy = Stream(lab), lab.cluster.folder / "old-data"
    host = stream.host()
    copy_running(host, copy)
    for _ in range(5):
        stream.append()
    host.kill()
    shutil.rmtree(host.data)
    run("mv", copy, host.data)
    host.start()
    host.await_ready()
    stream.append_and_check()
    stream.host()
    stream.append_and_check()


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


@scenario("one-controller")
def requests_for_retention_share_a_run_when_one_is_slow(lab):
    table = lab.table("t")
    time_column = {"name": "ts", "dataType": "LONG", "format": "EPOCH", "granularity": "1:SECONDS"}
    schema = {"schemaName": "s", "primaryKeyColumns": ["ts"], "dateTimeFieldSpecs": [time_column]}
    segments = {"timeColumnName": "ts", "replication": 3, "retentionTimeUnit": "DAYS", "retentionTimeValue": "7"}
    config = {"tableName": "s", "tableType": "REALTIME", "segmentsConfig": segments, "upsertConfig": {"mode": "FULL"}}
    table.call("POST", "/schemas", schema)
    table.call("POST", "/tables", config | {"tableIndexConfig": {"streamConfigs": {"streamType": "http"}}})
    soon("an append", lambda: table.call("POST", "/tables/s/rows", {"ts": 1_700_000_000_000}))
    soon("the row", lambda: "1700000000000" in table.command("sql", "--csv", "SELECT ts FROM s"))
    table.command("stream", "commit", "s")

    def run_time(_):
        (found,) = table.call("POST", "/periodictask/run?taskname=RetentionManager&tableName=s")["runs"]
        return found["timeMs"]

    # The first run waits for this consumer.
    lab.servers[0].signal(signal.SIGSTOP)
    with ThreadPoolExecutor(8) as pool:
        assert len(set(pool.map(run_time, range(8)))) <= 2
