"""The scripts that run `make test`: they must test the checkout's content, and keep their stages apart."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from harness import wait_for

CI = Path(__file__).resolve().parents[4] / ".ci"
MAKEFILE = """
one two:
\tps -o sid= -p $$$$ >$@
fails:
\tfalse
hangs:
\ttrap 'echo summary of the hung stage; exit 1' INT; touch started; while :; do sleep 0.1; done
"""


@pytest.mark.parametrize("folder", ["cache/copy", "clone/build/copy"])
def test_the_copy_has_new_times_only_for_new_content(tmp_path, folder):
    clone, copy = tmp_path / "clone", tmp_path / folder
    clone.mkdir()
    copy.parent.mkdir()
    (copy.parent / "artifact").write_text("y")

    def run(**files):
        for name, text in files.items():
            (clone / name).write_text(text)
            os.utime(clone / name, (1, 1))
        command = ["sh", CI / "in-copy", copy, "sh", "-c", "find . -type f | sort | xargs cat; exit 3"]
        done = subprocess.run(command, cwd=clone, capture_output=True, text=True)
        assert done.returncode == 3, done.stderr
        return done.stdout

    assert run(changed="a", kept="b", removed="c") == "abc"
    for path in copy.iterdir():
        os.utime(path, (2, 2))
    (clone / "removed").unlink()
    (copy / "left_by_a_test").write_text("x")
    assert run(changed="d", kept="b") == "db"
    assert (copy / "kept").stat().st_mtime == 2 < (copy / "changed").stat().st_mtime


def stages(folder, *groups):
    (folder / "Makefile").write_text(MAKEFILE)
    command = [sys.executable, CI / "stages.py", "logs", *groups]
    return subprocess.Popen(command, cwd=folder, stdout=subprocess.PIPE, text=True)


def test_each_stage_is_a_session_and_any_failure_counts(tmp_path):
    with stages(tmp_path, "one", "two fails") as run:
        output, _ = run.communicate(timeout=120)
    assert run.returncode == 1 and "--- fails: FAILED" in output, output
    assert len({os.getsid(0), *(int((tmp_path / name).read_text()) for name in ("one", "two"))}) == 3


def test_an_interrupted_run_prints_its_running_stages_and_starts_no_other(tmp_path):
    with stages(tmp_path, "one", "hangs", "two") as run:
        wait_for("the stage to start", (tmp_path / "started").exists)
        run.terminate()
        output, _ = run.communicate(timeout=120)
    assert run.returncode == 1 and "\nsummary of the hung stage" in output, output
    assert not (tmp_path / "two").exists()
