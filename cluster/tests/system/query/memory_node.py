"""A node with a small memory limit, the table `t` and a watchdog, for the memory and slow-client tests."""

import json
import re
import subprocess
import tempfile
import threading
import time
from pathlib import Path

from harness import Node

LIMIT_MIB = 512
KILL_MIB = 2048
ROWS = 1_000_000


def write_rows(path, rows):
    """`id`, and a unique `label` of 26 bytes."""
    with open(path, "w") as out:
        out.write("id,label\n")
        out.writelines(f"{n},label-{n * 0x9E3779B97F4A7C15 % 2**64:020}\n" for n in range(rows))


class LimitedNode(Node):
    def __init__(self, gamay, limit_mib=LIMIT_MIB):
        self.limit_mib = limit_mib
        super().__init__(gamay, "start", ["--memory-mib", str(limit_mib), "--postgres-port", "0", "--flight-port", "0"])
        self.gamay = gamay
        threading.Thread(target=self.watchdog, daemon=True).start()

    def watchdog(self):
        while self.process.poll() is None:
            if self.peak_mib() > KILL_MIB:
                print(f"killing the node at {self.peak_mib()} MiB", flush=True)
                self.process.kill()
            time.sleep(0.02)

    def load(self, table="t", rows=ROWS):
        with tempfile.NamedTemporaryFile(suffix=".csv") as file:
            write_rows(file.name, rows)
            command = [self.gamay, "ingest", file.name, "--table", table, "--controller", self.controller]
            done = subprocess.run(command, capture_output=True, text=True, timeout=600)
            assert done.returncode == 0, done.stderr

    def peak_mib(self):
        """The kernel's high-water mark, which misses no spike."""
        try:
            found = re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{self.process.pid}/status").read_text())
        except OSError:
            return 0
        return int(found[1]) // 1024 if found else 0

    def threads(self, name):
        names = subprocess.run(f"cat /proc/{self.process.pid}/task/*/comm", shell=True, capture_output=True, text=True)
        return names.stdout.split().count(name)

    def stats(self, name):
        stats = subprocess.run(f"cat /proc/{self.process.pid}/task/*/stat", shell=True, capture_output=True, text=True)
        return [line.rsplit(") ", 1)[1].split() for line in stats.stdout.splitlines() if f"({name})" in line]

    def nice_values(self, name):
        return [int(fields[16]) for fields in self.stats(name)]

    def running_threads(self, name):
        return sum(fields[0] == "R" for fields in self.stats(name))

    def check(self, after):
        assert self.process.poll() is None, f"the node died after {after:.3000}\n{self.output()[-2000:]}"
        assert self.peak_mib() <= self.limit_mib * 1.1, f"{self.peak_mib()} MiB resident after {after:.3000}"

    def outcome(self, sql, timeout_ms=60_000):
        """The error code and message, or 0."""
        body = {"sql": sql, "queryOptions": f"timeoutMs={timeout_ms}"}
        text = self.text("POST", self.broker + "/query", body, timeout=timeout_ms / 1000 + 120)
        # Rows are not parsed: there may be many.
        errors, _ = json.JSONDecoder().raw_decode(text, text.rindex('"exceptions":') + len('"exceptions":'))
        return (errors[0]["errorCode"], errors[0]["message"]) if errors else (0, "")
