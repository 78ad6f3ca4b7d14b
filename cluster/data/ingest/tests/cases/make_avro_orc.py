#!/usr/bin/env python3
"""Makes the Avro and ORC cases beside it, each with the rows that went in (needs fastavro with its codecs, pyorc)."""
import datetime as dt, decimal, io, json, os, zoneinfo
import fastavro, pyorc  # and pyarrow, at the end

here = os.path.dirname(os.path.abspath(__file__))
D = decimal.Decimal
UTC = dt.timezone.utc
SYNC = bytes(range(16))


def case(name, data, title, **said):
    os.makedirs(os.path.join(here, name), exist_ok=True)
    ending = "avro" if "-avro-" in name else "orc"
    with open(os.path.join(here, name, "input." + ending), "wb") as f:
        f.write(data)
    lines = [f'  {json.dumps(k)}: {json.dumps(v, ensure_ascii=False)}' for k, v in said.items() if k != "rows"]
    if "rows" in said:
        rows = ",\n    ".join(json.dumps(r, ensure_ascii=False) for r in said["rows"])
        lines.append(f'  "rows": [\n    {rows}\n  ]')
    with open(os.path.join(here, name, "case.json"), "w") as f:
        f.write("{\n" + ",\n".join([f'  "title": {json.dumps(title)}', f'  "file": "input.{ending}"', *lines]) + "\n}\n")


def ms(text):
    """A wall clock in milliseconds, cut toward the past."""
    t = dt.datetime.fromisoformat(text).replace(tzinfo=UTC) - dt.datetime(1970, 1, 1, tzinfo=UTC)
    return t // dt.timedelta(milliseconds=1)


def record(*fields, name="row", **more):
    return {"type": "record", "name": name, "fields": [{"name": n, "type": t} for n, t in fields], **more}


def avro(schema, rows, **options):
    out = io.BytesIO()
    fastavro.writer(out, schema, rows, sync_marker=SYNC, **options)
    return out.getvalue()


def long(n):
    n, out = (n << 1) ^ (n >> 63), b""
    while n > 127:
        n, out = n >> 7, out + bytes([n & 127 | 128])
    return out + bytes([n])


def text(b):
    return long(len(b)) + b


def container(schema, blocks, codec=b"null", schema_json=None):
    """Blocks of rows as they are given, also empty ones."""
    head = {b"avro.schema": (schema_json or json.dumps(schema)).encode(), b"avro.codec": codec}
    out = b"Obj\x01" + long(len(head)) + b"".join(text(k) + text(v) for k, v in head.items()) + b"\0" + SYNC
    for rows in blocks:
        body = io.BytesIO()
        for row in rows:
            fastavro.schemaless_writer(body, schema, row)
        out += long(len(rows)) + text(body.getvalue()) + SYNC
    return out


# Avro: every type, with and without a value.
logical = lambda base, name, **more: {"type": base, "logicalType": name, **more}
fixed = lambda size, name, **more: {"type": "fixed", "name": f"f{size}{name}", "size": size, **more}
day, at = dt.date(1969, 12, 31), dt.datetime(1950, 6, 1, 1, 2, 3, 250, UTC)
plain = [
    ("i", "int", "INT", -5, -5), ("l", "long", "LONG", 2**53 + 1, 2**53 + 1), ("f", "float", "FLOAT", 0.5, 0.5),
    ("d", "double", "DOUBLE", 0.1, 0.1), ("b", "boolean", "BOOLEAN", True, True), ("s", "string", "STRING", "é\u0000x", "é\u0000x"),
    ("x", "bytes", "BYTES", b"\x00\xff", "00ff"), ("fix", fixed(3, "a"), "BYTES", b"abc", "616263"),
    ("e", {"type": "enum", "name": "e", "symbols": ["A", "B"]}, "STRING", "B", "B"),
    ("day", logical("int", "date"), "TIMESTAMP", day, ms("1969-12-31")),
    ("tms", logical("int", "time-millis"), "STRING", dt.time(1, 2, 3, 4000), "01:02:03.004"),
    ("tus", logical("long", "time-micros"), "STRING", dt.time(23, 59, 59, 5), "23:59:59.000005"),
    ("ms", logical("long", "timestamp-millis"), "TIMESTAMP", at, ms("1950-06-01T01:02:03")),
    ("us", logical("long", "timestamp-micros"), "TIMESTAMP", at, ms("1950-06-01T01:02:03.000250")),
    ("ns", logical("long", "timestamp-nanos"), "TIMESTAMP", 1_700_000_000_123_456_789, 1_700_000_000_123),
    ("lms", logical("long", "local-timestamp-millis"), "TIMESTAMP", dt.datetime(2024, 7, 1, 12), ms("2024-07-01T12:00")),
    ("lus", logical("long", "local-timestamp-micros"), "TIMESTAMP", dt.datetime(9999, 12, 31, 23), ms("9999-12-31T23:00")),
    ("db", logical("bytes", "decimal", precision=40, scale=3), "BIG_DECIMAL", D("-1234567890123456789012345678901.250"),
     "-1234567890123456789012345678901.25"),
    ("df", {**fixed(9, "d"), "logicalType": "decimal", "precision": 20, "scale": 2}, "BIG_DECIMAL", D("-0.01"), "-0.01"),
    ("u", logical("string", "uuid"), "STRING", "6F9619FF-8B86-D011-B42D-00CF4FC964FF", "6F9619FF-8B86-D011-B42D-00CF4FC964FF"),
    ("uf", {**fixed(16, "u"), "logicalType": "uuid"}, "STRING", bytes(range(16)), "00010203-0405-0607-0809-0a0b0c0d0e0f"),
    ("dur", {**fixed(12, "t"), "logicalType": "duration"}, "STRING", bytes([1, 0, 0, 0, 2, 0, 0, 0, 184, 11, 0, 0]), "P1M2DT3S"),
    ("odd", logical("long", "of-my-own"), "LONG", 7, 7),
]
schema = record(*[(n, ["null", t]) for n, t, *_ in plain])
# Values that fastavro would convert by itself go in as they are.
plainly = json.dumps(schema)
for name in ["uuid", "duration", "timestamp-nanos"]:
    plainly = plainly.replace(f'"logicalType": "{name}"', '"was": ""')
raw = fastavro.parse_schema(json.loads(plainly))
rows = [{n: v for n, _, _, v, _ in plain}, {n: None for n, *_ in plain}]
case("80-avro-types", container(raw, [rows], schema_json=json.dumps(schema)), "Every type of Avro, and a null of each",
     columns={n: t for n, _, t, *_ in plain}, rows=[[w for *_, w in plain], [None] * len(plain)])

two = record(("id", "long"), ("g", "string"))
some = [{"id": i, "g": f"g{i % 7}"} for i in range(1, 401)]
blocks = [[], some[:3], [], []] + [some[i : i + 5] for i in range(3, 400, 5)] + [[]]
case("81-avro-empty-blocks", container(two, blocks), "Many small blocks, some with no rows: at the start, one after the other, at the end",
     columns={"id": "LONG", "g": "STRING"}, count=400, sum={"id": sum(range(401))})
for codec in ["deflate", "snappy", "zstandard", "bzip2", "xz", "lz4"]:
    case(f"82-avro-{codec}", avro(two, some, codec=codec, sync_interval=900), f"Blocks packed with {codec}",
         columns={"id": "LONG", "g": "STRING"}, count=400, sum={"id": sum(range(401))})

inner = record(("a", "int"), name="inner")
unions = record(("vn", ["long", "null", "string"]), ("sl", ["string", "long"]), ("il", ["int", "null", "long"]), ("ld", ["long", "double"]),
                ("fd", ["double", "float", "null"]), ("bs", ["null", "boolean", "string", "bytes"]), ("rs", ["null", inner, "string"]),
                ("as", [{"type": "array", "items": "int"}, "string"]), ("one", ["string"]),
                ("list", {"type": "array", "items": ["null", "string", "long"]}), ("two", {"type": "array", "items": ["string", "long"]}))
rows = [
    {"vn": 9007199254740993, "sl": "0005", "il": 5, "ld": 2**53 + 1, "fd": 0.5, "bs": True, "rs": {"a": 1}, "as": [1, 2], "one": "x", "list": ["a", None, 5], "two": ["a", 7]},
    {"vn": None, "sl": 5, "il": None, "ld": 0.25, "fd": None, "bs": "true", "rs": "x", "as": "y", "one": "", "list": [], "two": []},
    {"vn": "five", "sl": "", "il": 2**40, "ld": 0, "fd": -1.5, "bs": b"\x00\xff", "rs": None, "as": [], "one": "z", "list": [None], "two": ["b"]},
]
case("83-avro-unions", avro(unions, rows), "Unions of several types, in every order: each value is kept",
     columns={"vn": "STRING", "sl": "STRING", "il": "LONG", "ld": "BIG_DECIMAL", "fd": "DOUBLE", "bs": "STRING", "rs": "STRING", "as": "STRING", "one": "STRING",
              "list": "JSON", "two": "STRING[]"},
     rows=[["9007199254740993", "0005", 5, "9007199254740993", 0.5, "true", '{"a":1}', "[1,2]", "x", '["a",null,5]', ["a", "7"]],
           [None, "5", None, "0.25", None, "true", "x", "y", "", "[]", []],
           ["five", "", 2**40, "0", -1.5, "00ff", None, "[]", "z", "[null]", ["b"]]])

deep = record(("who", ["null", record(("name", ["null", "string"]), ("at", ["null", record(("zip", "string"), name="place")]), name="who")]),
              ("tags", ["null", {"type": "array", "items": "string"}]), ("m", {"type": "map", "values": ["null", "double"]}),
              ("all", {"type": "array", "items": ["null", record(("k", ["int", "null"]), name="k")]}))
rows = [{"who": {"name": "Ann", "at": {"zip": "01"}}, "tags": ["b", "a"], "m": {"z": 1.5, "a": None}, "all": [{"k": 1}, None, {"k": None}]},
        {"who": None, "tags": None, "m": {}, "all": []}, {"who": {"name": None, "at": None}, "tags": [], "m": {"x": 0.0}, "all": [None]}]
case("84-avro-nested", avro(deep, rows), "Records in records, null at every level; maps in their order",
     columns={"who.name": "STRING", "who.at.zip": "STRING", "tags": "STRING[]", "m": "JSON", "all": "JSON"},
     rows=[["Ann", "01", ["b", "a"], '{"z":1.5,"a":null}', '[{"k":1},null,{"k":null}]'], [None, None, None, "{}", "[]"],
           [None, None, [], '{"x":0.0}', "[null]"]])

named = {"type": "record", "name": "a.b.row", "fields": [
    {"name": "x", "type": {"type": "enum", "name": "side", "symbols": ["L", "R"]}}, {"name": "y", "type": "side"},
    {"name": "z", "type": ["null", "a.b.side"], "default": None},
    {"name": "w", "type": {"type": "fixed", "name": "c.id", "size": 2}}, {"name": "v", "type": "c.id"}]}
case("85-avro-named-types", avro(named, [{"x": "L", "y": "R", "z": "L", "w": b"ab", "v": b"cd"}]), "Types used again by short and full name",
     columns={"x": "STRING", "y": "STRING", "z": "STRING", "w": "BYTES", "v": "BYTES"}, rows=[["L", "R", "L", "6162", "6364"]])
odd = record(("user-id", "int"), ("n", "int"), ("s", ["null", "string"]))
said = json.dumps(odd).replace('"name": "n", "type": "int"', '"name": "n", "type": "int", "default": "none"').replace(
    '["null", "string"]', '["null", "string"], "default": "null"')
plain_odd = json.loads(json.dumps(odd).replace("user-id", "user_id"))
case("86-avro-schema-breaks-rules", container(plain_odd, [[{"user_id": 1, "n": 2, "s": "x"}]], schema_json=said),
     "A name with a dash, and defaults that are not of their type: other writers make them",
     columns={"user-id": "INT", "n": "INT", "s": "STRING"}, rows=[[1, 2, "x"]])

whole = avro(two, some, codec="deflate", sync_interval=900)
case("87-avro-cut", whole[: len(whole) * 2 // 3], "The file ends inside a block", error=["input.avro", "block", "ends inside"])
case("87-avro-cut-header", whole[:60], "The file ends inside its header", error=["input.avro", "header"])
hurt = bytearray(avro(two, some, codec="null", sync_interval=900))
hurt[len(hurt) // 2] ^= 0xFF
case("88-avro-damaged", bytes(hurt), "A byte in the middle is another", error=["input.avro"])
case("88-avro-mark", whole[:-1] + b"\xff", "The mark behind the last block is another", error=["input.avro", "mark"])
case("88-avro-codec", container(two, [some], codec=b"brotli"), "A codec that nobody has", error=["input.avro", "'brotli'", "snappy"])
case("88-avro-other", b'{"id":1}\n', "JSON with the wrong ending", error=["input.avro", "Avro"])
loop = record(("id", "int"), ("next", ["null", "row"]))
case("89-avro-recursive", avro(loop, [{"id": 1, "next": {"id": 2, "next": None}}]), "A record that holds itself has no column",
     error=["input.avro", "next", "holds itself"])
case("89-avro-not-records", avro({"type": "array", "items": "int"}, [[1]]), "Values that are no records", error=["input.avro", "records"])


def orc(schema, rows, zone="UTC", **options):
    out = io.BytesIO()
    with pyorc.Writer(out, schema, timezone=zoneinfo.ZoneInfo(zone), **options) as w:
        w.writerows(rows)
    return out.getvalue()


every = [
    ("b", "boolean", "BOOLEAN", True, True), ("i8", "tinyint", "INT", -128, -128), ("i16", "smallint", "INT", 300, 300), ("i32", "int", "INT", -2**31, -2**31),
    ("i64", "bigint", "LONG", 2**53 + 1, 2**53 + 1), ("f", "float", "FLOAT", 0.5, 0.5), ("d", "double", "DOUBLE", -0.1, -0.1),
    ("s", "string", "STRING", "é", "é"), ("vc", "varchar(5)", "STRING", "abc", "abc"), ("x", "binary", "BYTES", b"\x00\xff", "00ff"),
    ("dec", "decimal(20,3)", "BIG_DECIMAL", D("-12345678901234567.125"), "-12345678901234567.125"),
    ("wide", "decimal(38,10)", "BIG_DECIMAL", D("1234567890123456789012345678.0000000001"), "1234567890123456789012345678.0000000001"),
    ("day", "date", "TIMESTAMP", day, ms("1969-12-31")),
    ("at", "timestamp", "TIMESTAMP", dt.datetime(2024, 7, 1, 12, 0, 0, 999999, UTC), ms("2024-07-01T12:00:00.999999")),
    ("now", "timestamp with local time zone", "TIMESTAMP", dt.datetime(2024, 7, 1, 12, tzinfo=UTC), ms("2024-07-01T12:00")),
]
schema = "struct<" + ",".join(f"{n}:{t}" for n, t, *_ in every) + ">"
gone = (None,) * len(every)
case("90-orc-types", orc(schema, [tuple(v for *_, v, _ in every), gone, gone, tuple(v for *_, v, _ in every)]), "Every type of ORC, and nulls of each",
     columns={n: t for n, _, t, *_ in every}, rows=[[w for *_, w in every], list(gone), list(gone), [w for *_, w in every]])
kind = pyorc.CompressionKind
many = [(i, f"g{i % 7}" if i % 3 else None, "x" * (i % 50) + str(i)) for i in range(5000)]
for name, packing in [("none", kind.NONE), ("zlib", kind.ZLIB), ("snappy", kind.SNAPPY), ("lz4", kind.LZ4), ("zstd", kind.ZSTD)]:
    case(f"91-orc-{name}", orc("struct<id:bigint,g:string,t:string>", many, compression=packing, dict_key_size_threshold=0.8, stripe_size=20000),
         f"Several stripes, packed with {name}", columns={"id": "LONG", "g": "STRING", "t": "STRING"}, count=5000, sum={"id": sum(range(5000))})

walls = ["2024-01-15T12:00:00", "2024-07-15T12:00:00", "2024-03-10T03:30:00", "2024-11-03T03:30:00.25", "1900-01-02T00:00:00", "1950-06-01T01:02:03.5",
         "1969-12-31T12:59:58.25", "1970-01-01T12:00:00.75", "2014-12-31T23:00:00.5", "2015-01-01T00:00:00", "2038-07-01T00:00:00", "2099-07-01T00:00:00",
         "2150-07-01T12:00:00", "9999-12-31T00:00:00.999"]
for zone in ["America/New_York", "Europe/Berlin", "Australia/Sydney", "Australia/Lord_Howe", "Asia/Kolkata", "America/St_Johns", "Pacific/Apia"]:
    rows = [(i, dt.datetime.fromisoformat(w).replace(tzinfo=zoneinfo.ZoneInfo(zone))) for i, w in enumerate(walls)]
    case(f"92-orc-zone-{zone.split('/')[1].lower().replace('_', '-')}", orc("struct<id:int,at:timestamp>", rows, zone), f"Wall clocks written in {zone}",
         columns={"id": "INT", "at": "TIMESTAMP"}, rows=[[i, ms(w)] for i, w in enumerate(walls)])
berlin = zoneinfo.ZoneInfo("Europe/Berlin")
july = dt.datetime(2024, 7, 1, 12, tzinfo=berlin)
case("93-orc-zone-nested", orc("struct<id:int,w:struct<at:timestamp,now:timestamp with local time zone>,all:array<timestamp>>",
                               [(1, (july, july), [july, july]), (2, None, None), (3, (None, None), [])], "Europe/Berlin"),
     "Timestamps inside structs and lists; one with a zone of its own is an instant",
     columns={"id": "INT", "w.at": "TIMESTAMP", "w.now": "TIMESTAMP", "all": "TIMESTAMP[]"},
     rows=[[1, ms("2024-07-01T12:00"), ms("2024-07-01T10:00"), [ms("2024-07-01T12:00")] * 2], [2, None, None, None], [3, None, None, []]])
case("94-orc-nested", orc("struct<who:struct<name:string,age:int>,tags:array<string>,m:map<string,int>,all:array<struct<k:int>>>",
                          [(("Ann", 5), ["b", "a"], {"z": 1, "a": None}, [(1,), None, (None,)]), (None, None, None, None), ((None, 7), [], {}, [])]),
     "Structs, lists and maps, null at every level", columns={"who.name": "STRING", "who.age": "INT", "tags": "STRING[]", "m": "JSON", "all": "JSON"},
     rows=[["Ann", 5, ["b", "a"], '{"z":1,"a":null}', '[{"k":1},null,{"k":null}]'], [None] * 5, [None, 7, [], "{}", "[]"]])
case("95-orc-union", orc("struct<id:int,u:uniontype<bigint,string>>", [(1, 5), (2, "five"), (3, None), (4, 2**53 + 1), (5, "0005")]),
     "A union of two types keeps each value", columns={"id": "INT", "u": "STRING"}, rows=[[1, "5"], [2, "five"], [3, None], [4, str(2**53 + 1)], [5, "0005"]])
whole = orc("struct<id:bigint,g:string,t:string>", many)
case("96-orc-cut", whole[: len(whole) // 2], "Half of the file", error=["input.orc", "ORC", "end"])
hurt = bytearray(whole)
hurt[400:900] = bytes(500)
case("96-orc-damaged", bytes(hurt), "Zeros in the middle", error=["input.orc", "ORC"])
case("96-orc-other", b"id,g\n1,a\n", "CSV with the wrong ending", error=["input.orc", "ORC"])

# The same rows in every format: the segments must be the same bytes.
import pyarrow as pa, pyarrow.parquet as pq  # noqa: E402

folder = os.path.join(here, "same-rows")
os.makedirs(folder, exist_ok=True)
same = []
for i in range(500):
    at = dt.datetime(1969, 12, 1) + dt.timedelta(hours=i * 37, milliseconds=i * 7)
    row = {"i": i - 250, "l": (i - 250) * 2**40, "d": i / 8, "b": i % 3 == 0, "s": f"é{i % 11}, \"x\"", "at": at, "x": bytes([i % 256, 255]),
           "dec": D(i * 1001 - 250000).scaleb(-3), "tags": [f"t{j}" for j in range(i % 3)], "who": {"name": f"n{i % 5}", "age": i % 90}}
    same.append({k: None if (i + j) % 13 == 0 and k != "i" else v for j, (k, v) in enumerate(row.items())})
plain_text = lambda v: v.isoformat(" ", "milliseconds") if isinstance(v, dt.datetime) else v.hex() if isinstance(v, bytes) else v
compact = lambda v: json.dumps(v, ensure_ascii=False, separators=(",", ":"))
with open(os.path.join(folder, "input.csv"), "w", newline="") as f:
    text = lambda v: ";".join(v) if isinstance(v, list) else compact(v) if isinstance(v, dict) else str(v).lower() if isinstance(v, bool) else str(plain_text(v))
    # Only a quoted empty cell is an empty list; one without quotes is NULL.
    quoted = lambda t: '"' + t.replace('"', '""') + '"' if not t or set(t) & set('",\n') else t
    f.writelines(",".join("" if v is None else quoted(text(v)) for v in row) + "\n" for row in [same[0].keys(), *(row.values() for row in same)])
with open(os.path.join(folder, "input.json"), "w") as f:
    member = lambda k, v: f"{compact(k)}:{v if isinstance(v, D) else compact(plain_text(v))}"
    f.write("[" + ",\n".join("{" + ",".join(member(k, v) for k, v in row.items()) + "}" for row in same) + "]\n")
who = pa.struct([("name", pa.string()), ("age", pa.int32())])
types = [("i", pa.int32()), ("l", pa.int64()), ("d", pa.float64()), ("b", pa.bool_()), ("s", pa.string()), ("at", pa.timestamp("us")), ("x", pa.binary()),
         ("dec", pa.decimal128(12, 3)), ("tags", pa.list_(pa.string())), ("who", who)]
pq.write_table(pa.Table.from_pylist(same, pa.schema(types)), os.path.join(folder, "input.parquet"), row_group_size=200)
types = [("i", "int"), ("l", "long"), ("d", "double"), ("b", "boolean"), ("s", "string"), ("at", logical("long", "local-timestamp-millis")), ("x", "bytes"),
         ("dec", logical("bytes", "decimal", precision=12, scale=3)), ("tags", {"type": "array", "items": "string"}), ("who", record(("name", "string"), ("age", "int"), name="who"))]
with open(os.path.join(folder, "input.avro"), "wb") as f:
    f.write(avro(record(*[(k, ["null", t]) for k, t in types]), same, codec="deflate", sync_interval=4000))
rome = zoneinfo.ZoneInfo("Europe/Rome")
value = lambda v: v.replace(tzinfo=rome) if isinstance(v, dt.datetime) else tuple(v.values()) if isinstance(v, dict) else v
with open(os.path.join(folder, "input.orc"), "wb") as f:
    f.write(orc("struct<i:int,l:bigint,d:double,b:boolean,s:string,at:timestamp,x:binary,dec:decimal(12,3),tags:array<string>,who:struct<name:string,age:int>>",
                [tuple(value(v) for v in row.values()) for row in same], "Europe/Rome", stripe_size=4096))

folder = os.path.join(here, "evolving")
os.makedirs(folder, exist_ok=True)
new = record(("id", "long"), ("kind", {"type": "enum", "name": "kind", "symbols": ["old", "new"]}), ("note", ["null", "string"]), ("tags", {"type": "array", "items": "string"}))
new["fields"][1]["default"], new["fields"][2]["default"], new["fields"][3]["default"] = "old", None, ["a", "b"]
for name, schema, row in [("old", record(("id", "int"), ("gone", "string")), {"id": 1, "gone": "x"}), ("new", new, {"id": 5_000_000_000, "kind": "new", "note": "n", "tags": ["c"]})]:
    with open(os.path.join(folder, name + ".avro"), "wb") as f:
        f.write(avro(schema, [row]))

# pyarrow writes the nanoseconds of times before 1970 as negative numbers.
import pyarrow.orc  # noqa: E402

walls = ["1969-12-31T23:59:58.250", "1950-01-01T00:00:00.500", "1900-06-01T01:02:03.999", "1969-12-31T23:59:59.500", "1970-01-01T00:00:00.500", "2024-01-01T00:00:00.123"]
stamps = pa.array([dt.datetime.fromisoformat(w) for w in walls], pa.timestamp("ns"))
out = io.BytesIO()
pyarrow.orc.write_table(pa.table({"id": pa.array(range(len(walls)), pa.int32()), "at": stamps}), out)
case("97-orc-negative-nanoseconds", out.getvalue(), "Fractions before 1970 as pyarrow writes them", columns={"id": "INT", "at": "TIMESTAMP"},
     rows=[[i, ms(w)] for i, w in enumerate(walls)])
