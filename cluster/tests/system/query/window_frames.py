"""RANGE frames whose bounds lie beyond the type of their key, against a model."""

import itertools

from system.query.sql_tables import Database
from system.streams.stream_tables import shared_node

KEYS = [2**63 - 1, 2**63 - 3, 0, 4, None, None, -(2**63) + 1, -(2**63) + 3]
BOUNDS = {"5 PRECEDING": -5, "2 PRECEDING": -2, "CURRENT ROW": 0, "2 FOLLOWING": 2, "5 FOLLOWING": 5}


def frame_size(key, sign, start, end):
    if key is None:
        return KEYS.count(None)
    return sum(other is not None and start <= sign * (other - key) <= end for other in KEYS)


def test_a_bound_beyond_long_reaches_no_null(args):
    with Database(shared_node(args.gamay)) as db:
        db.create("extremes", {"id": "INT", "n": "LONG"}, list(enumerate(KEYS)))
        frames = list(itertools.combinations(BOUNDS, 2))
        for (order, sign), nulls in itertools.product([("ASC", 1), ("DESC", -1)], ["FIRST", "LAST"]):
            counts = [f"count(*) OVER (ORDER BY n {order} NULLS {nulls} RANGE BETWEEN {a} AND {b})" for a, b in frames]
            expected = [[frame_size(key, sign, BOUNDS[a], BOUNDS[b]) for a, b in frames] for key in KEYS]
            db.check((f"SELECT {', '.join(counts)} FROM extremes ORDER BY id", expected))
        for key, expected in ("id", [[1, 1], [2, 2]]), ("n", [[1, 1], [2, 1]]):
            calls = f"rank() OVER (ORDER BY {key}) r, count(*) OVER (ORDER BY {key} RANGE 1 PRECEDING)"
            db.check((f"SELECT * FROM (SELECT {calls} FROM extremes) q WHERE r <= 2 ORDER BY r", expected))


def test_an_order_may_repeat_the_partition_key(args):
    with Database(shared_node(args.gamay)) as db:
        db.create("repeated_keys", {"g": "INT", "k": "INT"}, [(1, 1), (1, 2), (1, 9), (2, 2)])
        for ranged, other, expected in (
            ("PARTITION BY g ORDER BY k", "PARTITION BY g ORDER BY g, k", [[1, 1], [2, 2], [1, 3], [1, 1]]),
            ("PARTITION BY k ORDER BY k", "PARTITION BY k", [[1, 1], [2, 2], [1, 1], [2, 2]]),
        ):
            calls = f"count(*) OVER ({ranged} RANGE 2 PRECEDING), count(*) OVER ({other})"
            db.check((f"SELECT {calls} FROM repeated_keys ORDER BY g, k", expected))
