"""Every function, operator and cast that Gamay shares with PostgreSQL, at edge values, compared with a real server.

  python -m system.query.random_postgres --gamay BINARY [--seed N] [--seconds N]

The signatures come from PostgreSQL's catalog. In the dialect Gamay must give the same names, types and values, or an
error. Without it, other values must come with a warning. Each difference is shrunk.
"""

import argparse
import collections
import contextlib
import itertools
import os
import re
import sys
import time
from decimal import Decimal
from pathlib import Path

from system.query.postgres_server import Session, port_url, postgres_server
from system.query.postgres_values import MORE, ROWS, STORED, VALUES, column, difference, load_edges, quoted, same_rows
from system.query.shrinking import Choices, shrink
from system.query.sql_tables import Database
from system.streams.stream_tables import shared_node

PAGE = Path(__file__).parents[3] / "docs/reference/postgres.md"
ZONES = ["UTC", "America/New_York", "Asia/Kolkata", "-7"]
TYPE_NAMES = {"timestamp without time zone": "timestamp", "timestamp with time zone": "timestamptz"}
UNITS = "year month day hour minute second milliseconds microseconds week quarter decade century millennium mon"
FIELDS = f"{UNITS} epoch dow isodow doy isoyear timezone timezone_hour timezone_minute julian".split()
PATTERNS = [
    "b",
    "^a",
    "c$",
    "a.b",
    "a|a-b",
    "(a)(-)?",
    "[^a-c]+",
    r"\w+",
    r"\s",
    r"\d*",
    "b*",
    "[[:upper:]]",
    r"\yb",
    "(.*?)-",
    r"\\",
    "{",
]
TEMPLATES = [
    "YYYY-MM-DD HH24:MI:SS.MS",
    "YYYY-MM-DD",
    "Mon DD, YYYY HH12 AM",
    'IYYY"W"IW ID',
    "Day FMMonth DDD Q",
    "TZ OF",
    "",
]
ZONE_NAMES = ["UTC", "America/New_York", "EST", "CET", "+05:30", "UTC-3", "Australia/Lord_Howe", "nowhere"]
# The literals that an argument needs for a call to mean anything, by function and position.
CONSTANTS = {
    **dict.fromkeys([("date_part", 0), ("extract", 0)], FIELDS),
    ("date_trunc", 0): UNITS.split(),
    **dict.fromkeys([("date_trunc", 2), ("timezone", 0)], ZONE_NAMES),
    **dict.fromkeys([("to_char", 1), ("to_date", 1), ("to_timestamp", 1)], TEMPLATES),
    **dict.fromkeys(
        [("to_date", 0), ("to_timestamp", 0)], ["2024-02-29", "2024-01-31 23:05:06.7", "Feb 03, 2024 12 PM"]
    ),
    **dict.fromkeys([(name, 1) for name in ("~", "~*", "!~", "!~*", "substring")], PATTERNS),
    **dict.fromkeys([(f"regexp_{name}", 1) for name in ("count", "like", "match", "replace", "substr")], PATTERNS),
    **dict.fromkeys([("regexp_like", 2), ("regexp_match", 2), ("regexp_replace", 3)], ["i", "g", "gi", "", "n"]),
    ("regexp_replace", 2): ["X", r"<\1\&>", "\\\\", "$1"],
}
# The clock and random numbers differ, and these two belong in FROM.
UNCOMPARED = {
    "now",
    "clock_timestamp",
    "statement_timestamp",
    "transaction_timestamp",
    "random",
    "generate_series",
    "unnest",
}
# These magnify the last digit or the sign of a zero, so their results are not passed on, nor are computed arguments.
INEXACT = {"/", "^", "pow", "power", "exp", "ln", "log", "log10", "sqrt", "cbrt", "atan2", "degrees", "radians", "cot"}
INEXACT |= {
    f"{inverse}{name}{hyperbolic}"
    for name in ("sin", "cos", "tan")
    for inverse in ("", "a")
    for hyperbolic in ("", "h")
}
# Large counts would fill the memory of both servers.
COUNTED = {"repeat", "lpad", "rpad", "factorial", "round", "trunc"}
SIGNATURES = """
    SELECT prokind::text, proname, array(SELECT format_type(t, NULL) FROM unnest(proargtypes) t)::text[],
      format_type(prorettype, NULL)
    FROM pg_proc WHERE pronamespace = 'pg_catalog'::regnamespace AND NOT proretset
    UNION ALL SELECT 'o', oprname,
      array(SELECT format_type(t, NULL) FROM unnest(ARRAY[oprleft, oprright]) t WHERE t <> 0),
      format_type(oprresult, NULL) FROM pg_operator ORDER BY 1, 2, 3"""
Signature = collections.namedtuple("Signature", "kind name parameters result")


def is_inexact(signature):
    # PostgreSQL adds up the epoch of an interval in floats, and Gamay rounds once. EXTRACT is exact in both.
    return signature.name in INEXACT or (signature.name, signature.parameters) == ("date_part", ["text", "interval"])


def documented_names():
    section = PAGE.read_text().split("## Functions")[1].split("The operators are")[0]
    return set(re.findall(r"`(\w+)`", section))


def shared_signatures(postgres, gamay):
    """Those of PostgreSQL's functions whose name Gamay resolves or documents, its operators, and all casts."""
    known = {name for [name] in gamay.rows("SELECT name FROM system.functions")} | {"lag", "lead"}
    documented, signatures = documented_names(), []
    for kind, name, parameters, result in postgres.connection.execute(SIGNATURES):
        if kind != "o" and (name in UNCOMPARED or name not in documented and name.replace("_", "") not in known):
            continue
        is_generic = any(re.match('any|"any', parameter) for parameter in parameters)
        for element in VALUES if is_generic else [None]:
            generic = {"anyarray": f"{element}[]", "anycompatiblearray": f"{element}[]"}
            generic |= dict.fromkeys(["anyelement", "anycompatible", "anynonarray", '"any"'], element)
            *types, returned = [(generic | TYPE_NAMES).get(own, own) for own in [*parameters, result]]
            # The age of one time depends on the day.
            if all(own in VALUES for own in types) and (name, len(types)) != ("age", 1):
                signatures.append(Signature(kind, name, types, returned))
    targets = [*VALUES, "smallint", "float", "varchar(2)", "numeric(6, 2)"]
    signatures += [Signature("c", target, [source], target) for source in VALUES for target in targets]
    for kind in VALUES:
        signatures += [Signature("f", name, [kind, kind], kind) for name in ("coalesce", "nullif", "greatest", "least")]
        signatures += [Signature("s", form, [kind] * form.count("{}"), "boolean") for form in PREDICATES]
        signatures += [Signature("s", form, [kind] * form.count("{}"), kind) for form in CHOICES]
    return signatures + [Signature("s", *form) for form in FORMS]


PREDICATES = [
    "{} IN ({}, {})",
    "{} NOT IN ({}, {}, {})",
    "{} BETWEEN {} AND {}",
    "{} IS DISTINCT FROM {}",
    "{} < ALL (ARRAY[{}, {}])",
]
PREDICATES += ["{} IN (SELECT {})", "{} = ANY (ARRAY[{}, {}])"]
CHOICES = [
    "CASE WHEN id % 2 = 0 THEN {} ELSE {} END",
    "(SELECT {} UNION ALL SELECT {} WHERE false)",
    "(ARRAY[{}, {}])[2]",
]
FORMS = [
    ("{} LIKE {}", ["text", "text"], "boolean"),
    ("{} NOT ILIKE {}", ["text", "text"], "boolean"),
    ("{} SIMILAR TO '(a|b)[_%-]%'", ["text"], "boolean"),
    ("{} SIMILAR TO 'a#_b' ESCAPE '#'", ["text"], "boolean"),
    ("{} = ANY ({})", ["text", "text[]"], "boolean"),
    ("{} <> ALL ({})", ["integer", "integer[]"], "boolean"),
    ("({})[{}]", ["text[]", "integer"], "text"),
    ("trim(LEADING {} FROM {})", ["text", "text"], "text"),
    ("substring({} FROM {} FOR {})", ["text", "integer", "integer"], "text"),
    ("{} AT TIME ZONE 'Europe/Paris'", ["timestamp"], "timestamptz"),
    ("{} #>> '{{b,a}}'", ["json"], "text"),
    ("- {} ^ 2", ["integer"], None),
    ("{} || {} + {}", ["text", "integer", "integer"], "text"),
    ("{} = {} IS NULL", ["integer", "integer"], "boolean"),
    ("{} & {} + {} | 1", ["integer", "integer", "integer"], "integer"),
]


class Generator:
    def __init__(self, choices, signatures):
        self.choose, self.signatures, self.avoided = choices, signatures, []

    def leaf(self, kind):
        if kind in STORED and self.choose.one_in(2) and not self.avoided:
            return column(kind, self.choose.one_of((1, 2)))
        values = [*VALUES[kind], *VALUES[kind], *MORE.get(kind, []), None]
        value = self.choose.one_of([value for value in values if value not in self.avoided])
        is_number = kind in ("integer", "bigint", "numeric") and value not in (None, "NaN")
        if self.choose.one_in(4 - 2 * is_number):
            return f"({value})" if is_number else quoted(value)
        return f"{quoted(value)}::{kind}"

    def value(self, kind, depth):
        if self.choose.one_in(8):
            kind = self.choose.one_of(list(VALUES))
        options = self.signatures.by_result[kind] if depth > 0 and self.choose.one_in(2) else None
        return f"({self.call(self.choose.one_of(options), depth - 1)})" if options else self.leaf(kind)

    def call(self, signature, depth):
        kind, name, parameters, _ = signature
        args = []
        for position, parameter in enumerate(parameters):
            if parameter == "text" and (name, position) in CONSTANTS:
                args.append(quoted(self.choose.one_of(CONSTANTS[name, position])))
            elif name.startswith("make_") and not self.choose.one_in(6):
                args.append(self.choose.one_of(("2024", "1999") if position == 0 else ("1", "2", "12")))
            elif parameter in ("integer", "bigint") and name in COUNTED:
                args.append(self.choose.one_of(("2", "0", "-1", "5", "id")))
            elif name in POSTGRES_FAULTS and parameter in ("integer", "numeric"):
                self.avoided.append(POSTGRES_FAULTS[name])
                args.append(self.leaf(parameter))
                self.avoided.pop()
            else:
                args.append(self.value(parameter, 0 if name in INEXACT else depth))
        if kind == "o":
            return f"{args[0]} {name} {args[1]}" if len(args) == 2 else f"{name} {args[0]}"
        if kind in "cs":
            return name.format(*args) if kind == "s" else f"CAST({args[0]} AS {name})"
        keywords = {"extract": "extract({} FROM {})", "position": "position({1} IN {0})"}
        keywords["normalize"] = "normalize({})"
        keywords["overlay"] = "overlay({} PLACING {} FROM {}" + " FOR {}" * (len(args) - 3) + ")"
        if "_extract_path" in name:
            args[1] = self.choose.one_of(("'b', 'a'", "'a'", "'-1'", "'2', '0'"))
        return keywords[name].format(*args) if name in keywords else f"{name}({', '.join(args)})"

    def aggregate(self, signature):
        _, name, parameters, _ = signature
        args = [column(kind, 1) if kind in STORED else self.stored(kind) for kind in parameters]
        if name.startswith("percentile") or name == "mode":
            fraction = "" if name == "mode" else self.choose.one_of(("0.5", "0", "1", "0.3"))
            return f"{name}({fraction}) WITHIN GROUP (ORDER BY {args[-1]}{self.choose.one_of(('', ' DESC'))})"
        args[1:] = (
            ["', '"]
            if name == "string_agg"
            else [column(kind, 2) if kind in STORED else "NULL" for kind in parameters[1:]]
        )
        is_distinct = bool(args) and self.choose.one_in(5)
        order = f" ORDER BY {args[0] if is_distinct else 'id'}" if name.endswith("_agg") else ""
        suffix = self.choose.one_of(("", "", " FILTER (WHERE id > 3)"))
        return f"{name}({'DISTINCT ' * is_distinct}{', '.join(args) or '*'}{order}){suffix}"

    def stored(self, kind):
        return {"interval": "(timestamp1 - date2)", "timestamptz": "timestamp1::timestamptz", "jsonb": "json1::jsonb"}[
            kind
        ]

    def statement(self, signature, depth):
        """A zone and a query."""
        zone, first = self.choose.one_of(["UTC", *ZONES]), self.choose.below(ROWS)
        rows = f"FROM edges WHERE id BETWEEN {first} AND {first + self.choose.one_of((0, 1, 2, 5, -1))}"
        if signature.kind == "a":
            return zone, f"SELECT {self.aggregate(signature)} {rows}"
        if signature.kind == "w":
            args = [self.leaf(kind) for kind in signature.parameters]
            if signature.name == "ntile" or len(args) > 1:
                args[min(1, len(args) - 1)] = self.choose.one_of(("2", "1", "0", "-1"))
            return zone, f"SELECT {signature.name}({', '.join(args)}) OVER (ORDER BY id) {rows} ORDER BY id"
        call = self.call(signature, depth)
        if signature.result == "boolean" and self.choose.one_in(2):
            return zone, f"SELECT id FROM edges WHERE id = {first} AND ({call})"
        return zone, f"SELECT {call} FROM edges WHERE id = {first}"


def trimmed(result):
    return [[cell and cell.strip() for cell in row] for row in result.rows]


def without_format(result):
    """The default dialect has other types for the same values."""
    suffix = r"( 00:00:00)?(\+00)?(?=( BC)?$)"
    is_time = [kind in (1082, 1114, 1184) for kind in result.types]
    return [
        [re.sub(suffix, "", cell) if cell and time else cell for cell, time in zip(row, is_time, strict=True)]
        for row in result.rows
    ]


class Comparison(contextlib.ExitStack):
    def __init__(self, node):
        super().__init__()
        db = self.enter_context(Database(node))
        urls = [self.enter_context(postgres_server()), port_url(node, "gamay_postgres"), port_url(node, "gamay")]
        self.postgres, self.gamay, self.default = self.sessions = [self.enter_context(Session(url)) for url in urls]
        load_edges(db, self.postgres)
        self.all, self.zone = shared_signatures(self.postgres, self.gamay), "UTC"
        # Those that Gamay has answered, to be nested.
        self.by_result, self.counts = collections.defaultdict(list), collections.Counter()
        # The statements that only Gamay refuses, by message.
        self.refusals = collections.defaultdict(list)

    def compare(self, zone, sql):
        """An outcome, and what differs."""
        if zone != self.zone:
            self.zone = zone
            for session in self.sessions:
                session.rows(f"SET TIME ZONE '{zone}'")
        found = self.gamay.run(sql)
        if found.state == "XX000":
            return "differs", found.error
        expected = self.postgres.run(sql)
        if found.error:
            self.refusals[re.sub(r"\"[^\"]*\"|'[^']*'|\d+", "", found.error.splitlines()[0])[8:70]] += (
                [] if expected.error else [sql]
            )
            return "both refuse" if expected.error else "refused", None
        if expected.error:
            is_beyond = any(
                re.search(error, f"{expected.state} {expected.error}") and re.search(part, sql, re.DOTALL)
                for error, part in BEYOND
            )
            is_beyond |= expected.state.startswith("22") and not found.rows and self.filters_by_null(sql)
            return ("beyond PostgreSQL", None) if is_beyond else ("differs", f"{found.rows}, not {expected.error}")
        if any(cell and re.search(r"(?<![\d.e])-0(?![\d.:])", cell) for row in expected.rows for cell in row):
            return "negative zero", None
        if re.match(r"SELECT stddev\w*\((integer|bigint|numeric)", sql) and same_digits(
            found.rows[0][0], expected.rows[0][0]
        ):
            return "agree", None
        if expected.rows == [["NaN"]] and self.interpolates_infinity(sql, found.rows):
            return "beyond PostgreSQL", None
        # With an empty path, PostgreSQL trims a document, except for the white space before a scalar.
        if re.search("#>>? '{}'", sql) and found.rows != expected.rows and trimmed(found) == trimmed(expected):
            return "beyond PostgreSQL", None
        if problem := difference(found, expected):
            return ("negative zero", None) if self.has_negative_zero(sql) else ("differs", problem)
        default = self.default.run(sql)
        types = [
            701 if kind in (20, 23, 1700) and own == 701 else 700 if own == 700 else kind
            for kind, own in zip(found.types, default.types, strict=False)
        ]
        if not (default.error or default.warnings or same_rows(types, without_format(default), without_format(found))):
            return "differs", f"no warning for {default.rows} in place of {found.rows}"
        return "agree", None

    def interpolates_infinity(self, sql, rows):
        """Whether a percentile is next to the infinity in `rows`. PostgreSQL adds a distance to it and gets NaN."""
        if not sql.startswith("SELECT percentile_cont(") or rows not in ([["Infinity"]], [["-Infinity"]]):
            return False
        signs = r"CASE \1::text WHEN 'Infinity' THEN 1 WHEN '-Infinity' THEN -1 ELSE 0 * \1 END"
        [[share]] = self.postgres.rows(re.sub(r"(?<=ORDER BY )(\w+)", signs, sql))
        return float(share) * float(rows[0][0]) > 0

    def has_negative_zero(self, sql):
        """Whether PostgreSQL computes one for an operand. Gamay has none."""
        rows, opened = sql[sql.rindex("FROM edges") :].split(" AND (")[0].removesuffix(" ORDER BY id"), []
        for token in re.finditer(r"'[^']*'|[()]", sql):
            if token[0] == "(":
                opened.append(token.start())
            elif token[0] == ")":
                operand = self.postgres.run(f"SELECT {sql[opened.pop() : token.end()]}::text {rows}")
                if not operand.error and ["-0"] in operand.rows:
                    return True
        return False

    def filters_by_null(self, sql):
        """Whether a condition reads a NULL, which lets Gamay drop the row before it computes the other operand."""
        row = re.match(r"SELECT id FROM edges WHERE (id = \d+) AND", sql)
        names = [
            name for kind in STORED for name in (column(kind, 1), column(kind, 2)) if re.search(rf"\b{name}\b", sql)
        ]
        return (
            bool(row and names)
            and None in self.postgres.rows(f"SELECT {', '.join(names)} FROM edges WHERE {row[1]}")[0]
        )

    def check(self, signature, seed, depth):
        def generate(choices):
            return "; ".join(Generator(choices, self).statement(signature, depth))

        def outcome(statement):
            return self.compare(*statement.split("; ", 1))

        choices = Choices(seed)
        kind, problem = outcome(generate(choices))
        self.counts[kind] += 1
        if problem:
            statement = shrink(generate, choices.made, lambda statement: outcome(statement)[1], attempts=60)
            problem = f"{statement}\n    {outcome(statement)[1]:.500}"
            print(problem, flush=True)
        return kind, problem

    def each_signature(self, seed, samples):
        """The differences, and the names of the functions that gave a result."""
        problems, answered = [], set()
        for number, signature in enumerate(self.all):
            outcomes = [self.check(signature, f"{seed} {number} {sample}", 0) for sample in range(samples(signature))]
            problems += [problem for _, problem in outcomes if problem]
            if any(kind == "agree" for kind, _ in outcomes):
                answered.add(signature.name)
                if signature.kind not in "aw" and not is_inexact(signature):
                    self.by_result[signature.result].append(signature)
        return problems, answered

    def nested(self, seeds, end=float("inf")):
        outer = [signature for signatures in list(self.by_result.values()) for signature in signatures]
        seeds = itertools.takewhile(lambda _: time.monotonic() < end, seeds)
        problems = (self.check(Choices(f"outer {seed}").one_of(outer), seed, 2)[1] for seed in seeds)
        return list(itertools.islice(filter(None, problems), 40))


def same_digits(found, expected):
    """PostgreSQL keeps fewer digits of the standard deviation of large numbers."""
    if None in (found, expected) or Decimal(expected) < 10**4:
        return False
    return abs(Decimal(found) - Decimal(expected)) <= Decimal(10) ** Decimal(expected).as_tuple().exponent


# Where PostgreSQL has an error and Gamay the obvious result: patterns of the error and of the statement.
BEYOND = [
    (r"(date|timestamp|smallint) out of range|overflows numeric format", ""),
    ("is not unique|could not determine polymorphic type", ""),
    # It also sums the squares, and a sum of floats has no infinity of its own.
    ("out of range: overflow", r"^SELECT (avg|sum|corr|covar_\w+)\("),
    # A data error in an operand that does not decide the result.
    (
        "^22|null character|requested character|not supported for type|cannot be binned",
        r"CASE WHEN|coalesce\(|WHERE false| (ALL|ANY|IN) \(|BETWEEN .* FROM edges|AND \(.* BETWEEN ",
    ),
]
# PostgreSQL 15 overflows when it negates the count, and rounds a bucket's number up to one too many.
POSTGRES_FAULTS = {"right": "-2147483648", "width_bucket": "12345678901234567890.5"}


def test_shared_functions_agree_with_postgres(args):
    with Comparison(shared_node(args.gamay)) as comparison:
        uses = collections.Counter(signature.name for signature in comparison.all)
        # Every third signature of the names that have many.
        turns = itertools.cycle((1, 0, 0))
        problems, answered = comparison.each_signature(
            0, lambda signature: 16 // uses[signature.name] or signature.kind == "w" or next(turns)
        )
        problems += comparison.nested(range(100))
    assert not problems, "\n".join(problems)
    assert not documented_names() - answered - UNCOMPARED, documented_names() - answered - UNCOMPARED


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--gamay", required=True, type=os.path.abspath)
    parser.add_argument("--seed", type=int, default=1000)
    parser.add_argument("--seconds", type=float, default=1200)
    parser.add_argument("--samples", type=int, default=40, help="of each signature, before calls are nested")
    parser.add_argument("--refusals", action="store_true", help="list what only Gamay refuses")
    options = parser.parse_args()
    deadline = time.monotonic() + options.seconds
    with Comparison(shared_node(options.gamay)) as run:
        found, _ = run.each_signature(options.seed, lambda _: options.samples)
        found += run.nested(itertools.count(options.seed), deadline)
    for message, statements in sorted(run.refusals.items()) if options.refusals else []:
        if statements:
            print(f"{len(statements)} x {message}: {min(statements, key=len)}")
    print(f"{len(run.all)} signatures: {dict(run.counts)}")
    sys.exit(1 if found else 0)
