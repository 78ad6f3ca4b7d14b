#!/usr/bin/env python3
"""Is an index used where it pays, and a scan where it does not? Filters from one row in 100,000 to all of them, each asked as
Gamay chooses and with `skipIndexes`, in turn. Fails where the choice takes more than 1.3 times as long as the better of both.

  python3 perf/index_choice.py --target target/release [--rows 4000000] [--runs 15] [--json FILE]

Needs numpy and pyarrow. Columns of integers without an order, each with an inverted and a range index; one has a dictionary, one
has none.
"""
import argparse
import json
import os
import statistics
import sys
import tempfile

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from bench import engines, gate

VALUES = 100_000
# Times that differ by less are not told apart.
FLOOR_MS = 0.05


def write(folder, rows):
    random = np.random.default_rng(1)
    table = pa.table({name: random.integers(0, VALUES, rows, dtype=np.int32) for name in ("ids", "raw", "amount")})
    pq.write_table(table, os.path.join(folder, "choice.parquet"))
    fields = [{"name": name, "dataType": "INT"} for name in ("ids", "raw")]
    schema = {"schemaName": "choice", "dimensionFieldSpecs": fields, "metricFieldSpecs": [{"name": "amount", "dataType": "INT"}]}
    config = {
        "tableName": "choice", "tableType": "OFFLINE", "segmentsConfig": {"replication": "1"}, "tenants": {}, "metadata": {},
        "tableIndexConfig": {"loadMode": "MMAP", "noDictionaryColumns": ["raw", "amount"], "invertedIndexColumns": ["ids"],
                             "rangeIndexColumns": ["ids", "raw"]},
    }
    for name, document in (("schema", schema), ("config", config)):
        with open(os.path.join(folder, name + ".json"), "w") as file:
            json.dump(document, file)


def measure(engine, sql, runs):
    """Medians of the choice and of the scan, asked in turn."""
    skip = "SET skipIndexes='ids=inverted,range&raw=range'; "
    times = {"": [], skip: []}
    answers = set()
    for run in range(runs + 2):
        for before, taken in times.items():
            milliseconds, rows = engine.ask(before + sql)
            answers.add(str(rows))
            if run > 1:
                taken.append(milliseconds)
    if len(answers) > 1:
        sys.exit(f"the answer depends on the index: {sql}: {answers}")
    return [statistics.median(taken) for taken in times.values()]


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--target", default="target/release", help="folder of the binaries")
    parser.add_argument("--rows", type=int, default=4_000_000)
    parser.add_argument("--runs", type=int, default=15)
    parser.add_argument("--json", metavar="FILE")
    gate.add_flag(parser)
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        write(folder, args.rows)
        options = ["--schema", f"{folder}/schema.json", "--table-config", f"{folder}/config.json"]
        table = {"name": "choice", "file": f"{folder}/choice.parquet", "rows": args.rows, "options": options}
        engines.load_gamay(f"{args.target}/gamay", f"{folder}/data", [table], f"{folder}/node.log")
        engine = engines.InProcess(f"{args.target}/gamay-perf", f"{folder}/data")
        found = []
        print("column  rows that pass  chosen ms  scan ms  chosen / better")
        for column in ("ids", "raw"):
            for share in (1e-5, 1e-4, 1e-3, 1e-2, 0.1, 0.5, 1):
                sql = f"SELECT COUNT(*), SUM(amount) FROM choice WHERE {column} < {round(VALUES * share)}"
                chosen, scan = measure(engine, sql, args.runs)
                better = min(chosen, scan)
                found.append({"column": column, "share": share, "chosen_ms": chosen, "scan_ms": scan})
                slow = chosen > 1.3 * better and chosen - better > FLOOR_MS
                print(f"{column:6}  {100 * share:13.3f}%  {chosen:9.3f}  {scan:7.3f}  {chosen / better:15.2f}{'  SLOW' if slow else ''}")
                found[-1]["slow"] = slow
        engine.close()
    if args.json:
        with open(args.json, "w") as file:
            json.dump(found, file, indent=1)
    sys.exit(gate.exit_code(args, [f"{entry['column']} at {entry['share']:.3%}" for entry in found if entry["slow"]]))


if __name__ == "__main__":
    main()
