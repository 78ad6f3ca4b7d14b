"""The virtual columns of offline, committed and consuming segments, in local and remote scans."""

import pytest

from system.files.task_fixture import DAY, START, Events, deployed, row, run_checks

RANGE = "CAST($startTime AS LONG), CAST($endTime AS LONG)"
BY_SEGMENT = "GROUP BY 1, 2, 3 ORDER BY 1"


def check_creation_times(site, table):
    found = site.rows(f"SELECT DISTINCT $segmentName, CAST($creationTime AS LONG) FROM {table}")
    assert len(found) == 2, found
    for name, created in found:
        assert str(created) == site.get(f"/segments/{table}/{name}/metadata")["segment.creation.time"], found


def offline_segments(site):
    tree = {"dimensionsSplitOrder": ["name"], "functionColumnPairs": ["COUNT__*"]}
    partitions = {"columnPartitionMap": {"peak": {"functionName": "Modulo", "numPartitions": 2}}}
    index = {"starTreeIndexConfigs": [tree], "segmentPartitionConfig": partitions}
    table = Events(site, "OFFLINE", tableIndexConfig=index)
    table.push([row(key, day=key) for key in (0, 2)])
    table.push([row(key, day=key) for key in (1, 3, 5)])
    expected = [[2, START, START + 2 * DAY, 2], [3, START + DAY, START + 5 * DAY, 3]]
    table.expect(f"$totalDocs, {RANGE}, count(*)", expected, BY_SEGMENT)
    check_creation_times(site, f"{table}_OFFLINE")
    table.expect("$TOTALDOCS, $startTime, $partitionId", [[3, "2022-01-09 00:00:00.0", "1"]], "WHERE id = 3")
    table.expect("sum($totalDocs), min($totalDocs), count(DISTINCT $endTime), count($hostName)", [[13, 2, 2, 5]])
    table.expect("id", [[1], [3]], "ORDER BY $endTime DESC, id LIMIT 2")
    for condition in ("$totalDocs IN (3, 4)", f"$startTime > {START}", "$endTime > '2022-01-11 00:00:00'"):
        table.expect("name, count(*)", [["a", 3]], f"WHERE {condition} GROUP BY 1")
    for in_broker in ("true", "false"):
        join = f"SELECT sum(b.id) FROM {table} a JOIN {table} b ON a.$totalDocs = b.id WHERE b.$endTime > {START}"
        assert site.rows(f"SET runInBroker = {in_broker}; {join}") == [[13]]

    job = table.delete("$totalDocs = 3 AND ts = CAST($endTime AS LONG)", 1)
    with site.unchanged(f"SELECT id, $creationTime, $startTime FROM {table} ORDER BY 1"):
        site.wait(job)
    table.await_rows(f"$totalDocs, {RANGE}", [[2, START + DAY, START + 3 * DAY]], "WHERE id = 1")


def stream_segments(site):
    table = Events(site, "REALTIME", upsertConfig={"mode": "FULL"})
    table.append([row(0), row(-1, day=1), row(-2, day=2)], commit=True)
    # The consuming segment gets several chunks, and its first one stays while the count grows.
    for total in (1100, 2200):
        table.append([row(key, day=3) for key in range(1100)])
        expected = [[3, START, START + 2 * DAY, 2], [total, None, None, 1100]]
        table.await_rows(f"$totalDocs, {RANGE}, count(*)", expected, BY_SEGMENT)
        table.expect("DISTINCT $totalDocs", [[total]], "WHERE id = 7 OPTION(skipUpsert=true)")
    check_creation_times(site, f"{table}_REALTIME")
    table.expect("count(DISTINCT $segmentOrdinal), min($partitionId), count($startTime)", [[2, "0", 2]])
    table.expect("count(*)", [[1100]], "WHERE $endTime IS NULL")
    table.expect(RANGE, [[0, 0]], "WHERE id = 7 OPTION(enableNullHandling=false)")
    with site.unchanged(f"SELECT count($creationTime) FROM {table}"):
        table.append([row(7, day=4)], commit=True)
    table.await_rows(f"$totalDocs, {RANGE}", [[2201, START + 3 * DAY, START + 4 * DAY]], "WHERE id = 7")


def hybrid_table(site):
    table = Events(site, "OFFLINE", "REALTIME")
    schema = site.get(f"/schemas/{table}") | {"enableColumnBasedNullHandling": True}
    site.call("PUT", f"/schemas/{table}", schema).ok()
    table.push([row(1), row(2, day=5)])
    table.append([row(key, day=5) for key in (2, 3, 4)])
    expected = [[2, START, START + 5 * DAY, 1], [3, None, None, 3]]
    table.await_rows(f"$totalDocs, {RANGE}, count(*)", expected, BY_SEGMENT)


@pytest.mark.parametrize("clustered", [False, True])
def test_segment_metadata(args, clustered):
    with deployed(args.gamay, clustered) as site:
        run_checks(site, offline_segments, stream_segments, hybrid_table)
