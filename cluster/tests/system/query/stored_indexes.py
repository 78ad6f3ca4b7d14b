"""An upgrade rebuilds only those side indexes whose contents it changes."""

import tarfile
from pathlib import Path

import pytest
from harness import Node, eventually

FIXTURES = Path(__file__).parents[2] / "compat"


# Both have the terms of Unicode 17, and the release rounded long numbers in JSON.
@pytest.mark.parametrize(("fixture", "rebuilt"), [("26a625b", {"json", "text"}), ("format-3", {"text"})])
def test_an_upgrade_keeps_the_indexes_that_still_hold(args, tmp_path, fixture, rebuilt):
    def files():
        return {file.relative_to(tmp_path) for file in tmp_path.rglob("*.idx")}

    def kinds(files):
        return {file.name.partition("-")[0] for file in files}

    with tarfile.open(FIXTURES / fixture / "data.tar.gz") as archive:
        archive.extractall(tmp_path)
    stored = files()
    assert kinds(stored) == {"h3", "json", "text", "timestamp", "vector"}
    kept = {file: (tmp_path / file).stat().st_mtime for file in stored if not kinds([file]) & rebuilt}
    with Node(args.gamay, "start", data_dir=tmp_path / "data"):
        eventually(lambda: (kinds(stored - files()), len(files())), (rebuilt, len(stored)))
        assert {file: (tmp_path / file).stat().st_mtime for file in kept} == kept
