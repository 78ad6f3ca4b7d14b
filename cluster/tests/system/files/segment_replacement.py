"""Lineage, backfills, pushes by URI, and the routes that repair and delete segments."""

import functools
import http.server
import io
import json
import tarfile
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness import SingleNode, request, wait_for

from system.files.changing_table import DAY, JANUARY, ChangingTable
from system.streams.consumer_fixture import ROWS, Table, refusal

IDS = "SELECT id FROM @ ORDER BY id"


def job(table, files, *flags, kind="SegmentCreationAndTarPush", **spec):
    """Each file is a list of (id, day). Returns the folder of the segments."""
    folder = Path(tempfile.mkdtemp(dir=table.cluster.folder))
    (folder / "in").mkdir()
    for number, rows in enumerate(files):
        lines = [f"{key},{JANUARY + day * DAY}\n" for key, day in rows]
        (folder / f"in/{number}.csv").write_text("".join(["id,ts\n", *lines]))
    spec |= {"jobType": kind, "inputDirURI": f"{folder}/in", "outputDirURI": f"{folder}/out"}
    spec |= {"recordReaderSpec": {"dataFormat": "csv"}, "tableSpec": {"tableName": table.name}}
    (folder / "job.yaml").write_text(json.dumps(spec))
    table.cli("ingest", "--job", folder / "job.yaml", *flags)
    return folder / "out"


def build(table, name, key):
    naming = {"type": "fixed", "configs": {"segment.name": name}}
    return job(table, [[(key, 0)]], kind="SegmentCreation", segmentNameGeneratorSpec=naming) / f"{name}.segment"


def replacements_are_atomic_and_can_be_reverted(node):
    table = ChangingTable(node, "lineage", {"id": "INT"})

    def push(name, key):
        table.call("/v2/segments?tableName=@", build(table, name, key).read_bytes())

    def start(old, new, query=""):
        body = {"segmentsFrom": list(old), "segmentsTo": list(new)}
        return table.call(f"/segments/@/startReplaceSegments?type=OFFLINE{query}", body)["segmentLineageEntryId"]

    def finish(action, entry, body=None):
        table.call(f"/segments/@/{action}ReplaceSegments?type=OFFLINE&segmentLineageEntryId={entry}", body)

    push("a", 1)
    push("b", 2)
    assert "404" in refusal(lambda: start("z", "c"))
    assert "new names" in refusal(lambda: start("a", "b"))
    abandoned = start("a", "x")
    push("x", 100)
    assert "forceCleanup" in refusal(lambda: start("ab", "cd"))
    entry = start("ab", "cde", "&forceCleanup=true")
    assert "reverted" in refusal(lambda: push("x", 100)) and "reverted" in refusal(lambda: finish("end", abandoned))
    push("c", 100)
    push("c", 0)
    assert "`d` has not been pushed" in refusal(lambda: finish("end", entry))
    assert "forceRevert" in refusal(lambda: finish("revert", entry))
    push("d", 3)
    node.restart()
    table.reload("--force")
    assert table.rows(IDS) == [[1], [2]]
    with table.unchanged("SELECT count(*), sum(id) FROM @"):
        for action, body, rows in [("end", {"segmentsTo": ["c", "d"]}, [[0], [3]]), ("revert", None, [[1], [2]])]:
            for _ in range(2):
                finish(action, entry, body)
                assert table.rows(IDS) == rows
    entries = table.get("/segments/@/lineage?type=OFFLINE")["lineageEntries"]
    assert {key: value["state"] for key, value in entries.items()} == {abandoned: "REVERTED", entry: "REVERTED"}
    finish("end", start("a", ""))
    assert table.segments() == ["b"]


def jobs_replace_a_range_or_the_table(node):
    table = ChangingTable(node, "backfill", {"id": "INT"})
    job(table, [[(1, 0)], [(2, 1)], [(3, 2), (4, 3)]])
    assert "only partly" in refusal(lambda: job(table, [[(9, 1)]], "--backfill=2026-01-02..2026-01-04"))
    assert "outside the range" in refusal(lambda: job(table, [[(9, 0)]], "--backfill=2026-01-02..2026-01-03"))
    job(table, [[(8, 0)]], "--backfill=2026-01-01..2026-01-03", "--dry-run")
    job(table, [[(9, 1)]], "--backfill=2026-01-02..2026-01-03")
    assert table.rows(IDS) == [[1], [3], [4], [9]]
    assert "required" in refusal(lambda: table.call("/segments/@/choose?startTimestamp=1", method="DELETE"))
    table.call(f"/segments/@/choose?startTimestamp={JANUARY + DAY}&endTimestamp={JANUARY + 3 * DAY}", method="DELETE")
    assert table.rows(IDS) == [[1], [3], [4]]
    batch = {"segmentIngestionType": "REFRESH", "consistentDataPush": True}
    table.config["ingestionConfig"] = {"batchIngestionConfig": batch}
    table.configure()
    job(table, [[(7, 20)]])
    table.load([{"id": 8, "extra": 1}])
    assert "ignoreUnknownColumns" in refusal(lambda: table.load([{"id": 9, "extra": 1}], ignoreUnknownColumns=False))
    assert table.rows(IDS) == [[7], [8]]


class QuietFiles(http.server.SimpleHTTPRequestHandler):
    def log_message(self, *_):
        pass


def test_batch_archives_are_unpacked_one_at_a_time(args):
    manifest, packed = tarfile.TarInfo("all_segments_metadata"), io.BytesIO()
    manifest.size = 60 << 20
    with tarfile.open(fileobj=packed, mode="w:gz") as archive:
        archive.addfile(manifest, io.BytesIO(b"a" * manifest.size))
    with SingleNode(args.gamay) as node, ThreadPoolExecutor(16) as pool:
        table = ChangingTable(node, "batches", {"id": "INT"})

        def peak_mib():
            return int(Path(f"/proc/{node.process.pid}/status").read_text().partition("VmHWM:")[2].split()[0]) >> 10

        def push(_):
            return refusal(lambda: table.call("/segments/batchUpload?tableName=@", packed.getvalue()))

        before = peak_mib()
        assert all("needs two lines" in error for error in pool.map(push, range(16)))
        # One at a time takes about 330 MiB, because the allocator keeps freed buffers for a while.
        growth = peak_mib() - before
        assert growth < 600, growth


def segments_are_fetched_from_allowed_uris(node):
    table = ChangingTable(node, "fetched", {"id": "INT"})
    (node.folder / "public").mkdir()
    for key, name in enumerate("abcde"):
        build(table, name, key).rename(node.folder / "public" / name)

    def push(kind, uri):
        node.headers = {"UPLOAD_TYPE": kind, "DOWNLOAD_URI": uri}
        try:
            table.call("/v2/segments?tableName=@")
        finally:
            node.headers = {}

    def push_batch(names):
        manifest, packed = node.folder / "all_segments_metadata", io.BytesIO()
        manifest.write_text("".join(f"{name}\n{base}/{name}\n" for name in names))
        with tarfile.open(fileobj=packed, mode="w:gz") as archive:
            archive.add(manifest, f"batch/{manifest.name}")
        table.call("/segments/batchUpload?tableName=@&tableType=OFFLINE", packed.getvalue())

    with http.server.HTTPServer(("127.0.0.1", 0), functools.partial(QuietFiles, directory=node.folder)) as files:
        threading.Thread(target=files.serve_forever, args=[0.01], daemon=True).start()
        base = f"http://127.0.0.1:{files.server_port}/public"
        assert "403" in refusal(lambda: push("URI", f"{base}/a"))
        allowed = {"gamay.controller.push.allowedUriPrefixes": f"{base}, file://{node.folder}/public/"}
        assert not table.call("/cluster/configs", allowed)["unusedSettings"]
        for outside in (f"{base}2/a", f"{base}/../public/a", f"{base}/%2E%2e/public/a", f"file://{node.log}"):
            assert "allowedUriPrefixes" in refusal(functools.partial(push, "URI", outside))
        push("URI", f"{base}/a")
        push("METADATA", f"file:{node.folder}/public/b")
        assert "404" in refusal(lambda: push_batch(["e", "missing"]))
        push_batch("cd")
        files.shutdown()
    assert table.rows(IDS) == [[0], [1], [2], [3]]


def copies_and_metadata_are_repaired(node, store):
    table = ChangingTable(node, "repaired", {"id": "INT"})
    table.load([{"id": 1}, {"id": 2}])
    [name] = table.segments()
    key = table.get(f"/segments/@/{name}/metadata")["segment.download.url"]
    good = (store / key).read_bytes()
    (store / key).unlink()
    for expected in ([name], []):
        assert table.call("/segments/@_OFFLINE/uploadFromServerToDeepstore")["segments"] == expected
    for path in (f"/segments/@_OFFLINE/{name}/reset", "/segments/@_OFFLINE/reset"):
        (node.data / "deepstore" / key).write_bytes(bytes(len(good)))
        table.call(path)
        assert (node.data / "deepstore" / key).read_bytes() == good and table.rows(IDS) == [[1], [2]]

    table.time["format"] = "EPOCH|MICROSECONDS"
    table.alter()
    assert table.get("/segments/@/invalidPartitionMetadata?partitionColumn=id") == {name: None}
    table.configure(
        segmentPartitionConfig={"columnPartitionMap": {"id": {"functionName": "Modulo", "numPartitions": 2}}}
    )
    table.cli("jobs", "wait", table.call("/segments/@_OFFLINE/updateZKTimeInterval")["reloadJobId"])
    assert table.get(f"/segments/@/{name}/metadata")["endTimeMillis"] == JANUARY // 1000
    assert "[0,1]" in table.get("/segments/@/invalidPartitionMetadata")[name] and not table.changes()
    assert "other partitions" in refusal(lambda: table.alter(id="DOUBLE"))

    tier = {"name": "old", "segmentSelectorType": "time", "segmentAge": "1d", "storageType": "pinot_server"}
    table.config["tierConfigs"] = [tier | {"serverTag": "DefaultTenant_OFFLINE"}]
    table.configure()
    for path in ("/segments/@/tiers", f"/segments/@/{name}/tiers"):
        assert list(table.get(f"{path}?type=OFFLINE")["segmentTiers"][name].values()) == ["old", "old"]


def a_partition_is_consumed_again(node):
    table = Table(node, stream={ROWS: 1}, backlog=[{"id": key, "ts": JANUARY} for key in (1, 2, 3)])
    # Not a forced commit, which would put the rows that still wait for their seal into one segment.
    table.expect("SELECT committed_offset FROM system.partitions WHERE table_name = '@'", [[3]])
    first, second, third = sorted(table.call("/segments/@/crc", method="GET"))
    file = request("GET", f"{node.nodes['controller-1']['url']}/segments/{table.name}/{second}").checked()
    table.call("/segments/reingested?tableName=@", file.body)
    rewind = f"/deleteSegmentsFromSequenceNum/@_REALTIME?segments={second}"
    assert "pause" in refusal(lambda: table.call(rewind, method="DELETE"))
    table.call("/tables/@/pauseConsumption")
    assert table.call(rewind, method="DELETE")["partitions"]["0"]["segmentsToDelete"] == [second, third]
    wait_for("the deletion", lambda: table.call(f"{rewind}&dryRun=false", method="DELETE"))
    table.expect('SELECT id, "$segmentName" FROM @', [[1, first]])
    table.call("/tables/@/resumeConsumption")
    table.expect(IDS, [[1], [2], [3]])


def test_segments_are_replaced_and_repaired(args):
    with tempfile.TemporaryDirectory() as store, SingleNode(args.gamay, [f"--deep-store=file://{store}"]) as node:
        replacements_are_atomic_and_can_be_reverted(node)
        jobs_replace_a_range_or_the_table(node)
        segments_are_fetched_from_allowed_uris(node)
        copies_and_metadata_are_repaired(node, Path(store))
        a_partition_is_consumed_again(node)
