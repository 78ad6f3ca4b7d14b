"""Azurite, Microsoft's emulator of Azure Blob Storage, and a mock of the endpoints that issue its tokens."""

import base64
import contextlib
import hmac
import http.server
import json
import os
import ssl
import subprocess
import tempfile
import threading
import time
from pathlib import Path
from urllib.parse import parse_qsl, quote, urlencode
from xml.etree import ElementTree

import jwt
from harness import Process, free_ports, request

ACCOUNT = "shop"


class Azurite(Process):
    """Has the containers `lake` and `deep`. With `oauth` it uses TLS and also accepts bearer tokens."""

    scheme = "az"

    def __init__(self, program, oauth=False):
        self.temporary = tempfile.TemporaryDirectory()
        folder, (port,) = Path(self.temporary.name), free_ports(1)
        super().__init__(folder / "log")
        self.secret, wrong = (base64.b64encode(os.urandom(64)).decode() for _ in range(2))
        self.url = f"{'https' if oauth else 'http'}://127.0.0.1:{port}/{ACCOUNT}"
        self.address = {"AZURE_STORAGE_ACCOUNT_NAME": ACCOUNT, "AZURE_STORAGE_ENDPOINT": self.url}
        self.env = self.address | {"AZURE_STORAGE_ACCOUNT_KEY": self.secret}
        self.wrong_env = self.address | {"AZURE_STORAGE_ACCOUNT_KEY": wrong}
        self.properties = {"endpoint": self.url, "accountName": ACCOUNT, "accessKey": self.secret}
        command = [program, "--disableTelemetry", "--silent", "--blobHost=127.0.0.1", f"--blobPort={port}"]
        self.tls = None
        if oauth:
            certify = "openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem -subj /CN=azurite"
            certify += " -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
            subprocess.run(certify.split(), cwd=folder, check=True, capture_output=True)
            command += ["--oauth=basic", "--cert=cert.pem", "--key=key.pem"]
            self.tls = ssl.create_default_context(cafile=folder / "cert.pem")
            self.address["SSL_CERT_FILE"] = str(folder / "cert.pem")
        self.launch(command, cwd=folder, env=os.environ | {"AZURITE_ACCOUNTS": f"{ACCOUNT}:{self.secret}"})

    def __enter__(self):
        with contextlib.ExitStack() as on_failure:
            on_failure.push(self)
            self.wait_for_output("successfully listens")
            for container in ("lake", "deep"):
                self.call("PUT", container, restype="container")
            on_failure.pop_all()
        return self

    def __exit__(self, *_):
        self.kill()
        self.temporary.cleanup()

    def sas(self, permissions="rwdlac"):
        """An account SAS."""
        fields = {"sp": permissions, "ss": "b", "srt": "sco", "se": "2100-01-01T00:00:00Z", "sv": "2019-12-12"}
        signed = "{0}\n{sp}\n{ss}\n{srt}\n\n{se}\n\n\n{sv}\n".format(ACCOUNT, **fields)
        signature = hmac.digest(base64.b64decode(self.secret), signed.encode(), "sha256")
        return urlencode(fields | {"sig": base64.b64encode(signature)})

    def call(self, method, path, body=None, headers=None, **query):
        url = f"{self.url}/{quote(path)}?{self.sas()}&{urlencode(query)}"
        return request(method, url, body, headers, tls=self.tls).checked().body

    def put(self, path, body):
        self.call("PUT", path, body, {"x-ms-blob-type": "BlockBlob"})

    def sizes(self, container):
        blobs = ElementTree.fromstring(self.call("GET", container, restype="container", comp="list")).iter("Blob")
        return {blob.findtext("Name"): int(blob.findtext("Properties/Content-Length")) for blob in blobs}

    def part_count(self, path):
        return self.call("GET", path, comp="blocklist", blocklisttype="committed").count(b"<Block>")


class Tokens(http.server.BaseHTTPRequestHandler):
    """Issues a token to the client `app`: for the secret `hunter2`, or with a GET as to a managed identity."""

    def do_GET(self):
        self.issue("client_id=app" in self.path)

    def do_POST(self):
        form = dict(parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
        secret = form.get("client_secret") or form.get("client_assertion")
        self.issue((self.path, form["client_id"], secret) == ("/tenant/oauth2/v2.0/token", "app", "hunter2"))

    def issue(self, is_known):
        now = int(time.time())
        claims = {"aud": "https://storage.azure.com", "iss": "https://sts.windows.net/tenant/"}
        token = jwt.encode(claims | {"iat": now - 60, "nbf": now - 60, "exp": now + 3600}, "k" * 32)
        answer = {"access_token": token, "expires_in": 3600, "expires_on": str(now + 3600)}
        self.send_response(200 if is_known else 401)
        self.end_headers()
        self.wfile.write(json.dumps(answer if is_known else {}).encode())

    def log_message(self, *_):
        pass


@contextlib.contextmanager
def token_server():
    """Yields its URL."""
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Tokens) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()
