"""Random joins of up to four inputs between nested aggregations, compared with DuckDB.

  python -m system.query.random_joins --gamay BINARY [--seed N] [--seconds N]

They exercise join ordering, eager aggregation and the rules that rely on unique keys.
"""

from system.query.random_subqueries import COMPARISONS, JOINS, Generator, main, run
from system.query.sql_tables import Database
from system.streams.stream_tables import shared_node


class JoinGenerator(Generator):
    def __init__(self, choices):
        super().__init__(choices)
        # Bounds the number of joined rows.
        self.joins_left = 4

    def statement(self):
        return self.query([], 3)

    def predicate(self, own, outer, depth, operators=2):
        """Most conditions would leave too few rows for the next level."""
        return super().predicate(own, outer, min(depth, 1), 1) if self.choose.one_in(4) else "TRUE"

    def value(self, own, outer, depth):
        return super().value(own, outer, 0)

    def select(self, outer, depth):
        if self.choose.one_in(3):
            return super().select(outer, depth)
        source, own = self.source(outer, depth)
        keys = [self.choose.one_of(own) for _ in range(self.choose.one_of((1, 2, 2, 3)))]
        second = self.choose.one_of((keys[-1], self.aggregate(own, outer)))
        return f"SELECT {keys[0]} AS c0, {second} AS c1 FROM {source} GROUP BY {', '.join(keys)}"

    def source(self, outer, depth):
        def relation():
            return self.derived(outer, depth) if depth > 0 and self.choose.below(3) else self.table()

        count = min(self.joins_left, self.choose.one_of((0, 0, 1, 2, 3)))
        self.joins_left -= count
        text, own = relation()
        for _ in range(count):
            right, more = relation()
            on = f"{self.choose.one_of(own)} {self.choose.one_of(COMPARISONS)} {self.choose.one_of(more)}"
            if self.choose.one_in(4):
                on += f" AND {self.choose.one_of(own)} = {self.choose.one_of(more)}"
            kind = self.choose.one_of(JOINS) if self.choose.one_in(3) else "JOIN"
            text, own = f"{text} {kind} {right} ON {on}", own + more
        return text, own


def test_random_joins_agree_with_duckdb(args):
    with Database(shared_node(args.gamay)) as db:
        agreed, differences = run(db, range(20), generator=JoinGenerator)
    assert not differences, "\n".join(differences)
    assert agreed > 10, f"DuckDB answered only {agreed} queries"


if __name__ == "__main__":
    main(JoinGenerator, __doc__)
