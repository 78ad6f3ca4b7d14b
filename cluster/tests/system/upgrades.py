"""Finalizing an upgrade, and opening data that was stored at feature level 2.

feature-level-2.tar.gz must never be regenerated. It holds a data directory and a backup of the upsert table `latest`.
Keys 1 and 2 were committed with the values 10 and 20. After the backup, the embedded log received 1 -> 11 and 3 -> 30.
"""

import json
import subprocess
import tempfile
from pathlib import Path

from clusters import Playground
from node import Node
from stream_tables import call, eventually


def test_finalize_needs_every_node(args):
    with Playground(args.gamay, shape={"controller": 1, "broker": 1, "server": 1}) as cluster:
        url = cluster.nodes["controller-1"]["url"]
        assert json.loads(cluster.gamay("cluster", "finalize", "--controller", url, "--json"))["previousLevel"] == 3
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
