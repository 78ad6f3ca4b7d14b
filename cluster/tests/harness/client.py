"""The HTTP client: one connection and one attempt per request, without proxies or redirects."""

import contextlib
import http.client
import json
from typing import Any, NamedTuple


class Reply(NamedTuple):
    path: str
    status: int
    body: bytes
    headers: Any

    @property
    def text(self):
        return self.body.decode(errors="replace")

    def ok(self):
        """The JSON of a response that must have the status 200."""
        assert self.status == 200, self[:3]
        return json.loads(self.body)

    def checked(self):
        """Raises HttpError unless the status is 2xx."""
        if not 200 <= self.status < 300:
            raise HttpError(self)
        return self


class HttpError(OSError):
    def __init__(self, reply):
        # Without the port, in which a test that looks for a status might find one.
        super().__init__(f"{reply.path}: {reply.status} {reply.text}")
        self.reply = reply


def request(method, url, body=None, headers=None, timeout=60, tls=None):
    """Returns the Reply, whatever its status. Bytes, strings and files are sent as they are, other bodies as JSON."""
    scheme, _, rest = url.partition("://")
    address, _, path = rest.partition("/")
    if scheme == "https":
        connection = http.client.HTTPSConnection(address, timeout=timeout, context=tls)
    else:
        connection = http.client.HTTPConnection(address, timeout=timeout)

    if isinstance(body, str):
        body = body.encode()
    elif not (body is None or isinstance(body, bytes) or hasattr(body, "read")):
        body = json.dumps(body).encode()

    with contextlib.closing(connection):
        connection.request(method, f"/{path}", body, {"Content-Type": "application/json", **dict(headers or {})})
        response = connection.getresponse()
        return Reply(f"/{path}", response.status, response.read(), response.headers)


def call(method, url, body=None, headers=None):
    """Returns the status and the JSON of the response."""
    reply = request(method, url, body, headers, timeout=90)
    return reply.status, json.loads(reply.body)
