"""The parts of the application queries that each engine writes differently, in the way that its users would."""

from collections.abc import Sequence

ZONES = ("America/New_York", "Asia/Kolkata", "Europe/Berlin", "Australia/Sydney")


class Gamay:
    def json(self, path: str, kind: str = "STRING") -> str:
        return f"jsonExtractScalar(doc, '$.{path}', '{kind}')"

    def bucket(self, millis: int) -> str:
        return f"dateTimeConvert(ts, '1:MILLISECONDS:EPOCH', '1:MILLISECONDS:EPOCH', '{millis}:MILLISECONDS')"

    def day(self) -> str:
        return "toEpochDays(ts)"

    def formatted_hour(self) -> str:
        return "toDateTime(ts, 'yyyy/MM/dd HH')"

    def formatted_day(self, zone: str) -> str:
        return f"toDateTime(ts, 'yyyy/MM/dd', '{zone}')"

    def start_of_day(self, zone: str) -> str:
        return f"dateTrunc('day', ts, 'MILLISECONDS', '{zone}')"

    def hour(self, zone: str) -> str:
        return f"hour(ts, '{zone}')"

    def has_tag(self, tag: str) -> str:
        return f"tags = '{tag}'"

    def by_tag(self) -> tuple[str, str]:
        """A key, and the table that has it."""
        return "tags", "events"

    def approximate_distinct(self, column: str) -> str:
        return f"distinctCountHLLPlus({column})"

    def theta(self, column: str) -> str:
        return f"distinctCountThetaSketch({column})"

    def approximate_percentile(self, column: str, percent: int) -> str:
        return f"percentileTDigest({column}, {percent})"

    def last(self, column: str) -> str:
        return f"lastWithTime({column}, ts, 'DOUBLE')"

    def lag(self, column: str, window: str) -> str:
        return f"lag({column}) OVER ({window})"

    def funnel_steps(self, steps: Sequence[str], window: int, where: str) -> str:
        """For each user with a first step, how many of three steps follow each other within the window."""
        call = f"funnelMaxStep(ts, {window}, {len(steps)}, {', '.join(steps)})"
        return f"SELECT usr, {call} AS reached FROM events WHERE {where} GROUP BY usr"

    def funnel_counts(self, steps: Sequence[str], where: str) -> str:
        return f"""SELECT device, funnelCount(STEPS({', '.join(steps)}), CORRELATE_BY(usr)) FROM events WHERE {where}
            GROUP BY 1"""


class DuckDb(Gamay):
    TYPES = {"STRING": "VARCHAR", "LONG": "BIGINT", "DOUBLE": "DOUBLE"}

    def local(self, zone: str) -> str:
        return f"timezone('{zone}', to_timestamp(ts // 1000))"

    def json(self, path: str, kind: str = "STRING") -> str:
        return f"CAST(doc ->> '$.{path}' AS {self.TYPES[kind]})"

    def bucket(self, millis: int) -> str:
        return f"ts // {millis} * {millis}"

    def day(self) -> str:
        return "ts // 86400000"

    def formatted_hour(self) -> str:
        return "strftime(epoch_ms(ts), '%Y/%m/%d %H')"

    def formatted_day(self, zone: str) -> str:
        return f"strftime({self.local(zone)}, '%Y/%m/%d')"

    def start_of_day(self, zone: str) -> str:
        return f"epoch_ms(timezone('{zone}', date_trunc('day', {self.local(zone)})))"

    def hour(self, zone: str) -> str:
        return f"hour({self.local(zone)})"

    def has_tag(self, tag: str) -> str:
        return f"list_contains(tags, '{tag}')"

    def by_tag(self) -> tuple[str, str]:
        return "tag", "(SELECT *, unnest(tags) AS tag FROM events) AS e"

    def approximate_distinct(self, column: str) -> str:
        return f"approx_count_distinct({column})"

    def theta(self, column: str) -> str:
        return self.approximate_distinct(column)

    def approximate_percentile(self, column: str, percent: int) -> str:
        return f"approx_quantile({column}, {percent / 100})"

    def last(self, column: str) -> str:
        return f"arg_max({column}, ts)"

    def funnel_steps(self, steps: Sequence[str], window: int, where: str) -> str:
        a, b, c = (f"(SELECT usr, ts FROM events WHERE {where} AND {step})" for step in steps)
        return f"""SELECT a.usr, max(1 + (b.ts IS NOT NULL)::INT + (c.ts IS NOT NULL)::INT) AS reached FROM {a} a
            LEFT JOIN {b} b ON b.usr = a.usr AND b.ts > a.ts AND b.ts < a.ts + {window}
            LEFT JOIN {c} c ON c.usr = a.usr AND c.ts > b.ts AND c.ts < a.ts + {window} GROUP BY 1"""

    def funnel_counts(self, steps: Sequence[str], where: str) -> str:
        flags = ", ".join(f"max({step}) AS s{n}" for n, step in enumerate(steps))
        counts = (f"countIf({' AND '.join(f's{m}' for m in range(n + 1))})" for n in range(len(steps)))
        per_user = f"SELECT device, usr, {flags} FROM events WHERE {where} GROUP BY 1, 2"
        return f"SELECT device, [{', '.join(counts)}] FROM ({per_user}) AS u GROUP BY 1"


class Exact(DuckDb):
    """DuckDB without approximations: the expected answers."""

    def approximate_distinct(self, column: str) -> str:
        return f"CAST(count(DISTINCT {column}) AS DOUBLE)"

    def approximate_percentile(self, column: str, percent: int) -> str:
        return f"CAST(quantile_disc({column}, {percent / 100}) AS DOUBLE)"


class ClickHouse(DuckDb):
    """Its JSON type stores each path as a column."""

    TYPES = {"STRING": "String", "LONG": "Int64", "DOUBLE": "Float64"}

    def local(self, zone: str) -> str:
        return f"toDateTime(intDiv(ts, 1000), '{zone}')"

    def json(self, path: str, kind: str = "STRING") -> str:
        # Numbers without a fraction have another type there.
        return f"doc.{path}::Float64" if kind == "DOUBLE" else f"doc.{path}.:{self.TYPES[kind]}"

    def bucket(self, millis: int) -> str:
        return f"intDiv(ts, {millis}) * {millis}"

    def day(self) -> str:
        return "intDiv(ts, 86400000)"

    def formatted_hour(self) -> str:
        return f"formatDateTime({self.local('UTC')}, '%Y/%m/%d %H')"

    def formatted_day(self, zone: str) -> str:
        return f"formatDateTime({self.local(zone)}, '%Y/%m/%d')"

    def start_of_day(self, zone: str) -> str:
        return f"toInt64(toStartOfDay({self.local(zone)})) * 1000"

    def has_tag(self, tag: str) -> str:
        return f"has(tags, '{tag}')"

    def by_tag(self) -> tuple[str, str]:
        return "tag", "events ARRAY JOIN tags AS tag"

    def approximate_distinct(self, column: str) -> str:
        return f"uniq({column})"

    def approximate_percentile(self, column: str, percent: int) -> str:
        return f"quantileTDigest({percent / 100})({column})"

    def last(self, column: str) -> str:
        return f"argMax({column}, ts)"

    def lag(self, column: str, window: str) -> str:
        return f"lagInFrame(toNullable({column})) OVER ({window} ROWS 1 PRECEDING)"

    def funnel_steps(self, steps: Sequence[str], window: int, where: str) -> str:
        call = f"windowFunnel({window - 1})(toUInt64(ts), {', '.join(steps)})"
        return f"SELECT usr, {call} AS reached FROM events WHERE {where} GROUP BY usr"
