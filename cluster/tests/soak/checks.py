"""What must hold while faults last, and after they have ended."""

import contextlib
import json
import random
import re
import signal
import time
from concurrent.futures import ThreadPoolExecutor

from harness import wait_for

from soak.model import add
from soak.nodes import REQUEST_ERRORS
from soak.streams.tables import OPERATIONS as STREAM_OPERATIONS
from soak.tables import Table, select_ids

# How long a fault may last before the cluster must have noticed it and routed around it.
DETECTION_SECONDS = 10
LOAD_SECONDS = 15
# Far above a healthy query's time, and below that of one that waits for a server which does not answer.
SLOW_QUERY_SECONDS = 2
HEALING_SECONDS = 60
REMOVAL_SECONDS = 90
# For each move of a throttled rebalance.
MOVE_SECONDS = 15
ATTEMPTS_MIN = 15


class OperatorNeeded(Exception):
    """The status asks for the remedy of a fault, which is the argument."""


class Checks:
    def __init__(self, workload, streams):
        self.streams = streams
        self.workload, self.cluster, self.timeline = workload, workload.cluster, workload.timeline
        self.rng = random.Random(f"{workload.seed} checks")
        self.probe = self.new_table("probe")
        self.drop_a_table()

    def new_table(self, prefix):
        table = self.workload.new_table(self.rng, prefix)
        table.timeout = LOAD_SECONDS
        table.create(3)
        table.push()
        return table

    def load(self, controllers):
        """Loads a file as a user would. The CLI chooses among the controllers."""
        path, ids = self.probe.new_file()
        with self.probe.change(add(ids)):
            self.cluster.command(controllers, "ingest", path, "--table", self.probe.name, timeout=LOAD_SECONDS)

    def statuses(self):
        """Of the controllers that answer."""

        def status(controller):
            with contextlib.suppress(*REQUEST_ERRORS):
                return self.cluster.status(controller)

        controllers = self.cluster.having("controller")
        with ThreadPoolExecutor() as pool:
            answers = zip(controllers, pool.map(status, controllers), strict=True)
        return {node: found for node, found in answers if found}

    def healthy(self):
        """The controllers that report health in one of a few samples: writers often leave a table short of replicas."""
        for _ in range(4):
            if found := [node for node, status in self.statuses().items() if status["healthy"]]:
                return found
            time.sleep(0.3)
        return []

    def during(self, faults):
        """The faults have lasted for DETECTION_SECONDS."""
        healthy = self.healthy()
        for fault in faults:
            if healthy and fault.must_show():
                self.timeline.violate("fault not shown", f"{healthy[0]} reports health despite: {fault.text}")

        victims = {node for fault in faults for node in fault.victims}
        if self.must_survive(victims):
            brokers = [node for node in self.cluster.having("broker") if node not in victims]
            controllers = self.cluster.having("controller")
            failure = self.failure(self.rng.sample(controllers, len(controllers)), brokers)
            failure = failure or self.streams.append_failure()
            if failure := failure or self.placement_failure(next(node for node in controllers if node not in victims)):
                self.timeline.violate("unavailable", f"with only {', '.join(map(str, victims))} faulty, {failure}")
        if healthy:
            controller = self.rng.choice(healthy)
            failure = self.failure([controller], self.cluster.having("broker"))
            if failure and controller in self.healthy():
                self.timeline.violate("false health", f"{controller} reports health, but {failure}")

    def unaffected_by(self, stopped):
        """The gate has approved a stop, and nothing else is wrong."""
        broker = next(node for node in self.cluster.having("broker") if node is not stopped)
        for table in list(self.workload.tables):
            # A rebalance with downtime may leave a segment without replicas at any time.
            if not table.may_be_down:
                try:
                    self.workload.query(broker, table)
                except REQUEST_ERRORS as error:
                    self.timeline.violate("unavailable", f"after the approved stop of {stopped}: {error}", table.name)

    def must_survive(self, victims):
        """Whether the faults are within one zone, and most controllers work."""
        controllers = self.cluster.having("controller")
        working = [node for node in controllers if node not in victims]
        return len({node.zone for node in victims}) <= 1 and 2 * len(working) > len(controllers)

    def failure(self, controllers, brokers):
        """Why a load or the queries on a table with three replicas fail, or None."""
        try:
            self.load(controllers)
        except REQUEST_ERRORS as error:
            return f"a load through {', '.join(map(str, controllers))} fails: {error}"
        for broker in brokers:
            slow = 0
            for _ in range(6):
                started = time.monotonic()
                try:
                    self.workload.query(broker, self.probe)
                except REQUEST_ERRORS as error:
                    return f"a query through {broker} fails: {error}"
                slow += time.monotonic() - started > SLOW_QUERY_SECONDS
                if slow == 3:
                    return f"half of the queries through {broker} take over {SLOW_QUERY_SECONDS} s"
        return None

    def placement_failure(self, controller):
        """Why loads into a table with one replica fail, or None. They succeed only if they avoid a sick server."""
        table = Table(f"single{next(self.workload.numbers)}", self.cluster, self.timeline, self.rng)
        table.controller, table.timeout = controller, LOAD_SECONDS
        try:
            table.create(1)
            for _ in self.cluster.having("server"):
                table.push()
            table.drop()
        except REQUEST_ERRORS as error:
            return f"a load with one replica through {controller} fails: {error}"
        return None

    @contextlib.contextmanager
    def load_outlasts(self, fault):
        """A load that starts during a brief fault of the deep store must wait for its end."""
        with ThreadPoolExecutor() as pool:
            load = pool.submit(self.load, self.cluster.having("controller"))
            yield
        if error := load.exception():
            self.timeline.violate("unavailable", f"a load does not outlast `{fault.text}`: {error}")

    def healed(self, faults):
        """Waits until every table is whole on every broker, and the cluster takes loads. Does what the status asks."""
        acknowledged = self.streams.acknowledged()

        def whole():
            self.restart_stopped_nodes()
            if self.timeline.violations:
                return True
            statuses = self.statuses()
            for fault in faults:
                if fault.remedy and fault.remedy.command in json.dumps(list(statuses.values())):
                    raise OperatorNeeded(fault.remedy)
            for controller in self.cluster.having("controller"):
                if not (controller in statuses and statuses[controller]["healthy"]):
                    causes = problems(statuses[controller]) if controller in statuses else ["nothing"]
                    raise OSError(f"{controller} reports {', '.join(causes) or 'no health, and no cause'}")
            self.check_recovery_window()
            for broker in self.cluster.having("broker"):
                for table in self.workload.tables:
                    self.workload.query(broker, table)
            self.streams.require_healed(acknowledged)
            if not self.probe.writable():
                self.probe = self.new_table("probe")
            for controller in self.cluster.having("controller"):
                self.load([controller])
            self.check_retention()
            self.drop_a_table()
            return True

        def heal():
            wait_for("the cluster to heal", whole, HEALING_SECONDS, REQUEST_ERRORS, pause=0.5)

        try:
            try:
                heal()
            except AssertionError:
                if not self.throttled_progress():
                    raise
                with self.after_throttled_jobs("add replicas", self.throttled_progress):
                    heal()
        except AssertionError as error:
            self.timeline.violate("not healed", str(error))
            for node in self.cluster.members:
                node.save_stacks()
        except OperatorNeeded as needed:
            (remedy,) = needed.args
            self.timeline.note(f"the status asks for `{remedy.command}`")
            self.timeline.count(f"remedy `{remedy.command}`")
            remedy.apply()
            self.healed([])

    def throttled_progress(self):
        """The finished moves of throttled rebalances by job, if only their tables keep the cluster from health."""
        # Several samples, because writers often leave another table short of replicas for a moment.
        for _ in range(10):
            for status in self.statuses().values():
                running = {job["jobId"]: job["done"] for job in status["jobs"] if job["status"] == "RUNNING"}
                tables = {f"{table.name}_OFFLINE": table.throttled_jobs for table in self.workload.tables}
                jobs = [running.keys() & tables.get(name, set()) for name in status["underReplicatedTables"]]
                if all(jobs) and not problems(status | {"underReplicatedTables": []}):
                    return {job: running[job] for job in set().union(*jobs)}
            time.sleep(0.3)
        return {}

    @contextlib.contextmanager
    def after_throttled_jobs(self, purpose, progress):
        """Such a job can hold its table for minutes while writers change the config. It must keep moving, though."""
        self.timeline.note(f"waiting for a throttled rebalance to {purpose}")
        self.timeline.count("waits for a throttled rebalance")
        self.workload.keeps_placement = True
        try:
            while before := progress():
                what = f"a move of {', '.join(before)}"
                wait_for(what, lambda before=before: progress() != before, MOVE_SECONDS, pause=0.5)
            yield
        finally:
            self.workload.keeps_placement = False

    def running_jobs(self):
        statuses = wait_for("a controller's status", self.statuses, MOVE_SECONDS)
        return [job for job in next(iter(statuses.values()))["jobs"] if job["status"] == "RUNNING"]

    def throttled_moves(self):
        """The finished moves of all throttled rebalances that run, by job."""
        throttled = set().union(*(table.throttled_jobs for table in self.workload.tables))
        return {job["jobId"]: job["done"] for job in self.running_jobs() if job["jobId"] in throttled}

    def removed(self, node):
        """A decommission ends in time, unless it says that it waits for a throttled rebalance."""

        def describe():
            jobs = "; ".join(f"{job['jobId']}: {job['message']}" for job in self.running_jobs())
            return f"{node} to be removed ({jobs})"

        def wait():
            wait_for(describe, lambda: not self.cluster.registration(node), REMOVAL_SECONDS, REQUEST_ERRORS, pause=0.5)

        try:
            wait()
        except AssertionError as error:
            if not self.throttled_moves().keys() & set(re.findall(r"waits for job ([\w-]+)", str(error))):
                raise
            self.timeline.note(str(error))
            with self.after_throttled_jobs(f"let {node} leave", self.throttled_moves):
                wait()

    def restart_stopped_nodes(self):
        """As a service manager would."""
        for node in self.cluster.members:
            if (code := node.exit_code()) is not None:
                last_words = node.process.output().strip().rpartition("\n")[2]
                self.timeline.note(f"{node} exited with {code} and is started again: {last_words}")
                node.cut_off_until = time.monotonic()
                node.start()

    def check_retention(self):
        self.probe.controller = self.rng.choice(self.cluster.having("controller"))
        self.probe.expire()
        if ids := select_ids(self.rng.choice(self.cluster.having("broker")), self.probe.name, expired=True):
            raise OSError(f"retention leaves {len(ids)} expired rows")

    def check_recovery_window(self):
        """Restores the table that was dropped before the round."""
        if self.dropped:
            (table, rows), self.dropped = self.dropped, None
            table.controller = self.rng.choice(self.cluster.having("controller"))
            table.undelete("tables", rows)

    def drop_a_table(self):
        table = self.new_table("dropped")
        (rows,) = table.model.states()
        table.drop()
        self.dropped = table, rows

    def processes(self):
        for process in self.cluster.processes:
            if panic := re.search(r"panicked at.*\n.*", process.output()):
                self.timeline.violate("panic", f"{process.log.name}: {panic[0]}")
            # Restored and copied directories break the other two by design.
            if broken := re.search(r"invariant is violated.*(state_digest|deletion).*", process.output()):
                self.timeline.violate("invariant", f"{process.log.name}: {broken[0]}")
            code = process.process.poll() or 0
            if code < 0 and -code not in (signal.SIGKILL, signal.SIGTERM):
                self.timeline.violate("crash", f"{process.log.name}: died of signal {-code}")

    def operations(self):
        """An operation that always fails would otherwise pass every check."""
        for name in [*self.workload.operations, *(f"stream {name}" for name in STREAM_OPERATIONS)]:
            counts = self.timeline.counts
            if counts[f"{name} failed"] >= ATTEMPTS_MIN and not counts[f"{name} acknowledged"]:
                self.timeline.violate("never acknowledged", f"{name} failed {counts[f'{name} failed']} times")


def problems(status):
    found = [f"{node['hostId']} is {node['state']}" for node in status["nodes"] if node["state"] != "up"]
    found += [f"{node['hostId']}: {of['message']}" for node in status["nodes"] for of in node.get("problems", [])]
    found += [f"{table} lacks replicas" for table in status["underReplicatedTables"][:3]]
    found += [text for text in (status["catalogError"], not status["leader"] and "no leader") if text]
    return found
