"""JSON numbers keep their digits in every function. Python's decimals give the expected values."""

import json
import random
from decimal import Decimal

from harness import wait_for

from system.query.sql_tables import Database
from system.streams.stream_tables import shared_node

# Neighbours are the same double.
NUMBERS = """123456789012345678901 123456789012345678902 9007199254740992 9007199254740993 18446744073709551614
    18446744073709551615 -0.1 -0.10000000000000000001 1.2345678901234567891e18 1234567890123456789.5 1e-400 0""".split()


def document(number):
    return rf'{{"\u0073":"-1\"2\\","a":7,"i":[1,-2,0.5],"a":[{{"n":{number}}}]}}'


def exact(text):
    return json.loads(text, parse_float=Decimal)


def create(db, numbers, **options):
    db.create("numbers", {"id": "INT", "doc": "JSON"}, list(enumerate(map(document, numbers))), **options)


def test_functions_return_all_digits(args):
    draw = random.Random(1)
    numbers = NUMBERS + [repr(draw.uniform(-1, 1) * 10 ** draw.randint(-30, 30)) for _ in range(200)]
    cases = {
        "jsonPathString(doc, '$.a')": lambda n: [{"n": n}],
        "jsonPathString(doc, '$..n')": lambda n: [n],
        "jsonPathString(doc, '$.a[0].n')": lambda n: n,
        "jsonPathArray(doc, '$.a[*].n')[1]": lambda n: n,
        "jsonExtractScalar(doc, '$.a[?(@.n)].n', 'BIG_DECIMAL')": lambda n: n,
        "jsonExtractIndex(doc, '$.a[0].n', 'STRING')": lambda n: n,
        "jsonPathLong(doc, '$.a[0].n', 42)": lambda n: int(n) if abs(n) < 2**63 else 42,
        "jsonPathDouble(doc, '$.a[0].n')": lambda n: Decimal(repr(float(n))),
        "jsonStringToMap(doc)": lambda n: exact(document(n)),
    }
    with Database(shared_node(args.gamay)) as db:
        create(db, numbers, realtime=True)
        for call, expected in cases.items():
            rows = db.query(f"SELECT {call} FROM numbers ORDER BY id")
            assert isinstance(rows, list), rows
            for [found], number in zip(rows, numbers, strict=True):
                assert exact(str(found)) == expected(Decimal(number)), (call, found, number)
        wide = "{" + ",".join(f'"k{n % 70}":{n}' for n in range(100)) + "}"
        db.check((f"SELECT toJsonMapStr('{wide}')", [[json.dumps(json.loads(wide), separators=(",", ":"))]]))


def test_filters_compare_all_digits(args):
    with Database(shared_node(args.gamay)) as db:
        create(db, NUMBERS, config={"tableIndexConfig": {"jsonIndexColumns": ["doc"]}})
        select, match = "SELECT id FROM numbers WHERE {} ORDER BY id", """JSON_MATCH(doc, '"$.a[*].n" {} {}')"""
        explain = "EXPLAIN ANALYZE " + select.format(match.format("=", 0))
        wait_for("the index", lambda: "by the json index" in str(db.query(explain)))
        for bound in NUMBERS:
            for order, operator in ((-1, "<"), (0, "=="), (1, ">")):
                ids = [[id] for id, number in enumerate(NUMBERS) if Decimal(number).compare(Decimal(bound)) == order]
                indexed = select.format(match.format(operator[0], bound))
                path = select.format(f"jsonPathExists(doc, '$.a[?(@.n {operator} {bound})]')")
                db.check((path, ids), (indexed, ids), (f"SET skipIndexes = 'doc=json'; {indexed}", ids))


def test_long_numbers_stay_numbers(args):
    long, point = "1.23456789012345678901", '{"type":"Point","coordinates":[-122.500000000000001,37.250000000000001]}'
    with Database(shared_node(args.gamay)) as db:
        create(db, [long, long + "0", long + "1"])
        db.check(
            (f"""SELECT id FROM numbers WHERE JSON_MATCH(doc, '"$.a[0].n" = {long}00') ORDER BY id""", [[0], [1]]),
            (f"SELECT ST_AsText(ST_GeomFromGeoJSON('{point}'))", [["POINT (-122.5 37.25)"]]),
        )
