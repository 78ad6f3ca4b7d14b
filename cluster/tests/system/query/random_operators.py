"""Random stacks of joins, filters, sorts, limits, windows, UNNEST and set operations, compared with DuckDB.

  python -m system.query.random_operators --gamay BINARY [--seed N] [--seconds N]

Every relation has the same column names, so a rule that confuses two columns gives wrong rows and no error.
"""

import functools

from system.query.random_subqueries import (
    COLUMNS,
    COMPARISONS,
    JOINS,
    ORDERED,
    SET_OPERATIONS,
    Generator,
    main,
    run,
)
from system.query.sql_tables import Database
from system.streams.stream_tables import shared_node

DIRECTIONS = ("ASC NULLS LAST", "DESC NULLS FIRST", "DESC NULLS LAST", "ASC NULLS FIRST")
FRAMES = (
    "",
    " ROWS UNBOUNDED PRECEDING",
    " ROWS BETWEEN 1 PRECEDING AND 1 FOLLOWING",
    " ROWS BETWEEN CURRENT ROW AND UNBOUNDED FOLLOWING",
)


class OperatorGenerator(Generator):
    def __init__(self, choices):
        super().__init__(choices)
        # Bounds the number of joined rows.
        self.joins_left = 3

    def statement(self):
        depth, names = self.choose.below(3), COLUMNS[: self.choose.one_of((3, 2, 1))]
        return self.choose.call_one_of(
            lambda: self.block(depth, names),
            lambda: self.ordered(depth, names) + ORDERED,
            lambda: self.ordered(depth, names) + self.limit() + ORDERED,
            lambda: f"SELECT count(*) FROM ({self.block(depth)}{self.limit()}) t",
        )

    def limit(self):
        return " OFFSET 2" if self.choose.one_in(5) else f" LIMIT {self.choose.one_of((3, 1, 5, 20))}{self.offset()}"

    def order(self, columns):
        """By all columns, so that only equal rows are tied."""
        # Sorts with the same leading keys are merged.
        if self.choose.one_in(2):
            return "ORDER BY " + ", ".join(f"{column} NULLS LAST" for column in columns)
        left = list(columns)
        keys = [f"{left.pop(self.choose.below(len(left)))} {self.choose.one_of(DIRECTIONS)}" for _ in columns]
        return f"ORDER BY {', '.join(keys)}"

    def ordered(self, depth, names=COLUMNS):
        return f"{self.block(depth, names)} {self.order(range(1, len(names) + 1))}"

    def relation(self, depth):
        if depth == 0 or self.choose.one_in(3):
            return self.table()
        rows = self.ordered(depth - 1) + self.limit() if self.choose.one_in(3) else self.block(depth - 1)
        alias = self.alias()
        return f"({rows}) {alias}", [f"{alias}.{column}" for column in COLUMNS]

    def join_condition(self, own, more):
        on = f"{self.expression(own)} {self.choose.one_of(COMPARISONS)} {self.expression(more)}"
        return f"{on} AND {self.predicate(own + more, [], 0, 1)}" if self.choose.one_in(3) else on

    def rows(self, depth):
        text, own = self.relation(depth)
        while self.joins_left and self.choose.one_in(2):
            self.joins_left -= 1
            right, more = self.relation(depth)
            first, second = (right, text) if self.choose.one_in(3) else (text, right)
            text = f"({first} {self.choose.one_of(('JOIN', *JOINS))} {second} ON {self.join_condition(own, more)})"
            own += more
        if self.joins_left and self.choose.one_in(6):
            self.joins_left -= 1
            alias, elements = self.alias(), ", ".join(f"COALESCE({self.expression(own)}, 0)" for _ in range(2))
            text += f" CROSS JOIN UNNEST(ARRAY[{elements}]) {alias}(k)"
            own += [f"{alias}.k"]
        condition = self.choose.call_one_of(
            *[lambda: ""] * 3,
            lambda: f" WHERE {self.predicate(own, [], 0)}",
            lambda: f" WHERE {self.choose.one_of(own)} {self.choose.one_of(('IS NULL', '= 1', '<= 2'))}",
            lambda: f" WHERE COALESCE({self.choose.one_of(own)}, 1) > 0",
        )
        return f"FROM {text}{condition}", own

    def expression(self, own):
        a, b = self.choose.one_of(own), self.choose.one_of(own)
        forms = (f"{a} + {b}", f"{a} - {b}", f"-{a}", f"abs({a} - 2)", f"COALESCE({a}, {b})", f"NULLIF({a}, 1)")
        return self.choose.one_of(
            (*[a] * 10, *forms, f"CAST({a} AS BIGINT)", f"CAST({a} > {b} AS INT)", "0 + 1", "0 + 2")
        )

    def window(self, own, by_position):
        column, key = self.choose.one_of(own), self.choose.one_of(own)
        partition = self.choose.one_of(("", f"PARTITION BY {self.choose.one_of(own)} "))
        total = f"{self.choose.one_of(('sum', 'count', 'min'))}({column})"
        if not by_position:
            function = self.choose.one_of((total, "rank()", "dense_rank()"))
            return f"{function} OVER ({partition}{self.choose.one_of(('', self.order([key])))})"
        if self.choose.one_in(2):
            function = self.choose.one_of((total, f"first_value({column})", f"last_value({column})"))
            return f"{function} OVER ({partition}{self.order(own)}{self.choose.one_of(FRAMES)})"
        nulls = self.choose.one_of(("", " IGNORE NULLS"))
        function = self.choose.one_of(
            ("row_number()", f"lag({column}{nulls})", f"lead({column}, 2{nulls})", "ntile(3)")
        )
        return f"{function} OVER ({partition}{self.order(own)})"

    def block(self, depth, names=COLUMNS):
        if self.choose.one_in(7):
            operation = self.choose.one_of(("UNION ALL", *SET_OPERATIONS, "INTERSECT ALL"))
            return f"({self.simple(depth, names)}) {operation} ({self.simple(depth, names)})"
        return self.simple(depth, names)

    def simple(self, depth, names):
        rows, own = self.rows(depth)
        kind = self.choose.one_of(("plain", "plain", "groups", "windows"))
        options = [[functools.partial(self.expression, own)] for _ in names]
        if kind == "groups":
            keys = [self.choose.one_of(own) for _ in range(self.choose.below(3))]
            options = [[lambda: self.aggregate(own, []), *[lambda: self.expression(keys)] * len(keys)] for _ in names]
            form = self.choose.one_of(("{}", "{}", "{}", "ROLLUP({})", "CUBE({})"))
            rows += f" GROUP BY {form.format(', '.join(dict.fromkeys(keys)))}" if keys else ""
        elif kind == "windows":
            # Two windows could number equal rows differently.
            by_position = self.choose.below(len(names))
            for at, choices in enumerate(options):
                choices.append(functools.partial(self.window, own, at == by_position))
        values = [f"{self.choose.call_one_of(*of)} AS {name}" for of, name in zip(options, names, strict=True)]
        return f"SELECT {'DISTINCT ' * self.choose.one_in(6)}{', '.join(values)} {rows}"


def test_random_operators_agree_with_duckdb(args):
    with Database(shared_node(args.gamay)) as db:
        agreed, differences = run(db, range(30), generator=OperatorGenerator)
    assert not differences, "\n".join(differences)
    assert agreed > 20, f"DuckDB answered only {agreed} queries"


if __name__ == "__main__":
    main(OperatorGenerator, __doc__)
