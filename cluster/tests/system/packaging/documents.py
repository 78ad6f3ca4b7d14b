"""The commands of README.md and cluster/docs, run as they stand there; what a page shows as their output is compared.

  PYTHONPATH=cluster/tests python3 -m system.packaging.documents --gamay target/release/gamay --write     puts the output of this build into the pages
"""
import argparse
import contextlib
import os
import re
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

from harness import Node

ROOT = Path(__file__).resolve().parents[4]
TOUR = ROOT / "cluster/docs/start/tour.md"
REFERENCE = ROOT / "cluster/docs/reference/sql.md"
BLOCK = re.compile(r"```(sh|sql)?\n(.*?)```\n", re.S)
# Runs the tutorial beside a quickstart on the default ports, which must come through unchanged.
BESIDE_QUICKSTART = """set -eu
gamay quickstart >../quickstart.log 2>&1 &
quickstart=$!
until grep -qs '^ready; ' ../quickstart.log; do kill -0 $quickstart; sleep 0.1; done
grep -q '^controller http://127.0.0.1:9000 ' ../quickstart.log
grep -q '^broker  *http://127.0.0.1:8099 ' ../quickstart.log
state() { gamay sql --csv "SELECT name, rows, segments FROM system.tables WHERE type = 'OFFLINE' ORDER BY name"; }
before=$(state)
bash ../tour.sh >../tour.log 2>&1
after=$(state)
[ "$before" = "$after" ]
"""


def parts(page):
    """What is to be run, and the output that is shown below it or None."""
    blocks = [(found.group(1), found.group(2)) for found in BLOCK.finditer(page)]
    for n, (language, text) in enumerate(blocks):
        if language:
            follows = n + 1 < len(blocks) and not blocks[n + 1][0]
            yield text, blocks[n + 1][1] if follows else None


def own_network():
    """A command prefix that keeps the default ports free of other tests; without namespaces they must be free anyway."""
    unshare = ["unshare", "--net", *(["--map-root-user"] if os.geteuid() else [])]
    prefix = [*unshare, "sh", "-ec", 'ip link set lo up; exec "$@"', "-"]
    works = shutil.which("unshare") and subprocess.run([*prefix, "true"], capture_output=True).returncode == 0
    return prefix if works else []


def run_tour(gamay):
    """Runs the page's commands unchanged in one shell; gives what is shown below each block, and what came."""
    with tempfile.TemporaryDirectory() as folder:
        installed, empty = Path(folder, "bin"), Path(folder, "empty")
        installed.mkdir()
        empty.mkdir()
        os.symlink(gamay, installed / "gamay")
        blocks = list(parts(TOUR.read_text()))
        mark = "-- end of block --"
        # Only a block that shows an error may fail.
        steps = [f"set {'+' if (shown or '').startswith('error:') else '-'}e\n{text}echo '{mark}'\n" for text, shown in blocks]
        Path(folder, "tour.sh").write_text("".join(steps) + "wait\n")
        env = {name: value for name, value in os.environ.items() if not name.startswith("GAMAY_")}
        env.update(PATH=f"{installed}:{os.environ['PATH']}", GAMAY_LOG="error")
        shell = subprocess.Popen([*own_network(), "bash", "-c", BESIDE_QUICKSTART], cwd=empty, env=env,
                                 stdin=subprocess.DEVNULL, start_new_session=True)
        with contextlib.suppress(subprocess.TimeoutExpired):
            shell.wait(timeout=300)
        with contextlib.suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGKILL)
        logs = {log.name: log.read_text() for log in Path(folder).glob("*.log")}
        assert shell.wait() == 0, "\n".join(logs.values())
        came = logs["tour.log"].split(f"{mark}\n")
        assert len(came) == len(blocks) + 1, logs["tour.log"]
        return [(text, shown, tidy(output)) for (text, shown), output in zip(blocks, came)]


def run_reference(gamay):
    """The queries of the page over the tables of the quickstart."""
    with Node(gamay, "quickstart", ["--sample-data", str(ROOT / "perf/data/nycflights13")]) as node:
        node.wait_for_output(r"(?m)^ready; ")
        for text, shown in parts(REFERENCE.read_text()):
            said = subprocess.run([gamay, "sql", "--broker", node.broker, text], capture_output=True, text=True)
            yield text, shown, said.stdout + said.stderr


def tidy(output):
    """Without what differs between two runs: the node's own lines, times, the types that a load finds."""
    lines = [line for line in output.splitlines()
             if not re.match(r"(controller|broker|postgres\w*|bi tools|flight sql)\s+\S+://|pinot grpc |ready$|columns of `|  \w+ +[A-Z_]+$|SIGTERM", line)]
    text = "\n".join(lines)
    text = re.sub(r", \d+\.\d+ s \([\d,]+ rows/s\)", "", text)
    return text + "\n" if text else ""


def compare(blocks):
    for text, shown, came in blocks:
        if shown is not None:
            assert came == shown, f"{text}\nshown:\n{shown}\ncame:\n{came}"


def test_the_tour_is_true(args):
    compare(run_tour(args.gamay))


def test_examples_of_the_sql_reference(args):
    compare(run_reference(args.gamay))


def test_commands_of_the_readme(args):
    """Each `gamay` command of the README is one that the binary takes; those about the sample data are run by the tour."""
    page = (ROOT / "README.md").read_text()
    lines = [line for text, _ in parts(page) for line in text.splitlines()]
    commands = [line.replace("target/release/", "") for line in lines if re.match(r"(target/release/)?gamay ", line)]
    assert len(commands) >= 3, commands
    for command in commands:
        verb = command.split()[1]
        options = re.findall(r"(?<=\s)--[a-z-]+", re.sub(r'"[^"]*"', "", command))
        said = subprocess.run([args.gamay, verb, "--help"], capture_output=True, text=True)
        assert said.returncode == 0, command
        assert all(option in said.stdout for option in options), command


def test_links_resolve():
    broken = []
    for page in [*ROOT.glob("*.md"), *ROOT.glob("*/*.md"), *ROOT.glob("cluster/docs/**/*.md")]:
        for path, anchor in re.findall(r"\]\(([^):#]*)(?:#([^)]*))?\)", page.read_text()):
            target = page.parent / path if path else page
            if not target.exists() or (anchor and anchor not in anchors(target)):
                broken.append((page.name, path, anchor))
    assert not broken, broken


def test_the_index_lists_every_page():
    docs = ROOT / "cluster/docs"
    listed = set(re.findall(r"(?m)^\| \[[^]]+\]\(([^)]+)\)", (docs / "README.md").read_text()))
    assert listed == {str(page.relative_to(docs)) for page in docs.glob("*/*.md")}


def anchors(page):
    return {re.sub(r"[^\w -]", "", title).lower().replace(" ", "-") for title in re.findall(r"(?m)^#+ (.*)", page.read_text())}


def test_cited_rules_are_defined():
    defined = set(re.findall(r"(?m)^\| (\w-\d+) ", (ROOT / "cluster/docs/internals/design-rules.md").read_text()))
    files = [*ROOT.glob("*.md")]
    for folder in ("cluster", "hwprofiles", "perf", "segfmt", "shard"):
        files += [path for path in (ROOT / folder).rglob("*")
                  if path.suffix in (".rs", ".py", ".md") and not {"node_modules", "target"} & set(path.relative_to(ROOT).parts)]
    cited = {rule: path for path in files for rule in re.findall(r"\b[EIR]-\d+\b", path.read_text())}
    assert cited and cited.keys() <= defined, {rule: cited[rule] for rule in cited.keys() - defined}


if __name__ == "__main__":
    parser = argparse.ArgumentParser()
    parser.add_argument("--gamay", required=True)
    parser.add_argument("--write", action="store_true", required=True)
    gamay = os.path.abspath(parser.parse_args().gamay)
    for path, run in ((TOUR, run_tour), (REFERENCE, run_reference)):
        page, at = path.read_text(), 0
        for text, shown, came in list(run(gamay)):
            if shown is not None:
                at = page.index(f"{text}```\n\n```\n", at) + len(f"{text}```\n\n```\n")
                page = page[:at] + came + page[at + len(shown):]
        path.write_text(page)
