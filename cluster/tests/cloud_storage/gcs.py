"""A mock of the XML API of Google Cloud Storage. fake-gcs-server lacks its multipart uploads."""

import hashlib
import http.server
import json
import threading
import uuid
from urllib.parse import parse_qsl, unquote
from xml.etree import ElementTree
from xml.sax.saxutils import escape

import jwt
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

PAGE_KEYS = 2
PART_BYTES_MIN = 5 << 20


def service_account():
    """The JSON key and its public key."""
    key = rsa.generate_private_key(65537, 2048)
    pem = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()
    fields = {"type": "service_account", "client_email": "test@example.com", "private_key_id": "1", "private_key": pem}
    return json.dumps(fields), key.public_key()


def etag(content):
    return f'"{hashlib.md5(content).hexdigest()}"'


def xml(name, *children):
    return f"<{name}>{''.join(map(str, children))}</{name}>"


class MockGcs(http.server.ThreadingHTTPServer):
    """Accepts one service account. The next `throttled` requests get 429."""

    scheme = "gs"
    request_queue_size = 128

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.objects, self.uploads, self.part_counts, self.throttled = {}, {}, {}, 0
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.key, self.public_key = service_account()
        self.secret = json.loads(self.key)["private_key"].splitlines()[5]
        self.address = {"GOOGLE_BASE_URL": self.url}
        self.env = self.address | {"GOOGLE_SERVICE_ACCOUNT_KEY": self.key}
        self.wrong_env = self.address | {"GOOGLE_SERVICE_ACCOUNT_KEY": service_account()[0]}
        self.properties = {"endpoint": self.url, "jsonKey": self.key}
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def put(self, path, body):
        self.objects[path] = body

    def sizes(self, bucket):
        objects = ((*path.split("/", 1), body) for path, body in self.objects.copy().items())
        return {key: len(body) for name, key, body in objects if name == bucket}

    def part_count(self, path):
        return self.part_counts[path]


class Handler(http.server.BaseHTTPRequestHandler):
    def serve(self):
        path, _, query = self.path[1:].partition("?")
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        status, content, headers = self.answer(unquote(path), dict(parse_qsl(query, keep_blank_values=True)), body)
        content = content.encode() if isinstance(content, str) else content
        self.send_response(status)
        for name, value in {"Content-Length": len(content), **headers}.items():
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(content)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = serve

    def answer(self, path, query, body):
        store = self.server
        try:
            jwt.decode(self.headers.get("Authorization", "").removeprefix("Bearer "), store.public_key, ["RS256"])
        except jwt.InvalidTokenError:
            return 403, xml("Error", xml("Code", "AccessDenied")), {}
        if store.throttled:
            store.throttled -= 1
            return 429, "", {}
        if "list-type" in query:
            return 200, self.listing(path, query), {}
        if "uploads" in query or "uploadId" in query:
            return self.multipart(path, query, body)
        if self.command == "PUT":
            store.put(path, body)
            return 200, "", {"ETag": etag(body)}
        content = store.objects.pop(path, None) if self.command == "DELETE" else store.objects.get(path)
        if content is None:
            return 404, xml("Error", xml("Code", "NoSuchKey")), {}
        return (204, "", {}) if self.command == "DELETE" else self.download(content)

    def download(self, content):
        headers = {"ETag": etag(content), "Last-Modified": "Mon, 01 Jan 2024 00:00:00 GMT"}
        if "Range" not in self.headers:
            return 200, content, headers
        first, last = self.headers["Range"].removeprefix("bytes=").split("-")
        first, last = int(first), min(int(last or len(content)), len(content) - 1)
        return 206, content[first : last + 1], headers | {"Content-Range": f"bytes {first}-{last}/{len(content)}"}

    def listing(self, bucket, query):
        sizes, after = self.server.sizes(bucket), query.get("continuation-token", "")
        keys = sorted(key for key in sizes if key.startswith(query.get("prefix", "")) and key > after)
        page, time = keys[:PAGE_KEYS], xml("LastModified", "2024-01-01T00:00:00Z")
        entries = [xml("Contents", xml("Key", escape(key)), xml("Size", sizes[key]), time) for key in page]
        return xml("ListBucketResult", *entries, xml("NextContinuationToken", escape(page[-1])) if page != keys else "")

    def multipart(self, path, query, body):
        store, upload = self.server, query.get("uploadId", uuid.uuid4().hex)
        if "uploads" in query:
            store.uploads[upload] = {}
            return 200, xml("InitiateMultipartUploadResult", xml("UploadId", upload)), {}
        if self.command == "PUT":
            store.uploads[upload][query["partNumber"], etag(body)] = body
            return 200, "", {"ETag": etag(body)}
        sent = store.uploads.pop(upload)
        if self.command == "DELETE":
            return 204, "", {}
        parts = [sent[part.findtext("PartNumber"), part.findtext("ETag")] for part in ElementTree.fromstring(body)]
        if any(len(part) < PART_BYTES_MIN for part in parts[:-1]):
            return 400, xml("Error", xml("Code", "EntityTooSmall")), {}
        store.objects[path], store.part_counts[path] = b"".join(parts), len(parts)
        return 200, xml("CompleteMultipartUploadResult", xml("ETag", etag(store.objects[path]))), {}

    def log_message(self, *_):
        pass
