"""An operator's certificate on every client port, replaced while the node runs."""

import socket
import ssl
import subprocess
import tempfile
from pathlib import Path

import psycopg
from harness import free_ports, wait_for
from pyarrow import flight

from system.security.secure_node import PASSWORD, SecureNode


def issue(folder, name):
    """A self-signed certificate for `localhost`, and its key."""
    certificate, key = folder / f"{name}.pem", folder / f"{name}.key"
    command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=localhost"
    extensions = ["-addext", "subjectAltName=DNS:localhost", "-addext", "basicConstraints=critical,CA:FALSE"]
    subprocess.run(
        [*command.split(), *extensions, "-out", certificate, "-keyout", key], check=True, capture_output=True
    )
    return certificate, key


def presents(port, certificate):
    context = ssl.create_default_context(cafile=certificate)
    try:
        with context.wrap_socket(socket.create_connection(("127.0.0.1", port)), server_hostname="localhost"):
            return True
    except ssl.SSLCertVerificationError:
        return False


def test_every_port_follows_the_certificate_files(args):
    with tempfile.TemporaryDirectory() as temporary:
        folder, (quic_port,) = Path(temporary), free_ports(1)
        (first, first_key), (second, second_key) = issue(folder, "first"), issue(folder, "second")
        chain, key = folder / "chain.pem", folder / "key.pem"
        chain.write_text(first.read_text())
        key.write_text(first_key.read_text())
        flags = [f"--tls-cert={chain}", f"--tls-key={key}", f"--quic-port={quic_port}"]
        with SecureNode(args.gamay, *flags) as node:
            node.user("reader")

            def check_all_ports(trusted):
                assert presents(node.ports["controller"], trusted) and presents(node.ports["broker"], trusted)
                address = {"host": "localhost", "hostaddr": "127.0.0.1", "port": node.ports["postgres"]}
                login = {"user": "reader", "password": PASSWORD, "sslmode": "verify-full", "sslrootcert": trusted}
                psycopg.connect(dbname="gamay", **address, **login).close()
                url = f"grpc+tls://localhost:{node.ports['flight']}"
                with flight.FlightClient(url, tls_root_certs=trusted.read_bytes()) as client:
                    client.authenticate_basic_token("reader", PASSWORD)
                node.gamay(
                    "sql",
                    "--quic",
                    "--broker",
                    f"https://localhost:{quic_port}",
                    "SELECT 1",
                    GAMAY_CA_FILE=str(trusted),
                )
                # The certificate does not name this address, so the cluster's CA still verifies it.
                node.sql(node.admin, "SELECT 1")

            check_all_ports(first)
            chain.write_text(second.read_text())
            node.wait_for_output("does not fit the certificate")
            check_all_ports(first)
            key.write_text(second_key.read_text())
            wait_for("the new certificate", lambda: presents(node.ports["broker"], second))
            check_all_ports(second)
