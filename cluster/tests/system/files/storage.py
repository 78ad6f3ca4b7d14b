"""Files in S3, read from a server that speaks its protocol (moto)."""
import os
import signal
import subprocess
import sys

from harness import Node, free_ports, wait_for


def test_s3(args):
    try:
        import boto3  # noqa: F401
        import moto  # noqa: F401
    except ImportError:
        return "moto and boto3 are not installed"
    (port,) = free_ports(1)
    endpoint = f"http://127.0.0.1:{port}"
    server = subprocess.Popen([sys.executable, "-m", "moto.server", "-H", "127.0.0.1", "-p", str(port)],
                              stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        wait_for("moto", lambda: Node.text("GET", endpoint + "/moto-api/"))
        keys = {"AWS_ACCESS_KEY_ID": "a", "AWS_SECRET_ACCESS_KEY": "b", "AWS_DEFAULT_REGION": "eu-west-1"}
        client = boto3.client("s3", endpoint_url=endpoint, aws_access_key_id="a", aws_secret_access_key="b", region_name="eu-west-1")
        client.create_bucket(Bucket="bucket", CreateBucketConfiguration={"LocationConstraint": "eu-west-1"})
        large = b"id,n\n" + b"".join(b"%d,x%d\n" % (i, i % 9) for i in range(1_000_000))
        for key, body in [("in/a.csv", b"id,n\n1,a\n"), ("in/more/b.csv", b"id,n\n2,b\n"), ("in/_SUCCESS", b""),
                          ("in/ü x.csv", b"id,n\n3,c\n"), ("large.csv", large)]:
            client.put_object(Bucket="bucket", Key=key, Body=body)
        with Node(args.gamay, "start") as node:
            def ingest(what, table):
                env = {**os.environ, **keys, "AWS_ENDPOINT_URL": endpoint, "GAMAY_CONTROLLER": node.controller}
                return subprocess.run([args.gamay, "ingest", what, "--table", table], env=env, capture_output=True, text=True, timeout=120)

            for what, table, rows in [("s3://bucket/in/a.csv", "one", 1), ("s3://bucket/in/", "folder", 3),
                                      ("s3://bucket/in/*.csv", "pattern", 2), ("s3://bucket/large.csv", "large", 1_000_000)]:
                run = ingest(what, table)
                assert run.returncode == 0, run.stderr
                assert node.rows(f"SELECT count(*) FROM {table}") == [[rows]], table
            for what in ["s3://bucket/none.csv", "s3://nobody-has-this/a.csv", "s3://bucket/none/*.csv"]:
                run = ingest(what, "none")
                assert run.returncode == 1 and what in run.stderr, run.stderr
    finally:
        server.send_signal(signal.SIGTERM)
        server.wait(20)
