"""A real-time table on its own Kafka topic, on a playground or on a single node that tests can kill."""

import re
import uuid

from harness import wait_for

from system.streams.kafka_fixture import shared_kafka

ROWS = "realtime.segment.flush.threshold.rows"


def field(name, kind):
    return {"name": name, "dataType": kind.removesuffix("[]"), "singleValueField": not kind.endswith("[]")}


class Table:
    """Every table has the primary key `id` and the time column `ts`. In SQL, `@` stands for its name."""

    def __init__(
        self, cluster, columns=(), stream=(), index=(), replicas=1, partitions=1, kafka=None, backlog=(), **more
    ):
        self.cluster, self.kafka, self.name = cluster, kafka or shared_kafka(), f"t{uuid.uuid4().hex[:8]}"
        self.topic = self.kafka.create_topic(partitions)
        self.producer = self.kafka.producer()
        self.send(*backlog)
        self.schema = {
            "schemaName": self.name,
            "primaryKeyColumns": ["id"],
            "enableColumnBasedNullHandling": True,
            "dimensionFieldSpecs": [field(*column) for column in {"id": "LONG", "v": "LONG", **dict(columns)}.items()],
            "dateTimeFieldSpecs": [
                {"name": "ts", "dataType": "LONG", "format": "EPOCH|MILLISECONDS", "granularity": "1:MILLISECONDS"}
            ],
        }
        self.stream = self.kafka.stream_configs(self.topic, {key: str(value) for key, value in dict(stream).items()})
        self.config = {
            "tableName": self.name,
            "tableType": "REALTIME",
            "segmentsConfig": {"timeColumnName": "ts", "replication": replicas},
            "tableIndexConfig": {"streamConfigs": self.stream, **dict(index)},
            **more,
        }
        self.call("/schemas", self.schema)
        self.created = self.call("/tables", self.config)

    def call(self, path, body=None, method="POST"):
        return self.cluster.request("controller-1", path.replace("@", self.name), body, method)

    def send(self, *messages):
        self.kafka.produce(self.topic, messages, producer=self.producer)

    def query(self, sql):
        body = {"sql": sql.replace("@", self.name), "queryOptions": "enableNullHandling=true"}
        return self.cluster.request("broker-1", "/query/sql", body)

    def rows(self, sql):
        response = self.query(sql)
        if response["exceptions"]:
            raise OSError(f"{sql}: {response['exceptions']}")
        return response["resultTable"]["rows"]

    def expect(self, sql, expected):
        def matches():
            if (found := self.rows(sql)) != expected:
                raise OSError(f"{str(found)[:500]}; {self.partitions('*')}")
            return True

        wait_for(f"{sql} to return {str(expected)[:500]}", matches, 60)

    def partitions(self, columns):
        return self.rows(f"SELECT {columns} FROM system.partitions WHERE table_name = '@' LIMIT 100")

    def segments(self, columns='"rows"'):
        found = self.rows(f"SELECT name, {columns} FROM system.segments WHERE table_name = '@' LIMIT 10000")
        return [row[1:] for row in sorted(found, key=lambda row: int(row[0].split("__")[2]))]

    def await_stall(self, reason):
        self.expect(
            f"SELECT count(*) FROM system.partitions WHERE table_name = '@' AND error LIKE '%{reason}%'", [[1]]
        )

    def catch_up(self):
        end = self.kafka.end_offset(self.topic)
        self.expect(
            "SELECT DISTINCT current_offset, state FROM system.partitions WHERE table_name = '@'",
            [[end, "consuming"]],
        )
        return end

    def commit(self):
        end = self.catch_up()
        self.call("/tables/@/forceCommit")
        self.expect(
            "SELECT DISTINCT committed_offset, consuming_rows FROM system.partitions WHERE table_name = '@'",
            [[end, 0]],
        )

    def metric(self, name):
        metrics = self.cluster.request("server-1", "/metrics")
        return int(re.search(rf'{name}(?:_total)?{{table="{self.name}.*}} (\d+)', metrics)[1])


def refusal(action):
    try:
        action()
    except OSError as error:
        return str(error)
    raise AssertionError("it was accepted")
