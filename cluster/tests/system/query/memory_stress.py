"""Runs every function and operator at extreme arguments, 16 at once, on a node with 512 MiB.

Calls are made from the examples in `system.functions`, so a new function is covered too. The run fails if
the node dies or panics, if its peak RSS exceeds 1.1 times the limit, or if a small query beside the others fails.
"""

import argparse
import collections
import contextlib
import itertools
import random
import re
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from system.query.memory_node import LIMIT_MIB, ROWS, LimitedNode

CLIENTS = 16
NUMBERS = ["0", "-1", "20", "65536", "1000000", "60000000", "2147483647", "-2147483648", "9223372036854775807", "1e308"]
NUMBERS += ["id", "id * 1000", "CAST('1e65000' AS BIG_DECIMAL)", "CAST(repeat('9', 60000) AS BIG_DECIMAL) + id"]
STRINGS = [
    "''",
    "label",
    "repeat(label, 300)",
    "repeat(label, 100000)",
    "repeat('x', 1000000)",
    "repeat('a,', 30000000)",
    "repeat('a,', 30000 + id % 2)",
    "repeat(chr(1), 10000000)",
    "CASE WHEN id = 0 THEN repeat('x', 5000000) ELSE label END",
    "'[' || repeat('[0],', 1000000) || '0]'",
    "repeat('[', 120) || repeat(']', 120)",
    "'$" + "..*" * 12 + "'",
    "'\\w{150}' || label",
    "'" + "(a?)" * 3000 + "'",
    "'(a|a,|x)*\\1(?=.*y)'",
    "'$..[?(@..* anyof $..*)]..*'",
    "'http://h' || repeat('/a', 100000) || '?' || repeat('a&', 1000000)",
    "repeat(chr(65018), 3000000)",
    "'" + "$0" * 5000 + "'",
    "'" + "y" * 200_000 + "'",
]
ARRAYS = ["split(repeat('a,', 200000), ',')", "split(repeat(label, 3000), '-')", "ARRAY[" + "id, " * 1000 + "id]"]
ARRAYS += ["generatelongarray(id, id + 900000, 1)"]
LITERAL = re.compile(r"ARRAY\[[^\]]*\]|'(?:[^']|'')*'|(?<![\w.])-?\d+(?:\.\d+)?|\b[a-z_]+\b(?=[,)])")
# Functions that only the planner writes have no example.
INTERNAL = {
    "array": "array('a', 'b')",
    "timestampoftext": "timestampoftext('2024-01-01', 'UTC', true)",
    "tolocaltimestamp": "tolocaltimestamp(0, 'UTC')",
}
SCALAR_QUERIES = [
    "SELECT {f} FROM t LIMIT 5000",
    "SELECT count(*) FROM t WHERE {f} IS NULL",
    "SELECT {f}, count(*) FROM t GROUP BY 1 ORDER BY 2 LIMIT 1",
    "SELECT {f} FROM (SELECT id, label FROM t ORDER BY id LIMIT 5000)",
    "SELECT {f}, n FROM (SELECT id, label, row_number() OVER () AS n FROM t) LIMIT 20000",
]
AGGREGATE_QUERIES = [
    "SELECT {f} FROM t",
    "SELECT id, {f} FROM t GROUP BY id LIMIT 100000",
    "SELECT {f} OVER () FROM t WHERE id < 10000",
    "SELECT {f} OVER (ORDER BY id ROWS 5000 PRECEDING) FROM t WHERE id < 100000",
    "SELECT {f} FROM (SELECT a.id, b.label FROM t a JOIN t b ON a.id = b.id) GROUP BY id",
]
WINDOW_QUERIES = [
    "SELECT {f} OVER (ORDER BY reverse(label)) FROM t",
    "SELECT {f} OVER (ORDER BY id ROWS BETWEEN UNBOUNDED PRECEDING AND UNBOUNDED FOLLOWING) FROM t WHERE id < 50000",
]
EXPRESSIONS = [f"1 {op} 2" for op in "+ - * / % & | = <".split()]
EXPRESSIONS += [f"'a' {op} 'b'" for op in ("||", "=", "<", "LIKE", "ILIKE", "SIMILAR TO", "~*", "IS DISTINCT FROM")]
EXPRESSIONS += [
    f"TRY_CAST({x} AS {to})" for x in ("1", "'a'") for to in "STRING BYTES JSON BIG_DECIMAL TIMESTAMP".split()
]
EXPRESSIONS += [
    "todatetimemv(ARRAY[1], 'yyyy')",
    "datetimeconvertwindowhop(1, 'TIMESTAMP', 'TIMESTAMP', 'MILLISECONDS', '900:SECONDS')",
    "'a' BETWEEN 'b' AND 'c'",
    "'a' IN ('b', 'c')",
    "'a' = ANY(ARRAY['b'])",
    "CASE WHEN id > 1 THEN 'a' END",
]
OPERATORS = [
    "SELECT {s} FROM t ORDER BY 1",
    "SELECT DISTINCT {s}, id FROM t",
    "SELECT a.s, t.id FROM (SELECT max({s}) AS s FROM t WHERE id < 1) a CROSS JOIN t",
    "SELECT a.s, t.id FROM (SELECT id, {s} AS s FROM t WHERE id < 2) a JOIN t ON a.id = t.id % 2",
    "SELECT a.s, t.id FROM (SELECT id, {s} AS s FROM t WHERE id < 2) a FULL JOIN t ON a.id < t.id",
    "SELECT a.label, b.label FROM t a JOIN t b ON a.id % 2 = b.id % 2 ORDER BY 1",
    "SELECT (SELECT max({s}) FROM t WHERE id < 1), row_number() OVER () FROM t",
    "SELECT max((SELECT max({s}) FROM t WHERE id < 1)) OVER () FROM t",
    "SELECT count(*) FROM t WHERE label NOT IN (SELECT {s} FROM t)",
    "SELECT count(*) FROM t a WHERE EXISTS (SELECT 1 FROM t WHERE {s} = a.label)",
    "SELECT {s}, count(*) FROM t GROUP BY CUBE(1, id, id + 1, id + 2, id + 3, id + 4, id + 5, id + 6)",
    "SELECT {a}, arrayreverse({a}), {s}, count(*) FROM t GROUP BY 1, 2, 3",
    "SELECT a, s, count(*) FROM (SELECT {a} AS a, {s} AS s, rank() OVER (ORDER BY id) n FROM t WHERE id < 9) "
    "WHERE n > 0 GROUP BY 1, 2",
    "SELECT max(s), count(e) FROM (SELECT {a} AS a, {s} AS s FROM t WHERE id < 9) CROSS JOIN UNNEST(a) AS u(e)",
    "SELECT t.id, a.s FROM t ASOF JOIN (SELECT id, {s} AS s FROM t WHERE id < 100) a "
    "MATCH_CONDITION (t.id >= a.id) ON true",
    "SELECT id % 1000, array_agg({s} ORDER BY id DESC) FROM t GROUP BY 1",
    "SELECT DISTINCT ON (id % 1000) {s} FROM t ORDER BY id % 1000, id",
    "SELECT GAPFILL(id, '1:MILLISECONDS:EPOCH', '0', '9000', '1:MILLISECONDS', FILL(s, 'FILL_PREVIOUS_VALUE'), "
    "TIMESERIESON(label)), label, s FROM (SELECT id, label, {s} AS s FROM t WHERE id < 10) LIMIT 100000",
    *(f"SELECT {{s}} FROM t {op} SELECT label FROM t" for op in ("UNION", "UNION ALL", "INTERSECT ALL", "EXCEPT")),
]


def extreme(example, rng):
    """Replaces some of the literals and all of the columns of an example."""
    forced = rng.choice([match.start() for match in LITERAL.finditer(example)] or [0])

    def replace(match):
        text, chosen = match[0], match.start() == forced or rng.random() < 0.4
        if text[0].islower() and text not in ("true", "false"):
            return rng.choice(rng.choice([NUMBERS, STRINGS]) if chosen else ["id", "label"])
        if not chosen and text[0] == "A":
            return re.sub(r"\b[xt]\b", "id", text)
        if not chosen or text[0].islower():
            return text
        return rng.choice({"A": ARRAYS, "'": STRINGS}.get(text[0], NUMBERS))

    return LITERAL.sub(replace, example)


def subjects(node):
    functions = node.rows("SELECT name, kind, example FROM system.functions WHERE alias_of IS NULL LIMIT 10000")
    assert len(functions) > 100
    functions = [(kind, example or INTERNAL[name]) for name, kind, example in functions]
    queries = {"scalar": SCALAR_QUERIES, "aggregate": AGGREGATE_QUERIES, "window": WINDOW_QUERIES}
    found = [(example.split(" OVER ")[0], queries[kind]) for kind, example in functions]
    return found + [(f"({text})", SCALAR_QUERIES) for text in EXPRESSIONS] + [("", [query]) for query in OPERATORS]


def statements(every, rng):
    while True:
        for example, queries in rng.sample(every, len(every)):
            yield rng.choice(queries).format(f=extreme(example, rng), s=rng.choice(STRINGS), a=rng.choice(ARRAYS))


def stress(node, seconds, seed, timeout_ms):
    every = subjects(node)
    source, lock, done = statements(every, random.Random(seed)), threading.Lock(), threading.Event()
    running, codes, slowest, end = {}, collections.Counter(), 0.0, time.time() + seconds

    def in_flight():
        return "\n".join(sql[:180] for sql in list(running.values()))

    def client(number):
        while not done.is_set():
            with lock:
                sql = running[number] = next(source)
            code, message = node.outcome(sql, timeout_ms)
            assert code != 450 and "panicked" not in message, f"{sql:.300}: {message:.300}"
            with lock:
                codes[code] += 1

    with ThreadPoolExecutor(CLIENTS) as pool:
        clients = [pool.submit(client, number) for number in range(CLIENTS)]
        try:
            for probes in itertools.count(1):
                started = time.time()
                # The alias makes it a new statement, which has to be planned.
                small = f"SELECT count(*) AS n{probes}, max(length(label)) FROM t WHERE id >= {ROWS - 1000}"
                beside = in_flight()
                answer = node.query(small)
                assert not answer["exceptions"], f"seed {seed}: {answer['exceptions']} beside\n{beside}"
                assert answer["resultTable"]["rows"] == [[1000, 26]]
                slowest = max(slowest, time.time() - started)
                if started > end or node.peak_mib() > LIMIT_MIB * 1.1 or any(each.done() for each in clients):
                    break
                time.sleep(0.05)
        except OSError:
            # A node that aborts closes its connections before it has exited.
            with contextlib.suppress(subprocess.TimeoutExpired):
                node.process.wait(5)
            raise
        finally:
            done.set()
            node.check(f"seed {seed}:\n{in_flight()}")
    for each in clients:
        each.result()
    node.check(f"the last statements of seed {seed}:\n{in_flight()}")
    assert "panicked" not in node.output(), node.output()[-3000:]
    print(
        f"seed {seed}: {codes.total()} statements, cycling through {len(every)} functions and operators; "
        f"by error code {dict(sorted(codes.items()))}; peak RSS {node.peak_mib()} of {LIMIT_MIB} MiB; "
        f"{probes} small queries, the slowest {slowest:.2f} s"
    )


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gamay", required=True)
    parser.add_argument("--seconds", type=float, default=600)
    parser.add_argument("--seed", type=int, default=random.randrange(1_000_000))
    parser.add_argument("--timeout-ms", type=int, default=3000, help="of each extreme statement")
    options = parser.parse_args()
    with LimitedNode(options.gamay) as limited:
        limited.load()
        stress(limited, options.seconds, options.seed, options.timeout_ms)
