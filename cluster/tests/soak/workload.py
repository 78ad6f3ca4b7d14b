"""Clients that run during the whole test: one writer per table, and readers that use every broker."""

import contextlib
import itertools
import random
import threading
import time
import traceback

from soak.model import ranges
from soak.nodes import REQUEST_ERRORS
from soak.tables import CHANGE_PLACEMENT, NEED_KNOWN_STATE, OPERATIONS, Table, select_ids

WRITERS = 3
READERS = 4
# How long a broker that hears from nobody may answer from what it knows, without flagging its answers.
STALENESS_MAX = 15


class Workload:
    def __init__(self, cluster, timeline, seed, operations):
        self.cluster, self.timeline, self.seed, self.operations = cluster, timeline, seed, operations
        self.tables, self.numbers, self.done = [], itertools.count(1), threading.Event()
        self.keeps_placement = False
        self.threads = [self.thread(self.write, number) for number in range(WRITERS)]
        self.threads += [self.thread(self.read, number) for number in range(READERS)]

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.done.set()
        for thread in self.threads:
            thread.join()

    def thread(self, loop, number):
        def guarded():
            try:
                loop(random.Random(f"{self.seed} {loop.__name__} {number}"))
            except Exception:
                self.timeline.violate("test error", traceback.format_exc(limit=-2))

        return threading.Thread(target=guarded)

    def new_table(self, rng, prefix="t"):
        """Readers query it from now on."""
        table = Table(f"{prefix}{next(self.numbers)}", self.cluster, self.timeline, rng)
        table.controller = rng.choice(self.cluster.having("controller"))
        self.tables.append(table)
        return table

    def write(self, rng):
        table = None
        while not self.done.wait(rng.uniform(0.1, 0.7)):
            if not (table and table.writable()):
                table = self.new_table(rng)
                if not self.attempt(table, "create", table.draw_replication()):
                    self.done.wait(2)
                continue
            table.controller = rng.choice(self.cluster.having("controller"))
            (name,) = rng.choices(self.operations, [OPERATIONS[name] for name in self.operations])
            if name in CHANGE_PLACEMENT and self.keeps_placement:
                continue
            if name not in NEED_KNOWN_STATE or table.has_known_state():
                self.attempt(table, name)

    def attempt(self, table, name, *arguments):
        """Returns whether the operation was acknowledged."""
        started = time.monotonic()
        try:
            ids = getattr(table, name)(*arguments)
            outcome, details = "acknowledged", f"ids {ranges(ids)}" if ids else ""
        except REQUEST_ERRORS as error:
            outcome, details = "failed", f"({type(error).__name__}: {error})"
        took = time.monotonic() - started
        self.timeline.note(f"{name} through {table.controller} in {took:.1f} s: {outcome} {details}", table.name)
        self.timeline.count(f"{name} {outcome}")
        return outcome == "acknowledged"

    def read(self, rng):
        while not self.done.wait(0.1):
            # Mostly the tables that are being written.
            recent = [table for table in self.tables if table.writable()]
            tables, brokers = recent if rng.random() < 0.8 else self.tables, self.cluster.having("broker")
            # There is no broker while the only one is being replaced.
            if tables and brokers:
                with contextlib.suppress(*REQUEST_ERRORS):
                    self.query(rng.choice(brokers), rng.choice(tables), timeout=4)

    def query(self, broker, table, timeout=12):
        """Checks one answer against the model. Raises OSError if there is none, or if it is flagged."""
        since = time.monotonic()
        try:
            ids = select_ids(broker, table.name, timeout)
        except REQUEST_ERRORS:
            self.timeline.count("queries flagged or failed")
            raise
        staleness = STALENESS_MAX if broker.cut_off_until > since - STALENESS_MAX else 0
        if mismatch := table.model.mismatch(ids, since, staleness):
            self.timeline.violate("wrong answer", f"{broker} returned {mismatch}", table.name)
        self.timeline.count("queries checked")
