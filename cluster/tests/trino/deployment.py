"""A controller, a broker and three servers. Trino uses one port for all servers, so each has a loopback address."""

import ssl

from harness import free_ports, wait_for
from system.clients.scan_tables import json_lines
from system.cluster.members import Members

NAMES = ["controller-1", "broker-1", "server-1", "server-2", "server-3"]


class Deployment(Members):
    def __init__(self, gamay, secure):
        super().__init__(gamay, {name: name.split("-")[0] for name in NAMES})
        self.secure, self.grpc_port = secure, free_ports(1)[0]
        self.ca = self.folder / "controller-1/tls/ca.pem"

    def up(self):
        (self.folder / "store").mkdir()
        secure = ["--secure"] if self.secure else []
        self.add("controller-1", "--roles=controller", "--zone=z1", "--deep-store", self.store, *secure)
        self.env["GAMAY_CONTROLLER"] = self.nodes["controller-1"]["url"]
        if self.secure:
            token = (self.folder / "controller-1/admin.token").read_text().strip()
            self.env.update(GAMAY_TOKEN=token, GAMAY_CA_FILE=str(self.ca))
            self.headers, self.tls = {"Authorization": f"Bearer {token}"}, ssl.create_default_context(cafile=self.ca)
        for name in NAMES[1:]:
            self.join(name, self.roles[name])

    def add(self, name, *flags):
        address = f"127.0.0.{NAMES.index(name) + 1}"
        super().add(name, *flags, f"--listen={address}", f"--grpc-port={self.grpc_port}")
        node = self.nodes[name] = {key: text.replace("127.0.0.1", address) for key, text in self.nodes[name].items()}
        if not self.secure:
            node["url"] = node["url"].replace("https", "http")

    def post(self, path, body):
        return self.request("controller-1", path, body)

    def rows(self, sql):
        answer = self.request("broker-1", "/query", {"sql": sql})
        if answer["exceptions"]:
            raise OSError(answer["exceptions"])
        return answer["resultTable"]["rows"]

    def push(self, table, rows, per_segment=100):
        (self.folder / "rows.jsonl").write_bytes(json_lines(rows))
        self.gamay("ingest", "rows.jsonl", "--table", table, f"--rows-per-segment={per_segment}")

    def produce(self, table, rows):
        self.post(f"/tables/{table}/rows", json_lines(rows))

    def await_count(self, source, count):
        wait_for(f"{count} rows in {source}", lambda: self.rows(f"SELECT count(*) FROM {source}") == [[count]], 60)
