"""A server process whose output goes to a file."""

import re
import subprocess
from pathlib import Path

from harness.wait import wait_for


class Process:
    """`with` kills it at the end of the block."""

    # None until the first launch.
    process: subprocess.Popen

    def __init__(self, log):
        self.log = Path(log)
        self.process = None

    def launch(self, command, stdin=subprocess.DEVNULL, **options):
        """Starts the command with an empty log. The options are those of Popen."""
        self.log.write_bytes(b"")
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(command, stdin=stdin, stdout=log, stderr=log, **options)
        return self

    def output(self):
        return self.log.read_text(encoding="utf-8", errors="replace")

    def wait_until(self, ready, wait_s=120, retried=OSError):
        """Returns the first true result of `ready`. Raises ChildProcessError if the process ends."""

        def describe():
            return f"{self.process.args[0]}, which wrote:\n{self.output()[-8000:]}"

        found = wait_for(describe, lambda: self.process.poll() is not None or ready(), wait_s, retried)
        if self.process.poll() is not None:
            raise ChildProcessError(f"exit code {self.process.returncode} of {describe()}")
        return found

    def wait_for_output(self, pattern, wait_s=120):
        """Returns the match."""
        return self.wait_until(lambda: re.search(pattern, self.output()), wait_s)

    def terminate(self, wait_s=20):
        """Sends SIGTERM and returns the exit code."""
        self.process.terminate()
        try:
            return self.process.wait(wait_s)
        except subprocess.TimeoutExpired:
            self.kill()
            raise AssertionError(f"still running {wait_s} s after SIGTERM:\n{self.output()}") from None

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.kill()
