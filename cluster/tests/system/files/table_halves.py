"""A query reads the half that it names, and a restore neither shows nor leaves a part of a table."""

import copy
import functools
import json
from concurrent.futures import ThreadPoolExecutor

import pytest

from system.files.task_fixture import DAY, START, Events, deployed, row

MOVE, AT_ONCE = "RealtimeToOfflineSegmentsTask", {"bufferTimePeriod": "0d"}
MISSING, DISABLED = 190, 191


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


def backed_up(site, folder, halves):
    """The backup has the rows 1 and 2. Row 3 arrives afterwards, and a hybrid table has moved row 2 by then."""
    table = Events(site, *halves)
    for key in (1, 2, 3):
        if key == 3:
            site.controller.gamay("backup", folder, "--table", table.name)
        if key > 1 and "OFFLINE" in halves:
            table.run(MOVE, AT_ONCE)
        table.append([{"id": key, "ts": START + key * DAY + 7}], commit=True)
    return table


def test_undeleting_a_replaced_hybrid_table_hides_no_moved_rows(site, tmp_path):
    table = backed_up(site, tmp_path, ("OFFLINE", "REALTIME"))
    site.controller.gamay("restore", tmp_path, "--replace")
    table.await_rows("id", [[1], [2]], "ORDER BY 1")
    replaced = {of["name"]: of["id"] for of in site.get("/deleted/tables")}
    for name in (f"{table}_REALTIME", f"{table}_OFFLINE"):
        site.call("DELETE", f"/tables/{name}").ok()
        site.call("POST", f"/deleted/tables/{name}/undelete?id={replaced[name]}").ok()
        table.await_rows("id", [[1], [2], [3]], "ORDER BY 1")
    assert site.rows(f"SELECT id FROM {table}_OFFLINE ORDER BY 1") == [[1], [2]]


def answers_during(site, sql, change):
    """The different results of a query that is repeated throughout `change`: rows, or an error code."""

    def repeat():
        answers = set()
        while not changed.done():
            answer = site.answer(sql)
            errors = answer["exceptions"]
            answers.add(errors[0]["errorCode"] if errors else str(answer["resultTable"]["rows"]))
        return answers

    with ThreadPoolExecutor() as pool:
        changed = pool.submit(change)
        readers = [pool.submit(repeat) for _ in range(3)]
    changed.result()
    return set().union(*(reader.result() for reader in readers))


@pytest.mark.parametrize("halves", [("REALTIME",), ("OFFLINE", "REALTIME")], ids=["real-time", "hybrid"])
def test_a_query_during_a_restore_reads_a_whole_table_or_fails(site, tmp_path, halves):
    table = backed_up(site, tmp_path, halves)
    table.await_rows("id", [[1], [2], [3]], "ORDER BY 1")

    def restore():
        for _ in range(5):
            site.controller.gamay("restore", tmp_path, "--replace")

    answers = answers_during(site, f"SELECT id FROM {table} ORDER BY 1", restore)
    assert DISABLED in answers
    assert {answer for answer in answers if isinstance(answer, str)} <= {"[[1], [2], [3]]", "[[1], [2]]"}


def add_offline_half(site, table, options=""):
    documents = site.get(f"/tableConfigs/{table}")
    offline = {"tableName": table.name, "tableType": "OFFLINE", "segmentsConfig": {"timeColumnName": "ts"}}
    return site.call("POST", f"/tableConfigs{options}", {"schema": documents["schema"], "offline": offline})


def test_a_half_that_the_backup_lacks_does_not_answer_alone_during_a_restore(site, tmp_path):
    table = backed_up(site, tmp_path, ("REALTIME",))
    add_offline_half(site, table).ok()
    table.await_rows("id", [[1], [2], [3]], "ORDER BY 1")
    restore = functools.partial(site.controller.gamay, "restore", tmp_path, "--replace")
    answers = answers_during(site, f"SELECT id FROM {table} ORDER BY 1", restore)
    assert answers <= {DISABLED, "[[1], [2], [3]]", "[[1], [2]]"}
    table.expect("id", [[1], [2]], "ORDER BY 1")


def test_creating_a_half_cannot_disable_the_other(site):
    table = Events(site, "REALTIME")
    assert "PUT it to add a disabled half" in add_offline_half(site, table, "?disabled=true").text
    table.await_rows("count(*)", [[0]])


@pytest.mark.parametrize("route", ["tables", "tableConfigs"])
def test_the_halves_of_a_table_are_dropped_in_one_step(site, route):
    table = Events(site, "OFFLINE", "REALTIME")
    table.append([row(2, day=2), row(3, day=3)])
    table.push([row(1), row(2, day=2)])
    table.await_rows("id", [[1], [2], [3]], "ORDER BY 1")
    answers = answers_during(
        site, f"SELECT id FROM {table} ORDER BY 1", lambda: site.call("DELETE", f"/{route}/{table}").ok()
    )
    assert {answer for answer in answers if isinstance(answer, str)} <= {"[[1], [2], [3]]"}


def assert_backup_is_refused(site, folder, table):
    def files():
        return {file: file.read_bytes() for file in folder.rglob("*") if file.is_file()}

    before = files()
    assert "may be unfinished" in site.controller.gamay("backup", folder, "--table", table.name, fails=True)
    assert files() == before


@pytest.mark.parametrize("halves", [("REALTIME",), ("OFFLINE", "REALTIME")], ids=["real-time", "hybrid"])
def test_an_unfinished_restore_refuses_queries_until_it_is_repeated(site, tmp_path, halves):
    table = backed_up(site, tmp_path, halves)
    manifest = tmp_path / "backup.json"
    intact = manifest.read_text()
    # The controller refuses a partition that is listed twice, in the restore's last request.
    damaged = json.loads(intact)
    damaged["checkpoints"][table.name]["partitions"] *= 2
    manifest.write_text(json.dumps(damaged))
    error = site.controller.gamay("restore", tmp_path, "--replace", fails=True)
    for name in (table.name, *(f"{table}_{half}" for half in halves)):
        assert error_codes(site, f"SELECT id FROM {name}") == [DISABLED], name
    site.call("POST", "/cluster/configs", {"gamay.routing.connectors": "true"}).ok()
    assert "is disabled" in connector_route(site, table).text
    assert "--replace" in error, error

    manifest.write_text(intact)
    # The table has all its segments, but not their offsets.
    assert_backup_is_refused(site, tmp_path, table)
    assert_backup_is_refused(site, tmp_path / "new", table)
    site.controller.gamay("restore", tmp_path, "--replace")
    table.expect("id", [[1], [2]], "ORDER BY 1")
    site.controller.gamay("backup", tmp_path, "--table", table.name)


def dropped_after_backup(site, folder, half):
    table = Events(site, half)
    if half == "OFFLINE":
        table.push([row(1)])
    else:
        table.append([row(1)], commit=True)
    site.controller.gamay("backup", folder, "--table", table.name)
    site.call("DELETE", f"/tableConfigs/{table}").ok()
    return table


def connector_route(site, table):
    return site.broker.call(site.controller.admin, "GET", f"/debug/routingTable/{table}", port="broker")


def test_a_new_offline_table_is_not_empty_during_its_restore(site, tmp_path):
    table = dropped_after_backup(site, tmp_path, "OFFLINE")

    def restore():
        for _ in range(5):
            site.controller.gamay("restore", tmp_path)
            site.call("DELETE", f"/tableConfigs/{table}").ok()

    answers = answers_during(site, f"SELECT id FROM {table}", restore)
    assert DISABLED in answers
    assert {answer for answer in answers if isinstance(answer, str)} <= {"[[1]]"}


@pytest.mark.parametrize("half", ["OFFLINE", "REALTIME"])
def test_a_table_whose_segments_were_not_restored_refuses_queries_connectors_and_backups(site, tmp_path, half):
    table = dropped_after_backup(site, tmp_path, half)
    manifest = tmp_path / "backup.json"
    intact = manifest.read_text()
    damaged = json.loads(intact)
    damaged["tables"][table.name][0]["name"] = "too long" * 200
    manifest.write_text(json.dumps(damaged))
    error = site.controller.gamay("restore", tmp_path, fails=True)
    assert error_codes(site, f"SELECT id FROM {table}") == [DISABLED]
    for tickets in ("true", "false"):
        site.call("POST", "/cluster/configs", {"gamay.routing.connectors": tickets}).ok()
        assert "is disabled" in connector_route(site, table).text, tickets
    assert "--replace" in error, error

    manifest.write_text(intact)
    assert_backup_is_refused(site, tmp_path, table)
    if half == "OFFLINE":
        table.push([row(2)])
        assert_backup_is_refused(site, tmp_path, table)
    assert "restore is unfinished" in site.answer(f"SELECT id FROM {table}")["exceptions"][0]["message"]
    site.controller.gamay("restore", tmp_path, "--replace")
    table.expect("id", [[1]])


def test_a_table_whose_restore_stopped_after_dropping_its_real_time_half_is_not_backed_up(site, tmp_path):
    table = backed_up(site, tmp_path, ("REALTIME",))
    add_offline_half(site, table).ok()
    site.call("PUT", f"/tables/{table}_OFFLINE/state?state=disable").ok()
    site.call("DELETE", f"/tables/{table}_REALTIME").ok()
    assert_backup_is_refused(site, tmp_path, table)
    site.controller.gamay("restore", tmp_path, "--replace")
    table.expect("id", [[1], [2]], "ORDER BY 1")


def test_the_restore_of_a_table_whose_name_differs_by_case_does_not_stop_a_backup(site, tmp_path):
    table, other = Events(site, "REALTIME"), Events(site, "OFFLINE")
    documents = json.dumps(site.get(f"/tableConfigs/{other}")).replace(other.name, table.name.upper())
    site.call("POST", "/tableConfigs?disabled=true", json.loads(documents)).ok()
    saved = site.controller.gamay("backup", tmp_path, "--table", table.name, "--json")
    assert json.loads(saved)["tables"] == [table.name]


def test_a_table_that_an_operator_disabled_and_emptied_is_backed_up_and_stays_disabled(site, tmp_path):
    table = Events(site, "OFFLINE")
    table.push([row(1)])
    for folder in ("kept", "updated"):
        site.controller.gamay("backup", tmp_path / folder, "--table", table.name)
    site.call("PUT", f"/tables/{table}_OFFLINE/state?state=disable").ok()
    site.call("DELETE", f"/segments/{table}?type=OFFLINE").ok()
    updated = site.controller.gamay("backup", tmp_path / "updated", "--table", table.name, "--json")
    assert json.loads(updated)["rows"] == 0
    site.controller.gamay("restore", tmp_path / "kept", "--replace")
    assert site.get(f"/tables/{table}_OFFLINE/state") == {"state": "disabled"}


def test_an_offline_table_that_an_operator_disabled_stays_so_after_a_restore(site, tmp_path):
    table = dropped_after_backup(site, tmp_path, "OFFLINE")
    site.controller.gamay("restore", tmp_path)
    site.call("PUT", f"/tables/{table}_OFFLINE/state?state=disable").ok()
    site.controller.gamay("restore", tmp_path, "--replace")
    assert error_codes(site, f"SELECT id FROM {table}") == [DISABLED]
    # Its scans fail, so its route may still be inspected.
    site.call("POST", "/cluster/configs", {"gamay.routing.connectors": "false"}).ok()
    assert any(connector_route(site, table).ok()[f"{table}_OFFLINE"].values())


def test_an_offline_table_is_restored_without_the_permission_to_update_or_read(site, tmp_path):
    table = dropped_after_backup(site, tmp_path, "OFFLINE")
    for user, permissions, flags in (
        ("creator", ["READ", "CREATE"], ()),
        ("writer", ["CREATE", "UPDATE", "DELETE"], ("--replace",)),
    ):
        site.controller.user(user, tables=[table.name], permissions=permissions)
        site.controller.gamay("restore", tmp_path, *flags, GAMAY_TOKEN=site.controller.gamay("token", "create", user))
        table.expect("id", [[1]])
        table.push([row(2)])


@pytest.mark.parametrize("halves", [("REALTIME",), ("OFFLINE", "REALTIME")], ids=["real-time", "hybrid"])
def test_a_restore_keeps_a_table_whose_name_differs_by_case(site, tmp_path, halves):
    table = backed_up(site, tmp_path, halves)
    text = json.dumps(site.get(f"/tableConfigs/{table}"))
    site.call("DELETE", f"/tableConfigs/{table}").ok()
    other = copy.copy(table)
    other.name = table.name.upper()
    site.call("POST", "/tableConfigs", json.loads(text.replace(table.name, other.name))).ok()
    other.append([row(9)], commit=True)
    for flags in ((), ("--replace",)):
        site.controller.gamay("restore", tmp_path, *flags)
        table.expect("id", [[1], [2]], "ORDER BY 1")
        other.expect("id", [[9]])


@pytest.mark.parametrize("half", ["OFFLINE", "REALTIME"])
def test_a_restore_drops_no_table_that_the_cluster_would_not_create_again(pytestconfig, tmp_path, half):
    with deployed(pytestconfig.getoption("--gamay"), clustered=True) as site:
        earlier, table = sorted((backed_up(site, tmp_path, ("OFFLINE", "REALTIME")) for _ in range(2)), key=str)
        server = next(name for name in site.get("/instances")["instances"] if name.startswith("Server_"))
        tags = "DefaultTenant_OFFLINE,DefaultTenant_REALTIME"
        site.call("PUT", f"/instances/{server}/updateTags?tags={tags},cold_OFFLINE").ok()
        tier = {"name": "cold", "segmentSelectorType": "time", "segmentAge": "36500d", "storageType": "pinot_server"}
        config = site.get(f"/tables/{table}")[half] | {"tierConfigs": [tier | {"serverTag": "cold_OFFLINE"}]}
        site.call("PUT", f"/tables/{table}_{half}", config).ok()
        site.controller.gamay("backup", tmp_path, "--table", table.name)
        site.call("PUT", f"/instances/{server}/updateTags?tags={tags}").ok()

        assert "cold_OFFLINE" in site.controller.gamay("restore", tmp_path, "--replace", fails=True)
        assert site.get("/deleted/tables") == []
        for kept in (earlier, table):
            kept.expect("id", [[1], [2], [3]], "ORDER BY 1")
