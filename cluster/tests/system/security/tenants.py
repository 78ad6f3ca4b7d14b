"""Two tenants on one node, and what their tests share."""

import asyncio
import contextlib
from pathlib import Path

import psycopg
from adbc_driver_flightsql import dbapi

from system.clients import quic_client
from system.security.secure_node import SecureNode, basic

ALICE, BOB = basic("alice"), basic("bob")
ROWS = 20_000


@contextlib.contextmanager
def tenant_node(args, *flags):
    """`alice` owns the database `a` and `bob` owns `b`. Each has a table `t`."""
    with SecureNode(args.gamay, "--secure", *flags) as node:
        (node.folder / "t.csv").write_text("n,label\n" + "".join(f"{n},label{n % 100}\n" for n in range(ROWS)))
        for user, database in (("alice", "a"), ("bob", "b")):
            node.gamay("ingest", "t.csv", "--table", f"{database}.t")
            node.user(user, tables=[f"{database}.*"])
        yield node


def rows(node, who, sql):
    response = node.sql(who, sql)
    assert response["exceptions"] == [], response["exceptions"]
    return response["resultTable"]["rows"]


def protocols(node, user, password):
    """A function for each protocol that runs a statement and returns its rows."""

    def http(sql):
        return rows(node, basic(user, password), sql)

    def postgres(sql):
        address = {
            "host": "127.0.0.1",
            "port": node.ports["postgres"],
            "sslmode": "verify-full",
            "sslrootcert": node.ca,
        }
        with psycopg.connect(dbname="gamay", user=user, password=password, autocommit=True, **address) as connection:
            return [list(row) for row in connection.execute(sql)]

    def flight(sql):
        settings = {"adbc.flight.sql.client_option.tls_root_certs": Path(node.ca).read_text()}
        url = f"grpc+tls://127.0.0.1:{node.ports['flight']}"
        with (
            dbapi.connect(url, {**settings, "username": user, "password": password}, autocommit=True) as connection,
            connection.cursor() as cursor,
        ):
            cursor.execute(sql)
            return [list(row) for row in cursor.fetchall()]

    async def quic(sql):
        async with quic_client.connect("127.0.0.1", node.ports["quic"], node.ca) as client:
            await client.hello(authorization=basic(user, password))
            table, _ = await client.query(sql)
            return [list(row.values()) for row in table.to_pylist()]

    return [http, postgres, flight, lambda sql: asyncio.run(quic(sql))]


def on_every_protocol(node, user, password, sql):
    return [run(sql) for run in protocols(node, user, password)]


def error_code(response):
    return response["exceptions"][0]["errorCode"] if response["exceptions"] else 0


def configure(node, key, value):
    return node.call(node.admin, "POST", "/cluster/configs", {key: value})


def assert_refused(reply, status, text):
    assert reply.status == status and text in reply.text, reply
