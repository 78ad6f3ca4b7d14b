"""Apache Pinot in one JVM: ZooKeeper, a controller, a broker and a server, installed with Maven on first use.

0.11.0 is complete. 1.5.1 has Pinot's controller, broker and pinot-core, but the server's startup code and the Kafka
and JSON plugins are replacements in pinot_cluster/1.5.1, because those modules could not be installed. It has no
multi-stage engine, no segment reload, and no admin or gRPC port on the server.

Pinot listens on all addresses, so a test calls isolate() first.
"""

import hashlib
import json
import os
import socket
import subprocess
import sys
import tempfile
from pathlib import Path

from harness import free_ports, request, wait_for

from system.streams.kafka_fixture import JavaServer, install, install_kafka

VERSIONS = ["0.11.0", "1.5.1"]
SOURCES = Path(__file__).resolve().parent / "pinot_cluster"
FETCH = "mvn -q -B dependency:copy-dependencies -DincludeScope=runtime -DoutputDirectory=lib"
OPENS = [f"--add-opens=java.base/{name}=ALL-UNNAMED" for name in ("java.lang", "java.nio", "sun.nio.ch")]
COLUMNS = {
    "dimensionFieldSpecs": [{"name": "id", "dataType": "LONG"}, {"name": "name", "dataType": "STRING"}],
    "dateTimeFieldSpecs": [
        {"name": "ts", "dataType": "LONG", "format": "1:MILLISECONDS:EPOCH", "granularity": "1:DAYS"}
    ],
}
OLD_PLUGINS = {
    "stream.kafka.consumer.type": "lowlevel",
    "stream.kafka.consumer.factory.class.name": "org.apache.pinot.plugin.stream.kafka20.KafkaConsumerFactory",
    "stream.kafka.decoder.class.name": "org.apache.pinot.plugin.stream.kafka.KafkaJSONMessageDecoder",
}


def install_pinot(version):
    """Returns the class path."""

    def name(text):
        return f"pinot-{version}-{hashlib.sha256(text.encode()).hexdigest()[:8]}"

    pom = (SOURCES / version / "pom.xml").read_text()
    libraries = install(name(pom), FETCH, pom=pom) / "lib/*"
    sources = sorted([*SOURCES.glob("*.java"), *SOURCES.glob(f"{version}/*.java")])
    javac = f"javac -J-XX:TieredStopAtLevel=1 -proc:none -d . -cp {libraries} {' '.join(map(str, sources))}"
    classes = install(name(pom + "".join(map(Path.read_text, sources))), javac, pom=pom)
    return f"{classes}:{libraries}"


def isolate(versions=VERSIONS):
    """Installs Kafka and Pinot, then runs this program again in a network namespace that has only loopback."""
    if not os.environ.get("PINOT_FIXTURE_ISOLATED"):
        install_kafka()
        for version in versions:
            install_pinot(version)
        user = ["--map-root-user"] if os.geteuid() else []
        command = ["unshare", "--net", *user, sys.executable, *sys.orig_argv[1:]]
        os.execvpe("unshare", command, {**os.environ, "PINOT_FIXTURE_ISOLATED": "1"})
    assert not subprocess.check_output(["ip", "-o", "address"]), "this is not an empty network namespace"
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)


def table_config(name, kind="OFFLINE", **sections):
    segments = {"timeColumnName": "ts", "replication": "1"}
    segments |= {"replicasPerPartition": "1"} if kind == "REALTIME" else {}
    segments |= sections.pop("segmentsConfig", {})
    empty = {"tenants": {}, "metadata": {}, "tableIndexConfig": {}}
    return {"tableName": name, "tableType": kind, "segmentsConfig": segments, **empty, **sections}


class PinotJobs(JavaServer):
    """Pinot's code for building and pushing segments, without a cluster. It needs no isolation."""

    def __init__(self, version=VERSIONS[0]):
        super().__init__()
        self.version = version

    def start(self):
        self.run_main("Jobs")

    def run_main(self, *arguments):
        [port] = free_ports(1)
        self.jobs = f"http://127.0.0.1:{port}"
        (self.dir / "hosts").write_text(f"127.0.0.1 localhost {socket.gethostname()}\n")
        properties = ["jdk.net.hosts.file=hosts", f"java.io.tmpdir={self.dir}", "zookeeper.forceSync=no"]
        options = [f"-D{each}" for each in [*properties, "file.encoding=UTF-8"]]
        # Verification would load classes of the missing multi-stage engine.
        options += ["-XX:+UnlockDiagnosticVMOptions", "-XX:-BytecodeVerificationRemote"]
        options += ["-Xmx2g", *OPENS, "-cp", install_pinot(self.version)]
        self.serve([*options, *arguments, str(port)], port)

    def build(self, config, schema, name, rows):
        """Returns the path of NAME.tar.gz. The rows are dicts."""
        directory = tempfile.mkdtemp(dir=self.dir)
        job = {"table": config, "schema": schema, "name": name, "rows": list(rows), "directory": directory}
        request("POST", self.jobs + "/build", job, timeout=300).checked()
        return Path(directory, f"{name}.tar.gz")

    def push(self, controller, table, files, mode="tar", *, token=None, consistent=False, **push_job_spec):
        """Pushes in the mode tar, uri or metadata, and raises HttpError if that fails.

        `files` is a list of paths, or a dict from the URI that the controller is told to the path.
        """
        files = files if isinstance(files, dict) else {Path(path).as_uri(): path for path in files}
        spec = {
            "tableSpec": {"tableName": table},
            "pinotClusterSpecs": [{"controllerURI": controller}],
            "pushJobSpec": push_job_spec,
            "authToken": token,
        }
        files = {uri: Path(path).as_uri() for uri, path in files.items()}
        job = {"spec": spec, "mode": mode, "files": files, "consistent": consistent}
        request("POST", self.jobs + "/push", job, timeout=300).checked()


class Pinot(PinotJobs):
    """`url` is the controller and `broker` the broker. `settings` are properties for all three roles."""

    def __init__(self, version=VERSIONS[0], settings=()):
        super().__init__(version)
        self.settings, self.definitions = dict(settings), {}

    def start(self):
        assert os.environ.get("PINOT_FIXTURE_ISOLATED"), "call isolate() before starting Pinot"
        zookeeper, controller, broker, server, admin = free_ports(5)
        self.url, self.broker = f"http://127.0.0.1:{controller}", f"http://127.0.0.1:{broker}"
        settings = {
            "pinot.zk.server": f"127.0.0.1:{zookeeper}",
            "pinot.cluster.name": "source",
            # Otherwise Pinot looks for a route to the internet to learn its address.
            "pinot.set.instance.id.to.hostname": "true",
            "pinot.multistage.engine.enabled": "false",
            "controller.host": "127.0.0.1",
            "controller.port": str(controller),
            "controller.data.dir": str(self.dir / "data"),
            "controller.disable.ingestion.groovy": "false",
            "controller.swagger.enable": "false",
            "pinot.broker.hostname": "127.0.0.1",
            "pinot.broker.client.queryPort": str(broker),
            "pinot.broker.timeoutMs": "50000",
            "pinot.broker.swagger.enabled": "false",
            "pinot.server.netty.host": "127.0.0.1",
            "pinot.server.netty.port": str(server),
            "pinot.server.adminapi.port": str(admin),
            "pinot.server.grpc.enable": "false",
            "pinot.server.swagger.enabled": "false",
            "pinot.server.startup.enableServiceStatusCheck": "false",
        }
        (self.dir / "settings.json").write_text(json.dumps(settings | self.settings))
        self.run_main("Cluster", str(zookeeper))

    def get(self, path):
        return request("GET", self.url + path).ok()

    def post(self, path, body=None):
        return json.loads(request("POST", self.url + path, body, timeout=90).checked().body or "null")

    def table(self, name, kind="OFFLINE", schema=(), **sections):
        """`schema` replaces keys of COLUMNS. `segmentsConfig` adds to the defaults; other sections replace them."""
        schema = {"schemaName": name, **COLUMNS, **dict(schema)}
        config = table_config(name, kind, **sections)
        if self.version == "0.11.0":
            config["segmentsConfig"]["schemaName"] = schema["schemaName"]
        self.post("/schemas", schema)
        self.post("/tables", config)
        self.definitions[name, kind] = config, schema

    def stream_configs(self, kafka, topic, segment_rows=10_000):
        """Pinot divides `segment_rows` by the number of partitions."""
        more = {"realtime.segment.flush.threshold.rows": str(segment_rows)}
        return kafka.stream_configs(topic, more | (OLD_PLUGINS if self.version == "0.11.0" else {}))

    def upload(self, table, name, rows):
        """Adds or replaces an offline segment and returns its file. Queries see it a moment later."""
        path = self.build(*self.definitions[table, "OFFLINE"], name, rows)
        self.push(self.url, table, [path])
        return path

    def segments(self, table, kind="REALTIME"):
        """The ZooKeeper metadata of each segment, by name."""
        names = self.get(f"/segments/{table}?type={kind}")[0][kind]
        return {name: self.get(f"/segments/{table}_{kind}/{name}/metadata") for name in names}

    def query(self, sql):
        return request("POST", self.broker + "/query/sql", {"sql": sql}).ok()

    def rows(self, sql):
        """Retries while the table or one of its segments is not served yet. Pinot's default LIMIT is 10."""
        answer = {}

        def served():
            nonlocal answer
            answer = self.query(sql)
            return not any(error["errorCode"] in (190, 230, 235, 305, 410) for error in answer["exceptions"])

        wait_for(lambda: f"{sql}: {answer}", served, 60, pause=0.2)
        assert not answer["exceptions"], answer
        return answer.get("resultTable", {}).get("rows", [])
