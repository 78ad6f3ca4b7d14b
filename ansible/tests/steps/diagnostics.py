"""Examining a deployed cluster."""

import json
import re
import subprocess

from deployment import REPOSITORY, SECRET, changes
from system.packaging.packages import run


def verify(cluster):
    assert not changes(cluster.play("verify"))
    cluster.sh("c2", "systemctl stop gamay")
    cluster.play("verify", "--limit=a1", fails_with="missing replicas")
    cluster.sh("c2", "systemctl start gamay")
    cluster.await_health()


def support_bundle(cluster):
    """An unreachable host does not keep the others from delivering theirs."""
    folder, leak = cluster.folder / "bundles", "/run/systemd/system/gamay.service.d/leak.conf"
    unit = '[Service]\nExecReload=sh -c "echo leaked; printenv EXAMPLE_SECRET; sleep 1"\n'
    cluster.sh("a2", f"mkdir -p $(dirname {leak}); echo '{unit}' >{leak}; systemctl daemon-reload")
    cluster.sh("a2", f"systemctl reload gamay; rm {leak}; systemctl daemon-reload")
    assert SECRET in cluster.sh("a2", "journalctl -u gamay")
    with cluster.variables("b2", ansible_port=2222):
        cluster.play("support_bundle", "--limit=a1,a2,b2", bundle_dir=folder, fails_with="Connection refused")
    texts = {path.name: run("tar", "--extract", "--to-stdout", "--file", path) for path in folder.iterdir()}
    assert sorted(texts) == ["a1.tar.gz", "a2.tar.gz"]
    assert "underReplicatedTables" in texts["a1.tar.gz"]
    assert "leaked" in texts["a2.tar.gz"] and 'host-id = "a2"' in texts["a2.tar.gz"]
    credentials = [file.read_text().strip() for file in cluster.secrets.glob("admin.*")]
    for secret in (SECRET.split()[0], "PRIVATE KEY", *credentials):
        assert not any(secret in text for text in texts.values()), secret[:6]


def benchmark(cluster):
    baselines, tables = cluster.folder / "baselines", cluster.get("/tables")
    command = [cluster.args.bench_python, REPOSITORY / "perf/deployed.py", "--gamay", cluster.args.gamay]
    command += ["--suites=nycflights", "--runs=1", "--clients=2", "--seconds=0.5", f"--baselines={baselines}"]
    run(*command, "--save-baseline", env=cluster.client_environment())
    (path,) = baselines.glob("loop-4g/*.json")
    figures = json.loads(path.read_text())
    factors = dict.fromkeys(figures, 1000) | {"counts": 0.001}
    path.write_text(json.dumps({name: [min(times) * factors[name]] for name, times in figures.items()}))
    done = subprocess.run(command, env=cluster.client_environment(), capture_output=True, text=True)
    assert done.returncode == 1 and re.findall(r"^(\S+) .*REGRESSION", done.stdout, re.M) == ["counts"], done
    assert cluster.get("/tables") == tables


STEPS = [verify, support_bundle, benchmark]
