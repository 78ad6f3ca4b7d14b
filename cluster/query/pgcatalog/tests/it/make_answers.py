#!/usr/bin/env python3
"""Writes answers.txt: what PostgreSQL answers to the queries of queries.sql.

  make_answers.py "host=127.0.0.1 user=postgres"

Needs psql and an empty database of PostgreSQL 15 or newer with the locale C.
"""
import os
import subprocess
import sys

here = os.path.dirname(os.path.abspath(__file__))
with open(f"{here}/queries.sql", encoding="utf-8") as file:
    queries = [line.strip() for line in file if line.strip()]
with open(f"{here}/answers.txt", "w", encoding="utf-8") as out:
    for query in queries:
        run = subprocess.run(["psql", sys.argv[1], "-XAtq", "-v", "ON_ERROR_STOP=1", "-F", "\t", "-P", "null=<null>", "-c", query],
                             capture_output=True, text=True)
        if run.returncode:
            sys.exit(f"{query}\n{run.stderr}")
        out.write(f"{query}\n{run.stdout}\n")
