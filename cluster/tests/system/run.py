#!/usr/bin/env python3
"""Runs the system tests against the built binary: real clients, hostile environments, hardware, the quickstart itself.

  run.py --gamay target/release/gamay --sample-data perf/data/nycflights13 [--only TEXT]

Each function named test_* of the modules below is one test; it raises to fail and returns a text to be skipped with that
reason. Prints a line a test and 'N passed, N failed, N skipped'.
"""
import argparse
import os
import sys
import time
import traceback

import analytical_queries
import clients
import cluster_faults
import cluster_manual
import console
import console_cluster
import console_operations
import consuming_segments
import decimals
import disaster_recovery
import distributed_joins
import documents
import doors
import drivers
import environments
import file_formats
import file_loads
import full_disk
import hardware
import indexes
import maintenance
import memory_limit
import minion_tasks
import monitoring
import packages
import pinot_endpoints
import pinot_functions
import prompt
import quic_protocol
import quickstart
import random_requests
import random_sql
import realtime_cluster
import realtime_operations
import rebalance
import reloads
import remote_files
import row_deletes
import search_functions
import security
import security_protocols
import segment_replacement
import sql_dialect
import sql_features
import storage
import stream_embedded
import stream_formats
import stream_scenarios
import superset
import upgrades
import upserts

parser = argparse.ArgumentParser()
parser.add_argument("--gamay", required=True)
parser.add_argument("--sample-data", required=True)
parser.add_argument("--node-modules", help="folder with node_modules of package.json")
parser.add_argument("--debian", help="folder with the .deb; a small Debian is kept there to install it in")
parser.add_argument("--only", default="")
args = parser.parse_args()
args.gamay, args.sample_data = os.path.abspath(args.gamay), os.path.abspath(args.sample_data)
args.debian = args.debian and os.path.abspath(args.debian)

passed, failed, skipped = 0, 0, 0
for module in (quickstart, documents, prompt, clients, superset, console, console_cluster, console_operations, doors, random_sql, sql_dialect, sql_features, random_requests, storage,
               indexes, search_functions, analytical_queries, decimals,
               drivers, file_formats, file_loads, remote_files, consuming_segments, upserts,
               realtime_operations, realtime_cluster, upgrades, disaster_recovery, pinot_endpoints, pinot_functions,
               distributed_joins, reloads, segment_replacement,
               maintenance, memory_limit, minion_tasks, monitoring, rebalance, row_deletes,
               security, security_protocols, environments, hardware, full_disk, cluster_manual, cluster_faults, quic_protocol, packages,
               stream_scenarios, stream_formats, stream_embedded):
    for name, test in list(vars(module).items()):
        if not name.startswith("test_") or args.only not in f"{module.__name__}.{name}":
            continue
        started = time.time()
        try:
            reason = test(args)
        except Exception:
            failed += 1
            print(f"FAIL {module.__name__}.{name}\n{traceback.format_exc()}", flush=True)
            continue
        if reason is None:
            passed += 1
            print(f"ok   {module.__name__}.{name} ({time.time() - started:.1f} s)", flush=True)
        else:
            skipped += 1
            print(f"skip {module.__name__}.{name}: {reason}", flush=True)
print(f"{passed} passed, {failed} failed, {skipped} skipped")
sys.exit(1 if failed or not passed else 0)
