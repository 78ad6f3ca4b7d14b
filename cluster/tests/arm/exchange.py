"""An x86-64 and an arm64 build read each other's files, and form one cluster. The arm64 one runs in qemu-user."""

import contextlib
import shlex
import tempfile
from pathlib import Path
from random import Random

from harness import SingleNode, wait_for
from system.cluster.members import Members
from system.query import index_data
from system.query.indexes import INDEXES, SELECTIVE, await_indexes, check_indexes_are_used, files, ingest, query, rows

ROWS = 1500
# The two architectures give a computed NaN different signs.
NAN = "sqrt(code - 5.0)"
JOINS = [
    f"SELECT count(*), sum(a.id * b.id) FROM t a FULL JOIN t b ON {condition}"
    for condition in ("a.id = b.code", "a.note = b.note", "sqrt(a.id - 20.0) = sqrt(b.code - 5.0)")
]
QUERIES = [
    f"SELECT * FROM t ORDER BY id LIMIT {ROWS}",
    f"SELECT {NAN}, count(*) FROM t GROUP BY 1 ORDER BY 1 DESC LIMIT 20",
    "SELECT note, count(*), sum(id), max(ts) FROM t GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 50",
    *(
        f"SELECT distinctCount({x}), distinctCountRawHll({x}), distinctCountRawThetaSketch({x}) FROM t"
        for x in ("code", "note", NAN)
    ),
    *(f"SELECT id FROM t WHERE {where} ORDER BY id LIMIT {ROWS}" for where in SELECTIVE.values()),
    *JOINS,
]


@contextlib.contextmanager
def emulated(binary):
    with tempfile.TemporaryDirectory() as folder:
        script = Path(folder, "gamay")
        script.write_text(f'#!/bin/sh\nexec qemu-aarch64 {shlex.quote(str(binary))} "$@"\n')
        script.chmod(0o755)
        yield str(script)


def load(cluster):
    random = Random(1)
    cluster.request("controller-1", "/schemas", index_data.schema("t"))
    cluster.request("controller-1", "/tables", index_data.config("t"))
    ingest(cluster, [index_data.row(random, key) for key in range(ROWS)], f"--rows-per-segment={ROWS // 2}")
    await_indexes(cluster, 2 * INDEXES)


def answers(cluster):
    found = {sql: rows(cluster, sql, "runInBroker=false") for sql in QUERIES}
    assert all(found.values()), [sql for sql in found if not found[sql]]
    return found


def check_answers(cluster, expected):
    for sql, found in answers(cluster).items():
        assert found == expected[sql], f"{sql}: {found!s:.500} instead of {expected[sql]!s:.500}"


def check_data_directory_moves(writer, reader):
    with SingleNode(writer) as node:
        load(node)
        expected = answers(node)
        written = {path: path.stat().st_mtime_ns for path in files(node)}
        node.down()

        node.binary = node.node.command[0] = reader
        segments = list(node.data.rglob("*.seg"))
        assert segments
        for segment in segments:
            node.gamay("segment", "verify", segment)
        node.up()
        await_indexes(node, len(written))
        wait_for("the indexes", lambda: check_indexes_are_used(node) or True, retried=AssertionError)
        check_answers(node, expected)
        assert written == {path: path.stat().st_mtime_ns for path in files(node)}, "an index was built again"


def arm_opens_data_of_x86(x86, arm):
    with emulated(arm) as script:
        check_data_directory_moves(x86, script)


def x86_opens_data_of_arm(x86, arm):
    with emulated(arm) as script:
        check_data_directory_moves(script, x86)


def mixed_cluster(x86, arm):
    """Sketches merge and join keys meet only if both servers hash alike."""
    with SingleNode(x86) as node:
        load(node)
        expected = answers(node)

    roles = {"controller-1": "controller", "broker-1": "broker", "server-1": "server"}
    with emulated(arm) as script, Members(x86, roles) as cluster:
        cluster.binary = script
        cluster.join("server-2", "server")
        cluster.binary = x86
        load(cluster)
        check_answers(cluster, expected)
        assert query(cluster, QUERIES[0])["numServersResponded"] == 2
        for sql in JOINS:
            plan = str(rows(cluster, f"EXPLAIN ANALYZE {sql}", "runInBroker=false"))
            assert "servers=2" in plan and "hash-partitioned" in plan, plan


CHECKS = [arm_opens_data_of_x86, x86_opens_data_of_arm, mixed_cluster]
