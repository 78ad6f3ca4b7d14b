"""What text queries, JSON filters and the geospatial functions return, and what they refuse."""

import math

from system.streams.stream_tables import shared_node

TEXT = "The quick brown fox jumps over the lazy dog; wi-fi costs 3.50 at example.com"
MATCHING = [
    "QUICK", "cat fox", "quick AND fox", "+fox cat", "fox -cat", "fox AND NOT cat", "the AND fox", "*:* -cat",
    '"quick brown"', '"over a lazy"', '"quick fox"~1', '"brown quick"~2', "qui*", "*ick", "f?x", "/ju.ps/",
    "qiuck~1", "lasi~", "[dog TO doh]", "fox^2", "fi", "3.50", "example.com", "cat OR (fox && dog)", r"fox\:",
]  # fmt: skip
NOT_MATCHING = [
    "cat", "the", "quick AND cat", "+cat fox", "fox !dog", "NOT cat", '"quick fox"', '"over lazy"', '"brown quick"~1',
    '"fox fox"~5', "uick*", "/ump/", "lasi~1", "{dog TO doh]", "example", "fox OR cat AND dog", r"qui\*",
]  # fmt: skip
DOCUMENT = """'{"a": [{"x": 1, "y": "p"}, {"x": 2, "y": "q"}, {"x": 3}], "n": null}'"""
SHAPES = [
    "POINT (1.5 -2)",
    "POINT EMPTY",
    "MULTIPOINT ((1 2), (3 4))",
    "LINESTRING (0 0, 1 1)",
    "MULTILINESTRING ((0 0, 1 1), (2 2, 3 3, 4 5))",
    "POLYGON EMPTY",
    "MULTIPOLYGON (((0 0, 0 9, 9 0, 0 0), (1 1, 2 1, 1 2, 1 1)), ((9 9, 9 8, 8 9, 9 9)))",
    "GEOMETRYCOLLECTION (POINT (1 2), LINESTRING (0 0, 1 1))",
]


def value(args, expression):
    return shared_node(args.gamay).rows(f"SELECT {expression}")[0][0]


def test_text_queries(args):
    for text in MATCHING + NOT_MATCHING:
        assert value(args, f"TEXT_MATCH('{TEXT}', '{text}')") is (text in MATCHING), text
    for text, options in {
        "jumping": "analyzer=english",
        "example": "analyzer=simple",
        "dog": "analyzer=whitespace",
        "fox": "analyzer=keyword",
        "FOX": "caseSensitive=true",
        "the": "stopWordsExclude=the",
        "lazy": "stopWordsInclude=lazy",
        "cat fox": "defaultOperator=AND",
        '"qui* brown"': "parser=COMPLEX",
        "bro": "parser=MATCHPHRASE,enablePrefixMatch=true",
        "*ick fo*": "wildcardPhrases=true",
    }.items():
        assert value(args, f"TEXT_MATCH('{TEXT}', '{text}') <> TEXT_MATCH('{TEXT}', '{text}', '{options}')"), options


def test_json_filters(args):
    for text, expected in {
        "a[*].x = 1 AND a[*].y = ''q''": False,
        "a[0].x = 1 AND a[1].y = ''q''": True,
        "a[*].x = 3 AND a[*].y IS NULL": True,
        "a[*].y IS NULL": False,
        "NOT a[*].x = 1 AND NOT a[*].x = 2": False,
        "n IS NULL AND missing IS NULL": True,
        "missing != 1": False,
    }.items():
        assert value(args, f"JSON_MATCH({DOCUMENT}, '{text}')") is expected, text
    for rest, expected in {
        "'$.a[1].x', 'LONG'": 2,
        "'$.n', 'INT', -1": -1,
        "'$.n', 'INT'": None,
        "'$.a[*].y', 'STRING_ARRAY'": ["p", "q"],
        "'$.a[*].x', 'INT_ARRAY', '[]', 'a[*].y = ''q'''": [2],
        "'$.a[*].x', 'INT_ARRAY', '[7]', 'a[*].y = ''z'''": [7],
    }.items():
        assert value(args, f"jsonExtractIndex({DOCUMENT}, {rest})") == expected, rest


def test_geometries(args):
    for wkt in SHAPES:
        converted = f"ST_GeomFromGeoJSON(ST_AsGeoJSON(ST_GeogFromWKB(ST_AsBinary(ST_GeomFromText('{wkt}')))))"
        assert value(args, f"ST_AsText({converted})") == wkt
    assert value(args, "ST_Point(1, 2, 1)") == "803ff00000000000004000000000000000"
    assert value(args, "encodeGeoHash(90, 180, 3)") == "zzz"
    radius = 6_371_010
    for expression, expected in {
        "ST_Distance(ST_Point(179, 0, 1), ST_Point(-179, 0, 1))": math.radians(2) * radius,
        "ST_Area(ST_GeogFromText('POLYGON((0 0, 90 0, 0 90, 0 0))'))": math.pi / 2 * radius**2,
        "ST_Area(ST_GeogFromText('POLYGON((0 0, 120 0, -120 0, 0 0))'))": 2 * math.pi * radius**2,
        """ST_Area(STUnion(ST_GeomFromText(w))) FROM (VALUES ('POLYGON((0 0, 2 0, 2 2, 0 2, 0 0))'), ('POINT(1 1)'),
            ('POLYGON((1 1, 3 1, 3 3, 1 3, 1 1))')) AS v(w)""": 7,
    }.items():
        assert math.isclose(value(args, expression), expected), expression


def test_errors_name_their_cause(args):
    for expression, cause in {
        "TEXT_MATCH('a', 'b AND')": "expected a term",
        "TEXT_MATCH('a', '\"b')": "a closing",
        "TEXT_MATCH('a', 'title:b')": "no field name",
        "TEXT_MATCH('a', '/(/')": "invalid regular expression",
        "TEXT_MATCH('a', 'b', 'colour=red')": "colour=red",
        f"TEXT_MATCH('a', '{'(' * 9999}')": "at most 32",
        f"TEXT_MATCH('a', '{'b ' * 2000}')": "at most 1024",
        "JSON_MATCH('1', 'a ==')": "invalid JSON filter",
        "JSON_MATCH('1', 'a[x] = 1')": "invalid JSON path",
        f"JSON_MATCH('1', '{'NOT ' * 9999}')": "at most 32",
        f"ST_GeomFromText('{'GEOMETRYCOLLECTION(' * 9999}')": "nested more than",
        "ST_AsText('01ffffffff')": "not a geometry",
        "ST_GeomFromWKB('0000000002ffffffff')": "invalid WKB",
        "ST_Distance(ST_Point(0, 0), ST_Point(0, 0, 1))": "toSphericalGeography",
        "gridDisk(geoToH3(0, 0, 15), 9999)": "0 to 500",
        "l2Distance(ARRAY[1], ARRAY[1, 2])": "1 and 2 dimensions",
        "VECTOR_SIMILARITY(ARRAY[1], ARRAY[1], 1)": "WHERE",
    }.items():
        errors = shared_node(args.gamay).query(f"SELECT {expression}")["exceptions"]
        assert cause in str(errors), (expression[:80], str(errors)[:400])
