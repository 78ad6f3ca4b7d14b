"""The messages of one stream partition, and the rows that each prefix of them must give.

The model knows nothing of watermarks. A key gets its next message either well within its TTL or long after it.
"""

import bisect
import collections
import threading

DAY_MS = 86_400_000
KINDS = ["append", "upsert", "partial", "dedup", "hybrid"]
KINDS_WITH_TTL = ["upsert", "dedup"]
# Time advances by a step with each message, and all ages are in messages.
STEP_MS, HYBRID_STEP_MS = 10, 300_000
TTL, LIVE_AGE, EXPIRED_AGE = 200, 60, 400
# Of the rows' times, in days before the run. Retention deletes the old ones at any moment, so queries leave them out.
LIVE_DAYS, HYBRID_DAYS, VISIBLE_DAYS, OLD_DAYS = 3, 20, 40, 60
# What a partial update inherits from an old row, unless retention was first.
BASE = 100


def digest(rows):
    return sum(map(hash, rows))


class Partition:
    """A row is (id, seq, n), where `seq` is the offset of its latest message."""

    def __init__(self, kind, number, rng, now_ms):
        self.kind, self.number, self.rng, self.now_ms = kind, number, rng, now_ms
        self.lock, self.count, self.keys = threading.Lock(), 0, 0
        # By key: the offset of its latest accepted message, and the row that a newer one would replace.
        self.touched, self.latest, self.reserved = {}, {}, []
        self.digest = 0
        # The lengths of the prefixes that give a digest, and the rows that each message added and removed.
        self.prefixes, self.changes = collections.defaultdict(list, {0: [0]}), []

    def time_of(self, offset):
        if self.kind == "hybrid":
            days = HYBRID_DAYS - LIVE_DAYS
            return self.now_ms - HYBRID_DAYS * DAY_MS + offset * HYBRID_STEP_MS % (days * DAY_MS)
        return self.now_ms - LIVE_DAYS * DAY_MS + offset * STEP_MS

    def new_key(self):
        self.keys += 1
        return self.keys * 10 + self.number

    def key_aged(self, least, most):
        keys = [key for key, offset in self.touched.items() if least <= self.count - offset <= most]
        return self.rng.choice(keys) if keys else None

    def live_message(self):
        """Mostly new keys and updates. Some messages are late, absurd, deletes, or of an expired key."""
        draw, now = self.rng.random(), self.time_of(self.count)
        if draw < 0.002:
            message = self.apply(self.new_key(), now * 1000)
            del self.touched[message["id"]]
            return message
        if draw < 0.05:
            return self.apply(self.new_key(), self.time_of(self.rng.randint(0, self.count)))
        if draw < 0.1 and self.reserved:
            return self.apply(self.reserved.pop(self.rng.randrange(len(self.reserved))), now)
        if draw < 0.15 and (key := self.key_aged(EXPIRED_AGE, self.count)):
            if self.kind in KINDS_WITH_TTL:
                del self.latest[key]
            return self.apply(key, now)
        key = self.key_aged(1, LIVE_AGE) if draw < 0.75 else None
        if key and draw < 0.22 and self.kind in ("upsert", "partial"):
            return self.message(key, self.time_of(0) - 1)
        return self.apply(key or self.new_key(), now, deletes=self.kind == "upsert" and draw > 0.7)

    def old_message(self):
        """One that retention or a DELETE may remove. A later partial update may inherit from it."""
        key = self.new_key()
        if self.kind == "partial" and self.rng.random() < 0.7:
            self.reserved.append(key)
        else:
            key = -key
        return self.message(key, self.now_ms - OLD_DAYS * DAY_MS) | {"n": 0, "base": BASE}

    def apply(self, key, time_ms, deletes=False):
        known, previous = key in self.latest, self.latest.get(key)
        if self.kind == "dedup" and known:
            return self.message(key, time_ms)
        removed = previous if self.kind in ("upsert", "partial") else None
        total = 1 + (previous[2] if self.kind == "partial" and previous else 0)
        added = self.latest[key] = None if deletes else (key, self.count, total)
        self.touched[key] = self.count
        return self.message(key, time_ms, added, removed) | {"gone": deletes}

    def message(self, key, time_ms, added=None, removed=None):
        with self.lock:
            self.digest += (hash(added) if added else 0) - (hash(removed) if removed else 0)
            self.changes.append((added, removed))
            self.count += 1
            self.prefixes[self.digest].append(self.count)
        fields = {"id": key, "part": self.number, "seq": self.count - 1, "ts": time_ms}
        return fields | {"n": 1, "base": None, "gone": False}

    def prefix(self, rows, least):
        """The shortest prefix of at least `least` messages that gives these rows. Raises ValueError without one."""
        with self.lock:
            lengths = self.prefixes.get(digest(rows), [])
            if (at := bisect.bisect_left(lengths, least)) < len(lengths):
                return lengths[at]
        if lengths:
            raise ValueError(f"the rows of {lengths[-1]} messages, after {least} were visible")
        length = max(least, max((seq + 1 for _, seq, _ in rows), default=0))
        expected, found = collections.Counter(), collections.Counter(rows)
        for added, removed in self.changes[:length]:
            expected.update([added])
            expected.subtract([removed])
        del expected[None]
        missing, extra = (sorted(rows.elements()) for rows in (+expected - found, found - +expected))
        counts = f"{len(missing)} missing {missing[:4]}, {len(extra)} extra {extra[:4]}"
        raise ValueError(f"rows (id, seq, n) that no prefix gives; compared with {length} messages, {counts}")
