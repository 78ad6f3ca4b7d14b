"""Records what one node stores. Each scenario runs twice: before a Raft snapshot, and in the log after it."""

import json
import random
import uuid
from datetime import date, timedelta
from pathlib import Path

from harness import free_ports, wait_for
from system.streams.kafka_fixture import Kafka

from compat import archive
from compat.check import LISTENERS, Node
from compat.recording import DAY, START, Recording, definition, json_lines, row, streams

PINOT_SEGMENT = Path(__file__).parents[2] / "data/pinot/tests/segments/1.5.1-small.tar.gz"
FSST_EDITION = 6
COUNTER = {"mode": "PARTIAL", "partialUpsertStrategies": {"n": "INCREMENT"}}
EXPIRING = {"segmentsConfig": {"timeColumnName": "ts", "retentionTimeValue": "1", "retentionTimeUnit": "DAYS"}}

CATALOG = """logicalType quota.databases quota.applications retention.blockers sequences nullTimes streamHasMore
    "retention" UpsertCompactMergeTask reload aggregationConfigs partition.ids ${BROKERS} 10001 1.5.1-small"""
WATERMARK = "skipped endsAtDeletion untracked nullTimesPending nullTimesMissedMs"
DATA = {
    "catalog/raft-snapshot-*": f'{CATALOG} {WATERMARK} stream.followers "PushTime"',
    "catalog/raft-log-*": f"{CATALOG} {WATERMARK} moveStreamLog restorePushTimes",
    "segments/*/*.seg": "$watermark $sequence",
    **{f"segments/*/*.indexes/{kind}-*.idx": "" for kind in ("json", "text", "timestamp", "h3", "vector")},
    "segments/*/partitions/0/journal/*.journal": "",
    "segments/*/partitions/10001/journal/*.journal": "topicId",
    "segments/*/partitions/10001/journal/complete.json": '"closed":true',
    "segments/*/partitions/0/upsert.snapshot": "",
    "segments/*/partitions/0/dead-letters.jsonl": "",
    "streams/**/*.log": "",
    "streams/**/keys": "",
    "boot-count": "",
}
BACKUP = {"**/*.json": f"logicalType watermark sequences pushTimes {WATERMARK}", "*/*.seg": "$watermark $sequence"}

TYPES = {"note": "STRING", "doc": "JSON", "price": "BIG_DECIMAL", "uid": "UUID", "flag": "BOOLEAN", "place": "BYTES"}
COLUMNS = [
    *({"name": name, "dataType": kind} for name, kind in TYPES.items()),
    {"name": "born", "dataType": "TIMESTAMP", "logicalType": "DATE"},
    {"name": "embedding", "dataType": "FLOAT", "singleValueField": False},
]
MAP_ENTRY = {"key": {"name": "key", "dataType": "STRING"}, "value": {"name": "value", "dataType": "INT"}}
TRANSFORMS = {"transformConfigs": [{"columnName": "place", "transformFunction": "ST_Point(id * 0.1, 0, 1)"}]}
INDEXES = {
    "tableIndexConfig": {"noDictionaryColumns": ["price"], "nullHandlingEnabled": True},
    "ingestionConfig": TRANSFORMS,
    "fieldConfigList": [
        {"name": "doc", "indexes": {"json": {}}},
        {"name": "note", "indexes": {"text": {}}},
        {"name": "ts", "timestampConfig": {"granularities": ["DAY"]}},
        {"name": "place", "indexes": {"h3": {"resolutions": [9]}}},
        {"name": "embedding", "indexes": {"vector": {"vectorDimension": 2, "vectorDistanceFunction": "EUCLIDEAN"}}},
    ],
}
WORDS = "late order refund parcel größe invoice customer warehouse delivery return address payment".split()
ROWS = [
    row(key, key % 20 * DAY)
    | {
        "note": " ".join(random.Random(key).choices(WORDS, k=12)),
        "doc": {"tier": key % 7},
        "price": f"{key}.25",
        "uid": str(uuid.UUID(int=key << 100)),
        "flag": [True, False, None][key % 3],
        "born": str(date(1969, 12, 1) + timedelta(key)),
        "embedding": [float(key), 0.5],
        "counts": {"a": key},
    }
    for key in range(300)
]


def typed_table(name, **halves):
    table = definition(name, COLUMNS, **halves)
    table["schema"]["complexFieldSpecs"] = [{"name": "counts", "dataType": "MAP", "childFieldSpecs": MAP_ENTRY}]
    return table


def typed_answers(table):
    columns = ["id", "note", "price", "uid", "flag", "embedding"]
    yield (
        f"SELECT {', '.join(columns)}, CAST(born AS VARCHAR), counts['a'] FROM {table} WHERE id % 70 = 0 ORDER BY id",
        [[*(row[name] for name in columns), row["born"], row["counts"]["a"]] for row in ROWS[::70]],
    )
    filters = {
        "note LIKE '%late größe%'": lambda row: "late größe" in row["note"],
        "TEXT_MATCH(note, '\"late order\"')": lambda row: "late order" in row["note"],
        "JSON_MATCH(doc, '\"$.tier\" = 3')": lambda row: row["doc"]["tier"] == 3,
        f"dateTrunc('DAY', ts) = {START + DAY}": lambda row: row["ts"] == START + DAY,
        "born + 1 < DATE '1970-01-05'": lambda row: row["born"] < "1970-01-04",
        # A tenth of a degree on the equator is 11.1 km.
        "ST_Distance(place, ST_Point(0, 0, 1)) < 50000": lambda row: row["id"] * 11.1 < 50,
        "VECTOR_SIMILARITY(embedding, ARRAY[9.0, 0.5], 3) AND id < 99": lambda row: abs(row["id"] - 9) <= 1,
    }
    for condition, holds in filters.items():
        keys = [row["id"] for row in ROWS if holds(row)]
        yield f"SELECT count(*), sum(id) FROM {table} WHERE {condition}", [[len(keys), float(sum(keys))]]


def edition(node, file):
    return json.loads(node.cli("segment", "inspect", str(file), "--json"))["edition"]


def loaded(recording, table):
    """Logical types, FSST and side indexes, in a segment that a DELETE has rewritten."""
    recording.post("/tableConfigs", typed_table(table, offline=INDEXES))
    recording.load(table, [*ROWS, ROWS[0] | {"id": 700}])
    answer = recording.node.call("broker", "POST", "/query/sql", {"sql": f"DELETE FROM {table} WHERE id = 700"})
    recording.await_job(answer["resultTable"]["rows"][0][-1])
    recording.node.cli("reload", table)
    for sql, rows in typed_answers(table):
        recording.expect_rows(sql, rows)


def streamed(recording, table):
    """The same rows in a segment and the embedded stream, with a dead letter and an idempotency key."""
    recording.post("/tableConfigs", typed_table(table, realtime=INDEXES | streams(**TRANSFORMS)))
    request, _ = recording.append(table, row("not a number"))
    recording.commit(table, *ROWS[:200])
    recording.append(table, *ROWS[200:])
    recording.expect_later({"body": {"firstOffset": 0, "duplicate": True}}, **request, on=["data"])
    for sql, rows in typed_answers(table):
        recording.expect_rows(sql, rows)
    sql = f"SELECT message_offset FROM system.dead_letters WHERE table_name = '{table}'"
    recording.expect_rows(sql, [[0]], on=["data"])


def converted(recording, table):
    """A pushed Pinot segment. Its rows are the case `small` in pinot_segments/cases.py."""
    number, strings = "c000_int_dictionary", "c001_string_lz42"
    columns = [{"name": number, "dataType": "INT"}, {"name": strings, "dataType": "STRING", "singleValueField": False}]
    recording.post("/schemas", {"schemaName": table, "dimensionFieldSpecs": columns})
    recording.post("/tables", {"tableName": table, "tableType": "OFFLINE"})
    recording.post(f"/v2/segments?tableName={table}", PINOT_SEGMENT.read_bytes())
    recording.expect_rows(f"SELECT {number}, {strings} FROM {table} ORDER BY $docId", [[1, ["a", "b"]], [None, None]])


def merged(recording, table):
    """An upsert table with a TTL, whose segments a task has merged."""
    recording.create(table, realtime=streams() | {"upsertConfig": COUNTER | {"metadataTTL": 100}})
    recording.commit(table, row(1, 0), row(2, 90), row(3, 90), row(2, 180), row(3, 180))
    recording.commit(table, row(1, 181))
    recording.run_task("UpsertCompactMergeTask", table)
    recording.append(table, row(2, 182))
    # Key 1 had expired when its second row came. The version that opens the fixture adds a row to key 3.
    recording.expect_rows(f"SELECT id, n FROM {table} WHERE id < 3 ORDER BY 1", [[1, 1], [1, 1], [2, 3]])
    recording.expect_later({"status": 200}, append=table, lines=json_lines([row(3, 183)]), key="later")
    recording.expect_later({"rows": [[3]]}, sql=f"SELECT n FROM {table} WHERE id = 3")


def history(recording, table):
    """An upsert table that starts from a file, with a numeric delete column."""
    config = streams() | {"upsertConfig": COUNTER | {"deleteRecordColumn": "gone"}}
    recording.post(
        "/tableConfigs?paused=true", definition(table, [{"name": "gone", "dataType": "INT"}], realtime=config)
    )
    recording.load(table, [row(key) | {"gone": 0} for key in (1, 2, 3)])
    recording.node.cli("stream", "resume", table)
    recording.commit(table, row(1, 1), row(2, 1) | {"gone": 1})
    recording.append(table, row(1, 2))
    recording.expect_rows(f"SELECT id, n FROM {table} ORDER BY 1", [[1, 3], [3, 1]])


def deduplicated(recording, table):
    """Key 1 expires before its second row, and key 2 does not."""
    recording.create(table, realtime=streams() | {"dedupConfig": {"dedupEnabled": True, "metadataTTL": 100}})
    recording.commit(table, row(1, 0), row(2, 180), row(3, 180))
    recording.append(table, row(2, 181), row(1, 181))
    recording.expect_rows(f"SELECT id FROM {table} ORDER BY 1", [[1], [1], [2], [3]])


def blocked(recording, table):
    """A replaced row beside a time in 2070 keeps retention from deleting the next segment."""
    recording.create(table, realtime=streams() | EXPIRING | {"upsertConfig": COUNTER})
    recording.commit(table, row(1), row(2, 17_800 * DAY))
    recording.commit(table, row(1, 1))
    recording.post(f"/tables/{table}/retention")
    recording.expect_rows(f"SELECT id, n FROM {table} ORDER BY 1", [[1, 2], [2, 1]])
    sql = f"SELECT count(*) FROM system.partitions WHERE table_name = '{table}' AND lower(warning) LIKE '%retention%'"
    recording.expect_rows(sql, [[1]], on=["data"])


def hybrid(recording, table):
    """Row 1 is pushed, 2 is moved, 3 keeps its expired segment, and 4 arrives behind the watermark."""
    recording.create(table, offline={}, realtime=streams() | EXPIRING)
    recording.load(table, [row(1, 7 - 3 * DAY)])
    recording.commit(table, row(2), row(3, DAY))
    recording.run_task("RealtimeToOfflineSegmentsTask", table)
    recording.post(f"/tables/{table}_REALTIME/retention")
    recording.append(table, row(4, -1))
    recording.expect_rows(f"SELECT id FROM {table} ORDER BY 1", [[1], [2], [3], [4]])
    recording.expect_rows(f"SELECT id FROM {table}_OFFLINE ORDER BY 1", [[1], [2]])


def delete_segment(recording, half, key):
    """Deletes the segment that has this row, and returns its name."""
    sql = f"SELECT $segmentName FROM {half} WHERE id = {key}"
    [[name]] = recording.node.call("broker", "POST", "/query/sql", {"sql": sql})["resultTable"]["rows"]
    recording.node.call("controller", "DELETE", f"/segments/{half}?segments={name}")
    return name


def undeleted(recording, table):
    """The segment of row 1 is deleted between two moves. That of row 2 misses both, so its row is a late one."""
    recording.create(table, offline={}, realtime=streams())
    for key, time in enumerate([0, 1, DAY, 2 * DAY], 1):
        recording.commit(table, row(key, time))
    unseen = delete_segment(recording, f"{table}_REALTIME", 2)
    recording.run_task("RealtimeToOfflineSegmentsTask", table)
    delete_segment(recording, f"{table}_REALTIME", 1)
    recording.run_task("RealtimeToOfflineSegmentsTask", table)
    recording.post(f"/deleted/segments/{table}_REALTIME/undelete?segments={unseen}")
    recording.expect_rows(f"SELECT id FROM {table} ORDER BY 1", [[1], [2], [3], [4]])
    recording.expect_rows(f"SELECT id FROM {table}_OFFLINE ORDER BY 1", [[1], [3]])


def restored(recording, table):
    """Row 2 was in the future at its push, so 3 is visible. So is 4, which has no time: only 26a625b has moved rows."""
    recording.post("/tableConfigs?paused=true", definition(table, offline={}, realtime=streams()))
    # Its tombstone keeps the push time.
    recording.load(table, [row(9, 17_800 * DAY)])
    delete_segment(recording, f"{table}_OFFLINE", 9)
    recording.load(table, [row(1, 7), row(2, 9 * DAY + 7)])
    [name] = recording.get(f"/segments/{table}?type=OFFLINE")[0]["OFFLINE"]
    moved = {"endMs": START, "nextMs": START, "sequences": {"0": 1}, "names": [], "nullTimes": True}
    moved |= {"untracked": [START, START], "nullTimesPending": True, "nullTimesMissedMs": START}
    checkpoint = {
        "segments": {},
        "partitions": [{"id": 0, "sequence": 0, "start": {"offset": 0}}],
        "paused": False,
        "watermark": {"moved": moved},
        "pushTimes": {name: START},
    }
    recording.put(f"/tables/{table}/checkpoint", checkpoint)
    recording.commit(table, row(3, 5 * DAY), row(4) | {"ts": None})
    recording.expect_rows(f"SELECT id FROM {table} ORDER BY 1", [[1], [2], [3], [4]])


def aggregated(recording, table):
    count = {"columnName": "n", "aggregationFunction": "COUNT(*)"}
    recording.create(table, realtime=streams(aggregationConfigs=[count]))
    recording.commit(table, row(1), row(1), row(2))
    recording.expect_rows(f"SELECT id, n FROM {table} ORDER BY 1", [[1, 2], [2, 1]])


def journaled(recording, table, kafka):
    """Two topics. Kafka is gone when the fixture is opened, so only the journals have these rows."""
    first, second = kafka.create_topic(), kafka.create_topic(2)
    kafka.produce(first, ROWS[:200])
    kafka.produce(second, ROWS[200:], partition=1)
    brokers = {"stream.kafka.broker.list": "${BROKERS}"}
    chosen = brokers | {"stream.kafka.partition.ids": "1"}
    topics = streams(kafka.stream_configs(first, brokers), kafka.stream_configs(second, chosen), **TRANSFORMS)
    recording.post("/tableConfigs", typed_table(table, realtime=INDEXES | topics))
    for sql, rows in typed_answers(table):
        recording.expect_rows(sql, rows, on=["data"])


def quotas(recording, name):
    recording.post(f"/databases/{name}/quotas?maxQueriesPerSecond=500")
    recording.post(f"/applicationQuotas/{name}?maxQueriesPerSecond=2.5")
    recording.expect_body(f"/databases/{name}/quotas", {"maxQueriesPerSecond": "500.0"}, on=["data"])
    recording.expect_body("/applicationQuotas", {name: 2.5}, on=["data"])


HYBRID = [hybrid, undeleted, restored]
BACKED_UP = [loaded, streamed, converted, merged, history, deduplicated, blocked, *HYBRID, aggregated]


def fill(recording, place, kafka):
    journaled(recording, f"journaled_{place}", kafka)
    for scenario in [*BACKED_UP, quotas]:
        scenario(recording, f"{scenario.__name__}_{place}")


def record_segment(recording, release):
    node, table = recording.node, typed_table("uploaded", offline=INDEXES)
    (node.folder / "rows.jsonl").write_text(json_lines(ROWS))
    for part in ("schema", "offline"):
        (node.folder / f"{part}.json").write_text(json.dumps(table[part]))
    node.cli(
        *"segment build rows.jsonl -t uploaded --schema schema.json --table-config offline.json --out built".split()
    )
    [file] = node.folder.glob("built/*")
    archive.require_anonymous(file, node.folder)
    file.rename(release / "segment.seg")
    for sql, rows in typed_answers("uploaded"):
        recording.expect_later({"rows": rows}, sql=sql, on=["segment"])
    return table


def record(gamay, work, release):
    """Writes data.tar.gz, backup.tar.gz and segment.seg, and returns the contents of answers.json."""
    node = Node(gamay, work, free_ports(len(LISTENERS)))
    recording, data, backup = Recording(node, ["data"]), work / "data", work / "backup"
    with Kafka() as kafka, node.running(kafka=kafka.address):
        fill(recording, "snapshot", kafka)
        recording.take_snapshot()
        recording.on = ["data", "backup"]
        fill(recording, "log", kafka)
        wait_for("the journals", lambda: all((path / "complete.json").exists() for path in data.rglob("journal")))
    archive.drop_old_generations(data)
    archive.require_contents(data, DATA)
    archive.pack(data, release)

    # Only now, because a backup commits the consuming segments.
    with node.running():
        for scenario in BACKED_UP:
            node.cli("backup", "backup", "--table", f"{scenario.__name__}_log")
    archive.require_contents(backup, BACKUP)
    for table in ("loaded_log", "streamed_log"):
        assert any(edition(node, file) >= FSST_EDITION for file in backup.glob(f"{table}/*.seg")), f"no FSST in {table}"
    archive.pack(backup, release)
    return {"segmentTable": record_segment(recording, release), "cases": recording.cases}
