"""Schema and index changes of tables that are being queried."""

import contextlib
import os
import random
import re
import signal
from pathlib import Path

from harness import Playground, SingleNode, wait_for

from system.files.changing_table import JANUARY, ChangingTable, meanwhile
from system.streams.consumer_fixture import refusal

BUILDS = "pinot.server.max.segment.preprocess.parallelism"
STAR_TREE = [{"dimensionsSplitOrder": ["g"], "functionColumnPairs": ["SUM__a"], "maxLeafRecords": 1}]
DEFAULTS = "SET enableNullHandling=false; "
UPSERT = {
    "upsertConfig": {"mode": "PARTIAL", "partialUpsertStrategies": {"a": "INCREMENT"}, "deleteRecordColumn": "gone"},
    "routing": {"instanceSelectorType": "strictReplicaGroup"},
}


def derived_columns_are_filled(node):
    table = ChangingTable(node, "derived", {"id": "INT", "s": "STRING"})
    table.load([{"id": 1, "s": "7"}, {"id": 2, "s": "x"}])
    table.alter(b="LONG", c="STRING", lost="STRING")
    table.derive(c="concat(s, CAST(b AS VARCHAR), '')", b="id * 10", lost="upper(source_field)")
    assert table.get("/segments/@_OFFLINE/needReload")["needReload"]
    assert [change.split(":")[0] for change in table.changes() if "as NULL" in change] == ["lost"]
    status = table.reload()
    assert (status["successCount"], status["totalSegmentCount"], status["rewrittenCount"]) == (1, 1, 1), status
    assert status["metadata"]["jobId"] in table.get("/table/@/jobs?jobTypes=RELOAD_SEGMENT")
    table.load([{"id": 3, "s": "8"}])
    assert table.rows("SELECT sum(b), count(lost) FROM @") == [[60, 0]]
    assert table.rows("SELECT c FROM @ ORDER BY id") == [["710"], ["x20"], ["830"]]
    assert table.reload()["rewrittenCount"] == 0
    assert table.reload("--force", "--segment", table.segments()[0])["rewrittenCount"] == 1

    table.alter(n="INT")
    table.derive(n="CAST(s AS INT)")
    assert re.search("1 failed.*column n.*continueOnError", refusal(table.reload))
    table.config["ingestionConfig"]["continueOnError"] = True
    table.configure()
    table.reload()
    assert table.rows("SELECT n FROM @ ORDER BY id") == [[7], [None], [8]]
    assert not table.changes()


def indexes_and_types_change_under_queries(node):
    others = {"s": "STRING", "tags": "STRING[]", "yes": "BOOLEAN", "d": "BIG_DECIMAL", "raw": "BYTES", "j": "JSON"}
    table = ChangingTable(node, "indexed", {"id": "INT", "g": "INT", "a": "INT", "f": "FLOAT", "m": "INT[]", **others})
    pick = random.Random(1)

    def row(key):
        n = pick.randrange(50)
        values = {"a": n, "f": n / 4, "m": [n, 1][: n % 3], "s": f"s{n}", "tags": ["x", f"t{n}"], "yes": n > 9}
        values |= {"d": f"{n}.25", "raw": f"{n:02x}", "j": {"n": n}}
        return {"id": key, "g": key % 3, **{name: value for name, value in values.items() if pick.random() < 0.9}}

    # The second segment has two blocks.
    table.load(map(row, range(300)))
    table.load(row(key) if key % 500 == 0 else {"id": key, "g": key % 3} for key in range(300, 67_000))
    queries = [
        "SELECT * FROM @ WHERE id < 50 OR id IN (500, 66000, 66500) ORDER BY id LIMIT 100",
        "SELECT a, count(*) FROM @ GROUP BY a ORDER BY a LIMIT 100",
        "SELECT g, sum(a) FROM @ GROUP BY g ORDER BY g",
        "SELECT min(a), max(a), count(a), count(DISTINCT a), max(f) FROM @",
        "SELECT id, a FROM @ WHERE a BETWEEN 5 AND 30 AND m = 1 AND f > 2 ORDER BY a DESC, id",
    ]
    queries += [DEFAULTS + sql for sql in queries]
    before = list(map(table.rows, queries))

    def index_counts():
        counts = table.get("/tables/@/indexes")["columnToIndexesCount"]
        return [counts["s"]["inverted_index"], counts["a"]["range_index"], counts["s"]["bloom_filter"]]

    with table.unchanged(queries[2], queries[-1]):
        indexes = {"invertedIndexColumns": ["s"], "rangeIndexColumns": ["a"], "bloomFilterColumns": ["s"]}
        table.configure(**indexes, starTreeIndexConfigs=STAR_TREE)
        assert {"s: build the inverted index", "build the star-trees"} <= table.changes()
        table.reload()
        assert index_counts() == [2, 2, 2] and not table.changes()
        assert table.query(queries[2])["numDocsScanned"] == 6
        assert list(map(table.rows, queries)) == before

        table.alter(a="LONG", f="DOUBLE", m="LONG[]", g="DOUBLE")
        # Without null handling, a null now reads as the lowest LONG, whose sum overflows.
        del queries[7], before[7]
        widened = list(map(table.rows, queries))
        assert widened[:5] == before[:5] and widened[7][0][:4] == [-(2**63), *before[7][0][1:4]], widened[7]
        assert widened[6] == [[-(2**63) if a == -(2**31) else a, count] for a, count in before[6]]
        assert "a: convert from INT to LONG" in table.changes()
        table.configure(**dict.fromkeys(indexes, ()), starTreeIndexConfigs=[], sortedColumn=["g"])
        table.reload()
        assert index_counts() == [0, 0, 0] and not table.changes()
        assert list(map(table.rows, queries)) == widened
    table.alter(id="LONG")
    table.load([{"id": 2**40}])
    assert table.rows("SELECT id, count(*) FROM @ GROUP BY id ORDER BY id DESC LIMIT 2") == [[2**40, 1], [66_999, 1]]
    assert "from LONG to INT" in refusal(lambda: table.alter(id="INT"))
    table.alter("force=true", id="STRING")
    assert table.rows("SELECT id FROM @ WHERE id LIKE '66999%'") == [["66999"]]


def old_rows_keep_their_meaning(node, stream):
    table = ChangingTable(node, f"meaning{stream}", {"id": "INT", "secret": "STRING"}, stream)
    table.load([{"id": 1, "secret": "old"}])
    table.expect("SELECT secret FROM @", [["old"]])
    table.alter("force=true", secret=None)
    table.alter(secret="STRING")
    assert table.rows("SELECT secret FROM @") == [[None]]
    for default in (5, 6):
        table.fields["late"] = {"name": "late", "dataType": "INT", "defaultNullValue": default}
        table.alter()
    table.load([{"id": 2}])
    table.expect(DEFAULTS + "SELECT late FROM @ ORDER BY id", [[5], [6]])
    [job] = table.alter("reload=true", late="LONG")["reloadJobs"].values()
    table.cli("jobs", "wait", job["reloadJobId"])
    assert table.rows(DEFAULTS + "SELECT late FROM @ ORDER BY id") == [[5], [6]] and not table.changes()
    table.load([{"id": 3}])
    table.expect("SELECT count(*) FROM @", [[3]])
    table.alter("force=true", id="STRING")
    assert table.rows("SELECT id FROM @ ORDER BY id") == [["1"], ["2"], ["3"]]


class Upserts(ChangingTable):
    """Random updates, deletes and late rows, and the rows that they must lead to."""

    LATEST = "SELECT id, a FROM @ ORDER BY id LIMIT 100"

    def __init__(self, cluster, replicas=1):
        columns = {"id": "INT", "a": "INT", "g": "INT", "gone": "BOOLEAN"}
        super().__init__(cluster, "upserts", columns, True, replicas, **UPSERT)
        self.pick, self.sums, self.clock = random.Random(2), {}, JANUARY

    def update(self):
        rows = []
        for key in self.pick.choices(range(40), k=30):
            self.clock += 1
            gone = self.pick.random() < 0.2
            rows.append({"id": key, "a": 3, "g": self.pick.randrange(9), "gone": gone, "ts": self.clock})
            self.sums[key] = 0 if gone else self.sums.get(key, 0) + 3
        self.load([rows[0], {**rows[0], "ts": JANUARY, "a": 1000}, *rows[1:]])
        self.check()

    def check(self):
        self.expect(self.LATEST, sorted([key, total] for key, total in self.sums.items() if total))

    def evolve(self):
        for _ in range(2):
            self.update()
            self.commit()
        self.update()
        with self.unchanged(self.LATEST):
            self.alter(id="LONG", a="LONG", b="LONG")
            self.derive(b="id * 10")
        self.update()
        for order in ("g", "id"):
            with self.unchanged(self.LATEST):
                self.configure(sortedColumn=[order])
                assert self.reload()["rewrittenCount"] >= 2
            valid = sum(segment["totalValidDocs"] for segment in self.get("/tables/@/validDocIdsMetadata"))
            assert self.rows("SELECT count(*), sum(b - id * 10) FROM @") == [[valid, 0]]
            self.update()
        assert not self.changes()


def upserts_follow_their_segments(node):
    table = Upserts(node)
    table.evolve()
    [snapshot] = node.data.glob("segments/*/partitions/0/upsert.snapshot")
    outdated = snapshot.read_bytes()
    stored = "SET skipUpsert=true; SELECT count(*) FROM @"
    before = table.rows(stored)
    with table.unchanged(table.LATEST):
        table.cli("task", "run", "UpsertCompactionTask", table.name, "--set", "bufferTimePeriod=0d")
    assert table.rows(stored) < before
    table.update()
    table.configure(sortedColumn=["g"])
    table.reload()
    table.check()
    assert "reloading a partition" not in node.log.read_text()
    node.restart()
    table.update()
    assert "restoring an upsert snapshot" in node.log.read_text()
    node.down()
    snapshot.write_bytes(outdated)
    node.up(GAMAY_CRASH_POINT="replace.loaded")
    table.update()
    assert "primary key" in refusal(lambda: table.alter(id="DOUBLE"))

    table.configure(sortedColumn=["a"])
    with contextlib.suppress(OSError):
        table.call("/segments/@/reload")
    node.process.wait(60)
    node.up()
    wait_for("the interrupted reload", lambda: not table.changes())
    table.update()


def test_tables_change_while_they_serve(args):
    with SingleNode(args.gamay) as node:
        derived_columns_are_filled(node)
        indexes_and_types_change_under_queries(node)
        old_rows_keep_their_meaning(node, stream=False)
        old_rows_keep_their_meaning(node, stream=True)
        upserts_follow_their_segments(node)


def build_threads(pid):
    """The ids of a process's build threads that run at the lowest priority."""
    found = set()
    for task in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(OSError):
            if (task / "comm").read_text() == "segment-build\n" and os.getpriority(
                os.PRIO_PROCESS, int(task.name)
            ) == 19:
                found.add(task.name)
    return found


def peak_of(measure, action):
    samples = []
    with meanwhile(lambda: samples.append(measure()), 0.002):
        action()
    return max(samples)


def the_build_throttle_holds(cluster, table):
    servers = cluster.named("server")

    def threads():
        # A thread that is in both lists was running between them.
        pids = [cluster.nodes[name]["pid"] for name in servers]
        return max(len(build_threads(pid) & build_threads(pid)) for pid in pids)

    def builds():
        return float(re.search(r"^gamay_index_builds (\S+)", cluster.request(servers[0], "/metrics"), re.M)[1])

    def move():
        servers.reverse()
        for name, tenant in zip(servers, ("DefaultTenant", "spare"), strict=True):
            tags = f"{tenant}_OFFLINE,DefaultTenant_REALTIME"
            table.call(f"/instances/{cluster.nodes[name]['instance']}/updateTags?tags={tags}", method="PUT")
        return peak_of(builds, lambda: table.cli("rebalance", table.name, "--wait", "-o", "batchSizePerServer=-1"))

    for limit in (1, 2):
        table.call("/cluster/configs", {BUILDS: limit})
        peaks = [0, 0]
        # Sampling can miss the peak, so it goes on until it has seen the limit reached.
        for _ in range(10):
            peaks = list(map(max, peaks, [peak_of(threads, lambda: table.reload("--force")), move()], strict=True))
            if min(peaks) >= limit:
                break
        assert peaks == [limit, limit], f"limit {limit}: builds during a reload and a rebalance: {peaks}"


def a_new_leader_finishes_the_reload(cluster, table):
    leader = cluster.leader()
    table.controller = next(name for name in cluster.named("controller") if name != leader)
    table.configure(invertedIndexColumns=["g"])
    table.call("/cluster/configs", {"gamay.server.download.bytesPerSecond": 100_000})
    status = table.reload("--no-wait")
    job = status["metadata"]["jobId"]
    assert status["successCount"] < status["totalSegmentCount"] == 6, status
    cluster.signal([leader], signal.SIGKILL)
    wait_for(
        "a new leader", lambda: table.call("/cluster/configs/gamay.server.download.bytesPerSecond", method="DELETE")
    )
    table.cli("jobs", "wait", job)
    assert table.get("/tables/@/indexes")["columnToIndexesCount"]["g"]["inverted_index"] == 6


def test_reloads_on_a_cluster(args):
    with Playground(args.gamay, shape={"controller": 3, "broker": 1, "server": 2}) as cluster:
        Upserts(cluster, replicas=2).evolve()
        table, pick = ChangingTable(cluster, "large", {"id": "INT", "g": "INT", "s": "STRING"}), random.Random(3)
        settings = {"gamay.server.backoff.latencyRatio": 0, "controller.rebalance.disk.utilization.threshold": 1}
        table.call("/cluster/configs", settings)
        for _ in range(6):
            table.load({"id": key, "g": key % 7, "s": pick.randbytes(24).hex()} for key in range(20_000))
        with table.unchanged("SELECT count(*), sum(id) FROM @ WHERE g = 3"):
            the_build_throttle_holds(cluster, table)
            a_new_leader_finishes_the_reload(cluster, table)
