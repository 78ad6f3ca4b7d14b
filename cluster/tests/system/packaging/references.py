"""Compares the reference pages with the Rust sources and with running nodes, so that neither can change alone."""

import functools
import re
from pathlib import Path

from harness import Node, Playground, wait_for

ROOT = Path(__file__).resolve().parents[4]
DOCS = ROOT / "cluster/docs"
REMEDY = "update the list in cluster/src/cli/reference/ and run `make docs`"


@functools.cache
def sources():
    """The text of each Rust file of the product, without its tests and without the lists under test."""
    found = {}
    for pattern in ("cluster/src", "cluster/*/*/src", "shard/src", "shard/*/src", "segfmt/src", "hwprofiles/src"):
        for path in ROOT.glob(f"{pattern}/**/*.rs"):
            name = str(path.relative_to(ROOT))
            if "tests" not in name and "cli/reference" not in name:
                found[name] = re.split(r"#\[cfg\(test\)\]\nmod \w+ \{", path.read_text())[0]
    return found


def in_sources(pattern, folders=""):
    texts = (text for name, text in sources().items() if name.startswith(folders))
    return {match for text in texts for match in re.findall(pattern, text)}


def listed_settings(heading):
    section = (DOCS / "reference/settings.md").read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]
    return set(re.findall(r"(?m)^\| `([^`]+)` \|", section))


def listed_metrics():
    """The type, labels and help text of each metric family."""
    rows = re.findall(r"(?m)^\| `(\w+)` \| (\w+) \| (.*?) \| (.*) \|$", (DOCS / "reference/metrics.md").read_text())
    return {
        name.removesuffix("_total"): (kind, set(re.findall(r"\w+", labels)), text) for name, kind, labels, text in rows
    }


def assert_same(defined, listed):
    assert defined == listed, f"not listed: {defined - listed}; not in the sources: {listed - defined}; {REMEDY}"


def test_environment_variables_are_listed():
    read = in_sources(r'"(GAMAY_[A-Z_]+)"') | in_sources(r'(?:\bvar\(|\bvar_os\(|\benv = )"(\w+)"')
    read |= {f"{prefix}*" for prefix in in_sources(r'starts_with\("([A-Z]+_)"\)')}
    assert_same(read, listed_settings("Environment variables"))


def test_cluster_configs_are_listed():
    key = r'"((?:gamay|pinot|controller|minion)\.[\w.]+|\w+MaxQueriesPerSecond)"'
    folders = ("cluster/roles", "cluster/common", "cluster/control/catalog")
    assert_same(in_sources(key, folders), listed_settings("Cluster configs"))


def test_every_cluster_config_can_be_suggested():
    [keys] = in_sources(r"const CLUSTER_CONFIGS: [^;]+", "cluster/frontend/api/src/unused_settings.rs")
    differing = set(re.findall(r'"(.+?)"', keys)) ^ listed_settings("Cluster configs")
    assert not differing, f"update CLUSTER_CONFIGS in unused_settings.rs: {differing}"


def test_query_options_are_listed():
    folders = ("cluster/query", "cluster/roles/broker", "cluster/frontend")
    arguments = in_sources(r'\boptions(?:\(\))?\s*\.(?:get|boolean|number)\(("\w+"|[\w:]*[A-Z_]{3,})\)', folders)
    arguments |= in_sources(r'\bself\.(?:get|boolean|number)\(("\w+")\)', "cluster/query/statement/src/options.rs")
    arguments |= in_sources(r'\bname\.eq_ignore_ascii_case\(("\w+")\)', "cluster/query/statement")
    read = set()
    for argument in arguments:
        constant = rf'\bconst {argument.split("::")[-1]}: &str = "(\w+)"'
        read |= {argument.strip('"')} if argument.startswith('"') else in_sources(constant) or {argument}
    assert_same(read, listed_settings("Query options"))


def test_metrics_in_the_sources_are_listed():
    """A definition is a name followed by its help text, in a file that uses one of the metric types."""
    defined = set()
    for text in sources().values():
        if re.search(r"\b(?:Gauges|Counters|prometheus_client)\b|\bmetrics\.register\(", text):
            defined |= set(re.findall(r'"([a-z][a-z0-9_]+)",\s*"([A-Z0-9][^"]*)"', text))
            defined |= {(name, text) for text, name in re.findall(r'let help = "([^"]+)";[^"]*"(\w+)", help', text)}

    def without_unit(metrics):
        return {(re.sub(r"^gamay_|_seconds$|_bytes$", "", name), text) for name, text in metrics}

    listed = [(name, text) for name, (_, _, text) in listed_metrics().items()]
    assert_same(without_unit(defined), without_unit(listed))


def check_scrape(scrape):
    """Returns the families that have series."""
    listed, with_series = listed_metrics(), set()
    for block in scrape.split("# HELP ")[1:]:
        name, text = block.splitlines()[0].split(" ", 1)
        assert name in listed, f"{name} is exported: {REMEDY}"
        kind, labels, listed_text = listed[name]
        assert f"# TYPE {name} {kind}\n" in block, block
        assert text.removesuffix(".") == listed_text, name
        for series in (line for line in block.splitlines()[1:] if not line.startswith("#")):
            assert set(re.findall(r'(\w+)="', series)) - {"le"} == labels, series
            with_series.add(name)
    return with_series


def test_metrics_of_a_node_with_a_stream_are_listed(args):
    with Node(args.gamay, "quickstart") as node:
        node.wait_for_output(r"(?m)^ready; ")
        expected = {"gamay_table_bytes", "gamay_realtime_offset_lag", "gamay_realtime_rows_consumed"}
        url = f"{node.broker}/metrics"
        wait_for("table and stream metrics", lambda: expected <= check_scrape(node.text("GET", url)))


def test_metrics_of_each_role_after_a_rebalance_are_listed(args):
    with Playground(args.gamay, shape={"controller": 1, "broker": 1, "server": 1}) as cluster:
        controller = ("--controller", cluster.nodes["controller-1"]["url"])
        airlines = f"{args.sample_data}/airlines.parquet"
        cluster.gamay("ingest", airlines, "--table", "t", "--rows-per-segment", 4, *controller)
        cluster.request("controller-1", "/cluster/configs", {"gamay.server.releaseDelay": "1s"})
        cluster.manage("add", "--role", "server", "--zone", "b")
        cluster.gamay("rebalance", "t", "--wait", *controller)
        exported = set().union(*(check_scrape(cluster.request(name, "/metrics")) for name in cluster.nodes))
    assert {"gamay_rebalance_running", "gamay_jobs", "gamay_replicas_loaded"} <= exported


def test_troubleshooting_quotes_real_messages_and_covers_every_alert():
    page = (DOCS / "operate/troubleshooting.md").read_text()
    sections = page.split("\n## ", 1)[1]
    symptoms = "\n".join(line.split(" | ")[0] for line in sections.splitlines() if line.startswith("|"))
    messages = [quoted for quoted in re.findall(r"`([^`]+)`", symptoms) if re.fullmatch(r"[a-z]+( [a-z]+)+", quoted)]
    assert len(messages) > 10
    unknown = [message for message in messages if not in_sources(re.escape(message))]
    assert not unknown, unknown
    alerts = re.findall(r"alert: (\w+)", (ROOT / "cluster/package/monitoring/alerts.yml").read_text())
    differing = set(re.findall(r"`(Gamay\w+)`", page)) ^ set(alerts)
    assert not differing, differing
