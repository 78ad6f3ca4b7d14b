#!/usr/bin/env python3
"""Requests that schemathesis makes of what /openapi.json of either port says: each is answered with a status that is described
there, none with an error of the server, and the node goes on.

  python -m system.clients.random_requests --gamay target/release/gamay --sample-data perf/data/nycflights13 [--seed N] [--examples N]
                     by hand; 150 examples for each path take about 10 minutes
"""
import argparse
import os
import subprocess
import sys
import tempfile

from harness import node

CHECKS = "not_a_server_error,status_code_conformance,content_type_conformance,response_schema_conformance,unsupported_method"
# What is not there yet and what is busy are answers too, where the document has them.
CONFIG = '[checks.not_a_server_error]\nexpected-statuses = ["2xx", "3xx", "4xx", 501, 503]\n'


def ask(folder, url, seed, examples, *choice):
    config = os.path.join(folder, "schemathesis.toml")
    with open(config, "w") as f:
        f.write(CONFIG)
    command = [os.path.join(os.path.dirname(sys.executable), "schemathesis"), "--config-file", config, "--no-color", "run",
               url + "/openapi.json", "--phases", "examples,coverage,fuzzing", "--checks", CHECKS, "--seed", str(seed),
               "--max-examples", str(examples), "--continue-on-failure", "--no-shrink", "--request-timeout", "60", "--suppress-health-check", "all", *choice]
    done = subprocess.run(command, cwd=folder, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    assert done.returncode == 0, done.stdout


def run(gamay, sample_data, seed, examples):
    with tempfile.TemporaryDirectory() as folder, node.Node(gamay, "start") as served:
        for table in ("airlines", "airports", "planes"):
            file = os.path.join(sample_data, table + ".parquet")
            subprocess.run([gamay, "ingest", file, "--table", table, "--controller", served.controller], check=True, capture_output=True)
        ask(folder, served.broker, seed, examples)
        ask(folder, served.controller, seed, examples, "--exclude-method", "DELETE")
        ask(folder, served.controller, seed, examples, "--include-method", "DELETE")
        assert served.rows("SELECT 1") == [[1]]
        assert "panicked" not in served.output(), served.output()


def test_every_path_answers_random_requests(args):
    run(args.gamay, args.sample_data, seed=1, examples=5)


if __name__ == "__main__":
    parser = argparse.ArgumentParser()
    parser.add_argument("--gamay", required=True)
    parser.add_argument("--sample-data", required=True)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--examples", type=int, default=150)
    options = parser.parse_args()
    run(os.path.abspath(options.gamay), os.path.abspath(options.sample_data), options.seed, options.examples)
