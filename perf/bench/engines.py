"""The engines under measurement, each a process of its own that answers statements one by one, and Gamay over HTTP.

Every engine has `name`, `ask(sql)`, which returns milliseconds and rows or raises `Failed`, and `close()`.
"""
import decimal
import http.client
import json
import os
import selectors
import subprocess
import sys
import time
import urllib.parse

from harness import Node

from . import answers, usage

HERE = os.path.dirname(os.path.abspath(__file__))
PEERS = ("duckdb", "hyper", "chdb", "datafusion", "polars")
# Pinot's classic single-stage engine turns sums into floats; the other one answers as the peers do.
OPTIONS = "useMultistageEngine=true"
# Hyper gives the average of integers as a decimal of six digits, so that no more than these can be compared.
TOLERANCES = {"hyper": 1e-5}
LOAD_SECONDS, ASK_SECONDS = 900, 120
# Gamay gives up before its client does, which keeps the connection usable.
QUERY_TIMEOUT_MS = (ASK_SECONDS - 10) * 1000


class Missing(Exception):
    """The engine is not here; the text says what to install."""


class Failed(Exception):
    """The engine did not answer a statement."""


class Process:
    """Lines in, lines of JSON out. One that does not answer in time is ended."""

    def __init__(self, name, command):
        self.name, self.buffer = name, b""
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.selector = selectors.DefaultSelector()
        self.selector.register(self.process.stdout, selectors.EVENT_READ)
        self.about = self.line(LOAD_SECONDS)
        if "missing" in self.about:
            self.close()
            raise Missing(self.about["missing"])

    def line(self, seconds):
        until = time.monotonic() + seconds
        while b"\n" not in self.buffer:
            if not self.selector.select(max(0, until - time.monotonic())):
                self.process.kill()
                raise Failed(f"no answer in {seconds} s; its process was ended")
            part = os.read(self.process.stdout.fileno(), 1 << 20)
            if not part:
                raise Failed(f"its process ended with exit code {self.process.wait()}")
            self.buffer += part
        line, self.buffer = self.buffer.split(b"\n", 1)
        return json.loads(line, object_hook=lambda value: decimal.Decimal(value["decimal"]) if "decimal" in value else value)

    def ask(self, sql):
        try:
            self.process.stdin.write(" ".join(sql.split()).encode() + b"\n")
            self.process.stdin.flush()
        except BrokenPipeError:
            raise Failed("its process has ended") from None
        return self.result(self.line(ASK_SECONDS))

    def result(self, line):
        if "error" in line:
            raise Failed(line["error"])
        self.cpu_ms = line["cpu_ms"]
        return line["ms"], line["rows"]

    def memory(self):
        """Bytes that the process and its children hold in memory."""
        return sum(_resident(pid) for pid in usage.family(self.process.pid))

    def close(self):
        self.process.stdin.close()
        try:
            self.process.wait(20)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()
        self.process.stdout.close()


def _resident(pid):
    try:
        with open(f"/proc/{pid}/statm") as file:
            return int(file.read().split()[1]) * os.sysconf("SC_PAGE_SIZE")
    except FileNotFoundError:
        return 0


def _pinot_rows(answer):
    if answer["exceptions"]:
        raise Failed("; ".join(str(e.get("message", e)) for e in answer["exceptions"])[:300])
    if answer["partialResult"]:
        raise Failed("partial result")
    table = answer["resultTable"]
    decimals = [kind == "BIG_DECIMAL" for kind in table["dataSchema"]["columnDataTypes"]]
    return answers.rows([decimal.Decimal(v) if d and v is not None else v for v, d in zip(row, decimals)] for row in table["rows"])


class InProcess(Process):
    """A node in a process of its own, asked through the call that its HTTP handler makes."""

    def __init__(self, perf, data_dir, options=()):
        super().__init__("gamay", [perf, "in-process", "--data-dir", data_dir, "--option", OPTIONS, *options])

    def result(self, line):
        return line["ms"], _pinot_rows(line["answer"])


class Http:
    """The same node through one keep-alive connection."""
    name = "gamay http"

    def __init__(self, broker, options=OPTIONS):
        self.options = options
        self.connection = http.client.HTTPConnection(urllib.parse.urlsplit(broker).netloc, timeout=ASK_SECONDS)

    def ask(self, sql):
        body = json.dumps({"sql": sql, "queryOptions": self.options}).encode()
        started = time.perf_counter()
        try:
            self.connection.request("POST", "/query/sql", body, {"Content-Type": "application/json"})
            answer = self.connection.getresponse()
            text = answer.read()
        except (OSError, http.client.HTTPException) as error:
            self.connection.close()
            raise Failed(f"no response: {error!r}") from error
        taken = time.perf_counter() - started
        if answer.status != 200:
            raise Failed(f"HTTP {answer.status}: {text[:300]!r}")
        return taken * 1000, _pinot_rows(json.loads(text))

    def close(self):
        self.connection.close()


def peer(name, config):
    return Process(name, [sys.executable, os.path.join(HERE, "peer.py"), name, json.dumps(config)])


def load_gamay(gamay, data_dir, tables, log, segments=6):
    """Fills a new data folder by `gamay ingest` into a running node; returns what each ingest said."""
    node = Node(gamay, "start", data_dir=data_dir, log=log)
    try:
        controller = node.controller
        reports = {}
        for table in tables:
            count = table["rows"]
            how = table.get("options") or ["--sort", ",".join(table["sort"])]
            done = subprocess.run(
                [gamay, "ingest", table["file"], "--table", table["name"], *how,
                 "--rows-per-segment", str(max(1, -(-count // segments))), "--controller", controller, "--json"],
                capture_output=True, text=True)
            if done.returncode != 0:
                raise SystemExit(f"gamay ingest of {table['file']} failed: {done.stderr[-600:]}")
            report = json.loads(done.stdout)
            reports[table["name"]] = {
                "rows": report["rows"], "segments": report["segments"], "bytes": report["bytes"],
                "bytes_per_row": round(report["bytesPerRow"], 2), "seconds": round(report["seconds"], 3),
                "rows_per_second": round(report["rowsPerSecond"]),
            }
        return reports
    finally:
        node.stop(60)
