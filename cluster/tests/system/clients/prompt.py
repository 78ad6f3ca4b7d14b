"""`gamay sql` without a query, through a pseudo-terminal: history, completion, Ctrl-C for the query only, Ctrl-D."""
import fcntl
import json
import os
import pty
import re
import select
import struct
import subprocess
import tempfile
import termios
import time

from harness import Node

CTRL_C, CTRL_D, TAB, UP, ENTER = b"\x03", b"\x04", b"\t", b"\x1b[A", b"\r"
ESCAPES = re.compile(rb"\x1b\[[0-9;?]*[A-Za-z]")


class Terminal:
    """A program whose stdin, stdout and stderr are a terminal of its own, as a user's are."""

    def __init__(self, command, env, columns=0):
        self.ours, theirs = pty.openpty()
        fcntl.ioctl(theirs, termios.TIOCSWINSZ, struct.pack("HHHH", 40 if columns else 0, columns, 0, 0))
        self.process = subprocess.Popen(command, stdin=theirs, stdout=theirs, stderr=theirs, close_fds=True,
                                        start_new_session=True, preexec_fn=take_terminal, env={**os.environ, **env})
        os.close(theirs)
        self.said = b""

    def type(self, *keys):
        for key in keys:
            os.write(self.ours, key if isinstance(key, bytes) else key.encode())

    def expect(self, pattern, wait_s=30):
        """Waits for the pattern in what is new; gives the text up to its end."""
        end = time.time() + wait_s
        while not (found := re.search(pattern.encode(), ESCAPES.sub(b"", self.said))):
            left = end - time.time()
            assert left > 0, f"no {pattern!r} in {self.said!r}"
            if select.select([self.ours], [], [], left)[0]:
                self.said += os.read(self.ours, 1 << 16)
        text = ESCAPES.sub(b"", self.said)
        self.said = text[found.end():]
        return text[:found.end()].decode()

    def close(self):
        if self.process.poll() is None:
            self.process.kill()
        self.process.wait()
        os.close(self.ours)


def take_terminal():
    """Makes stdin the controlling terminal, so that Ctrl-C becomes a signal."""
    fcntl.ioctl(0, termios.TIOCSCTTY, 0)


def test_prompt(args):
    with Node(args.gamay, "quickstart", ["--sample-data", args.sample_data]) as node, tempfile.TemporaryDirectory() as home:
        node.wait_for_output(r"(?m)^ready; ")
        command = [args.gamay, "sql", "--broker", node.broker]
        env = {"XDG_STATE_HOME": home, "TERM": "xterm", "COLUMNS": "200"}
        terminal = Terminal(command, env)
        try:
            terminal.expect("gamay> ")
            terminal.type("SELECT count(*) AS n FROM airp", TAB)
            terminal.expect("airports")
            terminal.type(";", ENTER)
            terminal.expect(r"1458\s")
            terminal.expect("1 row, ")
            terminal.expect("gamay> ")

            terminal.type("SELECT count(*) FROM flights a, flights b WHERE a.distance + b.distance = 7;", ENTER)
            running = lambda: json.loads(node.text("GET", node.broker + "/queries")) != {}
            node.wait_until(running, 30)
            terminal.type(CTRL_C)
            terminal.expect("(?i)error: .*cancel")
            terminal.expect("gamay> ")

            terminal.type(UP, UP)
            terminal.expect("SELECT count.*FROM airports;")
            terminal.type(ENTER)
            terminal.expect(r"1458\s")
            terminal.expect("gamay> ")
            terminal.type(CTRL_D)
            assert terminal.process.wait(30) == 0
        finally:
            terminal.close()

        terminal = Terminal(command, env)
        try:
            terminal.expect("gamay> ")
            terminal.type(UP)
            terminal.expect("SELECT count.*airports;")
            terminal.type(CTRL_C)
            terminal.expect("gamay> ")
            terminal.type("\\q", ENTER)
            assert terminal.process.wait(30) == 0
        finally:
            terminal.close()


def test_settings(args):
    """How answers are shown at the prompt, and what it says before there is a node."""
    flights = os.path.join(args.sample_data, "flights.parquet")
    airlines = os.path.join(args.sample_data, "airlines.parquet")
    with tempfile.TemporaryDirectory() as home:
        nobody = ["--broker", "http://127.0.0.1:9"]
        terminal = Terminal([args.gamay, "sql", *nobody], {"XDG_STATE_HOME": home, "TERM": "xterm"}, columns=100)
        ask = lambda text: terminal.type(text, ENTER)
        try:
            terminal.expect("no answer from the broker at http://127.0.0.1:9; is a node running")
            terminal.expect("gamay> ")
            # Nineteen columns do not fit.
            ask(f"SELECT * FROM '{flights}' ORDER BY time_hour, flight LIMIT 1;")
            terminal.expect(r"- row 1 -+\s+year +2013\s")
            terminal.expect("gamay> ")
            ask("\\rows 2")
            terminal.expect("2 rows of an answer are shown")
            ask(f"SELECT carrier FROM '{airlines}' ORDER BY carrier;")
            assert "B6" not in terminal.expect(r"\.\.\. and 14 more rows")
            terminal.expect("16 rows, ")
            terminal.expect("gamay> ")
            ask("\\x on")
            terminal.expect("each column has a line of its own")
            ask("SELECT 7 AS seven FROM '" + airlines + "' LIMIT 1;")
            terminal.expect(r"- row 1\s+seven  7\s")
            terminal.expect("gamay> ")
            file = os.path.join(home, "answer.csv")
            ask(f"\\o {file}")
            terminal.expect("the next answer goes to ")
            ask(f"SELECT count(*) AS n FROM '{airlines}';")
            terminal.expect("1 row, ")
            with open(file, encoding="utf-8") as written:
                assert written.read().split() == ["n", "16"]
            terminal.expect("gamay> ")
            ask("\\nothing")
            terminal.expect(r"error: there is no \\nothing; \\\? lists")
            # Before the prompt the terminal is in line mode, and drops the key when it leaves it.
            terminal.expect("gamay> ")
            terminal.type(CTRL_D)
            assert terminal.process.wait(30) == 0
        finally:
            terminal.close()
