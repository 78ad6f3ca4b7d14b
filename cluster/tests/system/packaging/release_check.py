"""`make release-check` on a toy repository: only a step that ran whole on the current binary shows as passed."""

import json
import re
import signal
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
from harness import wait_for

ROOT = Path(__file__).resolve().parents[4]
MAKEFILE = """
packaged:
\tcp source ../gamay
good:
\techo good $(SEED) $(DURATION) >>../calls
\t@echo 'SKIPPED [2] too few CPUs'; echo fine
flaky:
\techo flaky $(SEED) >>../calls; test -e ../fixed
slow:
\ttest -e ../fixed || { echo $$$$ >../pid; exec sleep 60; }
skips:
	echo 'SKIPPED [1] no container'
edits:
\techo changed >test
"""


class Project:
    def __init__(self, folder, steps):
        self.folder, self.clone = folder, folder / "clone"
        subprocess.run(["git", "init", "--quiet", self.clone], check=True)
        self.commit(Makefile=MAKEFILE, source="1", test="1", steps=f'inputs = ["Makefile"]\n{steps}')

    def commit(self, **files):
        for name, text in files.items():
            (self.clone / name).write_text(text)
        script = "git add . && git -c user.name=t -c user.email=t@localhost commit -qm change && git rev-parse HEAD"
        self.head = subprocess.check_output(script, shell=True, cwd=self.clone, text=True).strip()

    def start(self, *arguments):
        command = [sys.executable, ROOT / ".ci/release/run.py", "--steps=steps", "--gamay=../gamay", "--out=../out"]
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        return subprocess.Popen([*command, *arguments], cwd=self.clone, text=True, **pipes)

    def results(self, *arguments):
        process = self.start("--json", *arguments)
        self.rows = {row["step"]: row for row in json.loads(process.communicate()[0])}
        results = [row["result"] for row in self.rows.values()]
        assert (process.returncode == 0) == (set(results) == {"passed"})
        return results[1:]

    def calls(self):
        return (self.folder / "calls").read_text().splitlines()


def test_failures_and_missing_tools_stop_no_other_step_and_stay_visible(tmp_path, monkeypatch):
    steps = """
    flaky.make = "flaky SEED={seed}"
    tool = { make = "good", needs = ["no-such-tool"] }
    good = { make = "good SEED={seed}", seeds = 2 }
    """
    project = Project(tmp_path, steps)
    monkeypatch.setenv("DURATION", "1")
    assert project.results() == ["FAILED", "not run", "passed", "passed"]
    (tmp_path / "fixed").touch()
    assert project.results() == ["passed", "not run", "passed", "passed"]
    seed = int(project.calls()[0].split()[1])
    assert project.calls() == [f"flaky {seed}", f"good {seed}", f"good {seed + 1}", f"flaky {seed}"]
    table, _ = project.start("--dry-run").communicate()
    for text in ("earlier failures: 1", "needs no-such-tool", "this hardware: 2", "4 passed, 0 failed, 1 not run"):
        assert text in table, table


def test_a_new_binary_or_test_outdates_results(tmp_path):
    project = Project(tmp_path, 'a.make = "good"\nb = { make = "good", inputs = ["test"] }')
    assert project.results() == ["passed", "passed"]
    first = project.head
    project.commit(test="2")
    assert project.results() == ["passed", "passed"]
    assert [row["commit"] for row in project.rows.values()] == [project.head, first, project.head]
    project.commit(source="2")
    assert project.results("b") == ["not run", "passed"]
    assert project.results("b", "--again") == ["not run", "passed"]
    (project.clone / "source").unlink()
    assert "commit or remove" in project.start().communicate()[1]
    project.commit()
    project.results()
    assert project.rows["package"]["result"] == "FAILED" and len(project.calls()) == 5


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_an_interrupted_run_resumes(tmp_path, number):
    project = Project(tmp_path, 'a.make = "good"\nb.make = "slow"\nc.make = "good"')
    process, pid = project.start(), tmp_path / "pid"
    wait_for("the slow step", lambda: pid.exists() and pid.read_text())
    assert "another run" in project.start().communicate()[1]
    process.send_signal(number)
    assert "2 passed, 0 failed, 2 not run" in process.communicate()[0]
    assert not Path("/proc", pid.read_text().strip()).exists()
    (tmp_path / "fixed").touch()
    assert project.results() == ["passed"] * 3 and len(project.calls()) == 2


def test_a_step_that_hangs_or_skips_or_whose_files_change_does_not_pass(tmp_path):
    steps = 'a = { make = "slow", timeout_minutes = 0.01 }\nb = { make = "edits", inputs = ["test"] }'
    project = Project(tmp_path, steps + '\nc.make = "skips"')
    assert project.results() == ["FAILED", "not run", "not run"]
    (project.clone / "test").write_text("1")
    assert project.results("--dry-run") == ["FAILED", "not run", "not run"]


def test_every_long_target_is_a_step():
    files = [tomllib.loads(path.read_text()) for path in (ROOT / ".ci/release").glob("*.toml")]
    steps = [step for file in files for step in file.values() if isinstance(step, dict)]
    covered = {step["make"].split()[0] for step in steps}
    targets = set(re.findall(r"^([a-z-]+)[a-z -]*:", (ROOT / "Makefile").read_text(), re.M))
    assert covered <= targets, covered - targets
    missing = {name for name in targets if name.startswith("test-")} - covered
    assert missing == {"test-tools", "test-crate"}, missing
    for path in (path for table in files + steps for path in table.get("inputs", []) if "*" not in path):
        assert (ROOT / path).exists(), path
