#!/usr/bin/env python3
"""Measures query p99 while a table moves between two sets of servers, against the same cluster at rest."""

import argparse
import json
import random
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from bench import gate, numbered_rows
from bench.deployment import Deployment, playground
from harness import request

TARGET = 1.2
SEGMENTS = 48


def call(deployment: Deployment, method: str, path: str, body: object = None) -> dict[str, list[str]]:
    return dict(request(method, deployment.controller + path, body).ok())


def query_while(deployment: Deployment, rows: int, busy: Callable[[], bool]) -> list[float]:
    latencies = []
    while busy():
        keys = random.sample(range(numbered_rows.KEYS), 10)
        lookups = [numbered_rows.LOOKUP.format(table="moved", key=key) for key in keys]
        latencies += deployment.run(lookups, [numbered_rows.lookup(key, rows) for key in keys])
        time.sleep(0.02)
    return latencies


def move(
    args: argparse.Namespace, deployment: Deployment, servers: dict[str, bool]
) -> tuple[list[float], list[float], int, float]:
    """Returns the latencies during and after the move, its bytes and its seconds."""
    for server, enabled in servers.items():
        tenant = "DefaultTenant" if enabled else "spare"
        call(deployment, "PUT", f"/instances/{server}/updateTags?tags={tenant}_OFFLINE")
    command = [args.gamay, "rebalance", "moved", "--wait", "--json", "--controller", deployment.controller]
    started = time.monotonic()
    with subprocess.Popen(command, stdout=subprocess.PIPE) as job:
        during = query_while(deployment, args.rows, lambda: job.poll() is None)
        summary = json.loads(job.communicate()[0])["rebalanceSummaryResult"]["segmentInfo"]
    seconds = time.monotonic() - started
    after = query_while(deployment, args.rows, lambda: time.monotonic() < started + 2 * seconds)
    return during, after, summary["totalEstimatedDataToBeMovedInBytes"], seconds


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gamay", default="target/release/gamay")
    parser.add_argument("--rows", type=int, default=2_000_000, help="of about 100 bytes each")
    parser.add_argument("--rates", type=int, nargs="+", default=[200, 20], help="download limits in MiB/s per server")
    gate.add_flag(parser)
    args, missed = parser.parse_args(), []
    with tempfile.TemporaryDirectory() as folder, playground(args.gamay, Path(folder, "cluster"), 2) as deployment:
        file = Path(folder, "moved.csv")
        with file.open("w") as out:
            out.write("id,v,payload\n")
            out.writelines(
                f"{numbered_rows.key_of(row, args.rows)},{row},{random.randbytes(90).hex()}\n"
                for row in range(args.rows)
            )
        flags = [
            "--replication=1",
            f"--rows-per-segment={args.rows // SEGMENTS}",
            "--controller",
            deployment.controller,
        ]
        subprocess.check_output([args.gamay, "ingest", file, "--table=moved", *flags])
        servers = [name for name in call(deployment, "GET", "/instances")["instances"] if name.startswith("Server")]
        call(deployment, "POST", "/cluster/configs", {"gamay.server.releaseDelay": "1s"})
        move(args, deployment, {servers[0]: True, servers[1]: False})
        for rate in args.rates:
            call(deployment, "POST", "/cluster/configs", {"gamay.server.download.bytesPerSecond": rate << 20})
            there, back = (move(args, deployment, {new: True, old: False}) for old, new in (servers, servers[::-1]))
            during, idle = (
                statistics.quantiles(times, n=100)[98] for times in (there[0] + back[0], there[1] + back[1])
            )
            print(
                f"limit {rate} MiB/s: moved {(there[2] + back[2]) >> 20} MiB in {there[3] + back[3]:.1f} s;"
                f" p99 {during:.2f} ms over {len(there[0] + back[0])} queries,"
                f" idle {idle:.2f} ms, ratio {during / idle:.2f}"
            )
            if during > TARGET * idle:
                missed.append(f"p99 within {TARGET}x at {rate} MiB/s")
    return gate.exit_code(args, missed)


if __name__ == "__main__":
    sys.exit(main())
