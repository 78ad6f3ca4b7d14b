"""Rows whose values depend on when they are decoded, or on a name that is both a field and an aggregate."""

import re
import signal
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness import Playground, wait_for

from system.streams import consumer_fixture
from system.streams.changed_rows import KEYED, aggregating_table, alter, send
from system.streams.stream_embedded import HTTP, lines
from system.streams.stream_tables import Table, shared_node
from system.streams.upserts import TWO_SERVERS


def transforms(**functions):
    return {"transformConfigs": [{"columnName": c, "transformFunction": f} for c, f in functions.items()]}


def narrow_while_sending(table, **change):
    """Returns the number of messages. Each has its offset as its id."""
    send(table, {"id": 0, "s": "text"})
    count = 1
    with ThreadPoolExecutor() as pool:
        response = pool.submit(alter, table, "s", **change)
        while not response.done():
            assert table.call("POST", "/rows", lines([{"id": count, "s": "text"}]))[0] == 200
            count += 1
    assert response.result()[0] == 200, response.result()
    return count


def test_a_value_that_arrives_during_a_narrowing_is_stored_or_a_dead_letter(args):
    with Table(shared_node(args.gamay), HTTP, {"s": "STRING"}) as table:
        count = narrow_while_sending(table, dataType="INT")
        send(table, {"id": count, "s": "7"})
        assert alter(table, "s", dataType="STRING")[0] == 200
        table.await_rows("DISTINCT s", [["7"], ["text"]])
        [[rejected]] = table.system("dead_letters", "count(*)")
        table.await_ids([*range(count - rejected), count])


def test_a_value_that_arrives_during_a_change_to_a_list_is_kept(args):
    with Table(shared_node(args.gamay), HTTP, {"s": "STRING"}) as table:
        count = narrow_while_sending(table, singleValueField=False)
        send(table, {"id": count, "s": "text"})
        table.await_ids(range(count + 1))


def test_a_narrowing_that_stopped_the_stream_can_be_undone(args):
    with Table(shared_node(args.gamay), HTTP | {"stream.bad.message.policy": "stop"}, {"s": "STRING"}) as table:
        count = narrow_while_sending(table, dataType="INT")
        assert table.call("POST", "/rows", lines([{"id": count, "s": "text"}]))[0] == 200
        table.await_stall("text")
        assert alter(table, "s", dataType="STRING")[0] == 200
        table.await_rows("count(*), count(s)", [[count + 1, count + 1]], "")


@pytest.mark.parametrize("clock", ["now()", "clock_timestamp()"])
def test_the_clock_follows_message_order_whatever_the_types_of_fields(args, clock):
    config = {"upsertConfig": {"mode": "FULL", "comparisonColumns": ["ts"]}}
    columns, ingestion = {"ts": "TIMESTAMP", "s": "STRING", "v": "INT"}, transforms(ts=clock, s="concat(a, b, '')")
    fields = [{"a": a, "b": b} for a in (None, 1, 1.5, "x", True) for b in (None, 1, 1.5, "x", True)]
    with Table(shared_node(args.gamay), HTTP, columns, ingestion, KEYED, config) as table:
        for v, rows in enumerate([fields, fields[::-1]]):
            send(table, *({"id": v, "v": at, **row} for at, row in enumerate(rows)))
            time.sleep(0.1)
        table.await_rows("id, v", [[0, 24], [1, 24]])
        table.await_rows("count(DISTINCT ts)", [[2]], "")


@pytest.fixture(scope="module")
def cluster(pytestconfig):
    with Playground(pytestconfig.getoption("--gamay"), shape=TWO_SERVERS) as playground:
        yield playground


def put_columns(table, **types):
    fields = [consumer_fixture.field(*column) for column in {"id": "LONG", "v": "LONG", **types}.items()]
    table.call("/schemas/@?force=true", table.schema | {"dimensionFieldSpecs": fields}, "PUT")


@pytest.mark.parametrize("is_expired", [False, True])
def test_a_journaled_value_that_does_not_fit_is_never_null(cluster, is_expired):
    table = consumer_fixture.Table(cluster, {"s": "STRING", "x": "INT"}, (), {"invertedIndexColumns": ["x"]}, 2)
    table.send({"id": 0, "ts": 0, "s": "7"}, {"id": 1, "ts": 0, "s": "text"})
    table.catch_up()
    if is_expired:
        table.kafka.delete_records(table.topic, 2)
    # A table whose config needs a dropped column is not committed before the narrowing.
    put_columns(table, s="STRING")
    put_columns(table, s="INT", x="INT")
    if is_expired:
        has_advice = "SELECT error LIKE '%change the type back%' FROM system.partitions WHERE table_name = '@'"
        table.expect(has_advice, [[True], [True]])
        put_columns(table, s="STRING", x="INT")
        table.expect("SELECT s FROM @ ORDER BY id", [["7"], ["text"]])
    else:
        table.expect("SELECT DISTINCT message_offset FROM system.dead_letters WHERE table_name = '@'", [[1]])
        table.expect("SELECT id, s FROM @", [[0, 7]])


def commit_at_different_times(cluster, column, message, **upsert):
    """Returns a table whose replicas took different values of `now()` for `column`, and the committed value."""
    config = {"upsertConfig": {"mode": "FULL", **upsert}, "ingestionConfig": transforms(**{column: "now()"})}
    table = consumer_fixture.Table(cluster, replicas=2, **config)
    # The first two segments of a consumer are compared in any table.
    for _ in range(2):
        table.send({"id": 0, "ts": 0, "v": 0})
        table.commit()
    cluster.signal(["server-2"], signal.SIGSTOP)
    try:
        table.send(message | {"v": 1})
        wait_for("the first replica's row", lambda: table.metric("realtime_rows_consumed") == 3)
        time.sleep(0.2)
    finally:
        cluster.signal(["server-2"], signal.SIGCONT)
    table.commit()
    [[value]] = wait_for("the committed row", lambda: table.rows(f"SELECT {column} FROM @ WHERE v = 1"))
    return table, value


def on_each_server(table, metric):
    pattern = rf'{metric}(?:_total)?{{table="{table.name}.*}} (\d+)'
    return [int(re.search(pattern, table.cluster.request(s, "/metrics"))[1]) for s in table.cluster.named("server")]


def test_replicas_follow_the_committed_key_in_every_segment(cluster):
    table, key = commit_at_different_times(cluster, "id", {"ts": 1})
    table.send({"id": key, "ts": 2, "v": 2})
    table.catch_up()
    assert on_each_server(table, "realtime_primary_keys") == [2, 2]
    table.expect("SELECT v FROM @ ORDER BY v", [[0], [2]])


def test_replicas_follow_the_committed_times_if_keys_expire(cluster):
    table, ts = commit_at_different_times(cluster, "ts", {"id": 1}, metadataTTL=60_000)
    table.send({"id": 1, "ts": ts - 1, "v": 2}, {"id": 1, "ts": ts, "v": 3})
    table.catch_up()
    assert on_each_server(table, "upsert_out_of_order_rows") == [1, 1]
    table.expect("SELECT v FROM @ ORDER BY v", [[0], [3]])


def test_an_expression_reads_the_field_that_an_aggregate_replaces(args):
    # Only a schema can still declare such an expression.
    table = aggregating_table(args, {"n": "COUNT(*)", "price": "SUM(net)"})
    table.schema["dimensionFieldSpecs"].append({"name": "total", "dataType": "LONG", "transformFunction": "n * price"})
    with table:
        send(table, {"id": 1, "n": 7, "price": 12, "net": 10}, {"id": 2, "n": 2, "price": 3})
        table.await_rows("id, n, price, total", [[1, 1, 10, 84], [2, 1, None, 6]])
