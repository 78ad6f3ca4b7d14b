"""A cluster whose UDP query ports have several sockets, as on large machines."""

import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor

from harness import Playground, wait_for


def test_queries_use_sharded_sockets_across_a_restart(args, tmp_path):
    profile = tmp_path / "profile.toml"
    profile.write_text("name = 'sharded'\nshards.layout = 'derived'\nnetwork.sockets = 3")
    (tmp_path / "t.csv").write_text("n\n" + "".join(f"{n}\n" for n in range(1000)))
    with Playground(args.gamay, ["--profile", profile], shape={"controller": 1, "broker": 1, "server": 2}) as cluster:
        controller = cluster.nodes["controller-1"]["url"]
        cluster.gamay("ingest", tmp_path / "t.csv", "-t", "t", "--replication=2", "--controller", controller)
        broker = cluster.nodes["broker-1"]
        for port in (broker["ports"]["query"], broker["url"].rpartition(":")[2]):
            assert len(subprocess.check_output(["ss", "-Huan", f"sport = :{port}"]).splitlines()) == 3
        quic = ["--quic", "--broker", broker["url"]]
        cluster.env["GAMAY_CA_FILE"] = broker["dataDir"] + "/tls/ca.pem"
        assert "999" in cluster.gamay("sql", *quic, "SELECT max(n) FROM t")
        del cluster.env["GAMAY_CA_FILE"]

        def count(limit):
            answer = cluster.request("broker-1", "/query/sql", {"sql": f"SELECT count(*) FROM t WHERE n < {limit}"})
            return not answer["exceptions"] and answer["resultTable"]["rows"] == [[limit]]

        with ThreadPoolExecutor(4) as pool:
            assert all(pool.map(count, range(1, 40)))
            cluster.manage("restart", "server-1")
            cluster.signal(["server-2"], signal.SIGKILL)
            wait_for("the restarted server", lambda: count(1))
            assert all(pool.map(count, range(40, 80)))
