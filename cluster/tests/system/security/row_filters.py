"""Under a row filter a query gives what it gives on a table that holds only those rows."""

import contextlib
import csv
import random

from harness import wait_for

from system.security.secure_node import SecureNode
from system.security.shared_limits import postgres
from system.security.tenants import error_code, rows, tenant_node

COLUMNS = ("id", "tenant", "kind", "amount", "code", "ref")
# Each condition, and the same in Python.
FILTERS = {
    "equal": ("tenant = 'a'", lambda row: row["tenant"] == "a"),
    "negated": ("tenant <> 'b' AND tenant <> 'c'", lambda row: row["tenant"] not in (None, "b", "c")),
    "computed": (
        "upper(tenant) IN ('A') AND (id % 2 = 0 OR amount > 50)",
        lambda row: row["tenant"] == "a" and (row["id"] % 2 == 0 or (row["amount"] or 0) > 50),
    ),
}
SEGMENTS = 3


def make_rows(rng, count):
    """Only the rows of tenant `a` have a `code` that is a number, so a cast fails on any other."""
    for number in range(count):
        tenant = rng.choice(["a", "a", "b", "c", None])
        yield {
            "id": number,
            "tenant": tenant,
            "kind": rng.choice(["x", "y", "z"]),
            "amount": rng.choice([None, *range(1, 100)]),
            "code": str(rng.randrange(20)) if tenant == "a" else f"hidden{rng.randrange(5)}",
            "ref": rng.randrange(count),
        }


def create(node, table, data, is_dimension=True):
    types = {"id": "INT", "amount": "INT", "ref": "INT"}
    fields = [{"name": name, "dataType": types.get(name, "STRING")} for name in COLUMNS]
    star_tree = {"dimensionsSplitOrder": ["kind", "tenant"], "functionColumnPairs": ["COUNT__*", "SUM__id"]}
    config = {"tableName": table, "tableType": "OFFLINE", "isDimTable": is_dimension}
    config["tableIndexConfig"] = {"starTreeIndexConfigs": [star_tree], "invertedIndexColumns": ["kind"]}
    schema = {"schemaName": table, "dimensionFieldSpecs": fields, "primaryKeyColumns": ["id"]}
    node.call(node.admin, "POST", "/tableConfigs", {"schema": schema, "offline": config}).ok()
    for part in range(SEGMENTS):
        name = f"{table}{part}.csv"
        with (node.folder / name).open("w", newline="") as file:
            writer = csv.DictWriter(file, COLUMNS)
            writer.writeheader()
            writer.writerows(data[part::SEGMENTS])
        node.gamay("ingest", name, "--table", table)


@contextlib.contextmanager
def filtered_node(args):
    """Each filter has a user of its name, and a table of its name with the rows of `t` that pass."""
    data = list(make_rows(random.Random(1), 3000))
    with SecureNode(args.gamay, "--secure") as node:
        create(node, "t", data)
        users = {}
        for name, (condition, passes) in FILTERS.items():
            create(node, name, [row for row in data if passes(row)])
            users[name] = node.user(name, rlsFilters={"T_OFFLINE": [condition]})
        yield node, users


def condition(rng, alias, depth=0):
    simple = [
        f"{alias}.kind = '{rng.choice('xyz')}'",
        f"{alias}.tenant {rng.choice(['=', '<>', '>'])} '{rng.choice('abc')}'",
        f"{alias}.tenant IS NULL",
        f"{alias}.amount < {rng.randrange(100)}",
        f"{alias}.id IN ({rng.randrange(3000)}, {rng.randrange(3000)}, {rng.randrange(3000)})",
        f"{alias}.code LIKE '%{rng.choice('1dn')}%'",
        f"CAST({alias}.code AS INT) > {rng.randrange(20)}",
        f"CAST({alias}.code AS INT) = {alias}.amount",
        "TRUE",
    ]
    if depth > 1 or rng.random() < 0.4:
        return rng.choice(simple)
    left, right = condition(rng, alias, depth + 1), condition(rng, alias, depth + 1)
    return rng.choice([f"({left} AND {right})", f"({left} OR {right})", f"(NOT {left})"])


def query(rng):
    """`{t}` stands for the table."""
    p, q = condition(rng, "p"), condition(rng, "q")
    join = rng.choice(["", "LEFT", "RIGHT", "FULL"])
    key = rng.choice(["p.ref", "CAST(p.code AS INT)"])
    forms = [
        "SELECT count(*), min(code), max(code), max(id), count(DISTINCT tenant) FROM {t}",
        "SELECT DISTINCT tenant FROM {t}",
        "SELECT kind, count(*), sum(id) FROM {t} GROUP BY kind",
        f"SELECT p.id, p.code FROM {{t}} p WHERE {p} ORDER BY CAST(p.code AS INT) DESC, p.id LIMIT 7",
        f"SELECT CAST(p.code AS INT), sum(amount), count(*) FILTER (WHERE {p}) FROM {{t}} p GROUP BY 1",
        f"SELECT p.kind, p.tenant, count(*) FROM {{t}} p WHERE {p} GROUP BY ROLLUP (p.kind, p.tenant)",
        f"SELECT count(*), count(q.id), max(q.code) FROM {{t}} p {join} JOIN {{t}} q ON {key} = q.id AND {q} WHERE {p}",
        f"SELECT count(*) FROM {{t}} p JOIN (SELECT id FROM {{t}} q WHERE q.id < 15) q ON {key} = q.id",
        f"SELECT count(*) FROM {{t}} p WHERE {key} {rng.choice(['', 'NOT'])} IN (SELECT q.id FROM {{t}} q WHERE {q})",
        f"SELECT count(*) FROM {{t}} p WHERE EXISTS (SELECT 1 FROM {{t}} q WHERE q.id = p.ref AND {q})",
        f"SELECT (SELECT max(q.code) FROM {{t}} q WHERE {q}), count(*) FROM {{t}} p WHERE {p}",
        f"WITH w AS (SELECT p.kind, count(*) AS n FROM {{t}} p WHERE {p} GROUP BY 1) SELECT * FROM w a, w b",
        f"SELECT p.tenant FROM {{t}} p WHERE {p} UNION SELECT q.code FROM {{t}} q WHERE {q}",
        f"SELECT p.id FROM {{t}} p WHERE {p} QUALIFY row_number() OVER (PARTITION BY p.tenant ORDER BY p.id) <= 2",
        f"SELECT lookUp('{{t}}', 'code', 'id', p.ref), count(*) FROM {{t}} p WHERE {p} GROUP BY 1",
    ]
    options = ["", "", "SET enableNullHandling = false; ", "SET runInBroker = false; ", "SET useStarTree = false; "]
    return rng.choice(options) + rng.choice(forms)


def test_generated_queries_equal_those_on_the_visible_rows(args):
    rng = random.Random(7)
    with filtered_node(args) as (node, users):
        for _ in range(100):
            template = query(rng)
            # The administrator's plan, and then each other user's, is in the cache.
            node.sql(node.admin, template.format(t="t"))
            for name, user in users.items():
                expected = node.sql(node.admin, template.format(t=name))
                found = node.sql(user, template.format(t="t"))
                assert found["exceptions"] == expected["exceptions"] == [], (name, template, found, expected)
                results = [sorted(map(str, response["resultTable"]["rows"])) for response in (found, expected)]
                assert results[0] == results[1], (name, template, results)
                assert found["rlsFiltersApplied"] and found["totalDocs"] == found["numEntriesScannedInFilter"] == 0


def test_filters_hold_on_the_servers_of_a_cluster(args):
    rng, data = random.Random(11), list(make_rows(random.Random(2), 3000))
    condition, passes = FILTERS["computed"]
    with SecureNode(args.gamay, "--secure") as node, node.joiner("server"), node.joiner("broker") as broker:
        wait_for("the nodes", lambda: rows(node, node.admin, "SELECT count(*) FROM system.nodes") == [[3]])
        create(node, "t", data, is_dimension=False)
        create(node, "visible", [row for row in data if passes(row)], is_dimension=False)
        user = node.user("filtered", rlsFilters={"t": [condition]})
        total = rows(node, node.admin, "SELECT count(*) FROM visible")
        wait_for(
            "the broker", lambda: broker.sql(user, "SELECT count(*) FROM t").get("resultTable", {}).get("rows") == total
        )
        for template in (query(rng) for _ in range(60)):
            if "lookUp" not in template:
                expected = rows(node, node.admin, template.format(t="visible"))
                assert sorted(map(str, rows(broker, user, template.format(t="t")))) == sorted(map(str, expected)), (
                    template
                )


def test_nothing_else_shows_hidden_rows(args):
    with filtered_node(args) as (node, users):
        user = users["equal"]
        for sql in ("EXPLAIN SELECT * FROM t", 'SELECT "$totalDocs" FROM t', "DELETE FROM t WHERE id = 1"):
            assert error_code(node.sql(user, sql)) == 180, sql
        for sql in (
            "SELECT count(*) FROM t WHERE $TOTALDOCS > 999",
            "SELECT id FROM t_OFFLINE ORDER BY $starttime",
            "SELECT count(*) FROM t GROUP BY $endTime",
            "SELECT count(*) FROM t a JOIN t b ON a.id = b.$totalDocs",
            "SELECT id FROM t WHERE id < (SELECT max($totalDocs) FROM t)",
        ):
            assert error_code(node.sql(user, sql)) == 180, sql
        assert rows(node, node.admin, "SELECT DISTINCT $totalDocs, $startTime FROM t") == [[1000, None]]
        assert rows(node, user, "SELECT rows, segments FROM system.tables WHERE name = 't'") == [[None, None]]
        for table in ("segments", "columns"):
            assert rows(node, user, f"SELECT count(*) FROM system.{table} WHERE table_name = 't'") == [[0]]
        visible = rows(node, node.admin, "SELECT count(*) FROM equal")
        for sql in ("SELECT count(*) FROM T_OFFLINE", "SET database = 'default'; SELECT count(*) FROM t"):
            assert rows(node, user, sql) == visible
        with postgres(node, "equal") as connection:
            assert connection.execute("SELECT count(*) FROM t").fetchall() == [tuple(visible[0])]
            assert connection.execute("SELECT reltuples FROM pg_class WHERE relname = 't'").fetchone()[0] <= 0

        segment = rows(node, node.admin, "SELECT name FROM system.segments WHERE table_name = 't'")[0][0]
        allowed, config = set(), node.call(user, "GET", "/tableConfigs/t").ok()
        for port in ("controller", "broker"):
            for path, methods in node.call(node.admin, "GET", "/openapi.json", port=port).ok()["paths"].items():
                for method in methods if "{tableName}" in path else ():
                    filled = path.replace("{tableName}", "t").replace("{segmentName}", segment)
                    filled = filled.replace("{", "").replace("}", "")
                    body = {"/tables/t": config["offline"], "/tableConfigs/t": config}.get(filled)
                    if node.call(user, method.upper(), filled, body if method == "put" else None, port).status != 403:
                        allowed.add(f"{method} {path.replace('{tableName}', 't')}")
        about_table = ("", "/schema", "/state", "/instances", "/livebrokers", "/unusedSettings")
        assert allowed == {f"get /tables/t{end}" for end in about_table} | {
            "get /tableConfigs/t",
            "get /brokers/tables/t",
            "get /v2/brokers/tables/t",
        }, allowed

        for wrong in ("id = ", "id = 1) GROUP BY (kind", "id = 1) OR (TRUE"):
            assert "row filter" in node.gamay("user", "update", "equal", "--row-filter", f"t: {wrong}", fails=True)
        for wrong in ("absent = 1", "id < now()", "id IN (SELECT id FROM t)", "rand() < 2"):
            node.gamay("user", "update", "equal", "--row-filter", f"t: {wrong}")
            assert error_code(node.sql(user, "SELECT count(*) FROM t")) == 180, wrong
        for given, expected in (("t: 1 = 0", 0), ("*: TRUE", 3000), (None, 3000)):
            node.gamay("user", "update", "equal", "--row-filter", *filter(None, [given]))
            assert rows(node, user, "SELECT count(*) FROM t") == [[expected]], given


def test_hidden_rows_take_no_place_among_the_nearest(args):
    with SecureNode(args.gamay, "--secure") as node:
        fields = [{"name": "id", "dataType": "INT"}, {"name": "v", "dataType": "FLOAT", "singleValueField": False}]
        node.call(node.admin, "POST", "/schemas", {"schemaName": "t", "dimensionFieldSpecs": fields}).ok()
        node.call(node.admin, "POST", "/tables", {"tableName": "t", "tableType": "OFFLINE"}).ok()
        (node.folder / "t.jsonl").write_text("".join(f'{{"id": {n}, "v": [1, {n}]}}\n' for n in range(6)))
        node.gamay("ingest", "t.jsonl", "--table", "t")
        user, target = node.user("far", rlsFilters={"t": ["id > 2"]}), "v, ARRAY[1.0, 0.0]"
        nearest = f"VECTOR_SIMILARITY({target}, 2)"
        for sql in (
            f"SELECT count(*) FROM t WHERE {nearest}",
            f"SELECT count(*) FROM t WHERE id < 4 AND NOT {nearest}",
            f"SELECT count(*) FILTER (WHERE {nearest}) FROM t",
            f"SELECT count(*) FROM t a JOIN (SELECT id FROM t WHERE {nearest}) b ON a.id = b.id",
        ):
            assert rows(node, node.admin, sql) == [[2]]
            assert "use ORDER BY" in str(node.sql(user, sql)["exceptions"]), sql
        assert node.sql(user, f"SELECT sum(CASE WHEN {nearest} THEN 1 ELSE 0 END) FROM t")["exceptions"]
        assert rows(node, user, f"SELECT id FROM t ORDER BY cosineDistance({target}) LIMIT 2") == [[3], [4]]
        assert rows(node, user, f"SELECT id FROM t WHERE VECTOR_SIMILARITY_RADIUS({target}, 10, 'EUCLIDEAN')") == [[3]]
        assert error_code(node.sql(node.user("near", rlsFilters={"t": [nearest]}), "SELECT id FROM t")) == 180


def test_mistakes_in_row_filters_are_shown(args):
    with tenant_node(args) as node:

        def set_filter(text, *flags, fails=False):
            return node.gamay("user", "update", "alice", "--row-filter", text, *flags, fails=fails)

        assert "row filter `n = = 1`" in set_filter("a.t: n = = 1", "--dry-run", fails=True)
        for table in ("a.misspelt", "b.t"):
            assert f"`{table}` matches no table" in set_filter(f"{table}: n = 1")
        assert "warning" not in set_filter("a.T_OFFLINE: n = 1")
        assert "n = 1" in node.gamay("user", "list")
