"""A query reads the half that it names."""

import pytest

from system.files.task_fixture import Events, deployed, row

MISSING = 190


@pytest.fixture(scope="module", params=[False, True], ids=["node", "cluster"])
def site(pytestconfig, request):
    with deployed(pytestconfig.getoption("--gamay"), clustered=request.param) as site:
        yield site


def error_codes(site, sql):
    return [error["errorCode"] for error in site.answer(sql)["exceptions"]]


@pytest.mark.parametrize(("half", "other"), [("OFFLINE", "REALTIME"), ("REALTIME", "OFFLINE")])
def test_the_name_of_a_missing_half_does_not_read_the_other(site, half, other):
    table = Events(site, half)
    (table.push if half == "OFFLINE" else table.append)([row(1)])
    for name in (f"{table}_{half}", f"{table.name.upper()}_{half}", f"default.{table}_{half}"):
        table.await_rows("id", [[1]])
        assert site.rows(f"SELECT id FROM {name}") == [[1]]
    for sql in (
        f"SELECT id FROM {table}_{other}",
        f"SELECT id FROM {table.name.upper()}_{other}",
        f"SELECT id FROM default.{table}_{other}",
        f"SELECT id FROM {table}_{half} UNION ALL SELECT id FROM {table}_{other}",
        f"DESCRIBE {table}_{other}",
        f"DELETE FROM {table}_{other} WHERE true",
    ):
        assert error_codes(site, sql) == [MISSING], sql
    table.expect("id", [[1]])


@pytest.mark.parametrize("dropped", ["OFFLINE", "REALTIME"])
def test_a_cached_plan_does_not_outlive_its_half(site, dropped):
    table = Events(site, "OFFLINE", "REALTIME")
    sql = f"SELECT count(*) FROM {table}_{dropped}"
    table.await_rows("count(*)", [[0]])
    assert site.rows(sql) == [[0]]
    site.call("DELETE", f"/tables/{table}_{dropped}").ok()
    assert error_codes(site, sql) == [MISSING]
