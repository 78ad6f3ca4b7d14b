"""A proxy in front of an S3 server, which can answer as a throttled bucket does."""

import collections
import http.server
import threading

from harness import request

SLOW_DOWN = b"<Error><Code>SlowDown</Code><Message>Please reduce your request rate.</Message></Error>"


class Handler(http.server.BaseHTTPRequestHandler):
    def forward(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        status, headers, content = 503, {"Content-Type": "application/xml"}, SLOW_DOWN
        if self.server.throttled:
            self.server.refusals[self.path] += 1
        else:
            # The Host header stays, because the signature covers it.
            headers = {name.title(): value for name, value in self.headers.items()}
            reply = request(self.command, self.server.upstream + self.path, body, headers)
            status, headers, content = reply.status, reply.headers, reply.body
        self.send_response_only(status)
        for name, value in headers.items():
            if name.lower() not in ("transfer-encoding", "connection"):
                self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(content)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = forward


class ThrottlingProxy(http.server.ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, upstream):
        super().__init__(("127.0.0.1", 0), Handler)
        self.upstream, self.throttled, self.refusals = upstream, False, collections.Counter()
        self.url = f"http://127.0.0.1:{self.server_port}"
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def server_close(self):
        self.shutdown()
        super().server_close()

    def handle_error(self, *_):
        """Killed nodes leave broken connections behind."""
