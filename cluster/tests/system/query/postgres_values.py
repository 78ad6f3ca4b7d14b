"""Edge values of PostgreSQL's types, a table of them, and what counts as the same result."""

import math
import random
import re
from decimal import Decimal

from harness import eventually

TIMES = ["2024-01-31 10:20:30.456", "2024-02-29 00:00:00", "1969-12-31 23:59:59.999", "2023-01-01 12:00:00"]
TIMES += [
    "2024-03-10 02:30:00",
    "2024-11-03 01:30:00",
    "2024-11-03 06:30:00",
    "2021-01-03 23:00:05",
    "0001-01-01 00:00:00",
]
VALUES = {
    "integer": ["1", "0", "2", "-1", "3", "7", "-7", "10", "32", "64", "491", "2147483647", "-2147483648"],
    "bigint": ["1", "0", "-5", "12", "1700000000", "9007199254740993", "9223372036854775807", "-9223372036854775808"],
    "numeric": ["1.5", "0", "2.5", "-2.5", "0.1", "100", "-0.001", "1234.5678", "0.5", "12345678901234567890.5"],
    "real": ["1.5", "0", "0.1", "-2.5", "16777216", "1e30", "1e-30", "1000000", "NaN", "Infinity"],
    "double precision": [
        "1.5",
        "0",
        "0.1",
        "2.5",
        "-0.5",
        "-1",
        "100",
        "1e15",
        "1e308",
        "1e-300",
        "1700000000.25",
        "NaN",
        "-Infinity",
    ],
    "text": [
        "abc",
        "",
        "a",
        "b",
        "a-b-c",
        "-",
        " a\tb \n",
        "Straße éA_x 1b",
        "a_b",
        "a\\_b",
        "%b%",
        "12",
        " -7 ",
        "1.50",
        "1e3",
        "t",
        "no",
    ],
    "boolean": ["true", "false"],
    "bytea": ["\\x6869", "\\x", "\\x00ff"],
    "date": [
        "2024-01-31",
        "2024-02-29",
        "1969-12-31",
        "2024-03-10",
        "2024-01-07",
        "2021-01-01",
        "2000-12-31",
        "0001-01-01",
    ],
    "timestamp": TIMES,
    "timestamptz": [*TIMES, "2024-01-31 10:00:00+05:30", "2024-11-03 05:30:00Z"],
    "interval": [
        "1 day",
        "0",
        "3m",
        "1 mon",
        "-1 mon 2 days",
        "1 year 2 months 3 days 04:05:06.789",
        "36 hours",
        "-90 min",
    ],
    "json": ['{"a":1,"b":{"a":"x"},"abc":null}', '[1,"b",[2.50],{"a":true}]', '"a"', "null", "1e2"],
    "text[]": ["{a,b}", "{}", '{"a b",""}', "{abc}"],
    "integer[]": ["{1,2,3}", "{}", "{-1}"],
}
VALUES["jsonb"] = [*VALUES["json"], '{"bb": 1, "a": 2, "a": 3.10}']
# Only literals have these values.
MORE = {
    "numeric": ["1.50", "0.000", "1e3", "NaN"],
    "interval": [
        "1.5 weeks",
        "0.5 mon",
        "1.25 years",
        "P1DT2H",
        "2 days ago",
        "-1 +02:03",
        "1 ms",
        "1 us",
        "1:30",
        "1 day 1 day",
    ],
    "timestamp": ["2024-01-31T10:20:30+02", "2024-01-31 10:20:30.456789", "20240131", "2024-02-30", "1700000000000"],
    "date": ["2024-01-31 23:59:59", "2024/2/3", "2024-13-01", "9999-12-31"],
    "text": [
        "2024-01-31",
        "2024-01-31 10:00:00+02",
        "1 day",
        "Infinity",
        "1e400",
        '{"a": [1]}',
        "0x10",
        "1_0",
        "+5",
        "o",
    ],
    "text[]": ["{a,NULL}"],
    "integer[]": ["{1,NULL}"],
}
STORED = {
    "integer": "INT",
    "bigint": "LONG",
    "numeric": "BIG_DECIMAL",
    "real": "FLOAT",
    "double precision": "DOUBLE",
    "text": "STRING",
    "boolean": "BOOLEAN",
    "bytea": "BYTES",
    "date": "TIMESTAMP",
    "timestamp": "TIMESTAMP",
    "json": "JSON",
    "text[]": "STRING[]",
    "integer[]": "INT[]",
}
ROWS = 24


def quoted(value):
    return "NULL" if value is None else "'" + value.replace("'", "''") + "'"


def column(kind, number):
    return re.sub(r"\W+", "_", kind) + str(number)


def as_json(kind, value):
    if value is None:
        return None
    if kind.endswith("[]"):
        items = [item.strip('"') for item in value[1:-1].split(",")] if value != "{}" else []
        return [int(item) for item in items] if kind == "integer[]" else items
    return value.removeprefix("\\x") if kind == "bytea" else value


def load_edges(db, postgres):
    """The table `edges`, with two columns of each type, in both servers."""
    rng, kinds = random.Random(15), {column(kind, number): kind for kind in STORED for number in (1, 2)}
    stored = {kind: [value for value in VALUES[kind] if (kind, value) != ("json", "null")] for kind in STORED}
    rows = [[rng.choice([*stored[kind], None]) for kind in kinds.values()] for _ in range(ROWS)]
    fields = [{"name": "id", "dataType": "INT"}]
    for name, kind in kinds.items():
        fields.append({"name": name, "dataType": STORED[kind].removesuffix("[]"), "singleValueField": "[" not in kind})
        fields[-1] |= {"logicalType": "DATE"} if kind == "date" else {}
    db.create("edges", {}, schema={"dimensionFieldSpecs": fields})
    records = [
        {"id": id, **{name: as_json(kind, value) for (name, kind), value in zip(kinds.items(), row, strict=True)}}
        for id, row in enumerate(rows)
    ]
    for part in (records[::2], records[1::2]):
        status, answer = db.load("edges", part)
        assert status == 200, answer
    eventually(lambda: db.query("SELECT count(*) FROM edges"), [[ROWS]])
    postgres.rows(f"CREATE TABLE edges (id int, {', '.join(f'{name} {kind}' for name, kind in kinds.items())})")
    for id, row in enumerate(rows):
        postgres.rows(f"INSERT INTO edges VALUES ({id}, {', '.join(map(quoted, row))})")


FLOAT4, FLOAT8, NUMERIC = 700, 701, 1700
# smallint is sent as integer, and varchar and uuid as text.
SENT_AS = {21: 23, 1043: 25, 2950: 25, 1015: 1009, 1005: 1007}


def same_value(kind, found, expected):
    """Within the limits that postgres.md states: 15 digits, trailing zeros and the sign of zero."""
    if found == expected or None in (found, expected):
        return found == expected
    if kind in (FLOAT4, FLOAT8):
        return math.isclose(float(found), float(expected), rel_tol=1e-6 if kind == FLOAT4 else 1e-14)
    if kind == NUMERIC:
        found, expected = Decimal(found), Decimal(expected)
        is_rounded = len(expected.as_tuple().digits) > 14 or expected.as_tuple().exponent < -14
        return (
            found == expected or is_rounded and abs(found - expected) <= max(abs(expected) / 10**13, Decimal("1e-16"))
        )
    if kind in (1021, 1022, 1231):
        items = [text[1:-1].split(",") for text in (found, expected)]
        element = {1021: FLOAT4, 1022: FLOAT8, 1231: NUMERIC}[kind]
        return len(items[0]) == len(items[1]) and all(same_value(element, *pair) for pair in zip(*items, strict=True))
    return False


def same_rows(types, found, expected):
    pairs = (zip(types, *rows, strict=True) for rows in zip(found, expected, strict=True))
    return len(found) == len(expected) and all(same_value(*cells) for row in pairs for cells in row)


def difference(found, expected):
    """How Gamay's result differs from PostgreSQL's, or None."""
    types = [SENT_AS.get(kind, kind) for kind in expected.types]
    if (found.names, found.types) != (expected.names, types):
        return f"columns {found.names} {found.types}, not {expected.names} {types}"
    return None if same_rows(types, found.rows, expected.rows) else f"{found.rows!s:.300}, not {expected.rows!s:.300}"
