"""Records what needs login or several nodes: a controller in every role, and a server and a broker that subscribe."""

import contextlib
import json
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from harness import wait_for
from jwt.algorithms import OKPAlgorithm

from compat import archive
from compat.check import Member
from compat.recording import Recording, definition, row, streams

# Reopened nodes first call the recorded ports, which on 127.0.0.1 could belong to another test by then.
CONTROLLER, SERVER, BROKER = ADDRESSES = [f"127.0.83.{number}" for number in (1, 2, 3)]
PASSWORD = "test-only-password"

CATALOG = """rlsFilters maxMemoryMib auth.tokens auth.connections auth.oidc auth.audit tokenId :pool=1
    companions stepTimeoutSeconds began_ms"""
SNAPSHOT = "stream.followers stream.formerConsumers witnesses never_enabled"
FILES = {
    f"{CONTROLLER}/data/catalog/raft-snapshot-*": f"{CATALOG} {SNAPSHOT}",
    f"{CONTROLLER}/data/catalog/raft-log-*": CATALOG + " setLogFollowers takeOverLog plannedMs createDisabled",
    f"{SERVER}/data/catalog/subscription-1": "replicated_log stream.followers",
    f"{BROKER}/data/catalog/subscription-1": "pooled_log rlsFilters",
    "*/data/catalog/witness-1": "",
    "*/data/streams/**/base.json": "",
    "*/data/streams/**/followers.json": "",
    "*/data/streams/**/*replica*/*.log": "",
    "*/data/saved-flags.toml": "listen advertise grpc-port host-id",
}


class IdentityProvider(BaseHTTPRequestHandler):
    """Its one document serves as both the discovery document and the key set."""

    def do_GET(self):
        url, key = f"http://{self.headers['Host']}", Ed25519PrivateKey.generate().public_key()
        self.send_response(200)
        self.end_headers()
        self.wfile.write(
            json.dumps({"issuer": url, "jwks_uri": url, "keys": [OKPAlgorithm.to_jwk(key, True)]}).encode()
        )

    def log_message(self, *_):
        pass


def retag(recording, address, add=(), remove=()):
    [name] = [name for name in recording.get("/instances")["instances"] if name.startswith(f"Server_{address}_")]
    tags = {*recording.get(f"/instances/{name}")["tags"], *add} - {*remove}
    pools = {tag: ADDRESSES.index(address) for tag in tags if tag.startswith("pooled")}
    recording.put(f"/instances/{name}", {"tags": sorted(tags), "pools": pools})


def pooled(recording, table):
    """A table in two pools, and a user who sees a part of it."""
    pools = {"OFFLINE": {"tagPoolConfig": {"tag": f"{table}_OFFLINE", "poolBased": True}}}
    for address in (CONTROLLER, SERVER):
        retag(recording, address, add=[f"{table}_OFFLINE"])
    recording.create(table, offline={"segmentsConfig": {"replication": "2"}, "instanceAssignmentConfigMap": pools})
    recording.load(table, map(row, range(10)))
    recording.expect_rows(f"SELECT count(*) FROM {table}", [[10]])

    name = f"reader_of_{table}"
    limits = {"maxConcurrentQueries": 8, "maxMemoryMib": 256, "maxTimeoutMs": 50_000, "maxQueriesPerSecond": 200}
    user = {"username": name, "role": "USER", "tables": [table], "limits": limits, "rlsFilters": {table: ["id < 3"]}}
    recording.post("/users", user | {"password": PASSWORD})
    recording.expect_body("/users", {"users": {f"{name}_ALL": user}})
    for secret in (PASSWORD, recording.node.cli("token", "create", name).strip()):
        recording.expect_rows(f"SELECT id FROM {table} ORDER BY 1", [[0], [1], [2]], login=f"{name}:{secret}")


def replicated(recording, table):
    """An embedded stream that moves to the other server, and then gets a follower."""
    tags = [f"{table}_REALTIME"]
    retag(recording, CONTROLLER, add=tags)
    recording.create(table, realtime=streams() | {"tenants": {"server": table}})
    recording.commit(table, row(1))
    retag(recording, SERVER, add=tags)
    retag(recording, CONTROLLER, remove=tags)
    recording.node.cli("rebalance", table, "--wait")
    request, _ = recording.append(table, row(2))
    retag(recording, CONTROLLER, add=tags)
    recording.node.cli("table", "set-replication", table, "2")
    recording.node.cli("rebalance", table, "--wait")

    def has_follower():
        tables = {table["name"]: table for table in recording.get("/cluster/catalog")["tables"]}
        return tables[f"{table}_REALTIME"]["streamLog"]["inSyncFollowers"]

    wait_for("a follower", has_follower)
    recording.append(table, row(3))
    recording.expect_later({"body": {"firstOffset": 1, "duplicate": True}}, **request)
    recording.expect_rows(f"SELECT id FROM {table} ORDER BY 1", [[1], [2], [3]])


def set_provider(recording, client):
    user = {"role": "USER", "permissions": ["READ"], "rlsFilters": {"*": ["id = ${org}"]}}
    with HTTPServer((CONTROLLER, 0), IdentityProvider) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        provider = {
            "issuer": f"http://{CONTROLLER}:{server.server_port}",
            "clientId": client,
            "audiences": ["tables"],
            "usernameClaim": "email",
            "scopes": ["groups"],
            "sessionMinutes": 30,
            "consoleUrl": f"https://{CONTROLLER}",
            "rules": [{"claims": {"groups": "customers"}, "user": user}],
        }
        recording.put("/identityProvider", provider | {"clientSecret": PASSWORD})
        server.shutdown()
    return provider | {"clientSecret": "*****"}


def begin_migration_step(recording, options):
    """Returns the job and the step's token. The broker is claimed too, because it shares the server's host."""
    [server] = [name for name in recording.get("/instances")["instances"] if name.startswith(f"Server_{SERVER}_")]
    job = recording.post("/migrations", options | {"instances": [server], "allowDowntime": True})["jobId"]
    [task] = wait_for("a step", lambda: recording.post(f"/migrations/{job}/tasks", {"executor": "recorder"})["tasks"])
    return job, task["token"]


def fill(recording):
    connection = {"tables": ["sales.*"], "settings": {"stream.kafka.broker.list": "${BROKERS}"}}
    migration = {
        "mode": "in-place",
        "unit": "host",
        "expect": "nothing",
        "stepTimeoutSeconds": 600,
        "observeSeconds": 1,
    }
    for place in ("snapshot", "log"):
        pooled(recording, f"pooled_{place}")
        replicated(recording, f"replicated_{place}")
        recording.post("/tableConfigs?disabled=true", definition(f"restoring_{place}", offline={}))
        recording.expect_body(f"/tables/restoring_{place}_OFFLINE/state", {"state": "disabled", "neverEnabled": True})
        recording.put(f"/connections/{place}", connection)
        provider = set_provider(recording, place)
        job, token = begin_migration_step(recording, migration)
        if place == "snapshot":
            recording.take_snapshot()
            recording.post(f"/migrations/{job}/tasks/{token}/result", {"success": True})
            recording.await_job(job)
    recording.expect_body("/connections", {"connections": [connection, connection]})
    recording.expect_body("/identityProvider", provider)
    # It stays unfinished, because finished jobs expire.
    recording.expect_body(f"/migrations/{job}", {"options": migration, "hosts": [{"hostId": "second"}] * 2})


def record(gamay, work, release):
    """Writes cluster.tar.gz, and returns its cases."""
    folder = work / "cluster"
    controller, server, broker = members = [Member(gamay, folder / address) for address in ADDRESSES]
    recording = Recording(controller, ["cluster"])
    with contextlib.ExitStack() as stack:

        def start(member, *flags):
            member.folder.mkdir(parents=True)
            address = member.folder.name
            stack.enter_context(member.running(f"--listen={address}", f"--advertise={address}", "--sku=any", *flags))

        start(controller, "--secure", "--zone=a", "--host-id=first")
        for member, role in ((server, "server"), (broker, "broker")):
            token = controller.cli("cluster", "token", "--roles", role, "--zone=b").strip()
            start(member, "--join", token, "--host-id=second")
        configs = {"controller.catalog.subscriptions": "true", "gamay.server.releaseDelay": "1s"}
        recording.post("/cluster/configs", configs)
        fill(recording)

    for file in [controller.folder / "rows.jsonl", *(member.log for member in members)]:
        file.unlink()
    archive.drop_old_generations(controller.folder / "data")
    archive.require_contents(folder, FILES)
    archive.extend_certificates(folder)
    archive.pack(folder, release)
    return recording.cases
