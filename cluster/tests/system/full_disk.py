"""A node whose disk another program has filled still restarts and logs changes."""

import os
import subprocess
import tempfile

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
