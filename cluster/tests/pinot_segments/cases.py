"""Columns with their encodings and values. A value is text that Java and Rust parse, a list of those, or None."""

import json
import struct
from dataclasses import dataclass, field
from decimal import Decimal
from itertools import product

FIXED_WIDTH = ["INT", "LONG", "FLOAT", "DOUBLE", "BOOLEAN", "TIMESTAMP"]
TYPES = [*FIXED_WIDTH, "STRING", "BYTES", "JSON", "BIG_DECIMAL"]
# With their numbers in the file.
CODECS = {"PASS_THROUGH": [0], "SNAPPY": [1], "ZSTANDARD": [2], "LZ4": [3, 4]}
NEW_CODECS = {"GZIP": [5], "DELTA": [6], "DELTADELTA": [7]}


@dataclass
class Column:
    type: str
    multi_value: bool = False
    # "dictionary", "variable", "sorted", "disabled", or one of Pinot's compression codecs.
    encoding: str = "dictionary"
    # Of a raw forward index.
    version: int | None = None
    values: list = field(default_factory=list)
    name: str = ""
    # What the error must say.
    refused: str | None = None
    # The properties of its text index, if it has one.
    text: dict | None = None


@dataclass
class Case:
    name: str
    columns: list
    format: str = "v3"
    # Pinot 0.11 has no such setting.
    chunk_rows: int = 1000

    def __post_init__(self):
        for n, column in enumerate(self.columns):
            column.name = column.name or f"c{n:03}_{column.type}_{column.encoding}{column.version or ''}".lower()


def schema(case):
    found = {"schemaName": "t"}
    for n, column in enumerate(case.columns):
        spec, role = {"name": column.name, "dataType": column.type}, "dimension"
        if column.type == "MAP":
            children = {
                name: {"name": name, "dataType": "STRING", "fieldType": "DIMENSION"} for name in ("key", "value")
            }
            spec, role = spec | {"fieldType": "COMPLEX", "childFieldSpecs": children}, "complex"
        elif column.type == "TIMESTAMP" and not column.multi_value:
            spec, role = spec | {"format": "1:MILLISECONDS:TIMESTAMP", "granularity": "1:DAYS"}, "dateTime"
        elif column.type == "BIG_DECIMAL" or (column.type == "DOUBLE" and not column.multi_value and n % 2):
            role = "metric"
        else:
            spec |= {"singleValueField": not column.multi_value, "maxLength": 1 << 30}
        found.setdefault(f"{role}FieldSpecs", []).append(spec)
    return found


def encodings(is_new):
    """Every kind of column that Pinot 1.5, or else 0.11, can write."""
    shapes = [(kind, False) for kind in TYPES] + [(kind, True) for kind in [*FIXED_WIDTH, "STRING", "BYTES"]]
    if is_new:
        shapes.append(("MAP", False))
    else:
        shapes.remove(("BOOLEAN", True))
        shapes.remove(("TIMESTAMP", True))
    for kind, multi in shapes:
        if kind != "MAP":
            yield Column(kind, multi)
            if is_new or not multi:
                yield Column(kind, multi, "MV_ENTRY_DICT" if multi else "sorted")
        if kind in ("STRING", "JSON"):
            yield Column(kind, multi, "variable")
        versions = [2, 3] + [4] * (is_new or not multi) + [5] * (is_new and kind in FIXED_WIDTH)
        for codec, version in product(CODECS | NEW_CODECS if is_new else CODECS, versions):
            if not codec.startswith("DELTA") or (kind in ("INT", "LONG") and not multi):
                yield Column(kind, multi, codec, version)


def value(random, kind):
    """Leaves out what Pinot changes before it builds a segment: NaN, -0.0, NUL and white space in JSON."""
    text = "".join(random.choices('ab %,"\\\né漢😀', k=random.choice([0, 1, 3, 12])))
    match kind:
        case "INT" | "LONG":
            end = 1 << (31 if kind == "INT" else 63)
            return str(random.choice([-end, end - 1, random.randint(-9, 9), *[random.randrange(-end, end)] * 5]))
        case "FLOAT" | "DOUBLE":
            number, code = random.uniform(-1, 1) * 10 ** random.randint(-30, 30), kind[0].lower()
            rounded = repr(*struct.unpack(code, struct.pack(code, number)))
            return random.choice(["Infinity", "-Infinity", "0.0", *[rounded] * 9])
        case "BOOLEAN":
            return random.choice(["true", "false"])
        case "TIMESTAMP":
            return str(random.randint(-(10**12), 10**13))
        case "BIG_DECIMAL":
            return f"{random.choice('+-')}{random.getrandbits(random.choice([3, 60, 200]))}1e{random.randint(-30, 9)}"
        case "BYTES":
            return bytes(random.choices([0, 0, 1, 128, 255], k=random.choice([0, 1, 4, 20]))).hex()
        case "JSON" | "MAP":
            return json.dumps({f"k{text}": text, "other": "1"}, separators=(",", ":"), ensure_ascii=False)
    return text


def fill(random, column, rows, distinct):
    pool = [value(random, column.type) for _ in range(distinct)]
    if column.encoding == "sorted":
        is_number = column.type in FIXED_WIDTH + ["BIG_DECIMAL"] and column.type != "BOOLEAN"
        # Java compares strings by their UTF-16 code units.
        order = Decimal if is_number else lambda text: text.encode("utf-16-be")
        column.values = sorted(random.choices(pool, k=rows), key=order)
        return column
    null_share, longest = random.choice([0, 0.1, 0.5]), random.choice([2, 7])
    for _ in range(rows):
        items = random.choices(pool, k=random.randint(1, longest))
        column.values.append(None if random.random() < null_share else items if column.multi_value else items[0])
    # Pinot's builder throws on a MAP column that has no key in any row.
    if column.type == "MAP" and rows and not any(column.values):
        column.values[0] = pool[0]
    return column


def text_columns():
    setting = "noRawDataForTextIndex"
    for values, placeholder in (
        (["a", "b"], None),
        (["a", "b"], "not kept"),
        (["a", "a"], "-"),
        ([["a"], ["b"]], None),
    ):
        text = {setting: "true"} | ({"rawValueForTextIndex": placeholder} if placeholder else {})
        yield Column("STRING", isinstance(values[0], list), "LZ4", 2, values, refused=setting, text=text)
    for values in (["n", "y"], ["a=b:c#"] * 2, [" ä, b"] * 2, ["", ""], [None, None]):
        yield Column("STRING", False, "LZ4", 2, values, text={})
    yield Column("STRING", values=["a", "a"], text={})
    yield Column("STRING", False, "LZ4", 2, ["n", "n"])


def fixed_cases(random, is_new):
    """Small enough to be kept in the repository."""

    def matching(rows, distinct, keep):
        return [fill(random, column, rows, distinct) for column in encodings(is_new) if keep(column)]

    def plain(column):
        return column.version is None or (column.encoding, column.version) == ("LZ4", 2)

    def typical(column):
        return column.type in ("INT", "STRING") or column.encoding.startswith("DELTA")

    # In separate files, from which the fuzzer takes single columns.
    yield Case("encodings", matching(15, 4, lambda column: plain(column) or typical(column)), "v1", chunk_rows=7)
    yield Case("types", matching(15, 9, plain))
    yield Case("small", [Column("INT", values=["1", None]), Column("STRING", True, "LZ4", 2, [["a", "b"], None])])
    yield Case("empty", matching(0, 1, lambda column: plain(column) and typical(column)))

    batches = matching(27, 4, lambda column: typical(column) and (column.version is None or column.encoding == "LZ4"))
    for column in batches:
        column.values = [item for item in column.values for _ in range(310)]
    yield Case("batches", batches)

    huge = "x" * 1_100_000
    codecs = ["SNAPPY", "ZSTANDARD", "LZ4", *["GZIP"] * is_new]
    yield Case(
        "edges",
        [
            *(Column("STRING", False, codec, 4, ["", huge, "a"]) for codec in codecs),
            Column("STRING", values=["", "", ""]),
            Column("STRING", values=[".vl;" + "a" * 30, "c", "b"]),
            Column("BYTES", values=["", "", ""]),
            Column("BYTES", values=["0100", "0000", "0001"]),
            Column("BIG_DECIMAL", values=["1.5", "-1.5", "0"]),
            Column("LONG", values=[None, None, None]),
            *(Column("INT", values=["3", "1", "2"], name=name) for name in ("a.b", "a.b.size", "a-b$c", "größe")),
        ],
    )
    yield Case("text", list(text_columns()))
    if is_new:
        lines = ["took 12 ms", "user u7 left"]
        # Only a consuming segment can be written with CLPV2.
        clp = Column("STRING", False, "CLP", 4, lines, refused="CLP")
        disabled = Column("INT", False, "disabled", values=["2", "1"], refused="without a forward index")
        yield Case("refused", [clp, disabled, Column("STRING", values=lines)])


def random_cases(random, is_new):
    """Together they have each of `encodings` once."""
    columns = list(encodings(is_new))
    random.shuffle(columns)
    while columns:
        rows = random.choice([1, 2, 999, 1000, 1001, 1024, 1025, 4097, 8192, 8193, 70_000])
        chosen = [columns.pop() for _ in range(min(len(columns), random.randint(1, 4 if rows > 10_000 else 40)))]
        filled = [fill(random, column, rows, random.choice([1, 2, 17, 257, rows])) for column in chosen]
        yield Case(f"random{len(columns)}", filled, random.choice(["v1", "v3", "v3"]), random.choice([33, 1000]))
