"""Seeded rows and predicates for the tests of side indexes, and a model of JSON_MATCH."""

import itertools
import json
import math

DAY = 86_400_000
DIMENSIONS = 16
WORDS = "late Late plate slate order orders border the of wi-fi café a.b 42 東京 it's parcel".split()
# A city, the antimeridian and a pole.
PLACES = [(-122.0, 37.0), (179.9, 0.0), (10.0, 89.5)]
METRICS = {
    "COSINE": lambda a, b: -dot(a, b) / math.hypot(*a),
    "EUCLIDEAN": math.dist,
    "INNER_PRODUCT": lambda a, b: -dot(a, b),
}
COLUMNS = {
    "id": "LONG", "version": "LONG", "gone": "BOOLEAN", "doc": "STRING", "partial": "STRING", "note": "STRING",
    "tags": "STRING[]", "ts": "TIMESTAMP", "coded": "LONG", "place": "BYTES", "shape": "BYTES",
    "code": "INT", **{metric.lower(): "FLOAT[]" for metric in METRICS},
}  # fmt: skip
SCAN = "skipIndexes=" + "&".join(f"{column}=json,text,timestamp,h3,vector" for column in COLUMNS)


def dot(a, b):
    return sum(x * y for x, y in zip(a, b, strict=True))


def schema(name):
    fields = [
        {"name": column, "dataType": kind.removesuffix("[]"), "singleValueField": not kind.endswith("[]")}
        for column, kind in COLUMNS.items()
    ]
    return {"schemaName": name, "dimensionFieldSpecs": fields}


def config(name):
    """Uses each of Pinot's config forms."""
    vector = {"vectorIndexType": "HNSW", "vectorDimension": DIMENSIONS, "efSearch": "64"}
    transforms = {"place": "toSphericalGeography(stPoint(x, y))", "shape": "ST_GeomFromText(wkt)"}
    return {
        "tableName": name,
        "tableIndexConfig": {
            "jsonIndexColumns": ["doc"],
            "jsonIndexConfigs": {"partial": {"maxLevels": 3, "excludePaths": ["$.a[*].y"], "maxValueLength": 1}},
            "multiColumnTextIndexConfig": {"columns": ["tags"], "properties": {"caseSensitive": "true"}},
        },
        "fieldConfigList": [
            {"name": "code", "encodingType": "RAW", "indexes": {"dictionary": {}, "inverted": {}}},
            {"name": "doc", "encodingType": "RAW"},
            {"name": "note", "encodingType": "RAW", "indexTypes": ["TEXT"]},
            {"name": "ts", "encodingType": "RAW", "timestampConfig": {"granularities": ["MONTH", "DAY"]}},
            {"name": "coded", "encodingType": "DICTIONARY", "indexes": {"timestamp": {"granularities": ["WEEK"]}}},
            {"name": "place", "encodingType": "RAW", "indexType": "H3", "properties": {"resolutions": "5, 8"}},
            {"name": "shape", "indexes": {"h3": {"resolution": [3]}}},
            *({"name": m.lower(), "indexes": {"vector": vector | {"vectorDistanceFunction": m}}} for m in METRICS),
        ],
        "ingestionConfig": {
            "transformConfigs": [{"columnName": column, "transformFunction": f} for column, f in transforms.items()]
        },
    }


def point(random):
    x, y = random.choice(PLACES)
    return round((x + random.uniform(-2, 2) + 180) % 360 - 180, 2), round(y + random.uniform(-0.5, 0.5), 2)


def triangle(random):
    x, y = point(random)
    size = random.choice([0.1, 2])
    return f"POLYGON(({x} {y}, {x + size} {y}, {x} {y - size}, {x} {y}))"


def vector(random):
    return [round(random.gauss(0, 1), 3) for _ in range(DIMENSIONS)]


def row(random, key, version=0):
    def some(make):
        return [make() for _ in range(random.randrange(4))]

    def scalar():
        return random.choice([0, 1, 2, 10, 2.5, "u", "uv", True, None])

    def sentence():
        return " ".join(random.choices(WORDS, k=random.randrange(1, 7)))

    document = {"k": scalar(), "a": some(lambda: {"x": scalar(), "y": some(scalar)}), "b": some(scalar)}
    document |= random.choice([{"o": {"p": scalar()}}, {"o.p": scalar()}, {"a": 1}])
    text = json.dumps(document) if random.random() < 0.98 else "{not json"
    (x, y), time = point(random), random.randrange(-400, 400) * DAY + random.choice([0, -1, random.randrange(DAY)])
    values = {"doc": text, "partial": text, "note": sentence(), "tags": [sentence(), *some(sentence)], "ts": time}
    values |= {"coded": time, "x": x, "y": y, "wkt": f"POINT({x} {y})" if random.random() < 0.97 else triangle(random)}
    values["code"] = key % 500
    values |= {metric.lower(): vector(random) for metric in METRICS}
    return {"id": key, "version": version, **{name: v for name, v in values.items() if random.random() < 0.97}}


def flatten(value, path="$"):
    """The records of a document, with one element of each array in each record."""
    if isinstance(value, list):
        return [record for item in value for record in flatten(item, path + "[*]")] or [{}]
    if isinstance(value, dict):
        choices = itertools.product(*(flatten(item, f"{path}.{key}") for key, item in value.items()))
        return [{key: item for part in choice for key, item in part.items()} for choice in choices]
    return [{} if value is None else {path: value}]


VALUE_TESTS = {
    "{} = 2": lambda v: v == 2,
    "{} = ''u''": lambda v: v == "u",
    "{} = true": lambda v: v is True,
    "{} != 10": lambda v: v != 10,
    "{} IN (2.5, ''uv'')": lambda v: v in (2.5, "uv"),
    "{} NOT IN (0, 2)": lambda v: v not in (0, 2),
    "{} > 2": lambda v: v in (2.5, 10),
    "{} BETWEEN ''u'' AND ''ua''": lambda v: v == "u",
    "REGEXP_LIKE({}, ''u.'')": lambda v: v == "uv",
    "{} IS NOT NULL": lambda v: True,
}
PATHS = ["$.k", "$.o.p", "$.a", "$.b[*]", "$.a[*].x", "$.a[*].x", "$.a[*].y[*]"]


def json_filter(random, depth=2, modelled=True):
    """A filter and its test of one flattened record. The model has neither negation nor array positions."""
    if depth and random.random() < 0.7:
        (a, first), (b, second) = (json_filter(random, depth - 1, modelled) for _ in range(2))
        if random.random() < 0.4:
            return f"({a} OR {b})", lambda record: first(record) or second(record)
        operator = "AND" if modelled else random.choice(["AND", "AND NOT"])
        return f"({a} {operator} {b})", lambda record: first(record) and second(record)
    path = random.choice(PATHS + ([] if modelled else ["$.b[1]", "a[0].y[*]"]))
    test = random.choice([*VALUE_TESTS, *([] if modelled else ["{} IS NULL"])])
    return test.format(f'"{path}"'), lambda record: path in record and VALUE_TESTS[test](record[path])


def text_query(random, depth=2):
    if depth and random.random() < 0.5:
        operator = random.choice(["AND ", "OR ", "", "AND NOT ", "+", "-"])
        return f"({text_query(random, depth - 1)} {operator}{text_query(random, depth - 1)})"
    a, b, c = (word.replace("'", "''") for word in random.choices(WORDS, k=3))
    patterns = [f"{a[:2]}*", "*ate", "or?er*", "/.?[lL]ate/", "late~1", "[late TO parcel}"]
    return random.choice([a, a, f'"{a} {b}"', f'"{a} {b} {c}"~3', f'"{a} {a}"~1', f'"ord* {b}"', *patterns])


def predicate(random, kind):
    comparison = random.choice(["=", "<", "<=", ">", ">=", "<>"])
    if kind == "json":
        return f"JSON_MATCH({random.choice(['doc', 'partial'])}, '{json_filter(random, modelled=False)[0]}')"
    if kind == "text":
        options = random.choice(["", "", ", 'parser=COMPLEX'", ", 'defaultOperator=AND'"])
        return f"TEXT_MATCH({random.choice(['note', 'tags'])}, '{text_query(random)}'{options})"
    if kind == "timestamp":
        column, unit = random.choice(["ts", "coded"]), random.choice(["HOUR", "DAY", "WEEK", "MONTH", "YEAR"])
        time, day = (
            random.choice([f"${column}${unit}", f"dateTrunc('{unit}', {column})"]),
            random.randrange(-9, 9) * DAY,
        )
        tests = [f"{comparison} {day}", f"= {day}", f"BETWEEN {day - 1} AND {day + 9 * DAY}", f"IN (0, {day})"]
        return f"{time} {random.choice(tests)}"
    x, y = point(random)
    return random.choice(
        [
            f"ST_Distance(place, ST_Point({x}, {y}, 1)) {comparison} {random.choice([0, 9e3, 8e4, 9e6])}",
            f"ST_Distance(ST_Point({x}, {y}, true), place) BETWEEN 20000 AND 150000",
            f"0.3 {comparison} ST_Distance(shape, ST_GeomFromText('{triangle(random)}'))",
            f"ST_Contains(ST_GeomFromText('{triangle(random)}'), shape) = {random.randrange(2)}",
            f"ST_Within(place, ST_GeogFromText('{triangle(random)}'))",
        ]
    )
