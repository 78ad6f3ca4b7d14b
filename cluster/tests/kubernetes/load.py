"""Checked queries and loads by clients that never retry."""

import contextlib
import http.client
import random
import time

from harness import wait_for
from system.cluster.checked_load import CheckedLoad


class Load(CheckedLoad):
    """Slower than its base class, because the control plane shares the machine."""

    def __init__(self, cluster, writes=True):
        super().__init__(cluster)
        self.writes, self.may_fail, self.excused = writes, False, 0

    def read(self, seed):
        rng = random.Random(seed)
        while not self.done.wait(0.15) and time.monotonic() < self.deadline:
            (sql, correct), may_fail, started = self.draw(rng), self.may_fail, time.monotonic()
            try:
                # In an outage, a connection that the Service routed to a deleted pod gets no reply at all.
                # The limit is above the broker's own, so that every result is still checked.
                rows = self.rows(rng.choice(self.alive("broker")), sql, timeout=15 if may_fail else 60)
            except (OSError, http.client.HTTPException) as error:
                if may_fail or self.may_fail:
                    self.excused += 1
                else:
                    self.problems.append(f"{time.strftime('%X', time.gmtime())} failed: {sql}: {error!r}")
                continue
            if rows not in correct():
                self.problems.append(f"wrong result: {sql}: {rows}")
            self.queries += 1
            self.slowest = max(self.slowest, time.monotonic() - started)

    def keep_writing(self):
        while self.writes and not self.done.wait(5) and time.monotonic() < self.deadline:
            with contextlib.suppress(OSError, http.client.HTTPException):
                self.write("controller", timeout=5)

    @contextlib.contextmanager
    def step(self, name):
        print(f"{time.strftime('%X', time.gmtime())} {name}", flush=True)
        with self.fault(name):
            yield
            goal = self.queries + 10
            wait_for("further queries", lambda: self.queries >= goal or self.problems, 30)

    @contextlib.contextmanager
    def outage(self):
        """Queries may fail, but must still not be wrong."""
        self.may_fail, self.excused = True, 0
        yield
        self.cluster.await_health()
        self.may_fail = False
        print(f"     {self.excused} queries failed while all pods were restarted", flush=True)
