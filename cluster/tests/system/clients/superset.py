"""The SQL that Apache Superset writes for Pinot, through the same SQLAlchemy dialect; DuckDB says what the answers are."""
import datetime
import os

from system.clients.clients import sample_node, sqlalchemy_engine

# What a chart asks for each time grain: Superset's expression, and the same in DuckDB.
TRUNCATED = "CAST(DATE_TRUNC('{unit}', CAST({{col}} AS TIMESTAMP)) AS TIMESTAMP)"
ROUNDED = "CAST(ROUND(DATE_TRUNC('minute', CAST({{col}} AS TIMESTAMP)), {millis}) AS TIMESTAMP)"
GRAINS = {unit: (TRUNCATED.format(unit=unit), f"date_trunc('{unit}', {{col}})")
          for unit in ("second", "minute", "hour", "day", "week", "month", "quarter", "year")}
GRAINS |= {f"{n} minutes": (ROUNDED.format(millis=n * 60_000), f"time_bucket(INTERVAL {n} MINUTES, {{col}}, TIMESTAMP '1970-01-01')")
           for n in (5, 10, 15, 30)}


def duckdb_of(args):
    import duckdb
    judge = duckdb.connect()
    judge.execute("SET TimeZone = 'UTC'")
    judge.execute(f"CREATE VIEW flights AS SELECT * FROM '{os.path.join(args.sample_data, 'flights.parquet')}'")
    return judge


def test_time_grains(args):
    from sqlalchemy import text
    judge = duckdb_of(args)
    # A computed column, since the hours alone would not tell a grain of 10 minutes from one of 30.
    ours, theirs = '(time_hour + flights."minute" * 60000)', "(time_hour + to_minutes(minute))"
    with sample_node(args) as node, sqlalchemy_engine(node).connect() as connection:
        for name, (grain, truth) in GRAINS.items():
            bucket = grain.format(col=ours)
            rows = connection.execute(text(
                f"SELECT {bucket} AS __timestamp, count(*) AS \"count\", sum(flights.distance) AS \"SUM(distance)\" FROM flights "
                f"WHERE time_hour >= '2013-01-30 00:00:00.000000' AND time_hour < '2013-02-02 00:00:00.000000' "
                f"GROUP BY {bucket} ORDER BY {bucket} LIMIT 10000")).fetchall()
            expected = judge.execute(
                f"SELECT {truth.format(col=theirs)}, count(*), sum(distance) FROM flights "
                "WHERE time_hour >= '2013-01-30' AND time_hour < '2013-02-02' GROUP BY 1 ORDER BY 1").fetchall()
            expected = [(datetime.datetime.combine(t, datetime.time()) if type(t) is datetime.date else t, *more) for t, *more in expected]
            assert [tuple(row) for row in rows] == expected, (name, rows[:3], expected[:3])


def test_charts(args):
    """A table, a filter's values, a big number, and a data set that is a query."""
    from sqlalchemy import text
    judge = duckdb_of(args)
    queries = (
        'SELECT flights.carrier AS carrier, count(*) AS "count", avg(flights.arr_delay) AS "AVG(arr_delay)" FROM "flights" '
        "WHERE flights.origin IN ('JFK', 'LGA') AND flights.arr_delay IS NOT NULL GROUP BY flights.carrier ORDER BY count(*) DESC LIMIT 5",
        "SELECT carrier FROM flights GROUP BY carrier ORDER BY carrier ASC LIMIT 1000",
        "SELECT count(DISTINCT tailnum) AS planes, min(time_hour) AS a, max(time_hour) AS b FROM flights",
        "SELECT dest, sum(distance) AS s FROM (SELECT dest, distance FROM flights WHERE carrier = 'UA') AS virtual_table "
        "GROUP BY dest ORDER BY s DESC, dest LIMIT 10",
    )
    with sample_node(args) as node, sqlalchemy_engine(node).connect() as connection:
        for sql in queries:
            rows = [tuple(row) for row in connection.execute(text(sql))]
            assert rows == judge.execute(sql).fetchall(), (sql, rows)
