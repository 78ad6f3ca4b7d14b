"""A cluster with TLS and login on loopback, whose nodes a test starts, upgrades and wipes one by one."""

import json
import shutil
import ssl

from harness import Cluster, Process, free_ports

CHECK_SQL = "SELECT count(*), count(DISTINCT id), sum(id) FROM {}"


class Members(Cluster):
    """`roles` maps names to roles. A node's url is that of the role that its name starts with."""

    def __init__(self, gamay, roles, store=None, env=()):
        super().__init__(gamay, env)
        self.roles, self.processes = roles, {}
        self.store = f"file://{self.folder}/store" if store is None else store

    def up(self):
        (self.folder / "store").mkdir()
        (first, roles), *others = self.roles.items()
        store = ["--deep-store", self.store] if self.store else []
        self.add(first, "--roles", roles, "--zone=z1", "--secure", *store)
        token = (self.folder / first / "admin.token").read_text().strip()
        self.env["GAMAY_TOKEN"], self.headers = token, {"Authorization": f"Bearer {token}"}
        self.use(first)
        for name, roles in others:
            self.join(name, roles)

    def down(self):
        self.kill(*self.processes)

    def use(self, name):
        """Sends commands to this controller, and trusts the CAs that it trusts now."""
        ca = shutil.copy(self.folder / name / "tls/ca.pem", self.folder / "ca.pem")
        self.env.update(GAMAY_CONTROLLER=self.nodes[name]["url"], GAMAY_CA_FILE=str(ca))
        self.tls = ssl.create_default_context(cafile=ca)

    def join(self, name, roles):
        token = self.gamay("cluster", "token", "--roles", roles, "--zone", f"z{int(name[-1]) % 3}")
        self.add(name, "--join", token.strip())

    def add(self, name, *flags):
        kinds = ("controller", "broker", "server", "query", "control", "bulk")
        ports = dict(zip(kinds, free_ports(len(kinds)), strict=True))
        role = name.split("-")[0]
        protocols = ["--postgres-port=0", "--flight-port=0"]
        self.start(name, *flags, *protocols, f"--host-id={name}", *(f"--{kind}-port={n}" for kind, n in ports.items()))
        self.nodes[name] = {
            "url": f"https://127.0.0.1:{ports[role]}",
            "instance": f"{role.title()}_127.0.0.1_{ports['query' if role == 'server' else role]}",
        }

    def start(self, name, *flags, binary=None):
        command = [binary or self.binary, "start", "--data-dir", name, *flags]
        self.processes[name] = Process(self.folder / f"{name}.log").launch(command, cwd=self.folder, env=self.env)
        self.processes[name].wait_for_output(r"(?m)^ready$")

    def stop(self, name):
        assert self.processes[name].terminate(60) == 0

    def kill(self, *names):
        # All at once, so that none sees another one fail.
        for name in names:
            self.processes[name].process.kill()
        for name in names:
            self.processes[name].process.wait()

    def wipe(self, *names):
        """Returns their instance names. The directories move to lost-NAME, so that a test can bring one back."""
        self.kill(*names)
        for name in names:
            (self.folder / name).rename(self.folder / f"lost-{name}")
        return {self.nodes.pop(name)["instance"] for name in names}

    def json(self, *arguments):
        return json.loads(self.gamay(*arguments, "--json"))

    def load(self, table, ids):
        (self.folder / f"{table}{ids[0]}.csv").write_text("id\n" + "".join(f"{n}\n" for n in ids))
        self.gamay("ingest", f"{table}{ids[0]}.csv", "--table", table, "--replication=2", "--rows-per-segment=50")

    def has(self, broker, table, count):
        """Whether the table has each id below `count` once."""
        answer = self.request(broker, "/query/sql", {"sql": CHECK_SQL.format(table)})
        if answer["exceptions"] or answer["resultTable"]["rows"] != [[count, count, sum(range(count))]]:
            raise OSError(answer["exceptions"] or answer["resultTable"]["rows"])
        return True

    def create_stream(self, controller, table):
        stream = {"streamType": "http", "realtime.segment.flush.threshold.rows": "40"}
        config = {
            "tableName": table,
            "tableType": "REALTIME",
            "ingestionConfig": {"streamIngestionConfig": {"streamConfigMaps": [stream]}},
        }
        schema = {"schemaName": table, "dimensionFieldSpecs": [{"name": "id", "dataType": "LONG"}]}
        self.request(controller, "/tableConfigs", {"tableName": table, "schema": schema, "realtime": config})

    def append(self, controller, table, ids):
        self.request(controller, f"/tables/{table}/rows", json_lines(ids))


def json_lines(ids):
    return "\n".join(json.dumps({"id": n}) for n in ids).encode()


def fails(reason, call, *arguments, **options):
    try:
        call(*arguments, **options)
    except OSError as error:
        assert reason in str(error), error
    else:
        raise AssertionError(f"{arguments} did not fail with {reason!r}")
