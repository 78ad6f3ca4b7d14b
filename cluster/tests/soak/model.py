"""The states that a table may be in over time.

A state is a frozenset of row ids, or None if the table does not exist. An effect is a function from a state to the
states that may follow it. A change may take effect at any moment after it starts. If it is never acknowledged, that
stays true for ever.
"""

import bisect
import threading
import time


def add(rows):
    return lambda state: [] if state is None else [state | rows]


def remove(rows):
    return lambda state: [] if state is None else [state - rows]


def become(*states):
    return lambda _: states


class Change:
    """A request in flight. Without a call of `acknowledge` or `refuse`, its outcome stays unknown."""

    def __init__(self, model, effect):
        self.model, self.effect = model, effect

    def acknowledge(self):
        self.model.settle(self, applied=True)

    def refuse(self):
        self.model.settle(self, applied=False)


class TableModel:
    def __init__(self, state=None, clock=time.monotonic):
        self.clock, self.lock = clock, threading.Lock()
        self.pending = set()
        # Each way that things may have gone: the state, and which of the pending changes it includes.
        self.worlds = {(state, frozenset())}
        self.times, self.history = [float("-inf")], [{state}]

    def begin(self, effect):
        change = Change(self, effect)
        with self.lock:
            self.pending.add(change)
            unexplored = list(self.worlds)
            while unexplored:
                state, applied = unexplored.pop()
                for other in self.pending - applied:
                    found = {(after, applied | {other}) for after in other.effect(state)} - self.worlds
                    self.worlds |= found
                    unexplored.extend(found)
            self.record()
        return change

    def settle(self, change, applied):
        with self.lock:
            self.pending.remove(change)
            self.worlds = {(state, done - {change}) for state, done in self.worlds if (change in done) == applied}
            self.record()
            assert self.worlds, "a change was acknowledged that no possible state allows"

    def record(self):
        self.times.append(self.clock())
        self.history.append({state for state, _ in self.worlds})

    def states(self, since=None):
        """Every state that was possible at some moment from `since` until now."""
        with self.lock:
            first = -1 if since is None else bisect.bisect_left(self.times, since) - 1
            return set().union(*self.history[first:])

    def mismatch(self, ids, since, staleness=0):
        """Why a request that started at `since` cannot return these ids, or None. `ids` is None for a missing table."""
        states = self.states(since - staleness)
        found = None if ids is None else frozenset(ids)
        if ids and len(found) < len(ids):
            return f"{len(ids)} rows for {len(found)} ids"
        if found in states:
            return None
        with self.lock:
            ends = [end for end, old in zip(self.times[1:], self.history, strict=False) if found in old]
        age = f"a state that ended {since - ends[-1]:.1f} s before the request" if ends else "a state that never was"
        tables = [state for state in states if state is not None]
        if found is None or not tables:
            return f"{age}: the table should {'exist' if tables else 'not exist'}"
        nearest = min(tables, key=lambda state: len(state ^ found))
        return f"{age}: missing {ranges(nearest - found)}, extra {ranges(found - nearest)}"


def ranges(ids):
    """Like `3-5, 9`."""
    firsts, lasts = (sorted(n for n in ids if n + step not in ids) for step in (-1, 1))
    parts = [str(first) if first == last else f"{first}-{last}" for first, last in zip(firsts, lasts, strict=True)]
    return ", ".join(parts[:4] + ["..."] * (len(parts) > 4)) or "none"
