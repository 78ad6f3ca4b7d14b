"""Tests of analytics.py's workloads, checks and gate. They take seconds and need no Gamay binary."""

import contextlib
import dataclasses
import os
import re
import tempfile
import types
from decimal import Decimal
from pathlib import Path

import duckdb
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from bench import (
    answers,
    cases,
    engines,
    generated,
    generated_data,
    production,
    scorecard,
    serving_data,
    tpch,
    usage,
    workload,
)
from bench.cases import Result, Sample
from bench.workload import Query, Table


def test_decimals_are_compared_digit_by_digit():
    total, off = Decimal("55909065222.827692"), Decimal("55909065222.827693")
    assert answers.same_value(total, answers.plain(Decimal("55909065222.82769200")))
    assert not answers.same_value(total, answers.plain(off)) and not answers.same_value(total, 55909065223)
    assert answers.same_value(float(total), off), "DuckDB's averages and quotients are DOUBLE"
    assert answers.same_value(total, off, engines.TOLERANCES["hyper"])
    with workload.oracle([]) as peer:
        assert peer.ask(f"SELECT {off}")[1] == [[off]]


@pytest.mark.parametrize("column", production.STATEMENTS)
def test_an_answer_during_ingestion_must_be_that_of_a_recent_prefix(column):
    events = serving_data.Data.generate(60_000).events
    model, query = production.Model(events), production.Query(column, 7, serving_data.START_MS + 10**8)

    def check(condition):
        rows = duckdb.from_arrow(events).filter(condition).query("events", query.sql).fetchall()
        model.check(query, answers.rows(rows), 20_000, 40_000)

    for rows in (20_000, 30_000, 40_000):
        check(f"id < {rows}")
    for stale_early_or_with_gaps in ("false", "id < 10000", "true", "id < 40000 AND id % 4 > 0"):
        with pytest.raises(engines.Failed):
            check(stale_early_or_with_gaps)


def test_tpch_literals_follow_the_seed():
    queries = tpch.queries(1, seed=5, statements=4)
    assert [query.name for query in queries] == [f"q{number}" for number in range(1, 23)]
    assert all(len(set(query.statements)) == 4 for query in queries)
    assert queries == tpch.queries(1, seed=5, statements=4) != tpch.queries(1, seed=6, statements=4)
    assert len(tpch.queries(1, seed=5, statements=9)[17].statements) == 4, "Q18's parameter has four values"
    assert "BETWEEN 0.05 AND 0.07" in tpch.queries(1)[5].statements[0]
    assert "* 0.00001 " in tpch.queries(10)[10].statements[0]


def test_tpch_parameters_occur_in_the_data():
    with tempfile.TemporaryDirectory() as folder:
        suite = tpch.workload(0.01, Path(folder), double=True)
        assert pq.read_schema(suite.tables[0].file).field("l_discount").type == pa.float64()
        assert suite.later_rows(7).num_rows == 7
        with workload.oracle(suite.tables) as peer:

            def values(expression, source):
                return {row[0] for row in peer.ask(f"SELECT DISTINCT {expression} FROM {source}")[1]}

            assert values("unnest(string_split(p_name, ' '))", "part") == set(tpch.COLORS)
            assert values("l_shipmode", "lineitem") == set(tpch.MODES)
            assert values("c_mktsegment", "customer") == set(tpch.SEGMENTS)
            for column, syllables in (("p_type", tpch.TYPE_SYLLABLES), ("p_container", tpch.CONTAINER_SYLLABLES)):
                for at, words in enumerate(syllables):
                    assert values(f"string_split({column}, ' ')[{at + 1}]", "part") == set(words)
            for region, nations in tpch.NATIONS.items():
                source = f"nation JOIN region ON n_regionkey = r_regionkey WHERE r_name = '{region}'"
                assert values("n_name", source) == set(nations)


def test_generated_data_follows_the_seed_and_varies():
    facts = generated_data.schemas(0.002, 3)[0]
    rows = facts.chunk(0, facts.rows)
    assert rows == generated_data.schemas(0.002, 3)[0].chunk(0, facts.rows)
    assert rows != generated_data.schemas(0.002, 4)[0].chunk(0, facts.rows)
    kinds = {str(field.type).split("(")[0] for field in rows.schema}
    assert kinds == {"int32", "int64", "double", "decimal128", "timestamp[ms]", "bool", "string"}
    assert max(rows["wide_large_0"].drop_null().to_pylist()) * 10**6 > 2**64
    for column in facts.columns:
        values = rows[column.name]
        assert 1 < len(values.drop_null().unique()) <= column.cardinality, column
        assert abs(values.null_count / facts.rows - column.nulls) < 0.02, column
    assert {column.distribution for column in facts.columns} == {"key", *generated_data.DISTRIBUTIONS}


def test_generated_queries_keep_their_shape_and_have_one_answer():
    tables = generated_data.schemas(0.0005, 1)
    queries = generated.queries(tables, seed=1, per_shape=2, statements=3)
    assert queries == generated.queries(tables, 1, 2, 3) != generated.queries(tables, 2, 2, 3)
    assert sum(len(query.statements) == 3 for query in queries) > 0.9 * len(queries)
    forward, backward = duckdb.connect(), duckdb.connect()
    for table in tables:
        forward.from_arrow(table.chunk(0, table.rows)).create(table.name)
        backward.from_arrow(table.chunk(0, table.rows)).order("id DESC").create(table.name)
    empty = 0
    for query in queries:
        assert len({re.sub(r"'[^']*'|-?\b\d[\d.]*", "?", sql) for sql in query.statements}) == 1, query
        one, other = (answers.rows(db.execute(query.statements[0]).fetchall()) for db in (forward, backward))
        assert query.any_rows or answers.difference(one, other, ordered=True) is None, query
        empty += not any(any(row) for row in one)
    assert empty < 0.1 * len(queries)


def test_a_limit_without_an_order_accepts_any_rows_of_the_full_result():
    with tempfile.TemporaryDirectory() as folder:
        table = Table("t", Path(folder, "t.parquet"), ())
        pq.write_table(pa.table({"a": [1, 1, 2, 3]}), table.file)
        sql = "SELECT a AS k, count(*) FROM t GROUP BY a LIMIT 2"
        with workload.oracle([table, table]) as peer:

            def accepted(rows):
                return workload.difference(Query("q", (sql,), any_rows=True), sql, [[1, 4], [2, 2]], rows, peer) is None

            assert accepted([[3, 2], [1, 4]])
            assert not any(map(accepted, ([[3, 2], [1, 3]], [[3, 2], [3, 2]], [[3, 2], [4, 2]], [[3, 2]], [])))


class Scripted:
    """An engine that takes 2 ms, and whose nth answer is `answer(n)`."""

    process, pids, cpu_ms = types.SimpleNamespace(pid=os.getpid()), {"server": os.getpid()}, 1.0

    def __init__(self, answer=lambda n: 1):
        self.answer, self.asked = answer, []

    def client(self):
        return contextlib.nullcontext(self)

    def ask(self, sql):
        self.asked.append(sql)
        return 2.0, [[self.answer(len(self.asked))]]


def test_gamay_sees_no_statement_before_it_is_timed_and_every_answer_is_checked():
    def fail(n):
        raise engines.Failed("out of memory")

    query, gamay = Query("q", ("a", "b", "c")), Scripted()
    result = cases.at_rest(query, gamay, {"duckdb": Scripted(), "hyper": Scripted(lambda n: n)}, runs=2)
    assert gamay.asked == ["a", "b", "c", "a", "a"] and result.problem is None
    assert {case: set(samples) for case, samples in result.samples.items()} == dict.fromkeys(
        ("first", "new", "repeated"), {"gamay", "duckdb"}
    )
    assert result.skipped["hyper"].startswith("wrong")
    for wrong in range(1, 6):
        result = cases.at_rest(query, Scripted(lambda n, wrong=wrong: 1 + (n == wrong)), {"duckdb": Scripted()}, runs=2)
        assert result.problem.startswith("wrong: row 0") and not result.samples
    assert cases.at_rest(query, Scripted(fail), {"duckdb": Scripted()}, runs=2).problem == "failed: out of memory: a"


def result(name, peak_mib=50, **ratios):
    duck = Sample(100, 200, 100)
    samples = {case: {"gamay": Sample(100 * ratio, 20, peak_mib), "duckdb": duck} for case, ratio in ratios.items()}
    return Result(Query(name, (f"SELECT {name}",), large_group_by=True), samples=samples)


def test_the_gate_names_each_missed_target():
    def missed(*results, target=scorecard.SINGLE_TABLE, clock="ms"):
        return " | ".join(scorecard.missed(list(results), target, clock))

    assert not missed(result("a", first=0.3, new=0.3, repeated=0.19, ingesting=0.25))
    assert missed(result("a", repeated=0.3)).startswith("repeated: the geometric mean is 0.30x")
    assert not missed(result("a", repeated=0.3), clock="cpu_ms")
    assert missed(result("a", new=0.4)).startswith("first execution with new literals: the geometric mean")
    assert missed(result("a", first=0.01), result("b", first=1.1)) == "first execution: over 1x DuckDB's time: b 1.10x"
    assert not missed(result("a", repeated=0.3), result("b", repeated=2.9), target=scorecard.JOINS)
    assert "b 3.10x" in missed(result("a", repeated=0.3), result("b", repeated=3.1), target=scorecard.JOINS)
    assert "the mean is 2.00x that at rest" in missed(result("a", repeated=0.1, ingesting=0.2))
    assert "over 3x the time at rest: a 4.0x" in missed(result("a", repeated=0.01, ingesting=0.04))
    assert missed(result("a", peak_mib=101, repeated=0.1)).startswith("peak memory: a takes 101 MiB")


def test_the_report_lists_the_worst_first_and_keeps_failed_queries():
    results = [result("a", first=1, repeated=0.5), result("b", first=2, repeated=8), Result(Query("c", ()), "failed")]
    assert list(scorecard.worst(results, "ms"))[:2] == ["b: first 2.00x, repeated 8.00x", "    SELECT b"]
    assert abs(scorecard.means(results)["repeated"]["duckdb"]["ms"] - 2) < 1e-9
    assert re.search(r"^c +NO +-.*\ngeometric mean +2/3 ", "\n".join(scorecard.text(results)), re.M)
    faster = [dataclasses.replace(results[0], samples=result("a", repeated=0.25).samples)]
    assert re.search(r"^a +yes +2.00 +1.00$", scorecard.scaling(results, faster), re.M)


def test_peak_memory_is_measured_from_the_last_reset():
    pids = [os.getpid()]
    usage.reset_peak(pids)
    before = usage.peak_mib(pids)
    assert len(b"x" * (64 << 20)) and usage.peak_mib(pids) > before + 48
    usage.reset_peak(pids)
    assert usage.peak_mib(pids) < before + 16


def test_a_peer_that_has_ended_holds_no_memory():
    with workload.oracle([]) as peer:
        assert peer.memory() > 0
    assert peer.memory() == 0
