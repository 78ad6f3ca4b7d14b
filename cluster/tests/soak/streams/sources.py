"""Where a table's messages go. Each source repeats a batch until it is stored, and stores it once."""

import contextlib
import itertools
import json
import signal

from confluent_kafka import TopicPartition
from harness import request
from system.streams.kafka_fixture import Kafka
from system.streams.stream_decoding import FakeRegistry, avro, framed, record

from soak.nodes import REQUEST_ERRORS

AVRO_FIELDS = {"id": "long", "part": "long", "seq": "long", "ts": "long", "n": "long", "gone": "boolean"}
AVRO_SCHEMA = record("Event", base=["null", "long"], **AVRO_FIELDS)
BATCHES_PER_SCHEMA = 10


class Services(contextlib.ExitStack):
    """A real Kafka broker, and a schema registry that can forget its schemas for a while."""

    def __enter__(self):
        self.kafka, self.registry = self.enter_context(Kafka()), self.enter_context(FakeRegistry())
        self.schemas, self.schema_ids = self.registry.schemas, itertools.count(1)
        return self

    def new_schema(self):
        number = next(self.schema_ids)
        self.schemas[f"/schemas/ids/{number}"] = {"schema": json.dumps(AVRO_SCHEMA), "schemaType": "AVRO"}
        return number

    def recover_registry(self):
        self.registry.schemas = self.schemas

    def recover(self):
        """Ends the outages that a failed run has left."""
        self.recover_registry()
        if self.kafka.process.poll() is None:
            self.kafka.process.send_signal(signal.SIGCONT)
        else:
            self.kafka.start()


class Embedded:
    partitions = 1

    def __init__(self, table):
        self.table, self.batches = table, itertools.count()
        self.settings = {"streamType": "http"}

    def send(self, messages, done):
        """Returns False if the run ended first."""
        body, headers = "\n".join(map(json.dumps, messages)).encode(), {"Idempotency-Key": str(next(self.batches))}
        while not done.is_set():
            try:
                url = f"{self.table.any_controller()}/tables/{self.table.name}/rows"
                appended = request("POST", url, body, headers, 6).checked().ok()
            except REQUEST_ERRORS:
                done.wait(0.2)
                continue
            if appended["firstOffset"] != messages[0]["seq"]:
                self.table.violate("lost append", f"message {messages[0]['seq']} was acknowledged as {appended}")
            return True
        return False

    def expire(self, _offsets):
        """The log trims itself."""

    def close(self):
        pass


class KafkaJson:
    partitions = 2

    def __init__(self, table):
        self.table, self.services, self.kafka = table, table.services, table.services.kafka
        self.topic = self.kafka.create_topic(self.partitions)
        self.producer = self.kafka.producer(settings={"enable.idempotence": True, "message.timeout.ms": 0})
        self.settings = self.kafka.stream_configs(self.topic)

    def encode(self, messages):
        return [json.dumps(message) for message in messages]

    def send(self, messages, done):
        for message, payload in zip(messages, self.encode(messages), strict=True):

            def delivered(error, stored, offset=message["seq"]):
                if error or stored.offset() != offset:
                    self.table.violate("test error", f"Kafka stored message {offset} at {stored.offset()}: {error}")

            self.producer.produce(self.topic, payload, partition=message["part"], on_delivery=delivered)
        while self.producer.flush(0.2):
            if done.is_set():
                return False
        return True

    def expire(self, offsets):
        ends = [TopicPartition(self.topic, partition, offset) for partition, offset in enumerate(offsets)]
        for deleted in self.kafka.admin.delete_records(ends, request_timeout=3).values():
            if error := deleted.exception():
                raise OSError(str(error))

    def close(self):
        self.producer = None
        self.kafka.admin.delete_topics([self.topic], request_timeout=3)


class KafkaAvro(KafkaJson):
    """The schema's id keeps changing, so that consumers need the registry during its outages."""

    def __init__(self, table):
        super().__init__(table)
        self.settings |= self.services.registry.settings
        self.batches, self.schema = itertools.count(), None

    def encode(self, messages):
        if next(self.batches) % BATCHES_PER_SCHEMA == 0:
            self.schema = self.services.new_schema()
        return [framed(self.schema, avro(AVRO_SCHEMA, message)) for message in messages]


SOURCES = {"embedded": Embedded, "kafka": KafkaJson, "registry": KafkaAvro}
