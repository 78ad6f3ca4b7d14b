"""No function accepts an argument or a clause and ignores it."""

import itertools
import re

from system.query.sql_tables import Database
from system.streams.stream_tables import shared_node

T = "TIMESTAMP '2024-01-31 23:30:00'"
# Each call has an optional last argument in square brackets, which must change the result.
OPTIONAL = [
    f"toDateTime({T}, 'HH'[, 'Asia/Tokyo'])",
    "fromDateTime('2024-01-31', 'yyyy-MM-dd'[, 'Asia/Tokyo'])",
    "fromDateTime('never', 'yyyy-MM-dd', 'UTC'[, 7])",
    f"to_char({T}, 'HH24'[, 'Asia/Tokyo'])",
    "dateTimeConvert(1706743800000, '1:MILLISECONDS:EPOCH', '1:MILLISECONDS:EPOCH', '1:DAYS'[, 'Asia/Tokyo'])",
    "dateTrunc('day', 1706743800[, 'SECONDS'])",
    "dateTrunc('day', 1706743800, 'SECONDS'[, 'Asia/Tokyo'])",
    "dateTrunc('day', 1706743800, 'SECONDS', 'UTC'[, 'HOURS'])",
    f"dateTrunc('day', {T}, 'MILLISECONDS'[, 'Asia/Tokyo'])",
    f"dateTrunc('day', {T}, 'MILLISECONDS', 'UTC'[, 'HOURS'])",
    *(f"{part}({T}[, 'Asia/Tokyo'])" for part in ("month", "day", "dayOfWeek", "dayOfYear", "hour")),
    f"minute({T}[, 'Asia/Kolkata'])",
    "regexp_like('A', 'a'[, 'i'])",
    "regexpExtract('ab', '(a)(b)'[, 2])",
    "regexpExtract('ab', 'x', 0[, 'none'])",
    "regexpReplace('aaA', 'a', 'b'[, 1])",
    "regexpReplace('aaA', 'a', 'b', 0[, 0])",
    "regexpReplace('aaA', 'a', 'b', 0, -1[, 'i'])",
    "bitMask(1[, 3])",
    *(f"{name}('abcd', 1[, 2])" for name in ("substr", "substring")),
    *(f"{name}('aba'[, 'a'])" for name in ("btrim", "ltrim", "rtrim")),
    *(f"{name}('abab', 'a'[, 2])" for name in ("strpos", "strrpos")),
    *(f"{name}('a', 3[, 'x'])" for name in ("lpad", "rpad")),
    "normalize('é'[, 'NFD'])",
    *(f"{name}('abc', 2[, '#'])" for name in ("prefixes", "suffixes")),
    "uniqueNgrams('abc', 1[, 2])",
    "jsonPathString('{}', '$.a'[, 'x'])",
    *(f"{name}('{{}}', '$.a'[, 7])" for name in ("jsonPathLong", "jsonPathDouble")),
    "jsonExtractScalar('{}', '$.a', 'INT'[, 7])",
    """jsonExtractKey('{"a": {"b": 1}}', '$..*'[, 'maxDepth=1'])""",
    "arrayToString(ARRAY('a', NULL), ','[, 'x'])",
    "split('a,b,c', ','[, 2])",
    "splitPart('a,b,c', ',', 2[, 1])",
    "murmurHash2Bit64('a'[, 7])",
    "cityHash64('a'[, 7])",
    "cityHash64('a', 7[, 8])",
    "cosineDistance(ARRAY(0.0, 0.0), ARRAY(1.0, 1.0)[, 7.0])",
    "stAsText(stPoint(1, 2[, true])) || CAST(stDistance(stPoint(1, 2[, true]), stPoint(2, 2[, true])) AS STRING)",
    *(f"{name}(7[, 6])" for name in ("toHLL", "toULL", "toCpcSketch")),
    "round(17[, 5])",
    *(f"{name}(1.25[, 1])" for name in ("roundDecimal", "truncate")),
    "CAST(current_timestamp([0]) AS LONG) - now() + CASE WHEN now() % 1000 = 0 THEN rand() ELSE 0 END",
]
CLAUSES = [
    "abs(DISTINCT k)",
    "abs(k) FILTER (WHERE k > 1)",
    "abs(k ORDER BY k)",
    "abs(k) IGNORE NULLS",
    "coalesce(DISTINCT k, 1)",
    "coalesce(k, 1) OVER ()",
    "now() FILTER (WHERE false)",
    "date_part('year', now()) WITHIN GROUP (ORDER BY k)",
    "current_timestamp('a')",
    "current_timestamp(3, 3)",
    "mode(DISTINCT k)",
    "rank(k) OVER (ORDER BY k)",
    "row_number() FILTER (WHERE k > 1) OVER (ORDER BY k)",
    "lag(DISTINCT k) OVER (ORDER BY k)",
    "first_value(k, 2) OVER (ORDER BY k)",
    "last_value(k, 2) OVER (ORDER BY k)",
    "nth_value(k, 1, 2) OVER (ORDER BY k)",
    "lag(k, 1, 2, 3) OVER (ORDER BY k)",
    "ntile(2, 3) OVER (ORDER BY k)",
    f"dateTrunc('day', {T}, 'SECONDS')",
    "sum(k, 2)",
    "max(k, 0)",
    "percentileCont(k, 0.5, 'junk')",
    "max(k, 2) OVER ()",
    "any_value(k ORDER BY k DESC)",
    "array_agg(k) RESPECT NULLS",
]


def query(db, call):
    return db.query("SELECT " + re.sub(r"ARRAY\(([^)]*)\)", r"ARRAY[\1]", call))


def test_optional_arguments_change_the_result(args):
    failures = []
    with Database(shared_node(args.gamay)) as db:
        for call in OPTIONAL:
            without, given = (query(db, re.sub(r"\[(.*?)\]", form, call)) for form in ("", r"\1"))
            if isinstance(given, str) or given == without:
                failures.append(f"{call}: {without!s:.200}, {given!s:.200}")
    assert not failures, "\n".join(failures)


def test_one_argument_too_many_is_refused(args):
    """The documented example of each function, with more arguments than any that is not variadic takes."""
    with Database(shared_node(args.gamay)) as db:
        listed = db.query(
            "SELECT name, syntax, example FROM system.functions WHERE kind = 'scalar' AND example <> '' LIMIT 9999"
        )
        fixed = [(name, call) for name, syntax, call in listed if "..." not in syntax and name != "concat"]
        examples = [call for name, call in fixed if call.startswith(f"{name}(") and call.endswith(")")]
        assert len(examples) > 200, len(examples)
        extra = ", ".join(["'1'"] * 6)
        calls = [call[:-1] + (extra if call.endswith("()") else f", {extra}") + ")" for call in examples]
        accepted = [call for call in calls if not isinstance(db.query(f"SELECT {call}"), str)]
        assert not accepted, accepted


def test_aggregates_refuse_extra_arguments(args):
    rows = "FROM (VALUES (1, 'b', 10), (2, 'a', 20)) AS v(x, s, t)"
    with Database(shared_node(args.gamay)) as db:
        listed = db.query("SELECT name, syntax, example FROM system.functions WHERE kind = 'aggregate' LIMIT 9999")
        calls = [(name, call) for name, syntax, call in listed if syntax.startswith(f"{name}(") and "..." not in syntax]
        # It counts tuples of any length.
        calls.remove(("distinctcount", "distinctcount(x)"))
        assert len(calls) > 60, len(calls)
        accepted = []
        for (name, call), extra in itertools.product(calls, (", 7" * 4, ", 'junk'" * 4)):
            longer = re.sub(rf"\b({name}\((?:[^()]|\([^()]*\))*)\)", rf"\1{extra})", call)
            if not isinstance(db.query(f"SELECT {longer} {rows}"), str):
                accepted.append(longer)
        assert not accepted, "\n".join(accepted)


def test_clauses_without_a_meaning_are_refused(args):
    with Database(shared_node(args.gamay)) as db:
        accepted = [
            call for call in CLAUSES if not isinstance(db.query(f"SELECT {call} FROM (VALUES (1), (2)) t(k)"), str)
        ]
        assert not accepted, accepted


def test_arguments_as_pinot_converts_them(args):
    """From Pinot's `transformToLongValuesSV` and `BitFunctions`."""
    pinot, ms = "SET dialect = 'pinot'; SET useMultistageEngine = false; SELECT", "1706743800999"
    with Database(shared_node(args.gamay)) as db:
        db.create("quotients", {"ms": "LONG"}, [(int(ms),)])
        db.check(
            (f"{pinot} dateTrunc('day', ms / 1000, 'SECONDS') FROM quotients", [[1706659200]]),
            (f"{pinot} timeConvert(ms / 1000, 'SECONDS', 'HOURS') FROM quotients", [[474095]]),
            (
                f"{pinot} dateTimeConvert(ms / 1000, '1:SECONDS:EPOCH', '1:DAYS:EPOCH', '1:DAYS') FROM quotients",
                [[19753]],
            ),
            (f"{pinot} distinctCountOffHeap(ms, 'initialCapacity=100') FROM quotients", [[1]]),
            (f"{pinot} bitMask(64), bitExtract(ms, 64), bitExtract(ms, 0) FROM quotients", [[0, 0, 1]]),
        )
