"""Message formats, transforms, partition functions, TLS and SASL, against a real broker and schema registry."""

import io
import json
import signal
import subprocess
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import fastavro
from harness import wait_for

from system.streams.kafka_fixture import PASSWORD, USER, Registry, run, shared_kafka
from system.streams.stream_scenarios import setup
from system.streams.stream_tables import Table, ids, shared_node

COLUMNS = {"name": "STRING", "tags": "STRING[]", "place.city": "STRING", "raw": "BYTES"}
SELECT = 'id, name, tags, "place.city", raw'
ROW = ["é", ["a", "b"], "Lyon", "00ff"]
PLACE = {"type": "record", "name": "geo.Place", "fields": [{"name": "city", "type": "string"}]}
PROTO = """syntax = "proto3";
message Place { string city = 1; }
message Event {
  enum Tag { a = 0; b = 1; }
  int64 id = 1; string name = 2; repeated Tag tags = 3; Place place = 4; bytes raw = 5; map<int32, string> labels = 6;
}"""


def decoder(name, properties):
    settings = {f"stream.kafka.decoder.prop.{key}": value for key, value in properties.items()}
    return {"stream.kafka.decoder.class.name": f"org.apache.pinot.plugin.inputformat.{name}MessageDecoder", **settings}


def avro_schema(place=PLACE, fields=5):
    types = {
        "id": "long",
        "name": ["null", "string"],
        "tags": {"type": "array", "items": "string"},
        "place": place,
        "raw": "bytes",
    }
    return {
        "type": "record",
        "name": "Event",
        "fields": [{"name": name, "type": kind} for name, kind in types.items()][:fields],
    }


def avro(number, fields=5):
    out = io.BytesIO()
    record = {"id": number, "name": "é", "tags": ["a", "b"], "place": {"city": "Lyon"}, "raw": b"\0\xff"}
    fastavro.schemaless_writer(out, avro_schema(fields=fields), record)
    return out.getvalue()


def protobuf(folder, number):
    Path(folder, "e.proto").write_text(PROTO)
    text = rf'id: {number} name: "é" tags: [a, b] place {{city: "Lyon"}} raw: "\0\377" labels {{key: 1 value: "x"}}'
    return subprocess.check_output(["protoc", "--encode=Event", "e.proto"], input=text.encode(), cwd=folder)


def test_formats_and_compression(args):
    with tempfile.TemporaryDirectory() as folder:
        protobuf(folder, 0)
        run(["protoc", "--descriptor_set_out=e.desc", "e.proto"], folder)
        csv = {"header": "id|name|tags|place.city|raw", "delimiter": "|"}
        descriptor = {"descriptorFile": f"file://{folder}/e.desc", "protoClassName": "Event"}
        record = {"name": "é", "tags": ["a", "b"], "place": {"city": "Lyon"}, "raw": "00ff", "other": 1}
        for name, codec, settings, encode in [
            ("JSON", "gzip", {}, lambda n: json.dumps({"id": n, **record}).encode()),
            ("CSV", "snappy", decoder("csv.CSV", csv), lambda n: f'{n}|"é"|a;b|Lyon|00ff'.encode()),
            ("Avro", "lz4", decoder("avro.SimpleAvro", {"schema": json.dumps(avro_schema())}), avro),
            ("Protobuf", "zstd", decoder("protobuf.ProtoBuf", descriptor), lambda n: protobuf(folder, n)),
        ]:
            kafka, topic, table = setup(args, {"compression.type": codec})
            kafka.produce(topic, [encode(0), encode(1)[:-5], encode(2**62 + 1)])
            with table(settings, columns=COLUMNS) as events:
                events.await_rows(SELECT, [[0, *ROW], [2**62 + 1, *ROW]])
                events.await_dead_letters({1: f"invalid {name}"})


def test_schema_registry(args):
    kafka, topic, table = setup(args)

    def reading(url):
        return table(
            decoder("avro.confluent.KafkaConfluentSchemaRegistryAvro", {"schema.registry.rest.url": url}),
            columns=COLUMNS,
        )

    with Registry() as registry, reading(registry.url) as events, reading(registry.url + "/wrong") as misconfigured:
        old = registry.register("events", json.dumps(avro_schema(fields=2)))
        registry.register("place", json.dumps(PLACE))
        new = registry.register(
            "nested",
            json.dumps(avro_schema("geo.Place")),
            references=[{"name": "geo.Place", "subject": "place", "version": 1}],
        )
        place = "message Place { string city = 1; }"
        registry.register("imported", 'syntax = "proto3";' + place, "PROTOBUF")
        importing = PROTO.replace(place, 'import "place.proto"; message First {}')
        references = [{"name": "place.proto", "subject": "imported", "version": 1}]
        second_type = registry.register("proto", importing, "PROTOBUF", references) + b"\2\2"
        plain = registry.register("json", '{"$schema": "http://json-schema.org/draft-07/schema#"}', "JSON")
        kafka.produce(
            topic,
            [
                new + avro(0),
                old + avro(1, 2),
                b"\1" + new[1:] + avro(9),
                b"\0\0\0\7\7" + avro(9),
                second_type + protobuf(registry.dir, 2),
            ],
        )
        events.await_stall("offset 3: schema id 1799 is not in the schema registry")
        events.stream("reset", "--to", "4")
        events.await_rows(SELECT, [[0, *ROW], [1, "é", None, None, None], [2, *ROW]])
        registry.process.send_signal(signal.SIGSTOP)
        kafka.produce(topic, [plain + b'{"id": 3}'])
        events.await_stall("schema registry")
        registry.process.send_signal(signal.SIGCONT)
        events.await_ids(range(4))
        events.await_dead_letters({2: "magic byte"})
        misconfigured.await_stall("HTTP 404")
        misconfigured.await_dead_letters({})


def test_transforms_filter_and_metadata(args):
    kafka, topic, table = setup(args)
    functions = {
        "cents": "price * 100",
        "city": "upper(jsonPathString(address, '$.city'))",
        "day": "fromDateTime(d, 'yyyy-MM-dd')",
        "code": "lower(number)",
    }
    ingestion = {
        "transformConfigs": [{"columnName": name, "transformFunction": text} for name, text in functions.items()],
        "filterConfig": {"filterFunction": "cents > 900 OR hidden"},
    }
    columns = {
        "cents": "DOUBLE",
        "city": "STRING",
        "day": "LONG",
        "code": "STRING",
        "__key": "STRING",
        "__header$h": "STRING",
        "__metadata$offset": "LONG",
    }
    rows = [
        {"price": 2, "address": {"city": "Lyon"}, "d": "1970-01-02"},
        {"price": 2.5, "number": 1e30},
        {"price": "3"},
        {},
        {"price": 10},
        {"hidden": True},
        {"d": "soon"},
        {"price": "much"},
    ]
    kafka.produce(topic, [{"id": n, **row} for n, row in enumerate(rows)], key="k", headers={"h": "v"})
    with table({"stream.kafka.metadata.populate": "true"}, columns=columns, ingestion=ingestion) as events:
        events.await_dead_letters({6: "fromDateTime", 7: "price"})
        events.await_rows(
            'id, cents, city, "day"',
            [[0, 200, "LYON", 86_400_000], [1, 250, None, None], [2, 300, None, None], [3, None, None, None]],
        )
        events.await_rows("id, code", [[0, None], [1, "1e+30"], [2, None], [3, None]])
        events.await_rows('"__metadata$offset", __key, "__header$h"', [[n, "k", "v"] for n in range(4)])
    status, refused = table(ingestion={"filterConfig": {"filterFunction": "nosuch(x)"}}).create()
    assert status == 400 and "nosuch" in refused["error"], refused


def await_pruning(events):
    """The broker learns of a segment a moment after its commit, and until then asks a consumer for its rows."""

    def prunes(n):
        return events.node.query(f"SELECT id FROM {events.name} WHERE id = {n}")["numSegmentsPrunedByBroker"] == 2

    # Each of the three segments is pruned for some of these ids.
    wait_for("the broker to prune the committed segments", lambda: all(map(prunes, range(30))))


def test_segments_are_pruned_by_the_producers_partitioner(args):
    kafka = shared_kafka()
    for partitioner, name, settings in ("murmur2", "Murmur", {}), ("fnv1a", "FNV", {"partitionIdNormalizer": "ABS"}):
        topic, producer = kafka.create_topic(3), kafka.producer(settings={"partitioner": partitioner})
        for n in range(30):
            kafka.produce(topic, [{"id": n}], partition=-1, producer=producer, key=str(n))
        columns = {"id": {"functionName": name, "numPartitions": 3, "functionConfig": settings}}
        config = {
            "tableIndexConfig": {"segmentPartitionConfig": {"columnPartitionMap": columns}},
            "routing": {"segmentPrunerTypes": ["partition"]},
        }
        with Table(shared_node(args.gamay), kafka.stream_configs(topic), config=config) as events:
            events.await_ids(range(30))
            events.stream("commit")
            await_pruning(events)
            for n in range(10, 20):
                answer = events.node.query(f"SELECT id FROM {events.name} WHERE id = {n}")
                assert (answer["resultTable"]["rows"], answer["numSegmentsPrunedByBroker"]) == ([[n]], 2), answer


def test_tls_and_sasl(args):
    kafka, topic, table = setup(args)
    kafka.produce(topic, ids(3))
    certificate, key = kafka.dir / "cert.pem", kafka.dir / "key.pem"
    with tempfile.TemporaryDirectory() as folder:
        for command in [
            f"openssl pkcs12 -export -in {certificate} -inkey {key} -out key.p12 -passout pass:{PASSWORD}",
            f"keytool -importkeystore -srckeystore key.p12 -srcstorepass {PASSWORD} "
            f"-destkeystore key.jks -deststoretype JKS -deststorepass {PASSWORD}",
            *(
                f"keytool -importcert -noprompt -file {certificate} -keystore trust.{end} "
                f"-storetype {kind} -storepass {PASSWORD}"
                for end, kind in (("jks", "JKS"), ("p12", "PKCS12"))
            ),
        ]:
            run(command.split(), folder)
        tls = {"stream.kafka.broker.list": kafka.tls_address, "security.protocol": "SSL"}
        trust = {"ssl.truststore.location": str(certificate)}
        identity = {"ssl.keystore.key": key.read_text(), "ssl.keystore.certificate.chain": certificate.read_text()}

        def stores(end, password=PASSWORD):
            files = {f"ssl.{kind}store.location": f"{folder}/{kind}.{end}" for kind in ("key", "trust")}
            return {**tls, **files, "ssl.keystore.password": password, "ssl.truststore.password": PASSWORD}

        def sasl(mechanism, password=PASSWORD):
            login = {
                "sasl.mechanism": mechanism,
                "sasl.jaas.config": f'LoginModule required username="{USER}" password="{password}";',
            }
            return {"stream.kafka.broker.list": kafka.sasl_address, "security.protocol": "SASL_SSL", **trust, **login}

        for settings in (
            {**tls, **trust, **identity},
            stores("jks"),
            stores("p12"),
            sasl("PLAIN"),
            sasl("SCRAM-SHA-512"),
        ):
            with table(settings) as events:
                events.await_ids(range(3))
                assert "no effect" not in str(events.created), events.created

        def refused(settings, reason):
            status, body = table(settings).create()
            assert status >= 400 and reason in body["error"] and PASSWORD not in body["error"], (reason, body)

        cases = [
            (sasl("PLAIN", PASSWORD + "x"), "Invalid username or password"),
            (sasl("GSSAPI"), "sasl.mechanism"),
            ({**tls, **identity}, "certificate verify failed"),
            (stores("jks", PASSWORD + "x"), "password is wrong"),
            ({"stream.kafka.topic.name": "missing"}, "Unknown topic"),
        ]
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda case: refused(*case), cases))
        assert PASSWORD not in events.node.output()
