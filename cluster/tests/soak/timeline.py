"""What happened during a run, and which checks failed."""

import collections
import threading
import time
from typing import NamedTuple

CLUSTER_EVENTS_SHOWN = 10
TABLE_EVENTS_SHOWN = 6


class Event(NamedTuple):
    seconds: float
    # The table that the event is about, or None for the cluster.
    table: str | None
    text: str

    def __str__(self):
        return f"{self.seconds:7.1f}  {self.table or '*':<8} {self.text}"


class Timeline:
    def __init__(self, path):
        self.started, self.lock = time.monotonic(), threading.Lock()
        self.file = path.open("w", buffering=1)
        self.events, self.counts = [], collections.Counter()
        # The first violation of each check.
        self.violations, self.failed = {}, threading.Event()

    def note(self, text, table=None):
        with self.lock:
            event = Event(time.monotonic() - self.started, table, " ".join(text.split()))
            self.events.append(event)
            print(event, file=self.file)
        return event

    def count(self, what):
        with self.lock:
            self.counts[what] += 1

    def violate(self, check, text, table=None):
        self.violations.setdefault(check, self.note(f"FAILED {check}: {text}", table))
        self.failed.set()

    def report(self):
        """The violations, each after the last events that may explain it."""
        shown = set(self.violations.values())
        for violation in self.violations.values():
            before = self.events[: self.events.index(violation)]
            shown.update([event for event in before if not event.table][-CLUSTER_EVENTS_SHOWN:])
            shown.update([event for event in before if event.table == violation.table][-TABLE_EVENTS_SHOWN:])
        return "\n".join(str(event)[:400] for event in self.events if event in shown)
