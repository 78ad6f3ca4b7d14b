"""Commands that use a controller and a broker, when the two belong to different nodes."""

import subprocess

from harness import Node


def test_addresses_of_two_clusters_change_nothing(args, tmp_path):
    def gamay(*arguments):
        return subprocess.run([args.gamay, *arguments], capture_output=True, text=True, timeout=60)

    rows, backup = tmp_path / "t.csv", tmp_path / "backup"
    rows.write_text("n\n1\n")
    with Node(args.gamay, "start") as first, Node(args.gamay, "start") as second:
        for node in first, second:
            gamay("ingest", rows, "--table=t", "--controller", node.controller).check_returncode()
        for command in ["table", "drop", "t", "--yes"], ["table", "drop", "t", "--dry-run"], ["backup", backup]:
            done = gamay(*command, "--controller", first.controller, "--broker", second.broker)
            assert done.returncode == 1 and "different clusters" in done.stderr, (command, done)
        assert not backup.exists()
        assert first.rows("SELECT n FROM t") == second.rows("SELECT n FROM t") == [[1]]

        first.terminate()
        done = gamay("table", "drop", "t", "--dry-run", "--controller", first.controller, "--broker", second.broker)
        assert "would drop" in done.stdout, done
