"""The operations on one table, each with its effect on the model. No request is ever repeated."""

import contextlib
import json
import time
from concurrent.futures import ThreadPoolExecutor

from harness import HttpError, request

from soak.model import TableModel, add, become, remove
from soak.nodes import REQUEST_ERRORS, TIER_TAG

DAY_MS = 86_400_000
ROWS_PER_FILE = 10
RETENTION_DAYS = 30
# Old enough for a merge, and far from expiring.
ROW_AGE_DAYS = 3
WRITE_TIMEOUT = 6
# Each change with an unknown outcome multiplies the possible states, so the table then gets no more.
UNKNOWN_OUTCOMES_MAX = 3
TABLE_NOT_FOUND = 190
PUSH = "/ingestFromFile?batchConfigMapStr=%7B%22inputFormat%22:%22csv%22%7D&tableNameWithType="
MERGE = {"1d.bucketTimePeriod": "1d", "1d.bufferTimePeriod": "1d"}
TIER = {
    "name": "cold",
    "segmentSelectorType": "time",
    "segmentAge": "1d",
    "storageType": "pinot_server",
    "serverTag": TIER_TAG,
}
# A tier has at least this many servers.
TIER_SERVERS = 2
GROUPS = {"replicaGroupPartitionConfig": {"replicaGroupBased": True}}
STRATEGIES = [
    {},
    {"OFFLINE": GROUPS},
    {"OFFLINE": GROUPS | {"partitionSelector": "MIRROR_SERVER_SET_PARTITION_SELECTOR"}},
]
# A rebalance takes each with some chance. The others only shape its response.
REBALANCE_OPTIONS = {
    "bootstrap=true": 0.7,
    "reassignInstances=false": 0.2,
    "includeConsuming=false": 0.2,
    "minimizeDataMovement=DISABLE": 0.2,
    "downtime=true": 0.1,
    "allowPeerDownloadDataLoss=true": 0.1,
    "minAvailableReplicas=1": 0.2,
    "lowDiskMode=true": 0.3,
    "bestEfforts=true": 0.2,
    "batchSizePerServer=1": 0.3,
    "externalViewStabilizationTimeoutInMs=5000": 0.2,
    "maxAttempts=1": 0.2,
    "retryInitialDelayInMs=1000": 0.5,
    "diskUtilizationThreshold=1": 0.2,
    "forceCommit=true": 0.1,
    "force=true": 0.1,
    "dryRun=true": 0.1,
}


class Flagged(OSError):
    """The response says that it is not complete."""


def select_ids(broker, table, timeout=12, expired=False):
    """Returns None if the table does not exist.

    Retention may delete an expired row at any time, so these have negative ids and are not in the model.
    """
    query = {"sql": f"SELECT id FROM {table} WHERE id {'<' if expired else '>='} 0 LIMIT 1000000"}
    response = request("POST", broker.url("broker") + "/query/sql", query, timeout=timeout).checked().ok()
    if [error["errorCode"] for error in response["exceptions"]] == [TABLE_NOT_FOUND]:
        return None
    if response["exceptions"] or response["partialResult"]:
        raise Flagged(json.dumps(response["exceptions"]))
    return [row[0] for row in response["resultTable"]["rows"]]


def changed_nothing(error):
    refused = isinstance(error, HttpError) and error.reply.status < 500
    return refused or isinstance(error, ConnectionRefusedError) or "nothing was changed" in str(error)


class Table:
    """An operation raises OSError unless it is acknowledged."""

    def __init__(self, name, cluster, timeline, rng):
        self.name, self.cluster, self.timeline, self.rng = name, cluster, timeline, rng
        self.model = TableModel()
        # Set when an operation of several steps has stopped halfway.
        self.interrupted = False
        # What the table's backup folder may hold.
        self.backed_up = set()
        self.expired_files = 0
        # The job that erases the rows of the last DELETE.
        self.erasing = None
        # Whether it may have a tier, and whether a rebalance has been allowed to take segments offline.
        self.may_have_tier = self.may_be_down = False
        # The rebalance jobs that give a server one segment at a time.
        self.throttled_jobs = set()
        self.controller, self.timeout = None, WRITE_TIMEOUT

    def writable(self):
        return not self.interrupted and len(self.model.pending) < UNKNOWN_OUTCOMES_MAX

    def has_known_state(self):
        return not self.model.pending and len(self.model.states()) == 1

    def call(self, method, path, body=None):
        headers = {"Content-Type": "text/csv"} if isinstance(body, bytes) else {}
        return request(method, self.controller.url("controller") + path, body, headers, self.timeout).checked().ok()

    def command(self, *arguments):
        return self.cluster.command([self.controller], *arguments, timeout=self.timeout)

    @contextlib.contextmanager
    def change(self, effect):
        change = self.model.begin(effect)
        try:
            yield
        except REQUEST_ERRORS as error:
            if changed_nothing(error):
                change.refuse()
            raise
        change.acknowledge()

    @contextlib.contextmanager
    def steps(self):
        self.interrupted = True
        yield
        self.interrupted = False

    def new_file(self, expired=False):
        first = next(self.cluster.file_numbers) * ROWS_PER_FILE * (-1 if expired else 1)
        ids = frozenset(range(first, first + ROWS_PER_FILE))
        stamp = int(time.time() * 1000) - (2 * RETENTION_DAYS if expired else ROW_AGE_DAYS) * DAY_MS
        path = self.cluster.folder / "files" / f"{first}.csv"
        path.parent.mkdir(exist_ok=True)
        path.write_text("id,ts\n" + "".join(f"{n},{stamp}\n" for n in sorted(ids)))
        return path, ids

    def create(self, replication):
        time_column = {"name": "ts", "dataType": "LONG", "format": "EPOCH|MILLISECONDS", "granularity": "1:DAYS"}
        schema = {
            "schemaName": self.name,
            "dimensionFieldSpecs": [{"name": "id", "dataType": "LONG"}],
            "dateTimeFieldSpecs": [time_column],
        }
        segments = {
            "timeColumnName": "ts",
            "replication": str(replication),
            "retentionTimeUnit": "DAYS",
            "retentionTimeValue": str(RETENTION_DAYS),
        }
        config = {"tableName": self.name, "tableType": "OFFLINE", "segmentsConfig": segments}
        with self.steps(), self.change(become(frozenset())):
            self.call("POST", "/tableConfigs", {"tableName": self.name, "schema": schema, "offline": config})

    def draw_replication(self):
        # A node in all roles could hold both the only replica and the default deep store's copy.
        least = 2 if self.cluster.shape == "combined" and not self.cluster.deep_store else 1
        return self.rng.randint(least, TIER_SERVERS if self.may_have_tier else 3)

    def push(self):
        path, ids = self.new_file()
        with self.change(add(ids)):
            self.call("POST", f"{PUSH}{self.name}_OFFLINE", path.read_bytes())
        return ids

    def ingest(self):
        path, ids = self.new_file()
        with self.change(add(ids)):
            self.command("ingest", path, "--table", self.name, "--rows-per-segment=4")
        return ids

    def ingest_twice(self):
        """Two loads at once, which share files."""
        files = [self.new_file() for _ in range(3)]

        def load(some):
            with self.change(add(frozenset().union(*(ids for _, ids in some)))):
                self.command("ingest", *(path for path, _ in some), "--table", self.name, "--skip-loaded")

        with self.steps(), ThreadPoolExecutor() as pool:
            list(pool.map(load, [files[:2], files]))
        return frozenset().union(*(ids for _, ids in files))

    def replace(self):
        path, ids = self.new_file()
        with self.change(become(ids)):
            self.command("ingest", path, "--table", self.name, "--replace", "--rows-per-segment=4")
        return ids

    def delete_rows(self):
        ids = sorted(frozenset().union(*self.model.states()))
        ids = frozenset(self.rng.sample(ids, min(len(ids), 3))) or frozenset([0])
        with self.change(remove(ids)):
            sql = f"DELETE FROM {self.name} WHERE id IN ({', '.join(map(str, ids))})"
            response = self.call("POST", "/sql", {"sql": sql})
            if response["exceptions"]:
                raise Flagged(json.dumps(response["exceptions"]))
        self.erasing = response["resultTable"]["rows"][0][3] or self.erasing
        return ids

    def undelete(self, kind, rows, parameters=""):
        try:
            with self.change(become(rows)):
                self.call("POST", f"/deleted/{kind}/{self.name}/undelete{parameters}")
        except HttpError as error:
            if error.reply.status == 404:
                self.timeline.violate("recovery window", f"{self.controller} answers {error}", self.name)
            raise

    def delete_and_undelete(self):
        if self.erasing:
            # A segment that still holds hidden rows gets no recovery window.
            self.command("jobs", "wait", self.erasing)
            self.erasing = None
        (rows,) = self.model.states()
        with self.steps():
            with self.change(become(frozenset())):
                self.call("DELETE", f"/segments/{self.name}")
            time.sleep(self.rng.uniform(0, 2))
            if rows:
                self.undelete("segments", rows, "?all=true")

    def drop(self):
        with self.change(become(None)):
            self.call("DELETE", f"/tableConfigs/{self.name}")

    def drop_and_undelete(self):
        (rows,) = self.model.states()
        with self.steps():
            self.drop()
            time.sleep(self.rng.uniform(0, 2))
            self.undelete("tables", rows)

    def drop_and_create(self):
        with self.steps():
            self.drop()
        self.create(self.draw_replication())

    def backup(self):
        started, before = time.monotonic(), self.backed_up
        try:
            report = json.loads(self.command("backup", f"backup-{self.name}", "--table", self.name, "--json"))
        finally:
            # A backup that failed may have written its manifest.
            possible = self.model.states(started)
            self.backed_up = before | possible
        self.backed_up = possible
        expired = range(0, (self.expired_files + 1) * ROWS_PER_FILE, ROWS_PER_FILE)
        if not any(report["rows"] - len(state) in expired for state in possible):
            text = f"{self.controller} saved {report['rows']} rows, not {sorted(map(len, possible))}"
            self.timeline.violate("stale backup", text, self.name)

    def restore(self):
        if not self.backed_up:
            self.backup()
        with self.change(become(*self.backed_up)):
            self.command("restore", f"backup-{self.name}", "--replace")

    def reload(self):
        self.call("POST", f"/segments/{self.name}/reload?forceDownload=true")

    def merge(self):
        settings = [f"--set={key}={value}" for key, value in MERGE.items()]
        self.command("task", "run", "MergeRollupTask", self.name, *settings)

    def retention(self):
        self.call("POST", "/periodictask/run?taskname=RetentionManager")

    def expire(self):
        self.expired_files += 1
        self.call("POST", f"{PUSH}{self.name}_OFFLINE", self.new_file(expired=True)[0].read_bytes())
        self.retention()

    def rebalance(self):
        options = [option for option, chance in REBALANCE_OPTIONS.items() if self.rng.random() < chance]
        self.may_be_down |= bool({"downtime=true", "bestEfforts=true"} & set(options))
        started = self.call("POST", f"/tables/{self.name}/rebalance?{'&'.join(['type=OFFLINE', *options])}")
        if "batchSizePerServer=1" in options:
            self.throttled_jobs.add(started.get("jobId"))

    def reconfigure(self, **keys):
        config = self.call("GET", f"/tables/{self.name}")["OFFLINE"]
        config["segmentsConfig"]["replication"] = str(self.draw_replication())
        self.call("PUT", f"/tables/{self.name}", config | keys)
        self.rebalance()

    def set_tier(self):
        self.may_have_tier = True
        self.reconfigure(tierConfigs=self.rng.choice([[TIER], []]))

    def set_strategy(self):
        self.reconfigure(instanceAssignmentConfigMap=self.rng.choice(STRATEGIES))

    def set_replication(self):
        self.command("table", "set-replication", self.name, self.draw_replication())


# By name, with their weights.
OPERATIONS = {
    "push": 6,
    "ingest": 3,
    "ingest_twice": 1,
    "replace": 1,
    "delete_rows": 1,
    "delete_and_undelete": 1,
    "drop_and_undelete": 1,
    "drop_and_create": 1,
    "backup": 2,
    "restore": 1,
    "reload": 1,
    "merge": 1,
    "retention": 2,
    "expire": 1,
    "rebalance": 2,
    "set_tier": 1,
    "set_strategy": 1,
    "set_replication": 1,
}
# The model cannot say what these restore while an earlier change may still take effect.
NEED_KNOWN_STATE = {"delete_and_undelete", "drop_and_undelete", "drop_and_create"}
CHANGE_PLACEMENT = {"rebalance", "set_tier", "set_strategy", "set_replication"}
