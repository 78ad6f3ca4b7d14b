"""Finalizing an upgrade, and opening data that was stored at each feature level.

feature-level-2.tar.gz must never be regenerated. It holds a data directory and a backup of the upsert table `latest`.
Keys 1 and 2 were committed with the values 10 and 20. After the backup, the embedded log received 1 -> 11 and 3 -> 30.

Nor must feature-level-3.tar.gz. It holds a data directory with a prepared CA, whose keys serve only this test, and its
deep store with the catalog's archive. The table `notes` has text and JSON indexes and the keys 1 to 8. A reload has
filled `v`, and a paused DELETE hides the even keys.

Nor must feature-level-4.tar.gz, a data directory and a backup of the table `prices`, whose decimals are scaled
integers. For k from 0 to 999 the price is (k * k - 5000) / 100, or NULL where k % 100 is 7.
"""

import json
import shutil
import subprocess
import tempfile
from decimal import Decimal
from pathlib import Path

from harness import Node, Playground, call, eventually


def test_finalize_needs_every_node(args):
    with Playground(args.gamay, shape={"controller": 1, "broker": 1, "server": 1}) as cluster:
        url = cluster.nodes["controller-1"]["url"]
        assert json.loads(cluster.gamay("cluster", "finalize", "--controller", url, "--json"))["previousLevel"] == 5
        cluster.manage("stop", "broker-1")
        status, refusal = call("POST", url + "/cluster/finalize")
        assert status == 409 and cluster.nodes["broker-1"]["instance"] in refusal["error"], refusal


def latest(node):
    answer = call("POST", node.broker + "/query/sql", {"sql": "SELECT k, v FROM latest ORDER BY k"})[1]
    return answer["exceptions"] or answer["resultTable"]["rows"]


def test_data_of_feature_level_2_opens(args):
    with tempfile.TemporaryDirectory() as folder:
        subprocess.run(["tar", "xzf", Path(__file__).with_name("feature-level-2.tar.gz"), "-C", folder], check=True)
        with Node(args.gamay, "start", data_dir=f"{folder}/data") as node:
            eventually(lambda: latest(node), [[1, 11], [2, 20], [3, 30]])
        with Node(args.gamay, "start") as node:
            restore = [args.gamay, "restore", f"{folder}/backup", "--controller", node.controller]
            subprocess.run(restore, check=True, capture_output=True)
            eventually(lambda: latest(node), [[1, 10], [2, 20]])


def prices(node):
    answer = node.query("SELECT price FROM prices ORDER BY k LIMIT 2000")
    return answer["exceptions"] or [price and Decimal(price) for (price,) in answer["resultTable"]["rows"]]


def test_data_of_feature_level_4_opens(args):
    expected = [None if k % 100 == 7 else Decimal(k * k - 5000) / 100 for k in range(1000)]
    with tempfile.TemporaryDirectory() as folder:
        subprocess.run(["tar", "xzf", Path(__file__).with_name("feature-level-4.tar.gz"), "-C", folder], check=True)
        with Node(args.gamay, "start", data_dir=f"{folder}/data") as node:
            eventually(lambda: prices(node), expected)
        with Node(args.gamay, "start") as node:
            restore = [args.gamay, "restore", f"{folder}/backup", "--controller", node.controller]
            subprocess.run(restore, check=True, capture_output=True)
            eventually(lambda: prices(node), expected)


def check_notes(node):
    def rows(condition):
        answer = node.query(f"SELECT k, v FROM notes WHERE {condition} ORDER BY k")
        return answer["exceptions"] or answer["resultTable"]["rows"]

    eventually(lambda: rows("k > 0"), [[1, 10], [3, 30], [5, 50], [7, 70]])
    assert rows("TEXT_MATCH(note, 'red')") == [[1, 10], [3, 30]]
    assert rows("""JSON_MATCH(doc, '"$.a" = 7')""") == [[7, 70]]
    assert call("GET", node.controller + "/cluster/configs")[1]["last"] == "change"


def test_data_and_archive_of_feature_level_3_open(args):
    with tempfile.TemporaryDirectory() as folder:
        subprocess.run(["tar", "xzf", Path(__file__).with_name("feature-level-3.tar.gz"), "-C", folder], check=True)
        recover = [args.gamay, "catalog", "recover", f"--data-dir={folder}/new", f"--deep-store=file://{folder}/copy"]
        shutil.copytree(f"{folder}/store", f"{folder}/copy")
        subprocess.run([*recover, "--new-ca", "--roles=controller,broker,server"], check=True, capture_output=True)
        with Node(args.gamay, "start", data_dir=f"{folder}/new") as node:
            check_notes(node)
        # Its deep store is file:///proc/self/cwd/store.
        with Node(args.gamay, "start", data_dir=f"{folder}/data", wrap=["env", "-C", folder]) as node:
            check_notes(node)
            activate = [args.gamay, "cluster", "rotate-ca", "activate", "--controller", node.controller, "--json"]
            eventually(lambda: call("GET", node.controller + "/cluster/certificates")[1]["converged"], True)
            assert json.loads(subprocess.check_output(activate))["phase"] == "activated"
