"""Superset, Ibis and DuckDB's ATTACH must get the same results from Gamay as from PostgreSQL."""

import argparse
import csv
import datetime
import json
import math
import os
import random
import subprocess
import sys
import tempfile
from pathlib import Path

from harness import Node
from system.files.loading import Loader
from system.query.postgres_server import Session, port_url, postgres_server

# The environment of each script, and the databases that it must work with.
CLIENTS = {
    "superset_client": ("superset", ["gamay_postgres"]),
    "ibis_client": ("ibis", ["gamay_postgres"]),
    "duckdb_client": ("ibis", ["gamay_postgres", "gamay"]),
}
# A schema lists metrics last.
COLUMNS = "id int, at timestamp, day date, seconds int, millis bigint, city text, paid boolean, amount float8"


def orders():
    rng, first = random.Random(48), datetime.datetime(2023, 12, 20, tzinfo=datetime.UTC)
    for id in range(2_000):
        at = first + datetime.timedelta(milliseconds=rng.randrange(130 * 86_400_000))
        city = rng.choice(["Oslo", "oslo", "Zürich", "a_b", "San José", None])
        times = [f"{at:%F %T.%f}", at.date(), int(at.timestamp()), round(at.timestamp() * 1000)]
        yield [
            id,
            *times,
            city,
            rng.choice(["true", "false"]),
            rng.choice([None, *[rng.randrange(-400, 4000) / 4] * 9]),
        ]


def load(loader, postgres):
    path = loader.folder / "orders.csv"
    with path.open("w") as file:
        csv.writer(file).writerows([[column.split()[0] for column in COLUMNS.split(", ")], *orders()])
    loader.run("ingest", path, "--table", "orders")
    postgres.rows(f"CREATE TABLE orders ({COLUMNS})")
    with postgres.connection.cursor().copy("COPY orders FROM STDIN (FORMAT csv, HEADER)") as copy:
        copy.write(path.read_bytes())


def is_same(found, expected):
    if isinstance(found, list) and isinstance(expected, list):
        return len(found) == len(expected) and all(map(is_same, found, expected, strict=True))
    return (
        math.isclose(found, expected) if isinstance(found, float) and isinstance(expected, float) else found == expected
    )


def differences(found, expected):
    assert expected and found.keys() == expected.keys(), (found.keys(), expected.keys())
    for name, rows in expected.items():
        if not (isinstance(rows, list) and rows):
            yield f"{name} has no rows on PostgreSQL: {rows!s:.600}"
        elif not is_same(found[name], rows):
            yield f"{name}\n  found    {found[name]!s:.600}\n  expected {rows!s:.600}"


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gamay", required=True, type=os.path.abspath)
    parser.add_argument("--environments", required=True, type=Path)
    parser.add_argument("clients", nargs="*", default=list(CLIENTS))
    options, failed = parser.parse_args(), False
    node = Node(options.gamay, "start", ["--postgres-port", "0", "--flight-port", "0"])
    with node, postgres_server() as url, Session(url) as postgres, tempfile.TemporaryDirectory() as folder:
        load(Loader(options.gamay, node, folder), postgres)
        for client in options.clients:
            (environment, databases), out = CLIENTS[client], Path(folder, "results.json")
            python, urls = (
                options.environments / environment / "bin/python",
                [port_url(node, name) for name in databases],
            )
            subprocess.run([python, "-m", f"bi_tools.{client}", out, url, *urls], check=True)
            expected, *results = json.loads(out.read_text())
            for database, found in zip(databases, results, strict=True):
                problems = list(differences(found, expected))
                print(
                    *problems,
                    f"{client} on {database}: {len(expected) - len(problems)} of {len(expected)} agree",
                    sep="\n",
                )
                failed |= bool(problems)
    sys.exit(failed)


if __name__ == "__main__":
    main()
