"""The console's cluster page in a real browser, on a playground with three zones."""

import json
import os
import shutil
import subprocess
from pathlib import Path

from harness import Playground


def test_zones(args):
    browser = shutil.which("chromium") or shutil.which("google-chrome")
    assert browser and args.node_modules, "this test needs chromium and --node-modules"
    with Playground(args.gamay, shape={}) as cluster:
        nodes = list(cluster.nodes.values())
        columns = [{"name": "id", "dataType": "LONG"}]
        cluster.request("controller-1", "/schemas", {"schemaName": "events", "dimensionFieldSpecs": columns})
        cluster.request("controller-1", "/tables", {"tableName": "events", "segmentsConfig": {"replication": 2}})
        (cluster.folder / "events.csv").write_text("id\n" + "".join(f"{n}\n" for n in range(600)))
        cluster.env.update(GAMAY_CONTROLLER=nodes[0]["url"], GAMAY_BROKER=nodes[3]["url"])
        cluster.gamay("ingest", "events.csv", "--table", "events", "--rows-per-segment", "100")
        modules = os.path.join(args.node_modules, "node_modules")
        env = {**os.environ, "NODES": json.dumps(nodes), "BROWSER": browser, "NODE_PATH": modules}
        script = Path(__file__).resolve().with_suffix(".js")
        subprocess.run(["node", script], cwd=cluster.folder, env=env, timeout=300, check=True)
