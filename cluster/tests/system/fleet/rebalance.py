"""Rebalances on real processes, under checked queries and ingestion, watched by a real Prometheus."""

import collections
import json
import signal
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

from harness import Playground, wait_for

from system.cluster.checked_load import CheckedLoad
from system.cluster.monitoring import Prometheus
from system.streams.kafka_fixture import shared_kafka

RATE = "gamay.server.download.bytesPerSecond"
SETTINGS = {
    "gamay.server.releaseDelay": "1s",
    "controller.segment.relocator.frequencyPeriod": "1s",
    "controller.rebalance.disk.utilization.threshold": "1",
}
PARTITIONS, KEYS = 4, 20


class Fleet(Playground):
    def call(self, path, body=None, method=None):
        return self.request("controller-1", path, body, method)

    def cli(self, *arguments):
        urls = ",".join(self.nodes[name]["url"] for name in self.named("controller"))
        return self.gamay(*arguments, "--controller", urls)

    def rebalance(self, *arguments):
        return json.loads(self.cli("rebalance", *arguments, "--json"))

    def refusal(self, *arguments):
        try:
            result = self.rebalance(*arguments)
        except ChildProcessError as error:
            return str(error)
        raise AssertionError(f"{arguments} was not refused: {result}")

    def placement(self, table, view="idealstate"):
        halves = self.call(f"/tables/{table}/{view}")
        return halves.get("OFFLINE") or halves["REALTIME"]

    def loads(self, table):
        return collections.Counter(server for servers in self.placement(table).values() for server in servers)

    def instances(self, *numbers):
        return {self.nodes[f"server-{number}"]["instance"] for number in numbers}

    def tag(self, tenant, *numbers):
        for instance in self.instances(*numbers):
            self.call(f"/instances/{instance}/updateTags?tags={tenant}_OFFLINE,{tenant}_REALTIME", method="PUT")

    def configure(self, table, **changes):
        [config] = self.call(f"/tables/{table}").values()
        unused = self.call(f"/tables/{table}", config | changes, "PUT")["unusedSettings"]
        assert not [setting for setting in unused if setting["key"].split(".")[0] in changes], unused

    def await_job(self, job, what, condition):
        return wait_for(what, lambda: condition(status := self.call(f"/rebalanceStatus/{job}")) and status)

    def create(self, table, **config):
        columns = [{"name": name, "dataType": "LONG"} for name in ("id", "v")]
        times = [{"name": "ts", "dataType": "LONG", "format": "1:MILLISECONDS:EPOCH", "granularity": "1:MILLISECONDS"}]
        schema = {"schemaName": table, "dimensionFieldSpecs": columns, "dateTimeFieldSpecs": times}
        self.call("/schemas", {**schema, "primaryKeyColumns": ["id"]})
        self.call(
            "/tables", {"tableName": table, "segmentsConfig": {"replication": 1, "timeColumnName": "ts"}, **config}
        )


class Streams:
    """Sends rounds of one row per key to tables of replication 1: appended, summed by upsert, and embedded."""

    TABLES = ("appended", "summed", "embedded")

    def __init__(self, fleet, load):
        self.fleet, self.load, self.kafka, self.rounds, self.stopped = fleet, load, shared_kafka(), 0, False
        self.topic, self.producer = self.kafka.create_topic(PARTITIONS), self.kafka.producer()
        flush = {"realtime.segment.flush.threshold.rows": "100"}
        stream = {
            "tableType": "REALTIME",
            "tableIndexConfig": {"streamConfigs": self.kafka.stream_configs(self.topic, flush)},
        }
        fleet.create("appended", **stream)
        upsert = {"mode": "PARTIAL", "partialUpsertStrategies": {"v": "INCREMENT"}}
        fleet.create("summed", **stream, upsertConfig=upsert, routing={"instanceSelectorType": "strictReplicaGroup"})
        fleet.create("embedded", tableType="REALTIME", tableIndexConfig={"streamConfigs": {"streamType": "http"}})
        self.posted = 0
        self.post()
        self.send(25)
        self.await_all()

    def post(self):
        self.fleet.call("/tables/embedded/rows", {"id": 0, "v": 1, "ts": time.time_ns() // 10**6})
        self.posted += 1

    def send(self, rounds):
        self.rounds += rounds
        for partition in range(PARTITIONS):
            rows = [{"id": key, "v": 1, "ts": time.time_ns() // 10**6} for key in range(partition, KEYS, PARTITIONS)]
            self.kafka.produce(self.topic, rows * rounds, partition, self.producer)

    def totals(self, table):
        return self.load.rows("broker-1", f"SELECT count(*), count(DISTINCT id), sum(v) FROM {table}")[0]

    def await_all(self):
        rows = self.rounds * KEYS
        expected = [[rows, KEYS, rows], [KEYS, KEYS, rows], [self.posted, 1, self.posted]]
        wait_for(f"the totals {expected}", lambda: list(map(self.totals, self.TABLES)) == expected)

    def run(self):
        least = self.rounds * KEYS
        while not self.stopped:
            self.send(1)
            appended, summed, embedded = map(self.totals, self.TABLES)
            assert appended[1] == summed[0] == summed[1] == KEYS, (appended, summed)
            assert all(least <= total <= self.rounds * KEYS for total in (appended[2], summed[2])), (appended, summed)
            assert embedded[0] == self.posted
            time.sleep(0.3)


def impossible_requests_change_nothing(fleet):
    before = fleet.placement("fixed")
    assert "free space" in fleet.refusal("fixed", "-o", "diskUtilizationThreshold=0")
    assert "free space" in fleet.refusal("fixed", "-o", "diskUtilizationThreshold=0", "--dry-run")
    assert "repeat the dry run" in fleet.refusal("fixed", "--plan-id=0123")
    assert "positive or -1" in fleet.refusal("fixed", "-o", "batchSizePerServer=0")
    assert "dryrun" in fleet.refusal("fixed", "-o", "dryrun=true")
    assert "not a rebalance option" in fleet.refusal("--tenant=DefaultTenant", "-o", "dryrun=true")
    assert "not a table of tenant" in fleet.refusal("--tenant=DefaultTenant", "-o", "excludeTables=typo")
    fleet.tag("spare", 3, 6)
    assert "Too few zones" in fleet.refusal("fixed")
    fleet.tag("spare", 2, 5)
    assert "replication 3 needs as many hosts" in fleet.refusal("fixed", "--force")
    fleet.tag("DefaultTenant", 2, 3, 5, 6)
    assert fleet.placement("fixed") == before
    assert fleet.call("/table/fixed/jobs") == {}


def the_plan_shown_runs_through_throttling_and_an_election(fleet, load, prometheus):
    shown = fleet.rebalance("fixed", "--dry-run", "-o", "verboseResult=true")
    assert shown["rebalanceSummaryResult"]["segmentInfo"]["totalSegmentsToBeMoved"] == 18
    assert set(shown["rebalanceSummaryResult"]["serverInfo"]["serversAdded"]) == fleet.instances(4, 5, 6)
    size = shown["rebalanceSummaryResult"]["segmentInfo"]["estimatedAverageSegmentSizeInBytes"]
    wait_for("a scrape", lambda: prometheus.has_data("gamay_nodes"))
    fleet.call("/cluster/configs", {RATE: max(size // 3, 1024)})
    job = fleet.rebalance("fixed", "--plan-id", shown["planId"], "-o", "batchSizePerServer=1")["jobId"]
    assert f"gamay jobs cancel {job}" in fleet.refusal("fixed")
    eta = fleet.await_job(job, "an estimate", lambda status: status["progress"]["etaSeconds"])["progress"]["etaSeconds"]
    assert 0 < eta["low"] <= eta["expected"] <= eta["high"]
    wait_for("a scraped estimate", lambda: prometheus.has_data("gamay_rebalance_eta_seconds"))
    leader = wait_for("a leader", fleet.leader)
    fleet.signal([leader], signal.SIGKILL)
    wait_for("a write", lambda: load.write(next(name for name in fleet.named("controller") if name != leader)))
    fleet.start([leader])
    fleet.call(f"/cluster/configs/{RATE}", method="DELETE")
    fleet.cli("jobs", "wait", job)
    assert fleet.placement("fixed") == fleet.placement("fixed", "externalview") == shown["segmentAssignment"]
    assert fleet.rebalance("fixed")["status"] == "NO_OP"


def a_stuck_job_names_its_cause_and_continues(fleet):
    full = ["--force", "-o", "externalViewStabilizationTimeoutInMs=4000"]
    fleet.call("/cluster/configs", {"controller.rebalance.disk.utilization.threshold": "0"})
    job = fleet.rebalance("replaced", *full, "-o", "maxAttempts=1")["jobId"]
    assert fleet.call("/tables/replaced/rebalance", method="DELETE") == [job]
    fleet.await_job(job, "the cancellation", lambda status: status["jobStatus"] == "CANCELLED")
    fleet.cli("jobs", "resume", job)
    failed = fleet.await_job(job, "the failure", lambda status: status["jobStatus"] == "FAILED")
    assert "is too full" in failed["tableRebalanceProgressStats"]["completionStatusMsg"]
    assert "stuck: the disk of" in fleet.cli("jobs", "show", job)
    fleet.call("/cluster/configs", SETTINGS)
    fleet.cli("jobs", "retry", job)
    fleet.cli("jobs", "wait", job)
    assert list(fleet.loads("replaced").values()) == [6] * 6


def a_tenant_moves_to_other_servers_and_another_strategy(fleet):
    groups = {"OFFLINE": {"replicaGroupPartitionConfig": {"replicaGroupBased": True}}}
    fleet.configure("replaced", instanceAssignmentConfigMap=groups, segmentsConfig={"replication": 2})
    fleet.tag("cold", 1, 2, 3)
    fleet.cli("simulate", "export", "export.json")
    simulated = json.loads(fleet.gamay("simulate", "rebalance", "--from=export.json", "--json"))
    assert simulated["copies"] == simulated["plannedCopies"] > 18
    result = fleet.rebalance(
        "--tenant=DefaultTenant", "--wait", "-o", "degreeOfParallelism=8", "-o", "forceCommit=true"
    )
    summed = result["rebalanceTableResults"]["summed_REALTIME"]
    assert summed["preChecksResult"]["upsertSnapshots"]["preCheckStatus"] == "WARN"
    consuming = summed["rebalanceSummaryResult"]["segmentInfo"]["consumingSegmentToBeMovedSummary"]
    assert len(consuming["consumingSegmentsToBeMovedWithMostOffsetsToCatchUp"]) == PARTITIONS
    stats = fleet.call(f"/tenants/rebalanceStatus/{result['jobId']}")["tenantRebalanceProgressStats"]
    assert list(stats["tableStatusMap"].values()) == ["DONE"] * 6
    assert list(fleet.call("/tenants/DefaultTenant/rebalanceJobs")) == [result["jobId"]]
    for table in ("fixed", "replaced", *Streams.TABLES):
        assert set(fleet.loads(table)) <= fleet.instances(4, 5, 6), table
    assert list(fleet.loads("replaced").values()) == [12, 12]


def old_and_completed_segments_move_by_themselves(fleet):
    cold = fleet.instances(1, 2, 3)
    tier = {"name": "cold", "segmentSelectorType": "time", "segmentAge": "7d", "storageType": "pinot_server"}
    fleet.create("aged", tierConfigs=[{**tier, "serverTag": "cold_OFFLINE"}])
    rows = "".join(f"{days},1,{int(time.time() - days * 86400) * 1000}\n" for days in (9, 8, 6))
    (fleet.folder / "aged.csv").write_text("id,v,ts\n" + rows)
    fleet.cli("ingest", "aged.csv", "--table=aged", "--rows-per-segment=1")
    fleet.configure("appended", tenants={"tagOverrideConfig": {"realtimeCompleted": "cold_OFFLINE"}})

    def is_cold(table):
        return [(set(servers) <= cold, *set(servers.values())) for servers in fleet.placement(table).values()]

    wait_for("two cold segments", lambda: sorted(is_cold("aged")) == [(False, "ONLINE"), *[(True, "ONLINE")] * 2])
    wait_for("cold completed segments", lambda: set(is_cold("appended")) == {(True, "ONLINE"), (False, "CONSUMING")})


def test_tables_and_tenants_under_load(args):
    with Fleet(args.gamay, shape={"controller": 3, "broker": 1, "server": 6}) as fleet, Prometheus(fleet) as prometheus:
        fleet.call("/cluster/configs", SETTINGS)
        fleet.tag("spare", 4, 5, 6)
        with CheckedLoad(fleet) as load, ThreadPoolExecutor() as threads:
            streams = Streams(fleet, load)
            streaming = threads.submit(streams.run)
            try:
                with load.fault("rebalances"):
                    fleet.tag("DefaultTenant", 4, 5, 6)
                    impossible_requests_change_nothing(fleet)
                    the_plan_shown_runs_through_throttling_and_an_election(fleet, load, prometheus)
                    a_stuck_job_names_its_cause_and_continues(fleet)
                    a_tenant_moves_to_other_servers_and_another_strategy(fleet)
                    old_and_completed_segments_move_by_themselves(fleet)
            finally:
                streams.stopped = True
            streaming.result()
            streams.post()
            streams.await_all()
        prometheus.check_dashboards()


def test_simulations(args):
    def simulate(*arguments):
        return json.loads(subprocess.check_output([args.gamay, "simulate", "--json", *arguments, "--segments=6000"]))

    for change in (["--add-servers=15"], ["--remove-servers=6"], ["--add-servers=6", "--replica-groups"]):
        report = simulate("rebalance", *change)
        assert 0 < report["copies"] == report["plannedCopies"] <= 1.1 * report["lowerBound"], report
        assert report["earlyReleases"] == 0
    assert simulate("catalog", "--tables=7")["segments"] == 6000
