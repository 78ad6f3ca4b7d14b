"""A cluster whose deep store is all that survives."""

import random

import pyarrow as pa
import pyarrow.parquet as pq
from harness import Node, wait_for
from system.cluster.disaster_recovery import start_recovered
from system.cluster.members import Members, fails

ROLES = {"controller-1": "controller", "broker-1": "broker,server"}
# Of 400 random bytes each: three parts of an upload.
ROWS = 60_000


def wrong_credentials(gamay, store):
    fails("403", Node, gamay, "start", ["--deep-store", f"{store.scheme}://deep/wrong"], env=store.wrong_env)


def lifecycle(gamay, store):
    def files():
        return {key: size for key, size in store.sizes("deep").items() if key.startswith("a/b/")}

    def await_rows(broker):
        for table, count in {"large": ROWS, "small": 200}.items():
            wait_for(table, lambda table=table, count=count: cluster.has(broker, table, count))
        answer = cluster.request(broker, "/query/sql", {"sql": f"SELECT noise FROM large WHERE id = {ROWS - 1}"})
        assert answer["resultTable"]["rows"] == [[noise[-1].hex()]], answer

    generator = random.Random(1)
    noise = [generator.randbytes(400) for _ in range(ROWS)]
    with Members(gamay, ROLES, f"{store.scheme}://deep/a/b", store.env) as cluster:
        pq.write_table(pa.table({"id": range(ROWS), "noise": noise}), cluster.folder / "large.parquet")
        cluster.gamay("ingest", "large.parquet", "--table=large")
        (large,) = (key for key, size in files().items() if size > 400 * ROWS)
        assert store.part_count(f"deep/{large}") == 3
        cluster.load("small", range(200))
        await_rows("broker-1")
        cluster.env["GAMAY_BROKER"] = cluster.nodes["broker-1"]["url"]
        cluster.gamay("backup", "backup")
        assert files()[large] in [file.stat().st_size for file in cluster.folder.glob("backup/**/*")]

        # The server loses the only copy on any node.
        cluster.stop("broker-1")
        copies = list(cluster.folder.glob(f"*-1/**/{large.removeprefix('a/b/')}"))
        assert copies
        for copy in copies:
            copy.unlink()
        cluster.start("broker-1")
        await_rows("broker-1")

        cluster.wipe(*cluster.nodes)
        recover = ["catalog", "recover", "--data-dir=controller-2", "--deep-store", cluster.store, "--new-ca"]
        cluster.env |= store.wrong_env
        fails("403", cluster.gamay, *recover)
        cluster.env |= store.env
        report = cluster.json(*recover)
        assert (report["source"], report["missingSegments"]) == ("the deep store", []), report
        start_recovered(cluster, "controller-2")
        cluster.join("broker-2", "broker,server")
        await_rows("broker-2")

        cluster.gamay("catalog", "resume")
        for table in ("large", "small"):
            cluster.request("controller-2", f"/tables/{table}", method="DELETE")
            cluster.request("controller-2", f"/deleted/tables/{table}", method="DELETE")
        wait_for(files, lambda: all(key.startswith("a/b/catalog/") for key in files()))
