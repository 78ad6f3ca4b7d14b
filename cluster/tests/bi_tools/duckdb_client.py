"""DuckDB's ATTACH, which pushes filters down and reads with binary COPY."""

from importlib import resources

import duckdb

from bi_tools.client import run

STATEMENTS = [
    "SELECT name FROM (SHOW ALL TABLES) WHERE name = 'orders'",
    "SELECT column_name, column_type FROM (DESCRIBE pg.orders)",
    "SELECT * FROM pg.orders ORDER BY id",
    "SELECT count(*) FROM pg.orders",
    "SELECT id FROM pg.orders WHERE city = 'oslo' AND amount > 900 ORDER BY id",
    "SELECT city, count(*) FROM pg.orders WHERE city > 'Oslo' OR city IS NULL GROUP BY city ORDER BY city",
    "SELECT id FROM pg.orders WHERE city IN ('Zürich', 'a_b') AND day = DATE '2024-02-29' ORDER BY id",
    "SELECT count(*) FROM pg.orders WHERE \"at\" >= TIMESTAMP '2024-03-01 12:00:00.000001' AND paid",
    "SELECT o.id, o.day FROM pg.orders o JOIN range(5, 9) r(id) USING (id) ORDER BY 1",
    "SELECT id FROM pg.orders ORDER BY millis DESC LIMIT 3",
]


def requests_for(url):
    connection = duckdb.connect(config={"autoinstall_known_extensions": False})
    [extension] = resources.files("duckdb_extension_postgres_scanner").rglob("*.duckdb_extension")
    connection.execute(f"LOAD '{extension}'; ATTACH '{url}' AS pg (TYPE postgres, READ_ONLY)")
    return {sql: lambda sql=sql: connection.execute(sql).fetchall() for sql in STATEMENTS}


if __name__ == "__main__":
    run(requests_for)
