"""A load waits while the deep store answers SlowDown, but not while it is down."""

import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness import Node, Process, free_ports, request, wait_for
from soak.deep_store import ThrottlingProxy

# The S3 client's own attempts end after five.
REFUSALS = 7


def refused_uploads(proxy):
    return sum(count for path, count in dict(proxy.refusals).items() if "/catalog/" not in path)


def test_a_load_outlasts_throttling(args):
    (port,) = free_ports(1)
    endpoint = f"http://127.0.0.1:{port}"
    with tempfile.TemporaryDirectory() as folder, Process(f"{folder}/s3.log") as s3, ThrottlingProxy(endpoint) as proxy:
        s3.launch([sys.executable, "-m", "moto.server", "-H", "127.0.0.1", "-p", str(port)])
        s3.wait_until(lambda: request("PUT", f"{endpoint}/bucket").checked())
        env = {"AWS_ACCESS_KEY_ID": "a", "AWS_SECRET_ACCESS_KEY": "b", "AWS_REGION": "us-east-1"}
        rows = Path(folder, "rows.csv")
        rows.write_text("id\n1\n2\n")

        with Node(args.gamay, "start", ["--deep-store=s3://bucket/a"], env=env | {"AWS_ENDPOINT": proxy.url}) as node:

            def load():
                command = [args.gamay, "ingest", rows, "--table=t", "--append", "--controller", node.controller]
                return subprocess.run(command, capture_output=True, text=True, timeout=120)

            assert load().returncode == 0
            proxy.throttled = True
            with ThreadPoolExecutor() as pool:
                throttled = pool.submit(load)
                wait_for("repeated uploads", lambda: throttled.done() or refused_uploads(proxy) >= REFUSALS)
                proxy.throttled = False
            assert throttled.result().returncode == 0, throttled.result().stderr
            assert refused_uploads(proxy) >= REFUSALS

            proxy.server_close()
            down = load()
            assert down.returncode == 1 and "after 4 retries" in down.stderr, down.stderr
            assert node.rows("SELECT count(*) FROM t") == [[4]]

            def causes():
                (entry,) = request("GET", node.controller + "/cluster/status").checked().ok()["nodes"]
                return [problem["cause"] for problem in entry["problems"]]

            wait_for("the status to name the deep store", lambda: causes() == ["deep_store"])
