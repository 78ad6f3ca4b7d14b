"""S3 and HTTP sources on a loopback server that throttles, cuts connections and verifies signatures."""

import contextlib
import http.server
import json
import re
import threading
import urllib.parse
import zlib

from system.files.loading import checks_of, run_checks

ROWS = b"id\n" + b"".join(b"%d\n" % n for n in range(1000))


class Handler(http.server.BaseHTTPRequestHandler):
    def log_message(self, *_):
        pass

    def has_valid_signature(self):
        from botocore.auth import S3SigV4Auth
        from botocore.awsrequest import AWSRequest
        from botocore.credentials import Credentials

        names, signature = re.search(r"SignedHeaders=(.*), ?Signature=(.*)", self.headers["Authorization"]).groups()
        url = urllib.parse.urlsplit(self.path)
        request = AWSRequest(
            "GET",
            self.server.url + url.path,
            {name: self.headers[name] for name in names.split(";")},
            params=dict(urllib.parse.parse_qsl(url.query)),
        )
        request.context["timestamp"] = self.headers["x-amz-date"]
        signer = S3SigV4Auth(Credentials("id", "secret"), "s3", "eu-west-1")
        return signature == signer.signature(signer.string_to_sign(request, signer.canonical_request(request)), request)

    def reply(self, status, body=b"", headers=(), cut=None):
        self.send_response(status)
        for name, value in [("Content-Length", len(body)), *headers]:
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body[:cut])

    def do_GET(self):
        server, url = self.server, urllib.parse.urlsplit(self.path)
        server.requests.append(self.headers)
        if len(server.requests) <= server.throttled:
            return self.reply(503, b"<Error><Code>SlowDown</Code></Error>")
        if self.headers.get("Authorization", "").startswith("AWS") and not self.has_valid_signature():
            return self.reply(403)
        if "list-type" in url.query:
            prefix = dict(urllib.parse.parse_qsl(url.query)).get("prefix", "")
            entries = (
                f"<Contents><Key>{key}</Key><Size>{len(body)}</Size><LastModified>2024-01-01T00:00:00Z</LastModified></Contents>"
                for key, body in server.objects.items()
                if key.startswith(prefix)
            )
            return self.reply(200, f"<ListBucketResult>{''.join(entries)}</ListBucketResult>".encode())
        body = server.objects.get(urllib.parse.unquote(url.path).removeprefix("/bucket/"))
        server.objects.update(server.replacements)
        if body is None:
            return self.reply(404)
        tag = f'"{zlib.crc32(body)}"'
        headers = [("ETag", tag), ("Last-Modified", "Mon, 01 Jan 2024 00:00:00 GMT")]
        if self.headers.get("If-Match", tag) != tag:
            return self.reply(412)
        if "Range" not in self.headers or self.headers.get("If-Range", tag) != tag:
            return self.reply(200, body, headers, server.cut)
        start = int(re.search(r"\d+", self.headers["Range"])[0])
        return self.reply(
            206, body[start:], [*headers, ("Content-Range", f"bytes {start}-{len(body) - 1}/{len(body)}")], server.cut
        )


@contextlib.contextmanager
def serve(objects, throttled=0, cut=None, replacements=()):
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.objects, server.throttled, server.cut, server.replacements = objects, throttled, cut, replacements
        server.requests, server.url = [], f"http://127.0.0.1:{server.server_port}"
        server.env = {
            "AWS_ENDPOINT_URL": server.url,
            "AWS_ACCESS_KEY_ID": "id",
            "AWS_SECRET_ACCESS_KEY": "secret",
            "AWS_DEFAULT_REGION": "eu-west-1",
        }
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield server
        finally:
            server.shutdown()


def check_unusual_keys(t):
    for prefix in ("münchen/", "a~b/", "ts=08%3A00/", "a b+c#/", "/x//"):
        with serve({prefix + "a.csv": b"id\n1\n", prefix + "y//b.csv": b"id\n2\n", "other.csv": b"id\n3\n"}) as server:
            t.new_table().ingest(f"s3://bucket/{prefix}", env=server.env)
            t.expect([[1], [2]], "id")


def check_table_formats_are_refused(t):
    for log, name in [
        ("_delta_log/0.json", "Delta Lake"),
        ("x/.hoodie/a", "Hudi"),
        ("metadata/v1.metadata.json", "Iceberg"),
    ]:
        with serve({"t/a.csv": ROWS, f"t/{log}": b"{}"}) as server:
            t.ingest("s3://bucket/t/", env=server.env, ok=False, says=[name])


def check_throttled_and_cut_downloads(t):
    for scheme in ("s3:/", None):
        # More faults of each kind than the S3 library retries by itself.
        with serve({"a.csv": ROWS}, throttled=4, cut=700) as server:
            t.new_table().ingest(f"{scheme or server.url}/bucket/a.csv", env=server.env)
            t.expect([[1000, 499500]], "count(*), sum(id)")
        with serve({"a.csv": ROWS}, cut=2000, replacements={"a.csv": b"id\n" + b"7\n" * 1500}) as server:
            t.new_table().ingest(f"{scheme or server.url}/bucket/a.csv", env=server.env)
            t.expect([[1500, 10500]], "count(*), sum(id)")


def check_a_job_spec_overrides_the_environment(t):
    t.load("id\n1\n")
    with serve({"in/a.csv": b"id\n2\n"}) as server, serve({}) as other:
        access = {"endpoint": server.url, "accessKey": "id", "secretKey": "secret", "region": "eu-west-1"}
        spec = {
            "jobType": "SegmentCreationAndTarPush",
            "inputDirURI": "s3://bucket/in/",
            "outputDirURI": "segments",
            "recordReaderSpec": {"dataFormat": "csv"},
            "tableSpec": {"tableName": t.table},
            "pinotFSSpecs": [{"scheme": "s3", "configs": access}],
        }
        env = {
            **other.env,
            "AWS_ENDPOINT_URL_S3": other.url,
            "AWS_SECRET_ACCESS_KEY": "other",
            "AWS_SESSION_TOKEN": "other",
            "AWS_USER_AGENT": "from-env",
        }
        t.run("ingest", "--job", t.file(json.dumps(spec), "job.yaml"), env=env)
        assert not other.requests
        assert all("x-amz-security-token" not in sent and sent["User-Agent"] == "from-env" for sent in server.requests)
    t.expect([[1], [2]])


def check_errors_hide_passwords(t):
    with serve({"bad.csv": b"a,b\n1\n"}) as server:
        host = server.url.removeprefix("http://")
        for url in (
            f"http://ann:hunter2@{host}/bucket/bad.csv",
            f"http://ann:a@hunter2@{host}/none.csv?key=hunter2",
            f"http://ann:a/hunter2@{host}/a.csv",
            f"ftp://ann:hunter2@{host}/a.csv",
            f"http://hunter2@{host}/a",
        ):
            assert "hunter2" not in t.ingest(url, ok=False, says=[host])
        assert server.requests[0]["Authorization"] == "Basic YW5uOmh1bnRlcjI="


def test_remote_sources(args):
    run_checks(args, checks_of(globals()))
