"""Queries of the kinds that applications send. Each is a function of random literals and an engine's dialect."""

import random
from collections.abc import Callable

from . import application_data as data
from .application_dialects import ZONES, Gamay
from .serving_data import COUNTRIES, DAY_MS, DAYS, START_MS

HOUR_MS = 3_600_000


class Draw(random.Random):
    """Literals."""

    def __init__(self, seed: str, scale: float) -> None:
        super().__init__(seed)
        self.users = data.users(scale)

    def period(self, days: int, column: str = "ts") -> str:
        start = START_MS + self.randrange((DAYS - days) * DAY_MS)
        return f"{column} >= {start} AND {column} < {start + days * DAY_MS}"

    def of(self, values: tuple[str, ...]) -> str:
        return f"'{self.choice(values)}'"

    def zone(self) -> str:
        return self.choice(ZONES)

    def steps(self) -> list[str]:
        return [f"action = '{action}'" for action in (self.choice(("view", "search")), "cart", "buy")]


Query = Callable[[Draw, Gamay], str]
TOP = "ORDER BY 2 DESC, 1 LIMIT 20"


def ranked(columns: str, key: str, order: str, source: str, function: str = "row_number") -> str:
    return f"(SELECT {columns}, {function}() OVER (PARTITION BY {key} ORDER BY {order}) AS n FROM {source}) AS r"


def retention(d: Draw, e: Gamay) -> str:
    period = d.period(14)
    cohorts = f"SELECT usr, min({e.day()}) AS cohort FROM events WHERE {period} AND action = 'buy' GROUP BY usr"
    active = f"SELECT DISTINCT usr, {e.day()} AS d FROM events WHERE {period}"
    return f"""SELECT cohort, d - cohort AS age, count(*) FROM ({cohorts}) AS c JOIN ({active}) AS a ON c.usr = a.usr
        WHERE d >= cohort GROUP BY 1, 2"""


def returning_users(d: Draw, _e: Gamay) -> str:
    before = f"SELECT usr FROM events WHERE {d.period(3)} AND action = 'buy'"
    return f"SELECT device, count(DISTINCT usr) FROM events WHERE {d.period(7)} AND usr IN ({before}) GROUP BY 1"


def sessions(d: Draw, e: Gamay) -> str:
    gaps = f"SELECT device, ts - {e.lag('ts', 'PARTITION BY usr ORDER BY ts')} AS gap FROM events WHERE {d.period(10)}"
    return f"""SELECT device, count(*) FROM ({gaps}) AS g WHERE gap IS NULL OR gap > {d.randrange(1, 9) * HOUR_MS}
        GROUP BY 1"""


def session_lengths(d: Draw, e: Gamay) -> str:
    window = "PARTITION BY usr ORDER BY ts"
    starts = f"CASE WHEN ts - {e.lag('ts', window)} <= {d.randrange(4, 12) * HOUR_MS} THEN 0 ELSE 1 END"
    flagged = f"SELECT usr, ts, {starts} AS s FROM events WHERE {d.period(7)}"
    numbered = f"SELECT usr, ts, sum(s) OVER ({window} ROWS UNBOUNDED PRECEDING) AS visit FROM ({flagged}) AS f"
    visits = f"SELECT count(*) AS n, max(ts) - min(ts) AS ms FROM ({numbered}) AS v GROUP BY usr, visit"
    return f"SELECT count(*), max(n), sum(ms) FROM ({visits}) AS s"


def next_page(d: Draw, e: Gamay) -> str:
    moves = (
        f"SELECT action, {e.lag('action', 'PARTITION BY usr ORDER BY ts')} AS earlier FROM events WHERE {d.period(5)}"
    )
    return f"SELECT earlier, action, count(*) FROM ({moves}) AS m WHERE earlier IS NOT NULL GROUP BY 1, 2"


def last_orders(d: Draw, _e: Gamay) -> str:
    return f"""SELECT tier, count(*), sum(cents) FROM customers AS c
        JOIN {ranked("customer, cents", "customer", "ts DESC", "orders")} ON r.customer = c.customer
        WHERE n = 1 AND city = {d.randrange(1000)} GROUP BY 1"""


def outer_join(d: Draw, _e: Gamay) -> str:
    totals = "SELECT customer, count(*) AS n FROM orders WHERE status = 'returned' GROUP BY customer"
    return f"""SELECT tier, count(*), sum(coalesce(n, 0)) FROM customers AS c
        LEFT JOIN ({totals}) AS o ON o.customer = c.customer WHERE city = {d.randrange(1000)} GROUP BY 1"""


def joined_outer_join(d: Draw, _e: Gamay) -> str:
    return f"""SELECT action, count(*) FROM customers AS c JOIN
        (SELECT o.customer AS buyer, action FROM orders AS o
         LEFT JOIN (SELECT usr, action FROM events WHERE device = 'web') AS e
         ON e.usr = o.customer WHERE status = 'cancelled') AS x ON x.buyer = c.customer
        WHERE city = {d.randrange(1000)} AND action = 'buy' GROUP BY 1"""


def running_total(d: Draw, e: Gamay) -> str:
    daily = f"SELECT country, {e.day()} AS d, sum(cents) AS total FROM orders WHERE {d.period(20)} GROUP BY 1, 2"
    return f"SELECT country, d, sum(total) OVER (PARTITION BY country ORDER BY d) FROM ({daily}) AS t"


def by_tag(aggregate: str) -> Query:
    def query(d: Draw, e: Gamay) -> str:
        key, source = e.by_tag()
        return f"SELECT {key}, {aggregate} FROM {source} WHERE {d.period(14)} GROUP BY 1"

    return query


def tags_by_device(d: Draw, e: Gamay) -> str:
    key, source = e.by_tag()
    return f"SELECT {key}, device, count(*) FROM {source} WHERE {d.period(20)} AND action <> 'view' GROUP BY 1, 2"


QUERIES: dict[str, Query] = {
    "orders-by-day": lambda d, e: (
        f"""SELECT {e.day()}, count(*), sum(cents) FROM orders WHERE {d.period(14)}
        AND status <> {d.of(data.STATUSES)} GROUP BY 1"""
    ),
    "orders-top-customers": lambda d, _: (
        f"SELECT customer, sum(cents) FROM orders WHERE {d.period(14)} GROUP BY 1 {TOP}"
    ),
    "orders-by-tier": lambda d, _: (
        f"""SELECT tier, sum(cents) FROM orders AS o JOIN customers AS c ON o.customer = c.customer
        WHERE {d.period(7)} AND country = {d.of(COUNTRIES)} GROUP BY 1"""
    ),
    "orders-repeat-buyers": lambda d, _: (
        f"""SELECT n, count(*) FROM (SELECT count(*) AS n FROM orders WHERE {d.period(14)}
        GROUP BY customer) AS c GROUP BY 1"""
    ),
    "orders-running-total": running_total,
    "join-window": last_orders,
    "join-outer": outer_join,
    "join-outer-nested": joined_outer_join,
    "time-buckets": lambda d, e: (
        f"""SELECT {e.bucket(300_000)}, avg(x) FROM metrics WHERE {d.period(3)}
        AND site = 'site-{d.randrange(12)}' GROUP BY 1"""
    ),
    "time-formatted": lambda d, e: f"SELECT {e.formatted_hour()}, count(*) FROM events WHERE {d.period(7)} GROUP BY 1",
    "time-formatted-zoned": lambda d, e: (
        f"SELECT {e.formatted_day(d.zone())}, status, sum(cents) FROM orders WHERE {d.period(14)} GROUP BY 1, 2"
    ),
    "time-zoned-day": lambda d, e: (
        f"SELECT {e.start_of_day(d.zone())}, max(x) FROM metrics WHERE {d.period(14)} GROUP BY 1"
    ),
    "time-zoned-hour": lambda d, e: (
        f"SELECT {e.hour(d.zone())}, device, count(*) FROM events WHERE {d.period(20)} GROUP BY 1, 2"
    ),
    "top-latest": lambda d, _: (
        f"""SELECT sensor, ts, x
        FROM {ranked('sensor, ts, x', 'sensor', 'ts DESC', f'metrics WHERE {d.period(25)}')} WHERE n = 1"""
    ),
    "top-last-value": lambda d, e: f"SELECT sensor, {e.last('x')} FROM metrics WHERE {d.period(25)} GROUP BY 1",
    "top-three": lambda d, _: (
        f"""SELECT shop, id FROM {ranked('shop, id', 'shop', 'cents DESC, id', f'orders WHERE {d.period(20)}')}
        WHERE n <= 3"""
    ),
    "top-slow-requests": lambda d, _: (
        f"""SELECT service, message FROM
        {ranked("service, message", "service", "millis DESC", f"logs WHERE {d.period(20)}", "rank")} WHERE n <= 5"""
    ),
    "top-first-action": lambda d, _: (
        f"""SELECT action, count(*) FROM {ranked('action', 'usr', 'ts', f'events WHERE {d.period(20)}')}
        WHERE n = 1 GROUP BY 1"""
    ),
    "json-group": lambda d, e: f"SELECT {e.json('http.route')}, count(*) FROM logs WHERE {d.period(20)} GROUP BY 1",
    "json-filter": lambda d, e: (
        f"""SELECT service, count(*) FROM logs WHERE {e.json("http.status", "LONG")} >= 500
        AND {e.json("user.tier")} = {d.of(data.TIERS)} AND {d.period(20)} GROUP BY 1"""
    ),
    "json-aggregates": lambda d, e: (
        f"""SELECT {e.json("http.method")}, sum({e.json("http.bytes", "LONG")}), max({e.json("seconds", "DOUBLE")})
        FROM logs WHERE {d.period(14)} GROUP BY 1"""
    ),
    "json-lookup": lambda d, e: (
        f"SELECT ts, {e.json('span')} FROM logs WHERE {e.json('user.id', 'LONG')} = {d.randrange(d.users)}"
    ),
    "logs-search": lambda d, _: (
        f"""SELECT service, count(*) FROM logs
        WHERE message LIKE '%{d.choice(data.WORDS)} after {d.randrange(10, 99)}%' GROUP BY 1"""
    ),
    "logs-latest-errors": lambda d, _: (
        f"SELECT ts, message FROM logs WHERE level = 'ERROR' AND {d.period(10)} ORDER BY ts DESC LIMIT 50"
    ),
    "logs-top-messages": lambda d, _: (
        f"SELECT message, count(*) FROM logs WHERE level = 'ERROR' AND {d.period(20)} GROUP BY 1 {TOP}"
    ),
    "logs-distinct-traces": lambda d, _: f"SELECT count(DISTINCT trace) FROM logs WHERE {d.period(20)}",
    "logs-distinct-messages": lambda d, _: (
        f"SELECT level, count(DISTINCT message) FROM logs WHERE {d.period(20)} GROUP BY 1"
    ),
    "funnel-steps": lambda d, e: (
        f"""SELECT reached, count(*) FROM ({e.funnel_steps(d.steps(), d.randrange(1, 48) * HOUR_MS, d.period(14))}) AS f
        WHERE reached > 0 GROUP BY 1"""
    ),
    "funnel-counts": lambda d, e: e.funnel_counts(d.steps(), d.period(14)),
    "retention-cohorts": retention,
    "retention-returning": returning_users,
    "retention-daily-users": lambda d, e: (
        f"SELECT {e.day()}, count(DISTINCT usr) FROM events WHERE {d.period(20)} GROUP BY 1"
    ),
    "sessions-count": sessions,
    "sessions-lengths": session_lengths,
    "sessions-next-action": next_page,
    "sketch-users": lambda d, e: (
        f"SELECT action, {e.approximate_distinct('usr')} FROM events WHERE {d.period(20)} GROUP BY 1"
    ),
    "sketch-traces": lambda d, e: (
        f"SELECT level, {e.approximate_distinct('trace')} FROM logs WHERE {d.period(20)} GROUP BY 1"
    ),
    "sketch-theta": lambda d, e: f"SELECT device, {e.theta('usr')} FROM events WHERE {d.period(20)} GROUP BY 1",
    "sketch-latency": lambda d, e: (
        f"""SELECT service, {e.approximate_percentile('millis', d.choice((90, 95, 99)))} FROM logs
        WHERE {d.period(20)} GROUP BY 1"""
    ),
    "sketch-readings": lambda d, e: (
        f"SELECT site, {e.approximate_percentile('x', 95)} FROM metrics WHERE {d.period(14)} GROUP BY 1"
    ),
    "tags-count": by_tag("count(*)"),
    "tags-users": by_tag("count(DISTINCT usr)"),
    "tags-by-device": tags_by_device,
    "tags-filter": lambda d, e: (
        f"SELECT page, count(*) FROM events WHERE {e.has_tag(f'tag{d.randrange(data.TAGS)}')} GROUP BY 1 {TOP}"
    ),
}
# The relative error that Gamay's estimates may have.
SKETCH_TOLERANCE = 0.06


def is_approximate(name: str) -> bool:
    return name.startswith("sketch-")
