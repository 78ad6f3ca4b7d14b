"""`gamay quickstart`: loads nycflights13, prints three answers, serves, reuses its data, stops cleanly."""
import contextlib
import json
import shutil
import socket
import subprocess
import tempfile
import time
from pathlib import Path

from harness import Node, Process


def check_bare_quickstart(command, folder):
    """Runs a quickstart without options while its default ports are in use, as they are after installing the package."""
    log = Path(folder, "quickstart.log")
    with contextlib.ExitStack() as stack:
        for port in (9000, 8099):
            with contextlib.suppress(OSError):  # Already in use, which serves as well.
                stack.enter_context(socket.create_server(("127.0.0.1", port)))
        process = stack.enter_context(Process(log).launch(command, cwd=folder))
        stack.callback(process.terminate, 60)
        ready = process.wait_for_output(r"ready; `gamay sql --broker (\S+)`", 180)
        assert "port 9000 is in use" in log.read_text() and "58665" in log.read_text(), log.read_text()
        for table, rows in {"flights": 336776, "airlines": 16, "airports": 1458, "planes": 3322, "weather": 26115}.items():
            answer = json.loads(Node.text("POST", ready[1] + "/query/sql", {"sql": f"SELECT count(*) FROM {table}"}))
            assert answer["resultTable"]["rows"] == [[rows]], answer
        assert process.terminate(60) == 0, log.read_text()


def test_binary_alone(args):
    """What `cargo install` leaves: one file, outside the checkout."""
    with tempfile.TemporaryDirectory() as folder:
        check_bare_quickstart([shutil.copy(args.gamay, folder), "quickstart"], folder)
        assert Path(folder, "gamay-quickstart").is_dir()


def test_explicit_options_have_no_fallback(args):
    with tempfile.TemporaryDirectory() as folder, socket.create_server(("127.0.0.1", 0)) as taken:
        port = str(taken.getsockname()[1])
        for options, error in (([port], port), (["0", "--sample-data", folder], "flights.parquet is missing")):
            done = subprocess.run([args.gamay, "quickstart", "--controller-port", "0", "--broker-port", *options],
                                  cwd=folder, capture_output=True, text=True, timeout=60)
            assert done.returncode == 1 and error in done.stderr, done


def test_first_and_second_start(args):
    with tempfile.TemporaryDirectory() as folder:
        data = folder + "/data"
        node = Node(args.gamay, "quickstart", ["--sample-data", args.sample_data], data_dir=data)
        node.wait_for_output(r"(?m)^ready; ")
        said = node.output()
        assert node.broker.removeprefix("http://") in said, said
        assert "3.558" in said or "58665" in said, said
        assert node.rows("SELECT COUNT(*) FROM flights") == [[336776]]
        tables = json.loads(node.text("GET", node.controller + "/tables"))["tables"]
        assert {"flights", "airlines", "airports", "planes", "weather"} <= set(tables), tables
        live = "SELECT count(DISTINCT ts), count(DISTINCT origin) FROM flights_live WHERE ts > ago('PT1H')"
        node.wait_until(lambda: min(node.rows(live)[0]) >= 3, 60)
        assert node.stop() == 0

        started = time.time()
        node = Node(args.gamay, "quickstart", ["--sample-data", args.sample_data], data_dir=data)
        node.wait_for_output(r"(?m)^ready; ")
        assert node.rows("SELECT COUNT(*) FROM flights") == [[336776]]
        assert time.time() - started < 60
        assert node.stop() == 0


def test_nulls_stay_null(args):
    with Node(args.gamay, "quickstart", ["--sample-data", args.sample_data]) as node:
        node.wait_for_output(r"(?m)^ready; ")
        (row,) = node.rows("SELECT AVG(arr_delay), COUNT(*) FROM flights WHERE carrier = 'UA'")
        assert abs(row[0] - 3.5580111453393792) < 1e-9 and row[1] == 58665, row
        (row,) = node.rows("SELECT COUNT(dep_delay) FROM flights")
        assert row == [336776 - 8255], row


def test_sql_command(args):
    with Node(args.gamay, "quickstart", ["--sample-data", args.sample_data]) as node:
        node.wait_for_output(r"(?m)^ready; ")
        sql = "SELECT carrier, count(*), avg(arr_delay) FROM flights GROUP BY carrier ORDER BY 2 DESC LIMIT 5"
        run = lambda *more: subprocess.run([args.gamay, "sql", sql, "--broker", node.broker, *more],
                                           capture_output=True, text=True, timeout=60)
        table = run()
        assert table.returncode == 0, table.stderr
        assert "UA" in table.stdout and "58665" in table.stdout, table.stdout
        rows = run("--csv").stdout.strip().splitlines()
        assert len(rows) == 6 and rows[1].startswith("UA,58665,3.558"), rows
        answer = json.loads(run("--json").stdout)
        assert answer["resultTable"]["rows"][0][:2] == ["UA", 58665], answer
        wrong = subprocess.run([args.gamay, "sql", "SELECT carier FROM flights", "--broker", node.broker],
                               capture_output=True, text=True, timeout=60)
        assert wrong.returncode == 1 and "carrier" in wrong.stderr + wrong.stdout, wrong
