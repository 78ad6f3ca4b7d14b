"""Superset's own data set and chart queries, with every time grain of its PostgreSQL engine."""

import datetime
import itertools
import logging
import os
import tempfile
from functools import partial

from bi_tools.client import run

# The time columns, with their formats.
TIMES = {"at": None, "day": None, "seconds": "epoch_s", "millis": "epoch_ms"}
NUMBERS = itertools.count()


def chart(dataset, column, grain):
    axis = {
        "columnType": "BASE_AXIS",
        "sqlExpression": column,
        "label": column,
        "timeGrain": grain,
        "expressionType": "SQL",
    }
    total = {"expressionType": "SIMPLE", "column": {"column_name": "amount"}, "aggregate": "SUM", "label": "total"}
    query = {
        "columns": [axis, "city"],
        "metrics": [total],
        "granularity": column,
        "from_dttm": datetime.datetime.fromisoformat("2023-12-28 06:30"),
        "to_dttm": datetime.datetime.fromisoformat("2024-04-02"),
        "filter": [{"col": "city", "op": "IN", "val": ["Oslo", "Zürich"]}],
        "is_timeseries": False,
        "row_limit": 10_000,
    }
    result = dataset.query(query)
    assert not result.error_message, f"{result.error_message}\n{result.query}"
    return sorted(result.df.astype(str).values.tolist())


def requests_for(url):
    from superset import db
    from superset.connectors.sqla.models import SqlaTable
    from superset.models.core import Database

    database = Database(database_name=f"server {next(NUMBERS)}", sqlalchemy_uri=url)
    dataset = SqlaTable(table_name="orders", schema="public", database=database)
    db.session.add(dataset)
    dataset.fetch_metadata()
    for name, written in TIMES.items():
        column = dataset.get_column(name)
        column.is_dttm, column.python_date_format = True, written
    grains = database.db_engine_spec.get_time_grain_expressions()
    # PostgreSQL refuses to extract minutes and seconds from a date.
    charts = [
        (column, grain) for column in TIMES for grain, sql in grains.items() if column != "day" or "EXTRACT" not in sql
    ]
    return {
        "tables": lambda: [
            table[:2] for table in database.get_all_table_names_in_schema(catalog=None, schema="public")
        ],
        "columns": lambda: [(column.column_name, column.type) for column in dataset.columns],
        "filter values": lambda: [sorted(dataset.values_for_column("city"), key=str)],
        **{f"{column} by {grain}": partial(chart, dataset, column, grain) for column, grain in charts},
    }


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as home:
        os.environ.update(SUPERSET_HOME=home, SUPERSET_SECRET_KEY=os.urandom(32).hex())
        logging.disable(logging.ERROR)
        from superset.app import create_app

        with create_app().test_request_context():
            from superset import db
            from superset.models.core import Database

            Database.metadata.create_all(db.engine)
            run(requests_for)
