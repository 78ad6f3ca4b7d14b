"""JSON, text, timestamp, H3 and vector indexes: they equal a scan, and their files follow segments and configs."""

import json
import os
import re
from random import Random

from harness import Playground, SingleNode, call, wait_for

from system.query import index_data as data
from system.query.index_data import SCAN
from system.streams.consumer_fixture import ROWS

SEED = int(os.environ.get("SEED", "1"))
INDEXES = 11
SELECTIVE = {
    "json": """JSON_MATCH(doc, '"$.k" = 10')""",
    "text": """TEXT_MATCH(note, '"late order"') = true""",
    "timestamp": f"$ts$DAY BETWEEN {data.DAY} AND {9 * data.DAY}",
    "h3": "ST_Distance(place, ST_Point(-122, 37, 1)) < 30000",
    "vector": f"VECTOR_SIMILARITY(euclidean, ARRAY{data.vector(Random(0))}, 3)",
}


def query(cluster, sql, options=""):
    response = cluster.request("broker-1", "/query/sql", {"sql": sql, "queryOptions": f"timeoutMs=55000;{options}"})
    if response["exceptions"]:
        raise OSError(f"{sql[:500]}: {response['exceptions']}")
    return response


def rows(cluster, sql, options=""):
    return query(cluster, sql, options)["resultTable"]["rows"]


def ids(cluster, where, options=""):
    return [key for (key,) in rows(cluster, f"SELECT id FROM t WHERE {where} ORDER BY id LIMIT 99999", options)]


def files(cluster):
    return sorted(cluster.folder.rglob("*.idx"))


def await_indexes(cluster, count):
    def is_idle(server):
        return re.search(r"side_indexes_pending(\{\})? 0", cluster.request(server, "/metrics"))

    wait_for(
        f"{count} index files", lambda: len(files(cluster)) == count and all(map(is_idle, cluster.named("server")))
    )


def most_concurrent_builds(node, count):
    samples = []

    def is_built():
        # Files that were listed and still exist afterwards were there at the same time.
        samples.append(sum(path.exists() for path in list(node.folder.rglob("*.partial"))))
        return len(files(node)) == count

    wait_for("the builds", is_built)
    return max(samples)


def ingest(cluster, table, *flags):
    (cluster.folder / "rows.jsonl").write_text("".join(json.dumps(row) + "\n" for row in table))
    cluster.gamay("ingest", "rows.jsonl", "--table=t", "--controller", cluster.nodes["controller-1"]["url"], *flags)


def check_indexes_are_used(cluster):
    for kind, where in SELECTIVE.items():
        sql = f"SELECT count(*) FROM t WHERE {where}"
        assert f"FILTER_{kind.upper()}_INDEX" in str(rows(cluster, f"EXPLAIN PLAN FOR {sql}")), kind
        assert "_INDEX" not in str(rows(cluster, f"EXPLAIN PLAN FOR {sql}", SCAN)), kind
        assert f"by the {kind} index" in str(rows(cluster, f"EXPLAIN ANALYZE {sql}")), kind
        indexed, scanned = (query(cluster, sql, options)["numEntriesScannedInFilter"] for options in ("", SCAN))
        assert indexed < scanned / 1.5, (kind, indexed, scanned)


def check_indexes_equal_scans(cluster, random, count):
    kinds = ["json", "text", "timestamp", "h3"]
    for kind in kinds:
        results = set()
        for _ in range(count):
            form = random.choice(["{}", "{}", "{}", "NOT ({})", "{} AND {}", "{} OR NOT ({})"])
            where = form.format(data.predicate(random, kind), data.predicate(random, random.choice(kinds)))
            form = random.choice(["count(*), sum(id * id) FROM t WHERE {}"] * 4 + ["sum(id) FILTER (WHERE {}) FROM t"])
            sql, nulls = "SELECT " + form.format(where), f"enableNullHandling={random.choice(['true', 'false'])}"
            indexed, scanned = rows(cluster, sql, nulls), rows(cluster, sql, f"{nulls};{SCAN}")
            assert indexed == scanned, (SEED, sql, nulls, indexed, scanned)
            results.add(str(indexed))
        assert len(results) > count / 3, (kind, results)


def check_json_against_model(cluster, random, table, count):
    records = {row["id"]: data.flatten(json.loads(row["doc"])) for row in table if row.get("doc", "").endswith("}")}
    for text, test in (data.json_filter(random) for _ in range(count)):
        expected = sorted(key for key, flat in records.items() if any(map(test, flat)))
        assert ids(cluster, f"JSON_MATCH(doc, '{text}')") == expected, (SEED, text)


def check_neighbours(cluster, random, table, count):
    """A scan finds exactly the 10 nearest valid rows of each segment, and the index 95 % of them."""
    segment_of = dict(rows(cluster, "SELECT id, $segmentName FROM t LIMIT 99999"))
    for metric, distance in data.METRICS.items():
        column, hits, total = metric.lower(), 0, 0
        for target in (data.vector(random) for _ in range(count)):
            ranked = sorted((distance(row[column], target), row["id"]) for row in table if column in row)
            by_segment = ([key for _, key in ranked if segment_of[key] == name] for name in set(segment_of.values()))
            expected = sorted(key for keys in by_segment for key in keys[:10])
            where = f"VECTOR_SIMILARITY({column}, ARRAY{target})"
            assert ids(cluster, where, SCAN) == expected, (SEED, where)
            found = ids(cluster, where)
            assert len(found) == len(expected), (SEED, where)
            hits, total = hits + len(set(found) & set(expected)), total + len(expected)
        assert hits >= 0.95 * total, (metric, hits, total)


def check_index_options_apply_everywhere(cluster, table):
    expected = sum("Late" in " ".join(row.get("tags", [])) for row in table)
    for sql in (
        "SELECT count(*) FROM t WHERE TEXT_MATCH(tags, 'Late')",
        "WITH c AS (SELECT tags AS g FROM t LIMIT 99999) SELECT count(*) FROM c WHERE TEXT_MATCH(g, 'Late')",
        "SELECT count(*) FROM t a JOIN t b ON a.id = b.id WHERE TEXT_MATCH(b.tags, 'Late') OR a.id < 0",
        "SELECT count(*) FROM t GROUP BY TEXT_MATCH(tags, 'Late') HAVING TEXT_MATCH(tags, 'Late')",
    ):
        assert rows(cluster, sql) == [[expected]], sql
    days = query(cluster, "SELECT $ts$DAY, count(*) FROM t GROUP BY $ts$DAY ORDER BY $ts$DAY")["resultTable"]
    assert days["rows"] == rows(cluster, "SELECT dateTrunc('DAY', ts), count(*) FROM t GROUP BY 1 ORDER BY 1")
    assert days["dataSchema"]["columnNames"][0] == "$ts$DAY"
    refused = cluster.request(
        "broker-1", "/query/sql", {"sql": "SELECT id FROM t WHERE VECTOR_SIMILARITY(cosine, ARRAY[1], 0)"}
    )
    assert "from 1 to" in str(refused["exceptions"]), refused
    joined = f"SELECT a.id FROM t a JOIN (SELECT id AS k FROM t) b ON a.id = k WHERE {SELECTIVE['vector']} ORDER BY 1"
    assert [key for (key,) in rows(cluster, joined)] == ids(cluster, SELECTIVE["vector"])


def flip_a_byte(path):
    with path.open("r+b") as file:
        middle = path.stat().st_size // 2
        os.pwrite(file.fileno(), bytes([os.pread(file.fileno(), 1, middle)[0] ^ 1]), middle)


def check_files_are_repaired(node):
    def versions():
        return [path.stat().st_mtime_ns for path in paths]

    paths, expected = files(node), {where: ids(node, where) for where in SELECTIVE.values()}
    node.down()
    flip_a_byte(paths[0])
    os.truncate(paths[1], 0)
    paths[2].write_bytes(paths[2 + INDEXES].read_bytes())
    orphan = paths[0].parent.with_name("99-1.indexes")
    orphan.mkdir()
    (orphan / "text-0.idx").touch()
    before = versions()
    node.flags.append("--residency=streamed")
    node.up()
    wait_for("only the damaged files", lambda: [n for n, v in enumerate(versions()) if v != before[n]] == [0, 1, 2])
    await_indexes(node, len(paths))
    assert not orphan.exists()

    for n, path in enumerate(paths):
        [flip_a_byte, os.unlink, lambda path: os.truncate(path, 10)][n % 3](path)
    assert {where: ids(node, where) for where in expected} == expected
    await_indexes(node, len(paths))
    check_indexes_are_used(node)


def test_offline_table(args):
    random = Random(SEED)
    table, config = [data.row(random, key) for key in range(3000)], data.config("t")
    with SingleNode(args.gamay) as node:
        node.request("controller-1", "/schemas", data.schema("t"))
        created = node.request("controller-1", "/tables", config)
        assert created["unusedSettings"] == [], created
        node.request("controller-1", "/cluster/configs", {"pinot.server.max.segment.preprocess.parallelism": "1"})
        ingest(node, table, "--rows-per-segment=1500")
        assert most_concurrent_builds(node, 2 * INDEXES) <= 1
        await_indexes(node, 2 * INDEXES)
        check_indexes_are_used(node)
        assert "inverted index of code" in str(rows(node, "EXPLAIN ANALYZE SELECT note FROM t WHERE code = 7"))
        check_indexes_equal_scans(node, random, 40)
        check_json_against_model(node, random, table, 30)
        check_neighbours(node, random, table, 8)
        check_index_options_apply_everywhere(node, table)
        check_files_are_repaired(node)

        # Holds both while the rows are only hidden and after their segments are rewritten.
        query(node, "DELETE FROM t WHERE TEXT_MATCH(note, 'parcel')")
        table = [row for row in table if "parcel" not in row.get("note", "")]
        check_neighbours(node, random, table, 2)
        check_json_against_model(node, random, table, 5)
        wait_for("the purge", lambda: rows(node, "SELECT max($docId) FROM t")[0][0] < 1400)

        node.request("controller-1", "/tables/t", config | {"fieldConfigList": []}, "PUT")
        await_indexes(node, 2 * 3)
        [[segment]] = rows(node, "SELECT $segmentName FROM t LIMIT 1")
        node.request("controller-1", f"/segments/t/{segment}?type=OFFLINE", method="DELETE")
        await_indexes(node, 3)
        node.request("controller-1", "/tables/t", config, "PUT")
        node.gamay("reload", "t", "--controller", node.nodes["controller-1"]["url"])
        assert len(files(node)) == INDEXES
        assert node.request("controller-1", "/tables/t/indexes")["columnToIndexesCount"]["note"]["text_index"] == 1
        check_indexes_are_used(node)
        node.request("controller-1", "/tables/t", method="DELETE")
        wait_for("the folders to go", lambda: not list(node.folder.rglob("*.indexes")))


def test_upsert_table_on_a_cluster(args):
    random, config = Random(SEED), data.config("t")
    config["tableIndexConfig"]["streamConfigs"] = {"streamType": "http", ROWS: "1500"}
    config["upsertConfig"] = {"mode": "FULL", "comparisonColumns": ["version"], "deleteRecordColumn": "gone"}
    config |= {"tableType": "REALTIME", "segmentsConfig": {"replication": 2}}
    # Two committed segments, and a consuming one of two chunks.
    sent = [data.row(random, random.randrange(2500), n) | {"gone": random.random() < 0.1} for n in range(4300)]
    table = [row for row in {row["id"]: row for row in sent}.values() if not row["gone"]]
    with Playground(args.gamay, shape={"controller": 1, "broker": 1, "server": 2}) as cluster:
        cluster.request("controller-1", "/schemas", data.schema("t") | {"primaryKeyColumns": ["id"]})
        cluster.request("controller-1", "/tables", config)
        for segment in range(3):
            body = "".join(json.dumps(row) + "\n" for row in sent[segment * 1500 :][:1500])
            status, reply = call("POST", cluster.nodes["controller-1"]["url"] + "/tables/t/rows", body.encode())
            assert status == 200, reply
            await_indexes(cluster, 2 * INDEXES * min(segment + 1, 2))
        offsets = "SELECT current_offset FROM system.partitions WHERE table_name = 't'"
        wait_for("both replicas", lambda: rows(cluster, offsets) == [[len(sent)]] * 2)
        wait_for(
            "the committed segments",
            lambda: (
                " json index" in str(rows(cluster, f"EXPLAIN ANALYZE SELECT count(*) FROM t WHERE {SELECTIVE['json']}"))
            ),
        )
        check_indexes_are_used(cluster)
        check_indexes_equal_scans(cluster, random, 12)
        check_json_against_model(cluster, random, table, 8)
        check_neighbours(cluster, random, table, 4)
        check_index_options_apply_everywhere(cluster, table)
        [[union]] = rows(cluster, "SELECT ST_AsText(STUnion(place)) FROM t")
        assert union.count(",") + 1 == len({(row["x"], row["y"]) for row in table if "x" in row and "y" in row})
