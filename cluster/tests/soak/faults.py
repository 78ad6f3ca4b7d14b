"""Faults and membership changes. Each is a generator that injects the fault, yields, and ends it."""

import contextlib
import errno
import itertools
import shutil
import signal
import time
from dataclasses import dataclass, field

from harness import wait_for

from soak import fleet
from soak.nodes import PLANES, REQUEST_ERRORS, run

DAY = 86_400
# Beyond the skew that is tolerated, a recovery window, the tables' retention and a certificate's validity.
CLOCK_JUMPS = [300, 8 * DAY, 60 * DAY, 500 * DAY]

rule_sets = itertools.count()


@dataclass
class Remedy:
    # As the status names it.
    command: str
    apply: object


@dataclass
class Fault:
    text: str
    # The nodes that are not expected to work.
    victims: list = field(default_factory=list)
    # Whether the cluster must now report that it is not healthy.
    must_show: object = lambda: False
    # What the status may ask for, instead of healing by itself.
    remedy: Remedy | None = None


class NotApplicable(Exception):
    """The fault does not fit this cluster. Raised before anything is changed."""


class Faults:
    """Draws faults for one round. No node gets two."""

    def __init__(self, cluster, rng, proxy, services=None, checks=None):
        self.cluster, self.rng, self.proxy, self.services = cluster, rng, proxy, services
        self.checks, self.taken = checks, set()
        # Clients have forgotten them, but they still vote and serve, so firewall rules must name them.
        self.leaving = []

    def pick(self, role=None):
        free = [node for node in self.cluster.members if node not in self.taken and role in (None, *node.roles)]
        if not free:
            raise NotApplicable
        node = self.rng.choice(free)
        self.taken.add(node)
        return node

    def peers(self, node, role=None):
        running = [*self.cluster.members, *self.leaving]
        peers = [other for other in running if other is not node and role in (None, *other.roles)]
        if not peers:
            raise NotApplicable
        return peers

    def kill(self):
        node = self.pick()
        with cut_off(node):
            node.kill()
            yield Fault(f"kill {node}", [node], lambda: True)
            node.start()

    def terminate(self):
        node = self.pick()
        with cut_off(node):
            node.signal(signal.SIGTERM)
            yield Fault(f"terminate {node}", [node], lambda: True)
            wait_for(f"{node} to stop after SIGTERM", lambda: node.exit_code() is not None, 60)
            node.start()

    def pause(self):
        node = self.pick()
        with cut_off(node):
            node.signal(signal.SIGSTOP)
            yield Fault(f"pause {node}", [node], lambda: True)
            node.signal(signal.SIGCONT)

    def isolate(self):
        node = self.pick()
        with cut_off(node), isolated(node, self.peers(node)):
            yield Fault(f"isolate {node}", [node], lambda: True)

    def one_way(self):
        node = self.pick()
        direction, *ends = self.rng.choice([("from", [node], self.peers(node)), ("to", self.peers(node), [node])])
        with cut_off(node), dropped(*ends):
            yield Fault(f"drop packets {direction} {node}", [node], lambda: True)

    def cut_from_controllers(self):
        node = self.pick()
        controllers = self.peers(node, "controller")
        alone = cut_off(node) if controllers == self.peers(node) else contextlib.nullcontext()
        with alone, isolated(node, controllers):
            yield Fault(f"cut {node} from the controllers", [node], lambda: True)

    def block_port(self):
        plane = self.rng.choice(list(PLANES))
        node = self.pick(None if plane == "control" else "server")
        with dropped(self.peers(node), [node], PLANES[plane]):
            yield Fault(f"block the {plane} port of {node}", [node], lambda: True)

    def full_disk(self):
        node = self.pick()
        filler = fill_disk(node)
        yield Fault(f"fill the disk of {node}", [node])
        filler.unlink()

    def failed_fsync(self):
        node, once = self.pick(), self.rng.random() < 0.5
        node.control.syncs_affected, node.control.syncs_to_fail = 0, 1 if once else 1 << 60
        text = f"fail {'one fsync' if once else 'every fsync'} of {node}"
        yield Fault(text, [node], lambda: not once and node.control.syncs_affected > 0)
        node.control.syncs_to_fail = 0

    def hung_fsync(self):
        node = self.pick()
        node.control.syncs_affected, node.control.hang_syncs = 0, 1
        yield Fault(f"hang the fsync calls of {node}", [node], lambda: node.control.syncs_affected > 0)
        node.control.hang_syncs = 0

    def clock_jump(self):
        node = self.pick(self.rng.choice([None, "controller"]))
        offset = self.rng.choice(CLOCK_JUMPS) * self.rng.choice([1, 1, -1])
        node.control.clock_offset_seconds = offset
        amount = f"{offset // DAY:+} days" if abs(offset) >= DAY else f"{offset:+} s"
        yield Fault(f"move the clock of {node} by {amount}", [node])
        node.control.clock_offset_seconds = 0

    def wipe(self):
        node = self.pick()
        if self.cluster.having("controller") == [node]:
            raise NotApplicable
        node.kill()
        self.cluster.forget(node)
        shutil.rmtree(node.data)
        yield Fault(f"wipe {node}", [node], lambda: True)
        self.join_like(node)
        # It may have held the only replica of a segment, which the deep store must then supply.
        self.remove(node, "--force")

    def restore_directory(self):
        node = self.pick(self.rng.choice([None, "controller"]))
        # No subscriber has a whole catalog to recover from.
        if self.cluster.has_subscriptions and self.cluster.having("controller") == [node]:
            raise NotApplicable
        copy = self.cluster.folder / "old-data"
        copy_running(node, copy)
        time.sleep(self.rng.uniform(1, 4))
        with cut_off(node):
            node.kill()
            shutil.rmtree(node.data)
            run("mv", copy, node.data)
            node.start()
            is_only = self.cluster.having("controller") == [node]
            remedy = Remedy("gamay catalog recover", lambda: self.recover(node)) if is_only else None
            yield Fault(f"restart {node} from an older copy of its directory", [node], remedy=remedy)

    def clone_directory(self):
        node = self.pick()
        clone = self.cluster.create(",".join(node.roles), node.zone)
        copy_running(node, clone.data)
        clone.start()
        yield Fault(f"start {clone} from a copy of the directory of {node}", [node])
        clone.kill()

    def new_address(self):
        group = self.rng.choice([None, self.cluster.having("controller"), self.cluster.members])
        if group and self.taken.intersection(group):
            raise NotApplicable
        nodes = group or [self.pick()]
        self.taken.update(nodes)
        with contextlib.ExitStack() as stack:
            for node in nodes:
                stack.enter_context(cut_off(node))
                node.kill()
                node.address = self.cluster.new_address()
            for node in nodes:
                # Nodes find each other through any one that has kept its address.
                node.start(*(self.cluster.seeds() if len(nodes) == len(self.cluster.members) else []))
            yield Fault(f"restart {', '.join(map(str, nodes))} on new addresses", nodes)

    def throttle(self):
        if not self.proxy or self.proxy.throttled:
            raise NotApplicable
        self.proxy.throttled = True
        # Every load needs the deep store.
        yield Fault("throttle the deep store", self.cluster.having("controller"))
        self.proxy.throttled = False

    def kafka_outage(self):
        if not self.services:
            raise NotApplicable
        kafka = self.services.kafka
        if self.rng.random() < 0.5:
            kafka.kill()
            yield Fault("kill Kafka")
            kafka.start()
        else:
            kafka.process.send_signal(signal.SIGSTOP)
            yield Fault("pause Kafka")
            kafka.process.send_signal(signal.SIGCONT)

    def registry_outage(self):
        if not self.services:
            raise NotApplicable
        self.services.registry.schemas = {}
        yield Fault("hide the schemas of the registry")
        self.services.recover_registry()

    def decommission(self, role="server"):
        node = self.pick(role)
        self.taken.add(self.join_like(node))
        self.leave(node)
        yield Fault(f"decommission {node}")
        self.await_removal(node)

    def leave(self, node):
        self.cluster.administer("decommission", self.cluster.registration(node)["id"], "--no-wait")
        self.cluster.forget(node)
        self.leaving.append(node)

    def await_removal(self, node):
        self.checks.removed(node)
        node.kill()

    def replace_controller(self):
        # Only a decommission moves the replicas of a controller that is a server too.
        if self.cluster.shape == "combined" or self.rng.random() < 0.5:
            yield from self.decommission("controller")
            return
        node = self.pick("controller")
        self.taken.add(self.join_like(node))
        self.cluster.forget(node)
        self.remove(node)
        node.kill()
        yield Fault(f"replace {node}")

    def maintain(self):
        node = self.pick("server")
        try:
            self.cluster.command(self.cluster.having("controller"), "maintenance", "begin", node, timeout=60)
        except REQUEST_ERRORS as error:
            yield Fault(f"ask in vain to stop {node}: {error}")
        else:
            with cut_off(node):
                fleet.stop(node)
                self.checks.unaffected_by(node)
                yield Fault(f"stop {node} under a claim", [node], lambda: True)
                node.start()
        fleet.end_claims(self.cluster)

    def migrate(self):
        node = self.pick("server")
        with cut_off(node), fleet.migrated(self.cluster, node, self.checks.timeline.count):
            yield Fault(f"migrate {node} in place", [node])

    def retag(self):
        if self.cluster.shape == "combined":
            raise NotApplicable
        node = self.pick("server")
        self.taken.add(self.join_like(node))
        with fleet.outside_tenant(self.cluster, node, self.checks.timeline.count):
            yield Fault(f"move {node} to another tenant")
        self.leave(node)
        self.await_removal(node)

    def toggle_subscriptions(self):
        if self.cluster.shape == "combined":
            raise NotApplicable
        self.cluster.set_subscriptions(not self.cluster.has_subscriptions)
        yield Fault(f"turn subscriptions {'on' if self.cluster.has_subscriptions else 'off'}")

    def recover(self, controller):
        """Follows the manual's steps for a restored controller."""
        controller.signal(signal.SIGTERM)
        wait_for(f"{controller} to stop after SIGTERM", lambda: controller.exit_code() is not None, 60)
        self.cluster.command([controller], "catalog", "recover", "--data-dir", controller.data, timeout=60)
        controller.start()
        controller.await_ready()
        self.cluster.administer("catalog", "resume")

    def join_like(self, node):
        # The token needs a quorum, which another fault may have just given back.
        roles = ",".join(node.roles)
        return wait_for(f"a node to join for {node}", lambda: self.cluster.join(roles, node.zone), 60, pause=1)

    def remove(self, node, *flags):
        def removed():
            if entry := self.cluster.registration(node):
                self.cluster.administer("cluster", "remove", entry["id"], *flags)
            return not entry

        wait_for(f"{node} to be removed", removed, 60, REQUEST_ERRORS, pause=0.5)


# A round has at most one of these. It starts first and ends last, because an operator's steps need a working cluster.
EXCLUSIVE = [
    "wipe",
    "restore_directory",
    "clone_directory",
    "decommission",
    "replace_controller",
    "maintain",
    "migrate",
    "retag",
    "toggle_subscriptions",
]
# These start in this order, so that the firewall rules name the new addresses.
OVERLAPPING = [
    "kafka_outage",
    "registry_outage",
    "new_address",
    "kill",
    "terminate",
    "pause",
    "isolate",
    "one_way",
    "cut_from_controllers",
    "block_port",
    "full_disk",
    "failed_fsync",
    "hung_fsync",
    "clock_jump",
    "throttle",
]


@contextlib.contextmanager
def cut_off(node):
    node.cut_off_until = float("inf")
    yield
    node.cut_off_until = time.monotonic()


@contextlib.contextmanager
def dropping(packets, port=None):
    """Nodes talk over UDP, so clients still reach them."""
    name = f"soak{next(rule_sets)}"
    rule = f"{packets} {f'udp dport {port}' if port else 'meta l4proto udp'} drop"
    run("nft", "-f", "-", input=f"table ip {name} {{ chain input {{ type filter hook input priority 0; {rule}; }}; }}")
    try:
        yield
    finally:
        run("nft", "delete", "table", "ip", name)


def addresses(nodes):
    return "{" + ",".join(node.address for node in nodes) + "}"


def dropped(senders, receivers, port=None):
    return dropping(f"ip saddr {addresses(senders)} ip daddr {addresses(receivers)}", port)


@contextlib.contextmanager
def only_each_other(nodes):
    """Cuts them from all other nodes, also from those that join later."""
    group = addresses(nodes)
    with dropping(f"ip saddr {group} ip daddr != {group}"), dropping(f"ip saddr != {group} ip daddr {group}"):
        yield


@contextlib.contextmanager
def isolated(node, peers):
    with dropped([node], peers), dropped(peers, [node]):
        yield


def fill_disk(node):
    """Returns the file that fills it."""
    filler = node.disk / "filler"
    with filler.open("wb", buffering=0) as file:
        try:
            while file.write(bytes(1 << 20)):
                pass
        except OSError as error:
            assert error.errno == errno.ENOSPC, error
    return filler


def copy_running(node, target):
    """Copies the data directory as a disk snapshot would."""
    node.signal(signal.SIGSTOP)
    time.sleep(0.1)
    run("cp", "--archive", node.data, target)
    node.signal(signal.SIGCONT)
