"""A node whose disk another program has filled still restarts and logs changes."""

import os
import subprocess
import tempfile
from pathlib import Path

from harness import Node, request

SCRIPT = """
mount -t tmpfs -o size=8m tmpfs disk
start() {
    : >log
    "$0" start --data-dir disk/data --{controller,broker,postgres,flight}-port=0 >>log &
    until grep -qx ready log; do kill -0 $!; sleep 0.1; done
    url=$(awk '$1 == "controller" {print $2}' log)
}
trap 'kill -9 $!' EXIT
start
for key in one two; do
    cat /dev/zero >>disk/filler || true
    curl -sSf "$url/cluster/configs" --json "{\\"$key\\": \\"$(printf %020000d 0)\\"}" >/dev/null
    kill -9 $!; wait
    start
done
curl -sSf "$url/cluster/configs"
"""


def test_the_catalog_has_a_reserve(args):
    if os.geteuid():
        return "mounting a small disk needs root"
    with tempfile.TemporaryDirectory() as folder:
        os.mkdir(f"{folder}/disk")
        command = ["unshare", "--mount", "bash", "-ec", SCRIPT, args.gamay]
        done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=120)
    assert '"one"' in done.stdout and '"two"' in done.stdout, done.stderr


def test_a_member_starts_although_it_cannot_save_new_flags(args):
    if os.geteuid():
        return "mounting a small disk needs root"
    script = SCRIPT.replace("-port=0", "-port=0 --{query,control,bulk}-port=0 --zone a")
    with tempfile.TemporaryDirectory() as folder:
        os.mkdir(f"{folder}/disk")
        command = ["unshare", "--mount", "bash", "-ec", script, args.gamay]
        done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=120)
    assert done.returncode == 0 and "needs the same flags" in done.stderr, done.stderr


def test_a_disk_fills_and_empties_again(args):
    if os.geteuid():
        return "mounting a small disk needs root"
    with tempfile.TemporaryDirectory() as folder:
        disk, rows = f"{folder}/disk", Path(folder, "rows.csv")
        os.mkdir(disk)
        rows.write_text("word\n" + "".join(f"w{os.urandom(100).hex()}\n" for _ in range(30_000)))
        mount = ["unshare", "--mount", "sh", "-ec", 'mount -t tmpfs -o size=48m tmpfs "$0"; exec "$@"', disk]
        with Node(args.gamay, "start", ["--disk-reserve-mib", "8"], data_dir=disk, wrap=mount) as node:
            env = {**os.environ, "GAMAY_CONTROLLER": node.controller, "GAMAY_BROKER": node.broker}

            def gamay(*words, code=0):
                done = subprocess.run([args.gamay, *words], env=env, capture_output=True, text=True, timeout=120)
                assert done.returncode == code, done
                return done.stdout + done.stderr

            def change():
                return request("POST", node.controller + "/cluster/configs", {"key": os.urandom(25_000).hex()}).status

            gamay("ingest", rows, "--table", "t")
            filler = Path(f"/proc/{node.process.pid}/root{disk}/filler")
            for round_number in range(2):
                with filler.open("wb") as out:
                    subprocess.run(["head", "-c", "48M", "/dev/zero"], stdout=out, stderr=subprocess.DEVNULL)
                assert "gamay table purge" in gamay("ingest", rows, "--table", "t", "--append", code=1)
                assert {change() for _ in range(30)} == {200, 507}
                assert "is full" in gamay("health", code=1) and "is full" in gamay("status")
                assert node.rows("SELECT count(*) FROM t") == [[30_000]]
                if round_number == 0:
                    filler.unlink()
                else:
                    gamay("table", "purge", "t", "--yes", code=1)
                    gamay("table", "drop", "t", "--yes")
                    assert "would purge" in gamay("table", "purge", "t", "--dry-run")
                    gamay("table", "purge", "t", code=1)
                    gamay("table", "purge", "t", "--yes")
                    gamay("table", "undelete", "t", code=1)
                node.wait_until(lambda: node.text("GET", node.broker + "/health/readiness") == "OK", 30)
                assert change() == 200 and "degraded    nothing" in gamay("status")
