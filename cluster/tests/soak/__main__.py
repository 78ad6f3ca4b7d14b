"""Runs random operations and faults on a cluster of real processes, and checks the results against a model."""

import argparse
import collections
import contextlib
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import traceback
from pathlib import Path

from system.streams.kafka_fixture import install_kafka

from soak.faults import EXCLUSIVE, OVERLAPPING
from soak.nodes import SHAPES, run
from soak.runner import DEEP_STORES, Run
from soak.scenarios import SCENARIOS, run_scenario
from soak.streams import scenarios  # noqa: F401 (registers its scenarios)
from soak.streams.sources import SOURCES, Services
from soak.tables import OPERATIONS


def parse_options():
    parser = argparse.ArgumentParser(prog="soak", description=__doc__)
    parser.add_argument("--gamay", required=True, type=os.path.abspath, help="the binary to test")
    parser.add_argument("--weed", type=os.path.abspath, help="the SeaweedFS binary, for an S3 deep store")
    parser.add_argument("--out", required=True, type=lambda path: Path(path).absolute(), help="for failed seeds' logs")
    parser.add_argument("--seed", type=int, default=int(time.time()), help="the first seed (default: the time)")
    parser.add_argument("--seeds", type=int, default=1, help="how many seeds to run")
    parser.add_argument("--seconds", type=float, default=300, help="the duration of each seed")
    parser.add_argument("--json", action="store_true", help="print one JSON object per seed")
    names = "run these fixed scenarios instead of seeds (default: all): " + ", ".join(SCENARIOS)
    parser.add_argument("--scenarios", nargs="*", choices=list(SCENARIOS), metavar="NAME", help=names)
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    fixed = parser.add_argument_group("instead of the seed's choice")
    fixed.add_argument("--shape", choices=SHAPES)
    fixed.add_argument("--subscriptions", action=argparse.BooleanOptionalAction, help="at the start")
    fixed.add_argument("--deep-store", choices=sorted(set(DEEP_STORES)))
    for flag, kinds in (("--faults", EXCLUSIVE + OVERLAPPING), ("--operations", OPERATIONS)):
        fixed.add_argument(flag, nargs="+", choices=kinds, metavar="KIND", help=", ".join(kinds))
    sources = "where the real-time tables read from (default: all): " + ", ".join(SOURCES)
    parser.add_argument("--sources", nargs="+", choices=SOURCES, default=list(SOURCES), metavar="KIND", help=sources)
    options = parser.parse_args()
    options.needs_kafka = options.scenarios is None and options.sources != ["embedded"]
    if not options.weed and options.scenarios is None and options.deep_store in (None, "s3"):
        parser.error("give --weed, or --deep-store default or file")
    return options


def run_isolated():
    """Runs this command again in namespaces, so that its firewall rules, mounts and processes end with it."""
    namespaces = ["--net", "--mount-proc", "--pid", "--kill-child", *(["--map-root-user"] if os.geteuid() else [])]
    command = ["unshare", *namespaces, sys.executable, "-m", "soak", *sys.argv[1:], "--isolated"]
    # unshare ignores SIGTERM, but subprocess.run kills it on an interrupt.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with tempfile.TemporaryDirectory(prefix="gamay-soak-", ignore_cleanup_errors=True) as scratch:
        env = {**os.environ, "TMPDIR": scratch, "PATH": os.environ["PATH"] + ":/usr/sbin"}
        return subprocess.run(command, env=env).returncode


def run_seed(seed, options, services):
    shutil.rmtree(options.out / str(seed), ignore_errors=True)
    if services:
        services.recover()
    soak = Run(seed, options, services)
    if not options.json:
        subscriptions = ", subscriptions" if soak.subscriptions else ""
        print(f"seed {seed}: {soak.shape} nodes, {soak.store} deep store{subscriptions}", flush=True)
    soak.execute()
    timeline = soak.timeline
    if options.json:
        violations = {check: event.text for check, event in timeline.violations.items()}
        print(json.dumps({"seed": seed, "violations": violations, "counts": timeline.counts}), flush=True)
    elif timeline.violations:
        print(timeline.report())
        print(f"seed {seed} FAILED; its logs and timeline are in {soak.folder}\n", flush=True)
    if not timeline.violations:
        shutil.rmtree(soak.folder)
    return timeline


def passes(name, options):
    folder, started, error = options.out / name, time.monotonic(), None
    shutil.rmtree(folder, ignore_errors=True)
    try:
        run_scenario(name, options.gamay, folder)
        shutil.rmtree(folder)
    except Exception:
        error = traceback.format_exc()
    if options.json:
        print(json.dumps({"scenario": name, "error": error}), flush=True)
    else:
        outcome = f"FAILED; its logs are in {folder}\n{error}" if error else f"ok, {time.monotonic() - started:.0f} s"
        print(f"{name}: {outcome}", flush=True)
    return not error


def main():
    options = parse_options()
    if not options.isolated:
        if options.needs_kafka or options.scenarios is not None:
            # The namespaces have no network.
            install_kafka()
        sys.exit(run_isolated())
    run("ip", "link", "set", "lo", "up")
    if options.scenarios is not None:
        results = [passes(name, options) for name in options.scenarios or SCENARIOS]
        if not options.json:
            print(f"{sum(results)} passed, {results.count(False)} failed")
        sys.exit(not all(results))
    with Services() if options.needs_kafka else contextlib.nullcontext() as services:
        timelines = [run_seed(seed, options, services) for seed in range(options.seed, options.seed + options.seeds)]
    failed = sum(bool(timeline.violations) for timeline in timelines)
    if not options.json:
        counts = sum((timeline.counts for timeline in timelines), collections.Counter())
        print(*(f"{count:8} {what}" for what, count in sorted(counts.items())), sep="\n")
        print(f"{len(timelines) - failed} passed, {failed} failed")
    sys.exit(bool(failed))


try:
    main()
except KeyboardInterrupt:
    sys.exit("cancelled")
