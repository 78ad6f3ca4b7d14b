"""The alert rules under promtool, and a real Prometheus for the dashboards' queries."""

import json
import math
import os
import re
import subprocess
import tempfile
import time
import urllib.parse
from pathlib import Path

from harness import Process, free_ports, request, wait_for

ROOT = Path(__file__).resolve().parents[4]
FILES = ROOT / "cluster/package/monitoring"
TOOLS = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve() / "prometheus/usr/bin"
VARIABLES = {"$cluster": "gamay", "$job_id": ".*", "$table": ".*", "$__rate_interval": "5s"}
# Each alert's series, with a healthy and an unhealthy value in promtool's notation.
ALERTS = {
    "NoLeader": ("controller_leader", "1", "0"),
    "NoController": ("controller_leader", "1", "_"),
    "NodeDown": ('nodes{state="down"}', "0", "1"),
    "NodeProblem": ('node_problem{cause="disk_failed"}', "0", "1"),
    "InvariantViolated": ('invariant_violations_total{invariant="history"}', "0", "1"),
    "PortBlocked": ("blocked_peer_ports", "0", "1"),
    "SegmentsUnavailable": ("table_unavailable_segments", "0", "1"),
    "UnderReplicated": ("table_under_replicated_segments", "0", "1"),
    "PoorZoneSpread": ("table_poorly_spread_segments", "0", "1"),
    "DiskFilling": ("server_disk_used_ratio", "0.8", "0.9"),
    "QueriesFailing": ('query_duration_seconds_count{outcome="timeout"}', "0+1", "0+10"),
    "RebalanceStuck": ("rebalance_stuck", "0", "1"),
    "JobNeedsAttention": ('jobs{status="halted"}', "0", "1"),
    "RetentionHeld": ("retention_held_tables", "0", "1"),
    "ArchiveFailing": ("catalog_archive_failing", "0", "1"),
    "Frozen": ("catalog_frozen", "0", "1"),
    "IngestionStalled": ("realtime_partition_stalled", "0", "1"),
    "MessagesRejected": ("realtime_rejected_ratio", "0.04", "0.06"),
    "IngestionDelayed": ("realtime_ingestion_delay_seconds", "200", "400"),
}


def promtool(*arguments):
    done = subprocess.run([TOOLS / "promtool", *arguments], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_each_fault_fires_its_alert_and_no_other():
    assert set(re.findall(r"alert: Gamay(\w+)", (FILES / "alerts.yml").read_text())) == set(ALERTS)
    healthy = {series: value for series, value, _ in ALERTS.values()}
    healthy['query_duration_seconds_count{outcome="ok"}'] = "0+100"

    def case(values, alerts):
        firing = 'count by (alertname) (ALERTS{alertstate="firing"})'
        samples = [{"labels": f'{{alertname="Gamay{alert}"}}', "value": 1} for alert in alerts]
        return {
            "interval": "1m",
            "input_series": [{"series": f"gamay_{name}", "values": f"{value}x40"} for name, value in values.items()],
            "promql_expr_test": [
                {"expr": firing, "eval_time": "0m", "exp_samples": []},
                {"expr": firing, "eval_time": "35m", "exp_samples": samples},
            ],
        }

    cases = [case(healthy, []), *(case({**healthy, series: bad}, [name]) for name, (series, _, bad) in ALERTS.items())]
    with tempfile.NamedTemporaryFile("w") as file:
        print(json.dumps({"rule_files": [str(FILES / "alerts.yml")], "tests": cases}), file=file, flush=True)
        promtool("test", "rules", file.name)
    promtool("check", "config", "--syntax-only", FILES / "prometheus.yml")


def queries():
    """Those of all panels and variables, and each metric that an alert reads."""
    for path in sorted(FILES.glob("dashboards/*.json")):
        dashboard = json.loads(path.read_text())
        for variable in dashboard["templating"]["list"]:
            if found := re.fullmatch(r"label_values\((.*), (\w+)\)", variable["query"]):
                yield found[1], [found[2]]
        for target in (target for panel in dashboard["panels"] for target in panel["targets"]):
            labels = re.findall(r"{{(\w+)}}", target.get("legendFormat", ""))
            yield target["expr"].removesuffix(" or vector(0)"), labels
    yield from ((metric, []) for metric in set(re.findall(r"gamay_\w+", (FILES / "alerts.yml").read_text())))


class Prometheus(Process):
    """Scrapes the nodes that a cluster has now."""

    def __init__(self, cluster):
        super().__init__(cluster.folder / "prometheus.log")
        self.cluster, self.address, self.started = cluster, f"127.0.0.1:{free_ports(1)[0]}", time.time()

    def __enter__(self):
        folder = self.cluster.folder
        targets = [node["url"].removeprefix("http://") for node in self.cluster.nodes.values()]
        job = {"job_name": "gamay", "scrape_interval": "1s", "static_configs": [{"targets": targets}]}
        (folder / "prometheus.yml").write_text(json.dumps({"scrape_configs": [job]}))
        flags = ["--config.file=prometheus.yml", "--storage.tsdb.path=tsdb", f"--web.listen-address={self.address}"]
        return self.launch([TOOLS / "prometheus", *flags], cwd=folder)

    def has_data(self, query, labels=()):
        """Whether the query has had a finite result with these labels."""
        for name, value in VARIABLES.items():
            query = query.replace(name, value)
        parameters = urllib.parse.urlencode({"query": query, "start": self.started, "end": time.time(), "step": 1})
        reply = request("GET", f"http://{self.address}/api/v1/query_range?{parameters}").checked()
        found = [series for series in reply.ok()["data"]["result"] if set(labels) <= set(series["metric"])]
        return any(math.isfinite(float(value)) for series in found for _, value in series["values"])

    def check_dashboards(self):
        for query, labels in queries():
            wait_for(f"data for {query}", lambda query=query, labels=labels: self.has_data(query, labels), seconds=20)
        print(f"     all {len(list(queries()))} dashboard and alert queries returned data", flush=True)
