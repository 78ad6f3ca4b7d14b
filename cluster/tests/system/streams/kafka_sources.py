"""How tables connect to Kafka: shared clients, variables, several topics and OAuth."""

import base64
import json
import os
import subprocess
import tempfile
import threading
import time
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from urllib.parse import parse_qs

from harness import Node, call, eventually, free_ports, wait_for

from system.streams.kafka_fixture import PASSWORD, SCOPE, USER, shared_kafka
from system.streams.stream_formats import decoder
from system.streams.stream_tables import Table, ids, shared_node

NO_EXTRA_PORTS = ["--postgres-port", "0", "--flight-port", "0"]
PARTITION_IDS = "stream.kafka.partition.ids"


def refusal(reply):
    status, body = reply
    assert status == 400, reply
    return body["error"]


def streams(*maps):
    return {"streamIngestionConfig": {"streamConfigMaps": list(maps)}}


def sasl(kafka, mechanism):
    return {
        "stream.kafka.broker.list": kafka.sasl_address,
        "security.protocol": "SASL_SSL",
        "ssl.truststore.location": str(kafka.dir / "cert.pem"),
        "sasl.mechanism": mechanism,
    }


def client_resources(node):
    """The threads of librdkafka, and all file descriptors that are not files."""
    process = Path(f"/proc/{node.process.pid}")

    def count():
        threads = sum(name.read_text().startswith("rdk:") for name in process.glob("task/*/comm"))
        return threads, sum(not os.readlink(link).startswith("/") for link in process.glob("fd/*"))

    return wait_for("a count during which nothing closes", count)


def consumer_threads(node):
    names = Path(f"/proc/{node.process.pid}").glob("task/*/comm")
    return sum(name.read_text().startswith(("consume", "fetch")) for name in names)


def test_64_partitions_share_their_clients(args):
    kafka = shared_kafka()
    topic, producer = kafka.create_topic(64), kafka.producer()
    settings = {"stream.bad.message.policy": "stop", "stream.kafka.consumer.type": "low-level"}
    with Node(args.gamay, "start", NO_EXTRA_PORTS) as node:
        _, descriptors_before = client_resources(node)
        with Table(node, kafka.stream_configs(topic, settings)) as events:
            kafka.produce(topic, [b"bad", *ids(100_000, 130_000)], 63, producer)
            for partition in range(63):
                kafka.produce(topic, ids(partition, partition + 1), partition, producer)
            events.await_ids(range(63))
            events.await_system("partitions", "DISTINCT state", [["consuming"], ["stalled"]])
            kafka.produce(topic, ids(63, 30_000), 0, producer)
            events.await_ids(range(30_000))

            # One client each for idle partitions, backlogs and metadata, with up to four threads.
            threads, descriptors = client_resources(node)
            assert threads <= 12, threads
            assert descriptors - descriptors_before <= 32, (descriptors_before, descriptors)
            # Each of the two pools has a timer, and at most two idle threads for each core.
            limit = 2 * (1 + 2 * len(os.sched_getaffinity(0)))
            wait_for("idle partitions to give up their threads", lambda: consumer_threads(node) <= limit)
        eventually(lambda: client_resources(node)[0], 0)


def test_variables_are_resolved_if_allowed_and_never_shown(args):
    kafka = shared_kafka()
    topic = kafka.create_topic()
    kafka.produce(topic, ids(3))
    [closed_port] = free_ports(1)
    values = {
        "KAFKA_BROKERS": kafka.sasl_address,
        "KAFKA_TOPIC": topic,
        "KAFKA_CLOSED": f"127.0.0.1:{closed_port}",
        "LOGIN": f'LoginModule required username="{USER}" password="{PASSWORD}";',
        "KAFKA_SECRET": "another-test-secret",
        "PRIVATE": PASSWORD,
    }
    settings = {
        **sasl(kafka, "PLAIN"),
        "stream.kafka.broker.list": "${KAFKA_BROKERS:unused:9092}",
        "sasl.jaas.config": "${LOGIN}",
        "realtime.segment.flush.threshold.rows": "${KAFKA_UNSET:2}",
        "stream.kafka.fetch.timeout.millis": "${KAFKA_UNSET:5000}",
    }
    secrets = list(values.values())
    environment = {**values, "GAMAY_CONFIG_VARIABLES": "KAFKA_*,LOGIN"}
    with Node(args.gamay, "start", NO_EXTRA_PORTS, env=environment) as node, tempfile.TemporaryDirectory() as folder:

        def table(more=None):
            return Table(node, kafka.stream_configs("${KAFKA_TOPIC}", {**settings, **(more or {})}))

        shown = []
        for key, text, reason in [
            ("sasl.password", "${PRIVATE}", "`PRIVATE` is not allowed"),
            ("stream.kafka.topic.name", "${PRIVATE:default}", "`PRIVATE` is not allowed"),
            ("client.id", "${KAFKA_UNSET}", "`KAFKA_UNSET` is not set"),
            ("stream.kafka.isolation.level", "${KAFKA_SECRET}", "`${KAFKA_SECRET}` is not"),
            ("stream.kafka.decoder.class.name", "${KAFKA_SECRET}", "`${KAFKA_SECRET}` is not"),
            ("security.protocol", "${KAFKA_SECRET}", "${KAFKA_SECRET}"),
            ("ssl.truststore.location", "${KAFKA_SECRET}", "cannot read ${KAFKA_SECRET}"),
            ("stream.kafka.broker.list", "${KAFKA_CLOSED}", "topic ${KAFKA_TOPIC}"),
        ]:
            shown.append(refusal(table({key: text}).create()))
            assert reason in shown[-1], shown[-1]
        shown.append(refusal(table(decoder("ProtoBuf", {"descriptorFile": "${KAFKA_SECRET}"})).create()))

        with table() as events:
            events.await_ids(range(3))
            events.await_system("segments", '"rows"', [[2]])
            assert not events.created.get("unusedSettings"), events.created
            shown.append(json.dumps(events.call("GET", "")))
            assert "${KAFKA_TOPIC}" in shown[-1]
            # The command has none of the variables.
            backup = [args.gamay, "backup", f"{folder}/backup", "--controller", node.controller]
            backup += ["--broker", node.broker]
            done = subprocess.run(backup, check=False, capture_output=True, text=True)
            assert done.returncode == 0, done.stderr
            files = [path for root in (folder, node.data_dir) for path in Path(root).rglob("*") if path.is_file()]
            shown += [node.output(), *(path.read_bytes().decode("latin-1") for path in files)]
            assert not [secret for secret in secrets if any(secret in text for text in shown)]

            node.kill()
            node.start(*node.flags, KAFKA_TOPIC="other")
            events.await_stall("${KAFKA_TOPIC}: Broker: Unknown topic")


def test_a_stored_placeholder_that_is_not_allowed_stays_plain_text(args):
    kafka, node = shared_kafka(), shared_node(args.gamay)
    topic = kafka.create_topic()
    kafka.produce(topic, [b"1,${null}", b"2,b"])
    csv = decoder("csv.CSV", {"header": "id,name", "nullStringValue": "${null}"})
    stream = kafka.stream_configs(topic, {"client.id": "${HOSTNAME}", **csv})
    events = Table(node, stream, {"name": "STRING"})
    assert "`HOSTNAME` is not allowed" in refusal(events.create())

    # This is how a restore creates the table of an earlier release.
    documents = {"schema": events.schema, "realtime": events.config}
    status, created = call("POST", f"{node.controller}/tableConfigs?paused=true", documents)
    assert status == 200 and str(created).count("is read as plain text") == 2, created
    try:
        events.stream("resume")
        events.await_rows("id, name", [[1, None], [2, "b"]])
        stream["realtime.segment.flush.threshold.rows"] = "10"
        assert events.call("PUT", "", events.config)[0] == 200
        stream["client.id"] = "${HOME}"
        assert "`HOME` is not allowed" in refusal(events.call("PUT", "", events.config))
    finally:
        events.call("DELETE", "?retention=0d")


def test_several_topics_and_some_of_their_partitions(args):
    kafka = shared_kafka()
    topics = [kafka.create_topic(count) for count in (3, 2, 1)]
    login = {**sasl(kafka, "PLAIN"), "sasl.username": USER, "sasl.password": PASSWORD}
    first = kafka.stream_configs(topics[0], {PARTITION_IDS: "1"})
    second = kafka.stream_configs(topics[1], {**login, **decoder("csv.CSV", {"header": "id"})})
    third = kafka.stream_configs(topics[2])
    for partition in range(3):
        kafka.produce(topics[0], [{"id": partition}], partition)
    for partition in range(2):
        kafka.produce(topics[1], [b"1%d" % partition], partition)
    kafka.produce(topics[2], [{"id": 20}])
    groups = {"replicaGroupPartitionConfig": {"replicaGroupBased": True, "numReplicaGroups": 1}}
    config = {"instanceAssignmentConfigMap": {"CONSUMING": groups}}
    discovery = {"controller.realtime.segment.validation.frequencyPeriod": "1s"}

    with Node(args.gamay, "start", NO_EXTRA_PORTS) as node:
        call("POST", f"{node.controller}/cluster/configs", discovery)
        for maps, reason in [
            ([first, first], "listed twice"),
            ([first, {"streamType": "http"}], "only stream"),
            ([{**first, PARTITION_IDS: "2-3"}], "has 3 partitions"),
            ([first, kafka.stream_configs("missing")], "Unknown topic"),
        ]:
            assert reason in refusal(Table(node, None, ingestion=streams(*maps)).create()), reason
        keyed = {"schema": {"primaryKeyColumns": ["id"]}, "config": {"dedupConfig": {}}}
        assert "reads one topic" in refusal(Table(node, None, ingestion=streams(first, third), **keyed).create())

        with Table(node, None, {"__metadata$partition": "INT"}, streams(first, second), config=config) as events:

            def update(*maps):
                return events.call("PUT", "", {**events.config, "ingestionConfig": streams(*maps)})

            events.await_rows('id, "__metadata$partition"', [[1, 1], [10, 0], [11, 1]])
            assert events.system("partitions", "partition_id") == [[1], [10_000], [10_001]]
            placed = json.dumps(events.call("GET", "/instancePartitions")[1])
            assert '"10001_0"' in placed and '"2_0"' not in placed, placed[:500]

            assert "already reads partition 10000" in refusal(update(first))
            assert "already reads partition 1;" in refusal(update({**first, PARTITION_IDS: "2"}, second))
            assert "keep its position" in refusal(update(first, third, second))
            assert update({**first, PARTITION_IDS: "1-2"}, second, third)[0] == 200
            events.await_ids([1, 2, 10, 11, 20])

            events.stream("commit")
            assert [name.split("__")[1] for [name] in events.system("segments", "name")].count("20000") == 1
            events.stream("reset", "--to", "smallest", "--partitions", "2,10001")
            events.await_rows("id", [[1], [2], [2], [10], [11], [11], [20]])
            node.rows(f"DELETE FROM {events.name} WHERE id = 11")
            events.crash(lambda: kafka.produce(topics[1], [b"12"], 1))
            events.await_rows("id", [[1], [2], [2], [10], [12], [20]])


class TokenServer(HTTPServer):
    """Grants unsigned JWTs, whose expiry and scope the broker checks."""

    CLIENT = "gamay-test"

    def __init__(self, lifetime):
        super().__init__(("127.0.0.1", 0), TokenHandler)
        self.lifetime = lifetime
        self.url = f"http://127.0.0.1:{self.server_port}/token"
        self.expiries = []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()


class TokenHandler(BaseHTTPRequestHandler):
    def do_POST(self):
        form = parse_qs(self.rfile.read(int(self.headers["Content-Length"])).decode())
        user = base64.b64decode(self.headers["Authorization"].removeprefix("Basic ")).decode()
        if user == f"{TokenServer.CLIENT}:{PASSWORD}" and form["grant_type"] == ["client_credentials"]:
            claims = {"sub": USER, "scope": form["scope"][0].split(), "exp": time.time() + self.server.lifetime}
            parts = (base64.urlsafe_b64encode(json.dumps(part).encode()) for part in ({"alg": "none"}, claims))
            token = "".join(part.decode().rstrip("=") + "." for part in parts)
            status, body = 200, {"access_token": token, "token_type": "Bearer", "expires_in": self.server.lifetime}
            self.server.expiries.append(claims["exp"])
        else:
            status, body = 401, {"error": "invalid_client", "error_description": f"unknown {user}"}
        self.send_response(status)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())

    def log_message(self, *_):
        pass


def oauth_table(node, topic, tokens, secret=PASSWORD, scope=f"other {SCOPE}", extension="logicalCluster", more=None):
    kafka, module = shared_kafka(), "org.apache.kafka.common.security.oauthbearer.OAuthBearerLogin"
    options = f'clientId="{tokens.CLIENT}" clientSecret="{secret}" scope="{scope}" extension_{extension}="a"'
    settings = {
        **sasl(kafka, "OAUTHBEARER"),
        "sasl.login.callback.handler.class": f"{module}CallbackHandler",
        "sasl.oauthbearer.token.endpoint.url": tokens.url,
        "sasl.jaas.config": f"{module}Module required {options};",
    }
    return Table(node, kafka.stream_configs(topic, {**settings, **(more or {})}))


def test_oauthbearer_logs_in_again_before_its_token_expires(args):
    kafka, node = shared_kafka(), shared_node(args.gamay)
    topic = kafka.create_topic(2)
    kafka.produce(topic, ids(3))
    with TokenServer(lifetime=8) as tokens, oauth_table(node, topic, tokens) as events:
        events.await_ids(range(3))
        assert not events.created.get("unusedSettings"), events.created
        # From then on the broker closes a connection that has not logged in again.
        wait_for("the first token to expire", lambda: time.time() > tokens.expiries[0] + 0.5)
        kafka.produce(topic, ids(3, 6), 1)
        events.await_ids(range(6))
    assert PASSWORD not in node.output()


def test_a_refused_oauth_login_gives_the_reason(args):
    node, topic = shared_node(args.gamay), shared_kafka().create_topic()
    # A token that expired during a request would be refused for that instead.
    with TokenServer(lifetime=3600) as tokens:

        def error(**changes):
            message = refusal(oauth_table(node, topic, tokens, **changes).create())
            assert PASSWORD not in message, message
            return message

        assert "HTTP 401 invalid_client" in error(secret=PASSWORD + "x")
        assert "extension keys" in error(extension="no1")
        assert "OAuthBearerLoginCallbackHandler" in error(more={"sasl.login.callback.handler.class": "a.IAMHandler"})
        assert "http:// or https://" in error(more={"sasl.oauthbearer.token.endpoint.url": "file:/token"})

        # This refusal takes the whole timeout. It names no cause if a busy broker has not answered by then.
        for timeout_ms in ("2000", "10000", "30000"):
            message = error(scope="other", more={"stream.kafka.fetch.timeout.millis": timeout_ms})
            if "(" in message:
                break
        assert "insufficient_scope" in message, message
    assert PASSWORD not in node.output()
