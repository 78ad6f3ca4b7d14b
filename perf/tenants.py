#!/usr/bin/env python3
"""Measures what tenant isolation costs a lookup, and what another user's cross joins do to it.

Every lookup has a new literal, and every answer is checked. The cases take turns, and each figure is the median of the
rounds. Exit code 1: an answer is wrong, a query failed, or a target is missed.
"""

import argparse
import contextlib
import json
import random
import ssl
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow.parquet as pq
from bench import clients, deployment, engines, gate, usage
from bench.serving_data import Data
from harness import Node, request, wait_for

OVERHEAD_TARGET, P99_TARGET, CROSS_JOINS = 1.1, 2.0, 64
SEGMENTS, SHOPS_VISIBLE = 4, 1000
FILTER = f"shop < {SHOPS_VISIBLE}"
LOOKUP = "SELECT count(*), sum(cents) FROM events WHERE usr = {}"
CROSS_JOIN = (
    "SET timeoutMs = 600000; SELECT count(*) FROM users x, users y, users z WHERE (x.usr + y.usr + z.usr) % 7 = 1"
)
# Seconds between a response and the next request.
PAUSES = {"back to back": 0.0, "2 ms apart": 0.002}


class SecureNode(Node):
    """One node with TLS and login."""

    def __init__(self, gamay: Path, folder: Path) -> None:
        flags = ["--secure", "--postgres-port=0", "--flight-port=0", f"--query-log={folder / 'queries.jsonl'}"]
        super().__init__(gamay, "start", flags, folder / "data", log=folder / "secure.log")
        self.controller, self.broker = (url.replace("http:", "https:") for url in (self.controller, self.broker))
        self.tls = ssl.create_default_context(cafile=folder / "data/tls/ca.pem")
        self.admin = "Bearer " + (folder / "data/admin.token").read_text().strip()

    def is_ready(self) -> bool:
        return "\nready" in self.output()

    def call(self, method: str, url: str, body: object = None, who: str | None = None) -> Any:
        return request(method, url, body, {"Authorization": who or self.admin}, 900, self.tls).ok()

    def user(self, name: str, **grants: object) -> str:
        user = {"username": name, "password": "correct horse", "role": "USER", "permissions": ["READ"], **grants}
        self.call("POST", f"{self.controller}/users", user)
        return "Bearer " + str(self.call("POST", f"{self.controller}/tokens", {"username": name})["token"])

    @contextlib.contextmanager
    def flooded(self) -> Iterator[None]:
        def running() -> Any:
            sql = "SELECT count(*) FROM system.queries WHERE user_name = 'heavy'"
            return self.call("POST", f"{self.broker}/query", {"sql": sql})["resultTable"]["rows"][0][0]

        heavy = self.user("heavy")
        with ThreadPoolExecutor(CROSS_JOINS) as pool:
            try:
                for _ in range(CROSS_JOINS):
                    pool.submit(self.call, "POST", f"{self.broker}/query", {"sql": CROSS_JOIN}, heavy)
                wait_for("the cross joins", lambda: running() == CROSS_JOINS)
                yield
                if running() != CROSS_JOINS:
                    raise engines.Failed("a cross join ended during the measurement")
            finally:
                self.call("DELETE", f"{self.controller}/users/heavy")


@dataclass
class Case:
    client: clients.Clients
    pid: int
    statement: str
    # The count and the sum of each user.
    expected: Any
    draw: random.Random = field(default_factory=lambda: random.Random(0))

    def run(self, count: int, pause: float = 0) -> tuple[float, list[float]]:
        """The node's CPU time per lookup, and each latency, in microseconds."""
        users = [self.draw.randrange(len(self.expected)) for _ in range(count)]
        requests = [self.client.encode(self.statement.format(user)) for user in users]
        bodies, latencies, before = [], [], usage.cpu_ms([self.pid])
        for one in requests:
            started = time.perf_counter()
            bodies += self.client.exchange([one])
            latencies.append((time.perf_counter() - started) * 1e6)
            if pause:
                time.sleep(pause)
        spent = usage.cpu_ms([self.pid]) - before
        for user, body in zip(users, bodies, strict=True):
            if [value or 0 for value in clients.rows(body)[0]] != list(self.expected[user]):
                raise engines.Failed(f"wrong answer to {self.statement.format(user)}: {clients.rows(body)}")
        return spent * 1000 / count, latencies


def totals(data: Data, shops: float) -> Any:
    user, shop, cents = (data.events[name].to_numpy() for name in ("usr", "shop", "cents"))
    visible = shop < shops
    return np.stack([np.bincount(user, weights, len(data.users)) for weights in (visible, visible * cents)], axis=1)


def deploy(args: argparse.Namespace, stack: contextlib.ExitStack) -> tuple[SecureNode, dict[str, Case]]:
    folder, data = Path(stack.enter_context(tempfile.TemporaryDirectory())), Data.generate(args.rows)
    # The second node starts with login on a folder that was loaded without.
    with deployment.single_node(args.gamay, folder) as loading:
        plain = stack.enter_context(deployment.single_node(args.gamay, folder / "plain"))
        for name, table, parts in (("events", data.events, SEGMENTS), ("users", data.users, 1)):
            pq.write_table(table, file := folder / f"{name}.parquet")
            for node in (plain, loading):
                node.ingest(name, file, "--sort=usr", f"--rows-per-segment={-(-len(table) // parts)}")
    secure = stack.enter_context(SecureNode(args.gamay, folder))
    wait_for("the segments", lambda: request("GET", f"{secure.broker}/health", tls=secure.tls).status == 200)
    everything, visible = totals(data, np.inf), totals(data, SHOPS_VISIBLE)

    def case(statement: str, expected: Any, who: str | None = None) -> Case:
        client = clients.Clients(secure.broker, 1, (secure.tls, who)) if who else clients.Clients(plain.broker, 1)
        stack.callback(client.close)
        return Case(client, secure.process.pid if who else plain.pids["server"], statement, expected)

    return secure, {
        "no login": case(LOOKUP, everything),
        "no login, the filter in WHERE": case(f"{LOOKUP} AND {FILTER}", visible),
        "TLS, login, log file": case(LOOKUP, everything, secure.user("reader")),
        "TLS, login, log file, row filter": case(LOOKUP, visible, secure.user("ada", rlsFilters={"events": [FILTER]})),
    }


def measure(args: argparse.Namespace) -> tuple[dict[str, float], dict[str, list[float]]]:
    """CPU time of each case, and p99 without and with the cross joins for each pause."""
    with contextlib.ExitStack() as stack:
        secure, cases = deploy(args, stack)
        # The first round warms up.
        rounds = [[case.run(args.queries)[0] for case in cases.values()] for _ in range(3 * args.rounds + 1)][1:]
        cpu = dict(zip(cases, map(statistics.median, zip(*rounds, strict=True)), strict=True))

        *_, filtered = cases.values()
        p99s = []
        for number in range(1, args.rounds + 1):
            print(f"round {number} of {args.rounds}", file=sys.stderr, flush=True)
            for surroundings in (contextlib.nullcontext(), secure.flooded()):
                with surroundings:
                    p99s.append([np.percentile(filtered.run(args.queries, pause)[1], 99) for pause in PAUSES.values()])
        medians = np.median(np.reshape(p99s, (args.rounds, 2, len(PAUSES))), axis=0)
        return cpu, dict(zip(PAUSES, medians.T.tolist(), strict=True))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--gamay", type=Path, default="target/release/gamay", help="the binary to measure")
    parser.add_argument("--rows", type=int, default=2_000_000)
    parser.add_argument("--queries", type=int, default=2000, help="of each case in each round")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--json", action="store_true", help="print JSON instead of tables")
    gate.add_flag(parser)
    args = parser.parse_args()
    if args.rows < 1_000_000 or min(args.queries, args.rounds) < 1:
        parser.error("--queries and --rounds must be positive, and --rows at least a million, so that the joins last")
    cpu, p99 = measure(args)
    _, base, _, isolated = cpu.values()
    ratios = {"overhead": isolated / base, **{name: beside / idle for name, (idle, beside) in p99.items()}}
    missed = [name for name, ratio in ratios.items() if ratio > (P99_TARGET if name in p99 else OVERHEAD_TARGET)]
    if args.json:
        print(json.dumps({"cpu_micros": cpu, "p99_micros": p99, "ratios": ratios, "missed": missed}, indent=1))
    else:
        print(f"{'':34}CPU µs  ratio")
        for name, micros in cpu.items():
            print(f"{name:34}{micros:6.1f}  {micros / base:5.2f}")
        print(f"\n{'p99 µs':14}    idle  beside {CROSS_JOINS} cross joins  ratio")
        for name, (idle, beside) in p99.items():
            print(f"{name:14}{idle:8.0f}{beside:23.0f}{beside / idle:7.2f}")
        print(f"\ntargets {OVERHEAD_TARGET} and {P99_TARGET}; missed: {', '.join(missed) or 'none'}")
    return 1 if args.gate and missed else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except engines.Failed as failure:
        sys.exit(str(failure))
