"""Tables of ratios, and the targets that they miss. A ratio is Gamay's time over a peer's, so lower is better."""

from collections.abc import Iterator
from dataclasses import dataclass
from statistics import geometric_mean

from . import figures
from .cases import DUCKDB, GAMAY, Result

TITLES = {
    "first": "first execution",
    "new": "first execution with new literals",
    "repeated": "repeated",
    "ingesting": "during ingestion",
}
# During ingestion, relative to the same statements at rest.
INGESTING_MEAN_LIMIT, INGESTING_QUERY_LIMIT = 1.5, 3.0
WORST = 10


@dataclass(frozen=True)
class Target:
    """The largest ratios to DuckDB that pass."""

    repeated_mean: float
    first_mean: float
    query: float


SINGLE_TABLE = Target(repeated_mean=1 / 5, first_mean=1 / 3, query=1)
JOINS = Target(repeated_mean=1, first_mean=1, query=3)


def ratios(results: list[Result], case: str, clock: str, peer: str = DUCKDB) -> dict[str, float]:
    """By query. `clock` is `ms` or `cpu_ms`."""
    both = {result.query.name: result.samples[case] for result in results if peer in result.samples.get(case, ())}
    return {name: getattr(samples[GAMAY], clock) / getattr(samples[peer], clock) for name, samples in both.items()}


def means(results: list[Result]) -> dict[str, dict[str, dict[str, float]]]:
    """Geometric means of the ratios, by case, peer and clock."""
    return {
        case: {
            peer: {clock: geometric_mean(ratios(results, case, clock, peer).values()) for clock in ("ms", "cpu_ms")}
            for peer in peers(results, case)
        }
        for case in TITLES
        if peers(results, case)
    }


def peers(results: list[Result], case: str) -> list[str]:
    return list({engine: None for result in results for engine in result.samples.get(case, ()) if engine != GAMAY})


def missed(results: list[Result], target: Target, clock: str) -> Iterator[str]:
    for case, title in TITLES.items():
        found = ratios(results, case, clock)
        if not found:
            continue
        mean, limit = geometric_mean(found.values()), target.repeated_mean if case == "repeated" else target.first_mean
        if mean > limit:
            yield f"{title}: the geometric mean is {mean:.2f}x DuckDB's time; the limit is {limit:.2f}x"
        if slow := [f"{name} {ratio:.2f}x" for name, ratio in found.items() if ratio > target.query]:
            yield f"{title}: over {target.query:g}x DuckDB's time: {', '.join(slow)}"
    at_rest = ratios(results, "repeated", clock)
    if slowdowns := {name: ratio / at_rest[name] for name, ratio in ratios(results, "ingesting", clock).items()}:
        if (mean := geometric_mean(slowdowns.values())) > INGESTING_MEAN_LIMIT:
            yield f"during ingestion: the mean is {mean:.2f}x that at rest; the limit is {INGESTING_MEAN_LIMIT}x"
        if slow := [f"{name} {ratio:.1f}x" for name, ratio in slowdowns.items() if ratio > INGESTING_QUERY_LIMIT]:
            yield f"during ingestion: over {INGESTING_QUERY_LIMIT:g}x the time at rest: {', '.join(slow)}"
    for result in results:
        if result.query.large_group_by and result.samples:
            at_rest_samples = [samples for case, samples in result.samples.items() if case != "ingesting"]
            ours, theirs = (max(samples[engine].peak_mib for samples in at_rest_samples) for engine in (GAMAY, DUCKDB))
            if ours > theirs:
                yield f"peak memory: {result.query.name} takes {ours:.0f} MiB, and {theirs:.0f} MiB in DuckDB"


def table(results: list[Result], columns: list[tuple[str, dict[str, float]]]) -> str:
    """A row for each query, and one for the geometric means."""

    def cell(value: float | None) -> str:
        return "-" if value is None else f"{value:.0f}" if value >= 100 else f"{value:.2f}"

    body = [
        [result.query.name, "NO" if result.problem else "yes", *(cell(c.get(result.query.name)) for _, c in columns)]
        for result in results
    ]
    correct = f"{sum(not result.problem for result in results)}/{len(results)}"
    body.append(["geometric mean", correct, *(cell(geometric_mean(c.values()) if c else None) for _, c in columns)])
    return str(figures.table(["query", "correct", *(title for title, _ in columns)], body))


def column(results: list[Result], case: str, engine: str, measure: str) -> dict[str, float]:
    measured = (result for result in results if engine in result.samples.get(case, ()))
    return {result.query.name: getattr(result.samples[case][engine], measure) for result in measured}


def text(results: list[Result]) -> Iterator[str]:
    for case, title in TITLES.items():
        if not peers(results, case):
            continue
        measures = {"ms": "{} ms", "cpu_ms": "CPU ms", "peak_mib": "peak MiB"}
        columns = []
        for engine in (GAMAY, *peers(results, case)):
            columns += [(name.format(engine), column(results, case, engine, key)) for key, name in measures.items()]
            if engine != GAMAY:
                columns += [("ratio", ratios(results, case, "ms", engine))]
                columns += [("CPU ratio", ratios(results, case, "cpu_ms", engine))]
        yield f"\n-- {title}\n{table(results, columns)}"
    yield from (f"{r.query.name}: {peer} is left out: {why}" for r in results for peer, why in r.skipped.items())


def worst(results: list[Result], clock: str) -> Iterator[str]:
    """The queries with the highest ratio to DuckDB in any case, with their SQL."""
    by_case = {case: ratios(results, case, clock) for case in TITLES}
    by_query = [
        (result.query, {case: by_case[case][result.query.name] for case in result.samples})
        for result in results
        if result.samples
    ]
    for query, found in sorted(by_query, key=lambda pair: -max(pair[1].values()))[:WORST]:
        yield f"{query.name}: {', '.join(f'{case} {ratio:.2f}x' for case, ratio in found.items())}"
        yield f"    {query.statements[0]}"


def scaling(fewer: list[Result], more: list[Result]) -> str:
    """How many times faster each engine runs a repeated query with more threads."""
    columns = []
    for engine in (GAMAY, *peers(more, "repeated")):
        before, after = (column(results, "repeated", engine, "ms") for results in (fewer, more))
        columns.append((engine, {name: before[name] / ms for name, ms in after.items() if name in before}))
    return table(more, columns)
