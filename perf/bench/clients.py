"""Sends statements over several keep-alive connections at once, and reads the answers only afterwards."""

import json
import re
import selectors
import socket
import ssl
import time
import urllib.parse
from collections.abc import Iterable
from typing import Any

from . import engines

CONTENT_LENGTH = re.compile(rb"\r\ncontent-length: *(\d+)\r\n", re.I)


class Clients:
    """Each connection has one request in flight. Responses must be small enough to come with their length."""

    def __init__(self, broker: str, count: int, login: tuple[ssl.SSLContext, str] | None = None) -> None:
        """`login` has the value of the Authorization header."""
        self.address = urllib.parse.urlsplit(broker)
        self.selector = selectors.DefaultSelector()
        self.sockets = [
            socket.create_connection((self.address.hostname, self.address.port or 80)) for _ in range(count)
        ]
        self.authorization = f"Authorization: {login[1]}\r\n" if login else ""
        if login:
            self.sockets = [login[0].wrap_socket(one, server_hostname=self.address.hostname) for one in self.sockets]
        for connection in self.sockets:
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self.selector.register(connection, selectors.EVENT_READ, connection)

    def encode(self, sql: str) -> bytes:
        body = json.dumps({"sql": sql, "queryOptions": engines.OPTIONS}).encode()
        head = f"POST /query/sql HTTP/1.1\r\nHost: {self.address.netloc}\r\nContent-Type: application/json\r\n"
        return f"{head}{self.authorization}Content-Length: {len(body)}\r\n\r\n".encode() + body

    def exchange(self, requests: Iterable[bytes]) -> list[bytes]:
        """The bodies of the responses, in the order of the requests."""
        return self.timed(requests)[0]

    def timed(self, requests: Iterable[bytes]) -> tuple[list[bytes], list[float]]:
        """Also the latencies in milliseconds, in the order of the responses."""
        bodies: list[bytes] = []
        milliseconds, waiting = [], iter(requests)
        in_flight: dict[socket.socket, tuple[int, bytearray, float]] = {}

        def send(connection: socket.socket) -> None:
            if request := next(waiting, None):
                in_flight[connection] = (len(bodies), bytearray(), time.perf_counter())
                bodies.append(b"")
                connection.sendall(request)

        for connection in self.sockets:
            send(connection)
        while in_flight:
            ready = self.selector.select(engines.ASK_SECONDS)
            if not ready:
                raise engines.Failed(f"no response in {engines.ASK_SECONDS} s")
            for key, _ in ready:
                if not (part := key.data.recv(1 << 16)):
                    raise engines.Failed("the broker closed a connection")
                number, received, sent = in_flight[key.data]
                received += part
                head, separator, body = received.partition(b"\r\n\r\n")
                if not separator:
                    continue
                if not (length := CONTENT_LENGTH.search(head + b"\r\n")):
                    raise engines.Failed(f"a response without a length: {bytes(head)!r}")
                if len(body) >= int(length[1]):
                    milliseconds.append((time.perf_counter() - sent) * 1000)
                    bodies[number] = bytes(body)
                    del in_flight[key.data]
                    send(key.data)
        return bodies, milliseconds

    def close(self) -> None:
        self.selector.close()
        for connection in self.sockets:
            connection.close()


def rows(body: bytes) -> list[list[Any]]:
    found: list[list[Any]] = engines._pinot_rows(json.loads(body))
    return found
