"""Brokers and servers that hold only the tables of their tenants, on real processes."""

import time
from signal import SIGCONT, SIGKILL, SIGSTOP

import pytest
from harness import wait_for

from system.fleet.placement_outcomes import ROWS, Site

SUBSCRIPTIONS = "controller.catalog.subscriptions"
PUSH = "/ingestFromFile?batchConfigMapStr=%7B%22inputFormat%22:%22csv%22%7D&tableNameWithType="
SECRET = "only-for-red-hosts"
TABLE_NOT_FOUND = 190
# How long a change waits for a broker that does not answer.
BROKER_WAIT_SECONDS = 3
TAGS = {
    "broker-1": "red_BROKER",
    "broker-2": "green_BROKER",
    "server-1": "red_OFFLINE,red_REALTIME",
    "server-2": "green_OFFLINE",
    "server-3": "blue_OFFLINE",
}


class Tenants(Site):
    def response(self, broker, sql):
        return self.request(broker, "/sql" if broker.startswith("controller") else "/query", {"sql": sql})

    def value(self, broker, sql):
        response = self.response(broker, sql)
        if response["exceptions"]:
            raise OSError(response["exceptions"])
        return response["resultTable"]["rows"][0][0]

    def await_value(self, broker, sql, expected):
        wait_for(f"{sql} to be {expected}", lambda: self.value(broker, sql) == expected)

    def catalog_files(self, name):
        return {path.name: path.read_bytes() for path in (self.folder / name).glob("**/catalog/*")}

    def has_secret(self, name):
        return any(SECRET.encode() in content for content in self.catalog_files(name).values())

    def await_health(self):
        wait_for("a healthy cluster", lambda: self.call("/cluster/status")["healthy"])

    def subscribe(self, is_on):
        self.call("/cluster/configs", {SUBSCRIPTIONS: is_on})

        def has_changed(name):
            files = self.catalog_files(name)
            return ("subscription-1" in files) == is_on != ("slots" in files)

        wait_for("every node to change over", lambda: all(map(has_changed, TAGS)))
        self.await_health()


@pytest.fixture
def site(args):
    with Tenants(args.gamay, shape={"controller": 1, "broker": 2, "server": 3}) as site:
        for name, tags in TAGS.items():
            site.retag(name, tags)
        site.call("/cluster/configs", {"controller.rebalance.disk.utilization.threshold": "1"})
        site.load("red", 4, tenants={"broker": "red", "server": "red"}, metadata={"customConfigs": {"key": SECRET}})
        site.load("green", 4, tenants={"broker": "green", "server": "green"})
        assert site.has_secret("server-2")
        site.subscribe(True)
        yield site


def test_a_node_holds_only_its_tenants(site):
    assert [name for name in TAGS if site.has_secret(name)] == ["broker-1", "server-1"]
    site.check("red")
    (error,) = site.response("broker-2", "SELECT count(*) FROM red")["exceptions"]
    assert error["errorCode"] == TABLE_NOT_FOUND and "only the tables of its own tenants" in error["message"], error
    site.await_value("controller-1", "SELECT count(*) FROM red JOIN green ON red.id = green.id", ROWS)

    # The servers of this join do not know each other.
    site.load("blue", 4, tenants={"broker": "red", "server": "blue"})
    join = "SET runInBroker = false; SELECT count(*) FROM red JOIN blue ON red.noise = blue.noise"
    assert site.value("broker-1", join) == ROWS

    site.call("/schemas", {"schemaName": "s", "dimensionFieldSpecs": [{"name": "id", "dataType": "LONG"}]})
    stream = {"streamType": "http", "realtime.segment.flush.threshold.rows": "100"}
    config = {"tableName": "s", "tableType": "REALTIME", "tenants": {"broker": "red", "server": "red"}}
    site.call("/tables", config | {"segmentsConfig": {"replication": 1}, "tableIndexConfig": {"streamConfigs": stream}})
    for first in range(0, 300, 50):
        site.call("/tables/s/rows", "".join(f'{{"id": {row}}}\n' for row in range(first, first + 50)).encode())
    site.await_value("broker-1", "SELECT count(*) FROM s", 300)
    wait_for("two commits", lambda: site.health("s")["segments"] >= 2)
    for table, rows in {"s": 300, "blue": ROWS}.items():
        erasure = site.response("broker-1", f"DELETE FROM {table} WHERE id < 10")["resultTable"]["rows"][0][3]
        assert site.value("broker-1", f"SELECT count(*) FROM {table}") == rows - 10
        site.gamay("jobs", "wait", erasure)

    # A table follows the tags, to a broker and to a server that have never had it.
    site.retag("broker-2", "green_BROKER,red_BROKER")
    site.retag("server-2", "green_OFFLINE,red_OFFLINE")
    site.gamay("rebalance", "red", "--wait")
    assert site.loads("red") == {"server-1": 2, "server-2": 2}
    site.await_value("broker-2", "SELECT sum(id) FROM red", sum(range(ROWS)))
    site.retag("broker-2", "green_BROKER")
    wait_for("the table to go", lambda: site.response("broker-2", "SELECT count(*) FROM red")["exceptions"])

    site.subscribe(False)
    site.await_value("broker-2", "SELECT sum(id) FROM red", sum(range(ROWS)))


def test_nothing_waits_for_another_tenant_or_for_a_controller(site):
    # The stopped nodes stay recorded as up.
    site.call("/cluster/configs", {"controller.lease.duration": "2m"})
    site.signal(["broker-2"], SIGSTOP)
    seconds = []
    for pushed in range(1, 4):
        started = time.monotonic()
        site.call(f"{PUSH}red_OFFLINE", f"id,k,noise\n0,0,{pushed}\n".encode())
        seconds.append(time.monotonic() - started)
        assert site.value("broker-1", "SELECT count(*) FROM red") == ROWS + pushed
    assert min(seconds) < BROKER_WAIT_SECONDS, seconds
    site.signal(["broker-2"], SIGCONT)
    site.call("/cluster/configs", {"controller.lease.duration": "5s"})

    site.load("blue", 1, tenants={"broker": "red", "server": "blue"})
    site.signal(["server-2"], SIGKILL)
    site.call("/tables/blue", method="DELETE")
    site.gamay("table", "purge", "blue", "--yes")
    assert not list((site.folder / "server-3").glob("**/segments/*/*"))
    site.start(["server-2"])
    site.await_health()

    site.signal(["controller-1", "broker-1", "server-1"], SIGKILL)
    site.start(["server-1", "broker-1"])
    site.await_value("broker-1", "SELECT count(*) FROM red", ROWS + 3)
    site.await_value("broker-2", "SELECT count(*) FROM green", ROWS)
