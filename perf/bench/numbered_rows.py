"""A table whose answers are known without an engine: `v` is the row's number, and `id` rises evenly with it."""

KEYS = 20_000
LOOKUP = "SELECT count(*), sum(v) FROM {table} WHERE id = {key}"


def key_of(row: int, rows: int) -> int:
    return row * KEYS // rows


def rows_of(first_key: int, last_key: int, rows: int) -> range:
    start, end = (min(-(-key * rows // KEYS), rows) for key in (first_key, last_key + 1))
    return range(start, end)


def total(values: range) -> int | None:
    return len(values) * (values[0] + values[-1]) // 2 if values else None


def lookup(key: int, rows: int) -> list[list[int | None]]:
    """The answer to `LOOKUP`."""
    found = rows_of(key, key, rows)
    return [[len(found), total(found)]]
