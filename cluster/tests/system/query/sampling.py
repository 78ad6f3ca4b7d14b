"""Random filters and estimates, within bounds that a right answer misses less than once in 10^12 runs."""

from system.query.sql_tables import Database
from system.streams.stream_tables import shared_node

ONE_ROW = "(SELECT * FROM numbers WHERE i = 0)"
# Each has 500 rows before it is sampled, and all of them have c = 4.
SAMPLES = [
    "SELECT * FROM (SELECT k, count(*) c FROM numbers GROUP BY k) q WHERE rand() < 0.5",
    "SELECT count(*) c FROM numbers GROUP BY k HAVING rand() < 0.5 AND k >= 0",
    "SELECT count(*) c FROM numbers GROUP BY k HAVING rand() + k < k + 0.5 ORDER BY c DESC LIMIT 400",
    "SELECT 4 c FROM (SELECT DISTINCT k FROM numbers) q WHERE rand() < 0.5",
    "SELECT 4 c FROM (SELECT k FROM numbers UNION SELECT k FROM numbers) q WHERE rand() < 0.5",
    "SELECT c FROM (SELECT i, count(*) OVER (PARTITION BY k) c FROM numbers) q WHERE i < 500 AND rand() < 0.5",
    f"SELECT 4 c FROM {ONE_ROW} a, numbers b WHERE a.i = b.quarter AND rand() < 0.5",
    f"SELECT 4 c FROM {ONE_ROW} a JOIN numbers b ON a.i = b.quarter AND rand() < 0.5 WHERE a.k = 0",
    f"SELECT 4 c FROM {ONE_ROW} a JOIN numbers b ON a.i = b.quarter WHERE rand() + a.i < 0.5",
    f"SELECT 4 + a.i c FROM numbers b LEFT JOIN {ONE_ROW} a ON a.i = b.quarter AND rand() < 0.5",
    f"SELECT 4 c FROM {ONE_ROW} a, UNNEST(ARRAY{list(range(500))}) AS u(x) WHERE rand() < 0.5",
]


def test_samples_and_small_sketches(args):
    with Database(shared_node(args.gamay)) as db:
        db.create("numbers", dict.fromkeys(["i", "k", "quarter"], "INT"), [(i, i % 500, i // 500) for i in range(2000)])
        check = "SELECT count(c) BETWEEN 160 AND 340, min(c), max(c) FROM ({}) s"
        estimates = "SELECT distinctCountHLL(a.i * 35 + b.i, 4) e FROM numbers a, numbers b WHERE b.i < 35 GROUP BY a.i"
        db.check(
            *((check.format(sql), [[True, 4, 4]]) for sql in SAMPLES),
            (f"SELECT min(e) > 5, max(e) < 200 FROM ({estimates}) q", [[True, True]]),
        )
