"""One Trino process with only its Pinot plugin."""

import subprocess

from harness import Process, free_ports, request
from system.security.secure_node import PASSWORD

STORE_PASSWORD = "test-only"


def write_properties(path, values):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text("".join(f"{key}={value}\n" for key, value in values.items()))


class Trino(Process):
    def __init__(self, prefix, folder):
        """`prefix` is a conda environment with trino-server."""
        super().__init__(folder / "trino.log")
        self.prefix, self.folder, self.port = prefix, folder / "trino", free_ports(1)[0]
        self.url, self.store = f"http://127.0.0.1:{self.port}", self.folder / "trust.jks"
        (self.folder / "plugin").mkdir(parents=True)

    def trust(self, ca):
        store = ["-keystore", self.store, "-storepass", STORE_PASSWORD, "-storetype", "JKS"]
        command = [self.prefix / "bin/keytool", "-importcert", "-noprompt", "-file", ca, *store]
        subprocess.run(command, check=True, capture_output=True)

    def add_catalog(self, name, cluster, user=None):
        values = {"controller-urls": cluster.nodes["controller-1"]["url"], "grpc.port": cluster.grpc_port}
        if user:
            for role in ("controller", "broker"):
                login = {"type": "PASSWORD", "user": user, "password": PASSWORD}
                values |= {f"{role}.authentication.{key}": value for key, value in login.items()}
            values["grpc.use-plain-text"] = "false"
            for store in ("grpc.tls.truststore", "http-client.trust-store"):
                values |= {f"{store}-path": self.store, f"{store}-password": STORE_PASSWORD}
        values = {"connector.name": "pinot"} | {f"pinot.{key}": value for key, value in values.items()}
        write_properties(self.folder / f"etc/catalog/{name}.properties", values)

    def start(self, catalog, table):
        home = self.prefix / "opt/trino-server"
        (self.folder / "plugin/pinot").symlink_to(home / "plugin/pinot")
        config = {
            "node.environment": "test",
            "node.bind-ip": "127.0.0.1",
            "node.internal-address": "127.0.0.1",
            "http-server.http.port": self.port,
            "discovery.uri": self.url,
        }
        write_properties(self.folder / "etc/config.properties", config)
        java = [self.prefix / "bin/java", "-Xmx2g", "-XX:TieredStopAtLevel=1", "-XX:ReservedCodeCacheSize=256m"]
        options = ["-Duser.timezone=UTC", "-Dconfig=etc/config.properties", "-cp", f"{home}/lib/*"]
        self.launch([*java, *options, "io.trino.server.TrinoServer"], cwd=self.folder)
        self.wait_for_output("SERVER STARTED", 300)
        # It can scan only once it has discovered itself as a worker.
        self.wait_until(lambda: self.rows(catalog, f"SELECT * FROM {table} LIMIT 1"), 60)

    def rows(self, catalog, sql, pushdown=True):
        """Without `pushdown`, aggregates scan the servers too. Raises OSError if the query fails."""
        headers = {
            "X-Trino-User": "test",
            "X-Trino-Catalog": catalog,
            "X-Trino-Schema": "default",
            "X-Trino-Session": f"{catalog}.aggregation_pushdown_enabled={str(pushdown).lower()}",
        }
        page, rows = request("POST", self.url + "/v1/statement", sql.encode(), headers).ok(), []
        while "nextUri" in page:
            page = request("GET", page["nextUri"], None, headers).ok()
            rows += page.get("data", [])
        if "error" in page:
            raise OSError(f"{sql}: {page['error']['message']}")
        return rows
