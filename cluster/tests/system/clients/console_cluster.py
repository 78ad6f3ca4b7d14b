"""The console's cluster page in a real browser, on a playground with three zones."""

import json
import os
import shutil
import subprocess
import tempfile
import urllib.request
from pathlib import Path


def post(url, body):
    request = urllib.request.Request(url, json.dumps(body).encode(), {"Content-Type": "application/json"})
    urllib.request.urlopen(request, timeout=60).close()


def test_zones(args):
    browser = shutil.which("chromium") or shutil.which("google-chrome")
    assert browser and args.node_modules, "this test needs chromium and --node-modules"
    gamay = os.path.abspath(args.gamay)
    with tempfile.TemporaryDirectory() as folder:

        def run(*command, **env):
            done = subprocess.run(
                command, cwd=folder, env={**os.environ, **env}, capture_output=True, text=True, timeout=300, check=False
            )
            assert done.returncode == 0, done.stdout + done.stderr
            return done.stdout

        try:
            nodes = json.loads(run(gamay, "playground", "up", "--json"))["nodes"]
            controller, broker = nodes[0]["url"], nodes[3]["url"]
            columns = [{"name": "id", "dataType": "LONG"}]
            post(f"{controller}/schemas", {"schemaName": "events", "dimensionFieldSpecs": columns})
            post(f"{controller}/tables", {"tableName": "events", "segmentsConfig": {"replication": 2}})
            Path(folder, "events.csv").write_text("id\n" + "".join(f"{n}\n" for n in range(600)))
            ingest = ["ingest", "events.csv", "--table", "events", "--rows-per-segment", "100"]
            run(gamay, *ingest, GAMAY_CONTROLLER=controller, GAMAY_BROKER=broker)
            modules = os.path.abspath(os.path.join(args.node_modules, "node_modules"))
            script = Path(__file__).resolve().with_suffix(".js")
            run("node", script, NODES=json.dumps(nodes), BROWSER=browser, NODE_PATH=modules)
        finally:
            run(gamay, "playground", "down")
