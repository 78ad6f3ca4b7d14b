#!/usr/bin/env python3
"""A real Kafka broker and schema registry on loopback, installed from Maven Central on first use.

Tests call shared_kafka(). To save its startup between runs, keep this module running with the argument DIR and set
GAMAY_TEST_KAFKA=DIR. A test that kills the broker starts its own with `with Kafka() as kafka`.
"""

import atexit
import fcntl
import functools
import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import uuid
from pathlib import Path

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewPartitions, NewTopic, OffsetSpec
from harness import Node, Process, free_ports, wait_for

KAFKA_VERSION, REGISTRY_VERSION = "4.3.1", "2.3.1.Final"
TOOLS = Path(os.environ.get("CARGO_TARGET_DIR") or Path(__file__).resolve().parents[4] / "target").resolve() / "kafka"
JAVA = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
USER, PASSWORD = "reader", "test-only-secret"
# An OAuth token needs this scope, and no signature.
SCOPE = "read"
POM = f"""<project><modelVersion>4.0.0</modelVersion>
<groupId>test</groupId><artifactId>kafka</artifactId><version>1</version>
<dependencies>
<dependency><groupId>org.apache.kafka</groupId><artifactId>kafka_2.13</artifactId>
<version>{KAFKA_VERSION}</version></dependency>
<dependency><groupId>org.slf4j</groupId><artifactId>slf4j-simple</artifactId><version>1.7.36</version></dependency>
</dependencies></project>"""


def run(command, directory):
    done = subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{command}:\n{done.stdout}{done.stderr}"


def install(name, *commands, pom=POM):
    directory = TOOLS / name
    directory.mkdir(parents=True, exist_ok=True)
    if (directory / "ready").exists():
        return directory
    # One lock for all downloads, which share Maven's local repository.
    with (TOOLS / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (directory / "ready").exists():
            (directory / "pom.xml").write_text(pom)
            for command in commands:
                run(command.split(), directory)
            (directory / "ready").touch()
    return directory


def install_kafka():
    return install(KAFKA_VERSION, "mvn -q -B dependency:copy-dependencies -DincludeScope=runtime -DoutputDirectory=lib")


def retry(action):
    """Returns the result of the first call that raises no error."""
    return wait_for("a server", lambda: [action()], 180, retried=(OSError, KafkaException))[0]


class JavaServer(Process):
    def __init__(self, directory=None):
        self.dir = Path(directory or tempfile.mkdtemp(prefix="gamay-kafka-")).resolve()
        super().__init__(self.dir / "log")

    def serve(self, arguments, port):
        def accepts_connections():
            with socket.create_connection(("127.0.0.1", port)):
                return True

        self.launch([*JAVA, *arguments], cwd=self.dir)
        atexit.register(self.kill)
        self.wait_until(accepts_connections, 180)

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.kill()
        shutil.rmtree(self.dir, ignore_errors=True)


class Kafka(JavaServer):
    """One broker. `address` is plain, `tls_address` needs a client certificate, and `sasl_address` is SASL over TLS.

    cert.pem and key.pem in `dir` serve as the authority, the server's identity and the client's.
    """

    def __init__(self, directory=None):
        super().__init__(directory)
        ports = self.dir / "ports.json"
        if not ports.exists():
            ports.write_text(json.dumps(free_ports(4)))
        self.ports = json.loads(ports.read_text())
        self.address, self.tls_address, self.sasl_address, self.quorum = (f"127.0.0.1:{port}" for port in self.ports)
        self.client = {"bootstrap.servers": self.address, "log_level": 0, "reconnect.backoff.max.ms": 500}

    def start(self):
        """Starts the broker, or restarts it after kill() with the same data and ports."""
        home = install_kafka()
        options = ["-Xmx512m", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", f"{home}/lib/*"]
        if not (self.dir / "data").exists():
            self.configure()
            user = f"SCRAM-SHA-512=[name={USER},password={PASSWORD}]"
            run(
                [
                    *JAVA,
                    *options,
                    "kafka.tools.StorageTool",
                    "format",
                    "-t",
                    uuid.uuid4().hex[:21] + "A",
                    "-c",
                    "server.properties",
                    "--add-scram",
                    user,
                ],
                self.dir,
            )
        self.serve([*options, "kafka.Kafka", "server.properties"], self.ports[0])
        retry(lambda: self.admin.list_topics(timeout=5))

    def configure(self):
        run(
            [
                "openssl",
                "req",
                "-x509",
                "-newkey",
                "rsa:2048",
                "-nodes",
                "-subj",
                "/CN=kafka-test",
                "-addext",
                "subjectAltName=IP:127.0.0.1",
                "-keyout",
                "key.pem",
                "-out",
                "cert.pem",
            ],
            self.dir,
        )
        (self.dir / "identity.pem").write_text((self.dir / "key.pem").read_text() + (self.dir / "cert.pem").read_text())
        listeners = f"PLAINTEXT://{self.address},SSL://{self.tls_address},SASL_SSL://{self.sasl_address}"
        security = "org.apache.kafka.common.security"
        plain = f'{security}.plain.PlainLoginModule required user_{USER}="{PASSWORD}";'
        oauth = (
            f"{security}.oauthbearer.OAuthBearerLoginModule required "
            f'unsecuredLoginStringClaim_sub="broker" unsecuredValidatorRequiredScope="{SCOPE}";'
        )
        (self.dir / "server.properties").write_text(f"""
            process.roles=broker,controller
            node.id=1
            controller.quorum.voters=1@{self.quorum}
            controller.listener.names=CONTROLLER
            listeners={listeners},CONTROLLER://{self.quorum}
            advertised.listeners={listeners}
            listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SSL:SSL,SASL_SSL:SASL_SSL
            log.dirs=data
            log.cleaner.dedupe.buffer.size=4000000
            log.cleaner.backoff.ms=500
            auto.create.topics.enable=false
            num.network.threads=1
            num.io.threads=2
            offsets.topic.replication.factor=1
            offsets.topic.num.partitions=1
            transaction.state.log.replication.factor=1
            transaction.state.log.num.partitions=1
            transaction.state.log.min.isr=1
            group.initial.rebalance.delay.ms=0
            ssl.keystore.type=PEM
            ssl.keystore.location=identity.pem
            ssl.truststore.type=PEM
            ssl.truststore.location=cert.pem
            listener.name.ssl.ssl.client.auth=required
            sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512,OAUTHBEARER
            listener.name.sasl_ssl.oauthbearer.sasl.jaas.config={oauth}
            listener.name.sasl_ssl.oauthbearer.connections.max.reauth.ms=3600000
            listener.name.sasl_ssl.plain.sasl.jaas.config={plain}
            listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config={security}.scram.ScramLoginModule required;
            """)

    @functools.cached_property
    def admin(self):
        return AdminClient(self.client)

    def create_topic(self, partitions=1, name=None, config=None):
        """Returns the topic's name, which is unique unless given."""
        name = name or f"t{uuid.uuid4().hex[:12]}"
        self.admin.create_topics([NewTopic(name, partitions, 1, config=config or {})])[name].result()
        # A partition answers only once the broker has created its log, and it creates them in any order.
        ends = {TopicPartition(name, partition): OffsetSpec.latest() for partition in range(partitions)}

        def ask():
            # A client that has once found no leader keeps that answer for minutes.
            admin = AdminClient(self.client)
            return [end.result() for end in admin.list_offsets(ends, request_timeout=2).values()]

        retry(ask)
        return name

    def delete_topic(self, topic):
        self.admin.delete_topics([topic])[topic].result()

    def set_partitions(self, topic, count):
        self.admin.create_partitions([NewPartitions(topic, count)])[topic].result()
        self.end_offset(topic, count - 1)

    def delete_records(self, topic, before, partition=0):
        for done in self.admin.delete_records([TopicPartition(topic, partition, before)]).values():
            done.result()

    def end_offset(self, topic, partition=0):
        def ask():
            consumer = Consumer({**self.client, "group.id": "offsets", "isolation.level": "read_uncommitted"})
            try:
                return consumer.get_watermark_offsets(TopicPartition(topic, partition), timeout=5)[1]
            finally:
                consumer.close()

        return retry(ask)

    def producer(self, transactional=False, settings=None):
        identity = {"transactional.id": uuid.uuid4().hex} if transactional else {}
        producer = Producer(
            {**self.client, "linger.ms": 1, "partitioner": "murmur2_random", **identity, **(settings or {})}
        )
        if transactional:
            producer.init_transactions(120)
        return producer

    def produce(self, topic, values, partition=0, producer=None, **message):
        """Sends dicts as JSON, bytes as they are and None as a tombstone, and waits until the broker has them."""
        producer = self.producer() if producer is None else producer
        errors = []
        for value in values:
            while len(producer) > 50_000:
                producer.poll(0.01)
            payload = json.dumps(value) if isinstance(value, dict) else value
            producer.produce(
                topic, payload, partition=partition, on_delivery=lambda e, _: e and errors.append(e), **message
            )
        assert producer.flush(120) == 0
        assert not errors, errors[0]

    def stream_configs(self, topic, more=None):
        return {
            "streamType": "kafka",
            "stream.kafka.topic.name": topic,
            "stream.kafka.broker.list": self.address,
            "stream.kafka.consumer.factory.class.name": "org.apache.pinot.plugin.stream.kafka30.KafkaConsumerFactory",
            "stream.kafka.decoder.class.name": "org.apache.pinot.plugin.inputformat.json.JSONMessageDecoder",
            "stream.kafka.consumer.prop.auto.offset.reset": "smallest",
            "stream.kafka.isolation.level": "read_committed",
            **(more or {}),
        }


class Registry(JavaServer):
    """Apicurio, through its Confluent-compatible API. It keeps schemas in memory."""

    def start(self):
        name = f"apicurio-registry-app-{REGISTRY_VERSION}"
        artifact = f"io.apicurio:apicurio-registry-app:{REGISTRY_VERSION}:tar.gz:all"
        home = install(
            name, f"mvn -q -B dependency:copy -Dartifact={artifact} -DoutputDirectory=.", f"tar xzf {name}-all.tar.gz"
        )
        [port] = free_ports(1)
        self.url = f"http://127.0.0.1:{port}/apis/ccompat/v6"
        self.serve(
            [
                "-Xmx256m",
                "-Dquarkus.http.host=127.0.0.1",
                f"-Dquarkus.http.port={port}",
                "-jar",
                f"{home}/{name}-runner.jar",
            ],
            port,
        )
        retry(lambda: Node.text("GET", self.url + "/subjects"))

    def register(self, subject, schema, kind="AVRO", references=()):
        """Returns the five bytes that start a message of this schema."""
        body = {"schema": schema, "schemaType": kind, "references": list(references)}
        return b"\0" + json.loads(Node.text("POST", f"{self.url}/subjects/{subject}/versions", body))["id"].to_bytes(
            4, "big"
        )


@functools.cache
def shared_kafka():
    if running := os.environ.get("GAMAY_TEST_KAFKA"):
        return Kafka(running)
    kafka = Kafka()
    atexit.register(kafka.__exit__)
    kafka.start()
    return kafka


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    Path(sys.argv[1]).mkdir()
    with Kafka(sys.argv[1]) as broker:
        print(f"GAMAY_TEST_KAFKA={broker.dir} ({broker.address})", flush=True)
        broker.process.wait()
