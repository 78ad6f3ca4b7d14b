"""One seed: a cluster, a workload, and rounds of faults until the time is up or a check fails."""

import contextlib
import random
import time
import traceback

from harness import SeaweedFS

from soak.checks import DETECTION_SECONDS, Checks
from soak.deep_store import ThrottlingProxy
from soak.faults import EXCLUSIVE, OVERLAPPING, Faults, NotApplicable
from soak.nodes import REQUEST_ERRORS, SHAPES, SoakCluster
from soak.streams.workload import StreamWorkload
from soak.tables import OPERATIONS
from soak.timeline import Timeline
from soak.workload import Workload

DEEP_STORES = ["default", "default", "file", "s3"]
FAULTS_PER_ROUND = [1, 1, 2, 2, 3]
BRIEF_ROUNDS = 0.3
BRIEF_SECONDS = (2, 5)


class Failed(Exception):
    """A check has failed, so the run ends without undoing its faults."""


class Run:
    """The seed fixes the cluster and the sequence of faults, but not the timing."""

    def __init__(self, seed, options, services):
        self.seed, self.options, self.services, self.rng = seed, options, services, random.Random(seed)
        shape, store = self.rng.choice(list(SHAPES)), self.rng.choice(DEEP_STORES)
        self.shape, self.store = options.shape or shape, options.deep_store or store
        # Each seed leaves some kinds out, so that a fault which shows early does not hide the others in every run.
        faults, operations = self.some(EXCLUSIVE + OVERLAPPING), self.some(OPERATIONS)
        self.faults, self.operations = options.faults or faults, options.operations or sorted({"push", *operations})
        wanted = self.rng.random() < 0.5 if options.subscriptions is None else options.subscriptions
        self.subscriptions = wanted and self.shape != "combined"
        self.folder = options.out / str(seed)
        self.folder.mkdir(parents=True)
        self.timeline, self.proxy = Timeline(self.folder / "timeline.txt"), None

    def some(self, kinds):
        return self.rng.sample(list(kinds), self.rng.randint(len(kinds) // 3, len(kinds)))

    def deep_store(self, stack):
        """Its URL, and the variables that nodes need for it."""
        if self.store == "s3":
            s3 = stack.enter_context(SeaweedFS(self.options.weed))
            s3.start()
            # Its first write creates the volumes, which takes longer than a load may.
            s3.wait_until(lambda: s3.s3("PUT", "gamay/first"))
            self.proxy = stack.enter_context(ThrottlingProxy(s3.env["AWS_ENDPOINT"]))
            return "s3://gamay/soak", {**s3.env, "AWS_ENDPOINT": self.proxy.url}
        if self.store == "file":
            (self.folder / "deep-store").mkdir()
            return f"file://{self.folder}/deep-store", {}
        return None, {}

    def execute(self):
        with contextlib.ExitStack() as stack:
            try:
                cluster = SoakCluster(self.options.gamay, self.folder, self.shape, *self.deep_store(stack))
                workload = Workload(stack.enter_context(cluster), self.timeline, self.seed, self.operations)
                if self.subscriptions:
                    cluster.set_subscriptions(True)
                streams = StreamWorkload(cluster, self.timeline, self.seed, self.services, self.options.sources)
                checks = Checks(workload, streams)
                stack.callback(checks.processes)
                stack.enter_context(workload)
                stack.enter_context(streams)
                self.rounds(cluster, checks)
            except Failed:
                pass
            except (AssertionError, *REQUEST_ERRORS) as error:
                self.timeline.violate("operator step", f"{type(error).__name__}: {error}")
            except Exception:
                self.timeline.violate("test error", traceback.format_exc(limit=-2))

    def sleep(self, seconds):
        if self.timeline.failed.wait(seconds):
            raise Failed

    def rounds(self, cluster, checks):
        deadline = time.monotonic() + self.options.seconds
        if self.proxy and "throttle" in self.faults:
            with contextlib.ExitStack() as throttling:
                fault = throttling.enter_context(self.injected("throttle", Faults(cluster, self.rng, self.proxy)))
                with checks.load_outlasts(fault):
                    time.sleep(self.rng.uniform(*BRIEF_SECONDS))
                    throttling.close()
        while time.monotonic() < deadline:
            self.sleep(self.rng.uniform(1, 3))
            checks.healed(self.round(cluster, checks))
            checks.processes()
        self.sleep(0)
        checks.streams.compare_replicas()
        checks.operations()

    def round(self, cluster, checks):
        """Returns its faults, which have ended."""
        drawn = self.rng.sample(self.faults, min(len(self.faults), self.rng.choice(FAULTS_PER_ROUND)))
        kinds = [kind for kind in drawn if kind in EXCLUSIVE][:1] + [kind for kind in OVERLAPPING if kind in drawn]
        brief, seconds = self.rng.random() < BRIEF_ROUNDS, self.rng.uniform(*BRIEF_SECONDS)
        source, faults = Faults(cluster, self.rng, self.proxy, self.services, checks), []

        with contextlib.ExitStack() as stack:
            for kind in kinds:
                with contextlib.suppress(NotApplicable):
                    faults.append(stack.enter_context(self.injected(kind, source)))
                    self.sleep(self.rng.uniform(0, 1))
            if faults:
                self.sleep(seconds if brief else DETECTION_SECONDS + 2 * seconds)
            if faults and not brief:
                checks.during(faults)
                self.sleep(0)
        return faults

    @contextlib.contextmanager
    def injected(self, kind, source):
        with contextlib.contextmanager(getattr(source, kind))() as fault:
            self.timeline.note(fault.text)
            self.timeline.count(f"fault {kind}")
            yield fault
        self.timeline.note(f"end of: {fault.text}")
