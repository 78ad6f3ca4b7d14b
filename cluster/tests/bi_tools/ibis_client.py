"""Ibis's PostgreSQL backend, which reads the catalog and writes its own SQL."""

import datetime
import json

import ibis

from bi_tools.client import run


def columns(t):
    parts = [
        "year",
        "quarter",
        "month",
        "week_of_year",
        "day",
        "day_of_year",
        "hour",
        "minute",
        "second",
        "millisecond",
    ]
    by_city = ibis.window(group_by="city", order_by="id")
    return {
        **{part: getattr(t.at, part)() for part in [*parts, "epoch_seconds", "date"]},
        **{f"truncate {unit}": t.at.truncate(unit) for unit in ("Y", "Q", "M", "W", "D", "h", "m", "s")},
        "weekday": t.at.day_of_week.index(),
        "weekday name": t.at.day_of_week.full_name(),
        "strftime": t.at.strftime("%Y-%m-%d %H:%M"),
        "plus an interval": t.at + ibis.interval(days=5),
        "date plus months": t.day + ibis.interval(months=1),
        "bucket": t.at.bucket(minutes=5),
        "substr": t.city.substr(1, 2),
        "find": t.city.find("o"),
        "contains": t.city.contains("lo"),
        "like": t.city.like("a_b"),
        "regex": t.city.re_replace("[a-o]", "-"),
        "concat": t.city.upper() + "-" + t.id.cast("string"),
        "length": t.city.strip().length(),
        "quotient": t.id / 7,
        "floor division": t.id // 7,
        "round": t.amount.round(1),
        "cast": t.amount.cast("int32"),
        "log": (t.id + 1).log10(),
        "cases": ibis.cases((t.amount < 0, "refund"), (t.paid, "paid"), else_="open"),
        "fill null": t.amount.fill_null(0),
        "lag": t.day.lag().over(by_city),
        "running sum": t.amount.cumsum(group_by="city", order_by="id"),
        "rank": ibis.row_number().over(by_city),
    }


def tables(t):
    totals = t.group_by("city").agg(total=t.amount.sum(), mean=t.id.mean(), n=t.count(), days=t.day.nunique())
    return {
        "all rows": t.order_by("id"),
        "totals": totals.order_by("city"),
        "statistics": t.aggregate(a=t.amount.std(), b=t.amount.median(), c=t.amount.max(where=t.paid), d=t.paid.sum()),
        "filter": t.filter(
            t.day.between(datetime.date(2024, 2, 28), datetime.date(2024, 3, 1)), t.city.isin(["Oslo"])
        ).order_by("id"),
        "join": t.join(totals, "city").select("id", "total").order_by("id").limit(20, offset=5),
        "subquery": t.filter(t.amount > t.amount.mean()).select("id").order_by("id"),
        "distinct": t.select("city", "paid").distinct().order_by("city", "paid"),
        **{name: t.select("id", value=value).order_by("id") for name, value in columns(t).items()},
    }


def requests_for(url):
    backend = ibis.connect(url)
    orders = backend.table("orders")

    def rows(table):
        return lambda: json.loads(table.execute().to_json(orient="values", date_format="iso"))

    return {
        "tables": lambda: [backend.list_tables()],
        "schema": lambda: orders.schema().items(),
        **{name: rows(table) for name, table in tables(orders).items()},
    }


if __name__ == "__main__":
    run(requests_for)
