"""Clients that people already use, unchanged and installed from their registries, against the quickstart.

The Go client is not served by every module proxy: its requests stand here as it sends them, and its types as it reads them.
"""
import asyncio
import atexit
import contextlib
import functools
import json
import os
import subprocess
import sys
import urllib.parse

import pytest
from harness import Node, free_ports

HERE = os.path.dirname(os.path.abspath(__file__))
TOP = "SELECT carrier, COUNT(*) AS c FROM flights GROUP BY carrier ORDER BY c DESC LIMIT 2"


@functools.cache
def shared_node(gamay, sample_data):
    node = Node(gamay, "quickstart", ["--sample-data", sample_data])
    atexit.register(node.__exit__)
    node.wait_for_output(r"(?m)^ready; ")
    return node


@contextlib.contextmanager
def sample_node(args):
    """One node for all clients, since they only ask it."""
    yield shared_node(args.gamay, args.sample_data)


def broker_port(node):
    return urllib.parse.urlparse(node.broker).port


def test_pinotdb(args):
    import pinotdb
    with sample_node(args) as node:
        address = dict(host="127.0.0.1", port=broker_port(node), path="/query/sql", scheme="http")
        cursor = pinotdb.connect(**address).cursor()
        cursor.execute("SELECT carrier, COUNT(*) AS c FROM flights GROUP BY carrier ORDER BY c DESC LIMIT 3")
        assert [list(r) for r in cursor] == [["UA", 58665], ["B6", 54635], ["EV", 54173]]
        cursor.execute("SELECT tailnum FROM flights WHERE tailnum IS NULL LIMIT 1")
        assert [list(r) for r in cursor] == [[None]]
        cursor.execute("SELECT COUNT(*) FROM flights WHERE carrier = %(c)s", {"c": "AA"})
        assert [list(r) for r in cursor] == [[32729]]
        try:
            cursor.execute("SELECT nothing FROM flights")
            raise AssertionError("an unknown column was answered")
        except pinotdb.exceptions.DatabaseError as e:
            assert "nothing" in str(e), e
        cursor = pinotdb.connect(**address, use_multistage_engine=True).cursor()
        cursor.execute("SELECT a.name, COUNT(*) AS c FROM flights f JOIN airlines a ON f.carrier = a.carrier "
                       "GROUP BY a.name ORDER BY c DESC LIMIT 1")
        assert [list(r) for r in cursor] == [["United Air Lines Inc.", 58665]]


def test_pinotdb_async(args):
    import pinotdb

    async def count(connection, carrier):
        cursor = connection.cursor()
        await cursor.execute("SELECT COUNT(*) FROM flights WHERE carrier = %(c)s", {"c": carrier})
        return cursor.fetchall()

    async def all_at_once(port):
        connection = pinotdb.connect_async(host="127.0.0.1", port=port, path="/query/sql", scheme="http")
        counts = await asyncio.gather(*(count(connection, carrier) for carrier in ("UA", "AA", "DL")))
        await connection.close()
        return counts

    with sample_node(args) as node:
        assert asyncio.run(all_at_once(broker_port(node))) == [[[58665]], [[32729]], [[48110]]]


def sqlalchemy_engine(node):
    from sqlalchemy import create_engine
    return create_engine(f"pinot://{urllib.parse.urlparse(node.broker).netloc}/query/sql?controller={node.controller}/")


def test_pinotdb_sqlalchemy(args):
    from sqlalchemy import MetaData, Table, desc, func, inspect, select, types
    with sample_node(args) as node:
        engine = sqlalchemy_engine(node)
        found = inspect(engine)
        assert {"flights", "airlines", "weather"} <= set(found.get_table_names()), found.get_table_names()
        assert found.has_table("flights") and not found.has_table("nothing")
        flights = Table("flights", MetaData(), autoload_with=engine)
        kinds = {name: type(flights.c[name].type) for name in ("carrier", "arr_delay", "time_hour")}
        assert kinds == {"carrier": types.String, "arr_delay": types.BigInteger, "time_hour": types.TIMESTAMP}, kinds
        busiest = (select(flights.c.carrier, func.count().label("n"), func.avg(flights.c.arr_delay).label("late"))
                   .where(flights.c.origin == "JFK", flights.c.month.in_([1, 2])).group_by(flights.c.carrier)
                   .order_by(desc(func.count())).limit(2))
        with engine.connect() as connection:
            rows = connection.execute(busiest).fetchall()
            assert [(r.carrier, r.n) for r in rows] == [("B6", 6422), ("DL", 2920)], rows
            row = connection.execute(select(flights).where(flights.c.tailnum == "N14228").limit(1)).mappings().one()
            assert len(row) == 19 and row["year"] == 2013 and row["carrier"] == "UA", row


def test_pinot_connect(args):
    import pinot_connect
    with sample_node(args) as node, pinot_connect.connect("127.0.0.1", broker_port(node)) as connection:
        cursor = connection.cursor()
        cursor.execute("SELECT COUNT(*), MIN(distance) > 5 FROM flights WHERE origin = %(o)s", {"o": "JFK"})
        assert cursor.fetchall() == [(111279, True)]
        try:
            cursor.execute("SELECT nothing FROM flights")
            raise AssertionError("an unknown column was answered")
        except pinot_connect.ProgrammingError as e:
            assert "710" in str(e) and "nothing" in str(e), e


def test_mcp_pinot_server(args):
    """The MCP server, asked over its own protocol as an assistant does."""
    from fastmcp import Client
    from fastmcp.exceptions import ToolError

    async def converse(url):
        for _ in range(600):
            with contextlib.suppress(RuntimeError):              # not up yet
                async with Client(url) as client:
                    async def ask(tool, **arguments):
                        return json.loads((await client.call_tool(tool, arguments)).content[0].text)
                    connection = await ask("test_connection")
                    assert connection["error"] is None and connection["tables_test"], connection
                    assert "flights" in (await ask("list_tables"))["tables"]
                    top = await ask("read_query", query=TOP)
                    assert top["rows"] == [{"carrier": "UA", "c": 58665}, {"carrier": "B6", "c": 54635}], top
                    assert (await ask("get_table_size", table_name="flights"))["reportedSizeInBytes"] > 0
                    segments = (await ask("list_segments", table_name="flights"))["OFFLINE"]
                    column = await ask("get_segment_index_metadata", table_name="flights", segment_name=segments[0])
                    assert column["indexes"] or column["columns"], column
                    assert set((await ask("list_segment_metadata", table_name="flights"))["segments"]) == set(segments)
                    assert (await ask("get_schema", schema_name="flights"))["schemaName"] == "flights"
                    both = await ask("get_table_config", table_name="flights")
                    assert both["offline"]["tableName"] == "flights_OFFLINE" and not both["realtime"], both
                    schema = {"schemaName": "visits", "dimensionFieldSpecs": [{"name": "page", "dataType": "STRING"}]}
                    token = (await ask("create_schema", schema=schema))["confirmation_token"]
                    await ask("create_schema", schema=schema, dry_run=False, confirmation_token=token)
                    assert (await ask("get_schema", schema_name="visits"))["schemaName"] == "visits"
                    config = {"tableName": "visits", "tableType": "OFFLINE", "segmentsConfig": {"replication": "1"},
                              "tenants": {}, "tableIndexConfig": {}, "metadata": {}}
                    # It posts the config to /tableConfigs/validate without the schema, which Pinot requires there too.
                    with pytest.raises(ToolError, match="PINOT_REQUEST_REJECTED"):
                        await ask("create_table_config", table_config=config)
                    return
            await asyncio.sleep(0.1)
        raise AssertionError("the MCP server does not answer")

    (port,) = free_ports(1)
    with sample_node(args) as node:
        env = {**os.environ, "MCP_TRANSPORT": "http", "MCP_HOST": "127.0.0.1", "MCP_PORT": str(port),
               "PINOT_CONTROLLER_URL": node.controller, "PINOT_BROKER_URL": node.broker}
        command = [os.path.join(os.path.dirname(sys.executable), "mcp-pinot")]
        server = subprocess.Popen(command, env=env, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        try:
            asyncio.run(converse(f"http://127.0.0.1:{port}/mcp"))
        finally:
            server.terminate()
            server.wait()


def run_javascript(args, script, **env):
    env = {**os.environ, "NODE_PATH": os.path.join(args.node_modules, "node_modules"), **env}
    run = subprocess.run(["node", os.path.join(HERE, script)], env=env, capture_output=True, text=True, timeout=120)
    assert run.returncode == 0, run.stdout + run.stderr
    return run.stdout


def test_pinot_client_for_node(args):
    if not args.node_modules:
        return "no --node-modules folder was given"
    with sample_node(args) as node:
        said = run_javascript(args, "pinot_client.js", CONTROLLER=node.controller)
        assert "UA 58665" in said, said


def test_cube_driver(args):
    if not args.node_modules:
        return "no --node-modules folder was given"
    with sample_node(args) as node:
        run_javascript(args, "cube_driver.js", BROKER=node.broker)


def test_requests_of_the_go_client(args):
    """Go refuses a document whose fields have other types than its own, so each is looked at."""
    counts = ("numServersQueried numServersResponded numSegmentsQueried numSegmentsProcessed numSegmentsMatched "
              "numConsumingSegmentsQueried numDocsScanned numEntriesScannedInFilter numEntriesScannedPostFilter totalDocs "
              "timeUsedMs minConsumingFreshnessTimeMs").split()
    with sample_node(args) as node:
        brokers = json.loads(node.text("GET", node.controller + "/v2/brokers/tables?state=ONLINE", headers={"Accept": "application/json"}))
        (broker,) = brokers["flights"]
        assert type(broker["port"]) is int and type(broker["host"]) is str and type(broker["instanceName"]) is str, broker
        for sql, rows, code in ((TOP, [["UA", 58665], ["B6", 54635]], None), ("SELECT nothing FROM flights", None, 710)):
            for options in ("groupByMode=sql;responseFormat=sql;timeoutMs=60000",
                            "groupByMode=sql;responseFormat=sql;useMultistageEngine=true;timeoutMs=60000"):
                body = {"sql": sql, "queryOptions": options, "trace": "true"}
                headers = {"Content-Type": "application/json; charset=utf-8", "X-Correlation-Id": "one"}
                answer = json.loads(node.text("POST", f"http://{broker['host']}:{broker['port']}/query/sql", body, headers))
                wrong = {name: answer[name] for name in counts if name in answer and type(answer[name]) is not int}
                assert not wrong and type(answer["numGroupsLimitReached"]) is bool, answer
                assert all(type(text) is str for text in answer.get("traceInfo", {}).values()), answer["traceInfo"]
                assert [type(e["errorCode"]) is int and e["errorCode"] for e in answer["exceptions"]] == ([code] if code else []), answer
                assert answer.get("resultTable", {}).get("rows") == rows, answer
