"""Compares functions with DuckDB, Python and the answers of Apache Pinot 1.5.1 that are recorded in pinot_answers/.

To add a case, append an expression or a query to a file there and run this module with JAVA CLASSPATH, using
the jars of org.apache.pinot:pinot-core in the versions that the POM org.apache.pinot:pinot manages.
"""

import ipaddress
import json
import random
import subprocess
import sys
import tempfile
import time
import uuid
from pathlib import Path

import duckdb
from harness import Node

ANSWERS = Path(__file__).resolve().parent / "pinot_answers"
DAMAGED_COPIES = 20
TYPES = {"id": "INT", "g": "INT", "u": "INT", "step": "INT", "ts": "LONG", "big": "LONG", "d": "DOUBLE", "s": "STRING"}
SKETCHES = {
    "theta": "toThetaSketch(s)",
    "tup": "toIntegerSumTupleSketch(s, step)",
    "cpc": "toCpcSketch(s)",
    "ull": "toULL(s, 6)",
}
FIELDS = [{"name": name, "dataType": kind} for name, kind in TYPES.items()]
FIELDS += [{"name": "ns", "dataType": "INT", "singleValueField": False}]
FIELDS += [{"name": "tags", "dataType": "STRING", "singleValueField": False}]
SCHEMA = {
    "schemaName": "t",
    "dimensionFieldSpecs": FIELDS,
    "metricFieldSpecs": [{"name": name, "dataType": "BYTES"} for name in SKETCHES],
}
TRANSFORMS = [{"columnName": name, "transformFunction": call} for name, call in SKETCHES.items()]
TABLE = {
    "tableName": "t",
    "tableType": "OFFLINE",
    "segmentsConfig": {"replication": "1"},
    "tenants": {},
    "metadata": {},
    "ingestionConfig": {"transformConfigs": TRANSFORMS},
}
STAR_TREE = {
    "dimensionsSplitOrder": ["g", "step"],
    "functionColumnPairs": [
        "DISTINCT_COUNT_THETA_SKETCH__theta",
        "DISTINCT_COUNT_TUPLE_SKETCH__tup",
        "DISTINCT_COUNT_CPC_SKETCH__cpc",
        "DISTINCT_COUNT_ULL__ull",
    ],
    "aggregationConfigs": [
        {
            "columnName": "id",
            "aggregationFunction": "DISTINCTCOUNTTHETASKETCH",
            "functionParameters": {"nominalEntries": 64},
        }
    ],
}
# Operators and special forms, which system.functions does not list.
SYNTAX = """and or not in notin between case casewhen cast equals notequals greaterthan greaterthanorequal lessthan
lessthanorequal isnull isnotnull isdistinctfrom isnotdistinctfrom like likevar lookup"""


def row(n):
    mixed = pow(n + 2, 5, 1_000_003)
    values = [n, n % 3, mixed % 40, mixed // 40 % 4, n // 50 * 10, (mixed - 500_000) << 14, mixed % 1000 / 8]
    arrays = {"ns": [n % 7, mixed % 5 + 7, 20][: n % 3 + 1], "tags": ["a", "bb", "c"][: n % 3 + 1]}
    return dict(zip(TYPES, [*values, f"é{mixed % 2000}"], strict=True)) | arrays


ROWS = [row(n) for n in range(6000)]


def write_table(folder, indexes):
    Path(folder, "schema.json").write_text(json.dumps(SCHEMA))
    Path(folder, "table.json").write_text(json.dumps({**TABLE, "tableIndexConfig": indexes}))
    for part in range(2):
        Path(folder, f"part{part}.json").write_text("".join(json.dumps(each) + "\n" for each in ROWS[part::2]))


def recorded(name):
    lines = (ANSWERS / name).read_text().splitlines()
    assert lines
    return [line.split(" => ") for line in lines]


def value(node, expression):
    return node.rows(f"SELECT {expression}")[0][0]


def error(node, sql):
    return "".join(each["message"] for each in node.query(sql)["exceptions"])


def without_flags(sketch):
    """Java sets other hints (ordered, single item) in byte 5 of the same theta or tuple sketch."""
    return sketch[:10] + sketch[12:] if isinstance(sketch, str) and sketch[:6] in ("010303", "010309") else sketch


def check_recorded_answers(node):
    wrong = []
    for name, options in (("scalars.txt", None), ("dialect.txt", "dialect=pinot"), ("queries.txt", None)):
        for sql, expected in recorded(name):
            is_query = sql.startswith("SELECT")
            answer = node.query(sql if is_query else f"SELECT {sql}", options)
            found = answer["exceptions"] or answer["resultTable"]["rows"]
            if answer["exceptions"] or expected == "error":
                same = answer["exceptions"] and expected == "error" and "unknown function" not in str(found)
            else:
                same = without_flags(found if is_query else found[0][0]) == without_flags(json.loads(expected))
            if not same:
                wrong.append(f"{sql}: {found}, not {expected}")
    assert not wrong, "\n".join(wrong)


def check_pinots_sketches_and_ours_are_read(node):
    [(sql, pinots)] = recorded("sketches.txt")
    distinct, median = len({each["s"] for each in ROWS}), sorted(each["d"] for each in ROWS)[len(ROWS) // 2]
    readers = [
        ("distinctCountThetaSketch(fromBase64(x))", distinct),
        ("distinctCountTupleSketch(fromBase64(x))", distinct),
        ("distinctCountCPCSketch(fromBase64(x))", distinct),
        ("distinctCountHLLPlus(hexToBytes(x))", distinct),
        ("percentileKLL(fromBase64(x), 50)", median),
        ("percentileTDigest(hexToBytes(x), 50)", median),
        ("percentileEst(hexToBytes(x), 50)", 20),
    ]
    for sketches in json.loads(pinots) + node.rows(sql):
        for sketch, (reader, exact) in zip(sketches, readers, strict=True):
            estimate = value(node, f"{reader} FROM (VALUES ('{sketch}'), (''), ('{sketch}')) AS v(x)")
            assert abs(estimate / exact - 1) < 0.25, (reader, estimate, exact)


def check_damaged_sketches(node):
    rng = random.Random(1)
    for writer, reader in [
        ("fromBase64(distinctCountRawThetaSketch(u))", "distinctCountThetaSketch({})"),
        ("fromBase64(distinctCountRawIntegerSumTupleSketch(tup, 32))", "distinctCountTupleSketch({})"),
        ("fromBase64(distinctCountRawCPCSketch(s, 5))", "distinctCountCPCSketch({})"),
        ("fromULL(distinctCountRawULL(s, 4))", "distinctCountULL({})"),
        ("fromBase64(percentileRawKLL(d, 50, 8))", "percentileKLL({}, 50)"),
        ("fromBase64(frequentStringsSketch(tags))", "frequentStringsSketch({})"),
        ("hexToBytes(percentileRawTDigest(g, 50))", "percentileRawTDigest({}, 50)"),
        ("hexToBytes(percentileRawEst(g, 50))", "percentileRawEst({}, 50)"),
        ("fromBase64(idSet(ts))", "inIdSet(1, toBase64({}))"),
    ]:
        whole = bytes.fromhex(value(node, f"{writer} FROM t"))
        assert not error(node, "SELECT " + reader.format(f"hexToBytes('{whole.hex()}')")), reader
        assert error(node, "SELECT " + reader.format(f"hexToBytes('{whole[:-5].hex()}')")), reader
        for _ in range(DAMAGED_COPIES):
            damaged = bytearray(whole)
            damaged[rng.randrange(min(len(whole), 64))] = rng.choice([0, 1, 20, 127, 255, rng.randrange(256)])
            sql = "SELECT " + reader.format(f"hexToBytes('{damaged.hex()}')")
            assert "panicked" not in error(node, sql), sql


def check_star_tree(node):
    calls = "distinctCountThetaSketch(theta), distinctCountRawThetaSketch(id, 'nominalEntries=64'), "
    calls += "sumValuesIntegerSumTupleSketch(tup), distinctCountCPCSketch(cpc), distinctCountULL(ull)"
    sql = f"SELECT g, {calls} FROM t WHERE step > 0 GROUP BY g ORDER BY g"
    tree, scan = node.query(sql), node.query(sql, "useStarTree=false")
    assert tree["resultTable"] == scan["resultTable"]
    assert tree["numDocsScanned"] * 100 < scan["numDocsScanned"]


def check_id_sets(node):
    for column in ("id", "big", "s", "d"):
        ids = value(node, f"idSet({column}, 'expectedInsertions=1000;fpp=1e-9') FROM t WHERE id < 50")
        wanted = {each[column] for each in ROWS[:50]}
        expected = sum(each[column] in wanted for each in ROWS)
        assert value(node, f"count(*) FROM t WHERE inIdSet({column}, '{ids}') = 1") == expected


def check_against_duckdb(node, folder):
    duck = duckdb.connect()
    duck.execute(f"CREATE TABLE t AS FROM read_json('{folder}/part*.json')")
    grouped, each_row = "FROM t GROUP BY u ORDER BY u LIMIT 50", "FROM t ORDER BY id LIMIT 5000"
    zone = "CASE g WHEN 0 THEN 'UTC' WHEN 1 THEN 'Asia/Tokyo' END"
    for ours, theirs, rest in [
        ("exprMax(s, step, big)", "first(s ORDER BY step DESC, big DESC)", grouped),
        ("exprMin(tags, big)", "arg_min(tags, big)", grouped),
        ("exprMax(id, step)", "first(id ORDER BY step DESC, id)", grouped),
        ("exprMin(nullif(g, 1), nullif(id, 0))", "arg_min_null(nullif(g, 1), nullif(id, 0))", grouped),
        ("round(fourthMoment(g))", "sum(pow(g - 1, 4))", "FROM t"),
        (
            "sumArrayLong(ARRAY[g, u]) OVER (ORDER BY id)",
            "[sum(g) OVER (ORDER BY id), sum(u) OVER (ORDER BY id)]",
            "FROM t WHERE id < 50 ORDER BY id LIMIT 50",
        ),
        (
            "filterMv(ns, 'v > 2.5 AND v NOT IN (8, 20) OR v BETWEEN -1 AND 0')",
            "[v FOR v IN ns IF v > 2.5 AND v NOT IN (8, 20) OR v = 0]",
            each_row,
        ),
        ("filterMv(tags, 'REGEXP_LIKE(v, ''^b'') OR NOT v != ''c''')", "[v FOR v IN tags IF v <> 'a']", each_row),
        (f"hourMV(fromEpochHoursMV(ns), {zone})", "CASE WHEN g < 2 THEN [(v + 9 * g) % 24 FOR v IN ns] END", each_row),
        ("jsonPathLong('[' || arrayToString(ns, ',') || ']', '$[' || step || ']')", "ns[step + 1]", each_row),
        ("arrayPushBack(ns, nullif(g, 1))", "CASE WHEN g <> 1 THEN list_append(ns, g) END", each_row),
        ("arraysOverlap(ns, ARRAY[u, 3])", "list_has_any(ns, [u, 3])", each_row),
        ("sha(s), bitMask(u)", "sha1(s), 1::BIGINT << u", each_row),
        (
            "and(between(u, 3, 30), notIn(g, 1), like(s, '%1'))",
            "u BETWEEN 3 AND 30 AND g <> 1 AND s LIKE '%1'",
            each_row,
        ),
    ]:
        expected = [list(each) for each in duck.execute(f"SELECT {theirs} {rest}").fetchall()]
        assert node.rows(f"SELECT {ours} {rest}") == expected, ours


def check_ip_addresses(node):
    rng = random.Random(2)
    for size in (4, 16) * 10:
        address = ipaddress.ip_address(rng.randbytes(size))
        network = ipaddress.ip_network((address, rng.randrange(size * 8 + 1)), strict=False)
        cidr = f"'{address}/{network.prefixlen}'"
        expected = {
            f"ipNetmask({cidr})": str(network.netmask),
            f"ipHostmask({cidr})": str(network.hostmask),
            f"ipMaskLen({cidr})": network.prefixlen,
            f"ipFamily('{address}')": address.version,
            f"isIPv6String('{address}')": size == 16,
        }
        if size == 4:
            expected |= {f"ipv4ToLong('{address}')": int(address), f"longToIpv4({int(address)})": str(address)}
        else:
            expected |= {f"ipv6ToBytes('{address}')": address.packed.hex()}
        assert node.rows("SELECT " + ", ".join(expected)) == [list(expected.values())], cidr


def check_uuids_and_random_values(node):
    # One instant in versions 1, 6 and 7.
    for text in (
        "C232AB00-9414-11EC-B3C8-9F6BDECED846",
        "1EC9414C-232A-6B00-B3C8-9F6BDECED846",
        "017F22E2-79B0-7CC3-98C4-DC0C0C07398F",
    ):
        assert value(node, f"uuidTimestamp('{text}')") == 0x017F22E279B0
    for version in (4, 7):
        made = {uuid.UUID(text) for _ in range(2) for [text] in node.rows(f"SELECT uuidV{version}() FROM t LIMIT 100")}
        assert len(made) == 200 and {each.version for each in made} == {version}
    assert abs(value(node, "uuidTimestamp(uuidV7())") / 1000 - time.time()) < 600
    assert abs(value(node, "agoMV(ARRAY['PT1H'])")[0] / 1000 + 3600 - time.time()) < 600
    assert value(node, "rand()") != value(node, "rand()")
    for condition in ("rand() < 0.5", "rand() - rand() < 0", "g + rand() < 1.5"):
        assert 2750 < value(node, f"count(*) FROM t WHERE {condition}") < 3250, condition
    rows = node.rows("SELECT r, r + 1 FROM (SELECT rand() AS r FROM t) WHERE r < 0.5 LIMIT 100")
    assert all(r < 0.5 and more == r + 1 for r, more in rows), rows[:5]
    rows = node.rows("SELECT rand() AS r, id FROM t ORDER BY r LIMIT 100")
    assert rows == sorted(rows) and rows[-1][0] < 0.1, rows[:5]


def check_refusals(node):
    for call, reason in [
        ("groovy('{}', 'arg0', id)", "does not support Groovy"),
        ("clpDecode(s, s, s)", "does not support CLP"),
        ("generateIntArray(0, 2000000000, 1)", "limit of 1000000 elements"),
        (r"regexpLike(repeat('a', 60) || 'cb', '^(a|aa)+\1(?=b)')", "backtracking limit"),
        ("jsonPath('{}', '$[?" + "(" * 100 + "')", "nested conditions"),
        ("distinctCountThetaSketch(s, '', 'id IN (SELECT id FROM t)', '$1')", "subqueries are not allowed"),
        ("distinctCountThetaSketch(s, '', 'g = 1', '$2')", "$0 to $1"),
        ("filterMv(ns, 'id > 1')", "tests v"),
        ("funnelMaxStep(ts, 10, 3, g = 1)", "n conditions"),
    ]:
        message = error(node, f"SELECT {call} FROM t")
        assert reason in message, (call, message)


def check_coverage(node):
    known = {name for [name] in node.rows("SELECT name FROM system.functions LIMIT 10000")} | set(SYNTAX.split())
    shares = []
    for kind, *names in map(str.split, (ANSWERS / "names.txt").read_text().splitlines()):
        missing = sorted(set(names) - known)
        print(f"{kind}: {len(names) - len(missing)} of {len(names)}; missing {' '.join(missing)}")
        shares.append(1 - len(missing) / len(names))
    assert min(shares) >= 0.9, shares


def load(node, gamay, folder):
    write_table(folder, {"starTreeIndexConfigs": [STAR_TREE]})
    for route, name in (("/schemas", "schema.json"), ("/tables", "table.json")):
        node.text("POST", node.controller + route, json.loads(Path(folder, name).read_text()))
    for part in range(2):
        command = [gamay, "ingest", f"{folder}/part{part}.json", "--table", "t", "--controller", node.controller]
        done = subprocess.run(command, capture_output=True, text=True, timeout=300)
        assert done.returncode == 0, done.stderr


def test_functions_answer_as_pinot(args):
    with tempfile.TemporaryDirectory() as folder, Node(args.gamay, "start") as node:
        load(node, args.gamay, folder)
        check_recorded_answers(node)
        check_pinots_sketches_and_ours_are_read(node)
        check_damaged_sketches(node)
        check_star_tree(node)
        check_id_sets(node)
        check_against_duckdb(node, folder)
        check_ip_addresses(node)
        check_uuids_and_random_values(node)
        check_refusals(node)
        check_coverage(node)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        write_table(scratch, {})
        opens = [
            f"--add-opens=java.base/{name}=ALL-UNNAMED"
            for name in ("java.nio", "sun.nio.ch", "jdk.internal.misc", "jdk.internal.ref")
        ]
        files = sys.argv[3:] or ["scalars.txt", "dialect.txt", "queries.txt", "sketches.txt"]
        command = [sys.argv[1], *opens, "-cp", sys.argv[2], "Record.java", scratch, *files]
        subprocess.run(command, cwd=ANSWERS, check=True, timeout=300)
