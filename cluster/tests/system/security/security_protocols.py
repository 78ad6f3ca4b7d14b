"""Login and permissions with PostgreSQL clients, Flight SQL clients and a browser."""

import contextlib
import os
import shutil
import socket
import struct
import subprocess
from pathlib import Path

from system.security.secure_node import PASSWORD, basic, sample_node


@contextlib.contextmanager
def refused(kind, message):
    try:
        yield
    except kind as error:
        assert message.lower() in str(error).lower(), error
    else:
        raise AssertionError(f"expected a refusal with `{message}`")


def test_postgres(args):
    import psycopg

    with sample_node(args) as node:

        def connect(**changes):
            settings = {
                "user": "reader",
                "password": PASSWORD,
                "sslmode": "verify-full",
                "sslrootcert": node.ca,
                **changes,
            }
            return psycopg.connect(
                host="127.0.0.1", port=node.ports["postgres"], dbname="gamay", autocommit=True, **settings
            )

        for changes, message in (
            ({"sslmode": "disable"}, "requires TLS"),
            ({"password": ""}, "no password"),
            ({"password": "mistyped"}, "authentication failed"),
            ({"user": "admin"}, "authentication failed"),
            ({"password": "x" * 20_000}, "16384"),
        ):
            with refused(psycopg.OperationalError, message):
                connect(**changes)
        with socket.create_connection(("127.0.0.1", node.ports["postgres"])) as plain:
            plain.sendall(struct.pack("!II", 8, 80877103) + b"early")
            assert b"unencrypted data" in plain.recv(1000)
        for password in (PASSWORD, node.gamay("token", "create", "reader")):
            with connect(password=password) as connection:
                assert connection.execute("SELECT page FROM visits WHERE n = %s", [2]).fetchall() == [("shop",)]
                assert len(connection.execute("SELECT repeat(page, 200000) FROM visits").fetchone()[0]) == 800_000
                for sql, values in (
                    ("SELECT * FROM payroll", None),
                    ("SELECT * FROM public.payroll WHERE n = %s", [1]),
                ):
                    with refused(psycopg.errors.InsufficientPrivilege, "payroll"):
                        connection.execute(sql, values)
                with refused(psycopg.errors.ReadOnlySqlTransaction, ""):
                    connection.execute("DELETE FROM visits")
                for sql in ("SELECT relname FROM pg_class", "SELECT * FROM information_schema.columns"):
                    rows = str(connection.execute(sql).fetchall())
                    assert "visits" in rows and "payroll" not in rows and "salary" not in rows, sql
        with connect() as connection:
            node.gamay("user", "delete", "reader")
            with refused(psycopg.OperationalError, "connect again"):
                connection.execute("SELECT * FROM visits")


def test_flight(args):
    from adbc_driver_flightsql import dbapi
    from pyarrow import flight

    # The silent connection must not hold up other handshakes.
    with sample_node(args) as node, socket.create_connection(("127.0.0.1", node.ports["flight"])):
        url, ca = f"grpc+tls://127.0.0.1:{node.ports['flight']}", Path(node.ca).read_text()

        def connect(settings):
            return dbapi.connect(url, {"adbc.flight.sql.client_option.tls_root_certs": ca, **settings}, autocommit=True)

        client, command = flight.FlightClient(url, tls_root_certs=ca), flight.FlightDescriptor.for_command(b"")
        for call in (
            client.list_actions,
            lambda: list(client.list_flights()),
            lambda: client.get_flight_info(command),
            lambda: client.get_schema(command),
            lambda: client.do_get(flight.Ticket(b"")).read_all(),
            lambda: list(client.do_action("CancelFlightInfo")),
            lambda: client.do_exchange(command)[1].read_all(),
            lambda: client.authenticate_basic_token("reader", "mistyped"),
        ):
            with refused((flight.FlightUnauthenticatedError, OSError), "unauthenticated"):
                call()
        with refused(flight.FlightUnavailableError, ""):
            flight.FlightClient(url.replace("+tls", "")).list_actions()

        header, login = "adbc.flight.sql.authorization_header", {"username": "reader", "password": PASSWORD}
        with connect({header: node.admin}) as connection, connection.cursor() as cursor:
            admin_ticket = cursor.adbc_execute_partitions("SELECT * FROM payroll")[0][0]
        for settings in (login, {header: "Bearer " + node.gamay("token", "create", "reader")}):
            with connect(settings) as connection, connection.cursor() as cursor:
                cursor.execute("SELECT page FROM visits WHERE n = ?", [2])
                assert cursor.fetchall() == [("shop",)]
                with refused(dbapi.Error, "42501"):
                    cursor.execute("SELECT * FROM payroll")
                with refused(dbapi.Error, "42501"):
                    cursor.adbc_read_partition(admin_ticket)
                objects = str(connection.adbc_get_objects().read_all().to_pylist())
                assert "visits" in objects and "payroll" not in objects and "salary" not in objects
        session = flight.FlightCallOptions(headers=[client.authenticate_basic_token("reader", PASSWORD)])
        assert client.list_actions(session)
        node.gamay("user", "delete", "reader")
        with refused(flight.FlightUnauthenticatedError, "revoked"):
            client.list_actions(session)


def run_browser(args, node, script):
    browser = shutil.which("chromium") or shutil.which("google-chrome")
    assert browser and args.node_modules, "this test needs chromium and --node-modules"
    env = {
        **os.environ,
        "NODE_PATH": os.path.join(args.node_modules, "node_modules"),
        "CONTROLLER": node.url(),
        "BROWSER": browser,
        "PASSWORD": PASSWORD,
    }
    subprocess.run(["node", Path(__file__).with_name(script)], env=env, timeout=300, check=True)


def test_console_login(args):
    with sample_node(args) as node:
        login = node.call(None, "POST", "/auth/session", {"username": "reader", "password": PASSWORD})
        cookie, *attributes = login.headers["Set-Cookie"].split("; ")
        assert {"Secure", "HttpOnly", "SameSite=Strict"} <= set(attributes)
        query = (None, "POST", "/sql", {"sql": "SELECT 1"})
        node.call(*query, headers={"Cookie": cookie}).ok()
        assert node.call(*query, headers={"Cookie": cookie, "Origin": node.url("broker")}).status == 403
        node.call(None, "DELETE", "/auth/session", headers={"Cookie": cookie}).ok()
        assert node.call(*query, headers={"Cookie": cookie}).status == 401

        node.sql(basic("reader"), "SELECT page FROM visits WHERE n = 2")
        node.sql(node.admin, "SELECT salary FROM payroll")
        run_browser(args, node, "console_login.js")
