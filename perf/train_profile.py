#!/usr/bin/env python3
"""Runs small versions of the benchmarks on instrumented binaries, and makes the PGO profile from their counts.

`make profile-train` runs this. Each workload's counts are kept, so that one can be repeated alone.
Exit code 1: an answer is wrong, a query failed, or a process lost its counts. Speed is not checked.
"""

import argparse
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import make_profile

HERE = Path(__file__).resolve().parent
ANALYTICS = "analytics.py --gamay {gamay} --cache {cache} --seed 1 --no-hyper --draws 2 --runs 2 --seconds 4"
ANALYTICS += " --commit-seconds 1"
SERVING = "serving.py --gamay {gamay} --seed 1 --rows 200000"
# The weight and the command. With a weight of 10, what runs for 10,000 small queries is hot (see with_pgo.sh).
WORKLOADS = {
    "production": (10, f"{SERVING} production --segments 100 --rounds 2 --seconds 3"),
    "serving": (10, f"{SERVING} layouts forms cluster --rounds 2"),
    "login": (10, "tenants.py --gamay {gamay} --rows 1000000 --rounds 1 --queries 2000"),
    "applications": (1, "applications.py --gamay {gamay} --cache {cache} --seed 1 --scale 0.1 --runs 2 --no-chdb"),
    "tpch": (1, f"{ANALYTICS} tpch --scale 0.1"),
    "tpch-cluster": (1, f"{ANALYTICS} tpch --scale 0.05 --servers 3 --no-ingestion"),
    "generated": (1, f"{ANALYTICS} generated --scale 0.04 --data-seed 1"),
    "kafka": (1, "stream_bench.py --gamay {gamay} --only rate freshness --rows 300000 --runs 1 --seconds 3"),
    "scans": (
        1,
        "bench.py --target {binaries} --cache {cache} --scale 0.1 --peers duckdb --no-limits --runs 3 "
        "--load-seconds 0.5",
    ),
}


def train(name: str, args: argparse.Namespace, tool: str) -> str | None:
    """Writes the workload's counts, or returns why there are none."""
    weight, template = WORKLOADS[name]
    paths = {"gamay": args.binaries / "gamay", "binaries": args.binaries, "cache": args.cache}
    script, *options = (word.format(**paths) for word in template.split())
    counts, log = args.counts / f"{name}.profdata", args.counts / f"{name}.log"
    counts.unlink(missing_ok=True)
    with tempfile.TemporaryDirectory(dir=args.counts) as raw, log.open("w") as output:
        # A process creates its file when it starts, and fills it when it exits normally.
        env = {**os.environ, "LLVM_PROFILE_FILE": f"{os.path.abspath(raw)}/%p.profraw"}
        command = [sys.executable, str(HERE / script), *options, "--no-gate"]
        if subprocess.run(command, env=env, stdout=output, stderr=output, check=False).returncode:
            return f"failed; see {log}"
        files = sorted(Path(raw).iterdir())
        if not files:
            sys.exit(f"the binaries in {args.binaries} are not instrumented: run make profile-build")
        if killed := [file.stem for file in files if not file.stat().st_size]:
            return f"the processes {', '.join(killed)} did not exit normally and lost their counts; see {log}"
        inputs = (f"--weighted-input={weight},{file}" for file in files)
        subprocess.run([tool, "merge", "--sparse", f"--output={raw}/merged", *inputs], check=True)
        Path(raw, "merged").rename(counts)
    return None


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--binaries", type=Path, required=True, help="folder with the instrumented gamay and gamay-perf")
    add("--cache", type=Path, required=True, help="folder for generated data")
    add("--counts", type=Path, required=True, help="folder for each workload's counts and log")
    add("--out", required=True, metavar="PROFILE")
    add("--only", nargs="*", choices=WORKLOADS, default=WORKLOADS, help="run only these, and reuse the others' counts")
    args, tool = parser.parse_args(), make_profile.profdata()
    if not os.access(args.binaries / "gamay", os.X_OK):
        parser.error(f"{args.binaries} has no gamay: run make profile-build")
    args.counts.mkdir(parents=True, exist_ok=True)
    for name in args.only:
        started = time.monotonic()
        problem = train(name, args, tool)
        print(f"{name:14}{time.monotonic() - started:4.0f} s  {problem or 'ok'}", flush=True)
    files = [args.counts / f"{name}.profdata" for name in WORKLOADS]
    if missing := " ".join(file.stem for file in files if not file.exists()):
        sys.exit(f'{args.out} is unchanged, because counts are missing: run make profile-train ARGS="--only {missing}"')
    make_profile.write(tool, files, args.out)


if __name__ == "__main__":
    main()
