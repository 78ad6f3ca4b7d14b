"""An upgrade rebuilds only those side indexes whose contents it changes."""

import re
import tarfile
from pathlib import Path

import pytest
from harness import Node, eventually

FIXTURES = Path(__file__).parents[2] / "compat"


# The release has the terms of Unicode 17 and rounded long numbers in JSON. This version wrote format-3.
@pytest.mark.parametrize(("fixture", "rebuilt"), [("26a625b", {"json", "text"}), ("format-3", set())])
def test_an_upgrade_keeps_the_indexes_that_still_hold(args, tmp_path, fixture, rebuilt):
    def files():
        return {file.relative_to(tmp_path) for file in tmp_path.rglob("*.idx")}

    def kinds(files):
        return {file.name.partition("-")[0] for file in files}

    def unopened_bytes(node):
        metrics = node.text("GET", f"{node.controller}/metrics")
        opened = float(re.search(r"^gamay_side_index_bytes (\S+)", metrics, re.M)[1])
        return sum((tmp_path / file).stat().st_size for file in files()) - opened

    with tarfile.open(FIXTURES / fixture / "data.tar.gz") as archive:
        archive.extractall(tmp_path)
    stored = files()
    assert kinds(stored) == {"h3", "json", "text", "timestamp", "vector"}
    kept = {file: (tmp_path / file).stat().st_mtime for file in stored if not kinds([file]) & rebuilt}
    with Node(args.gamay, "start", data_dir=tmp_path / "data") as node:
        eventually(lambda: (stored & files(), len(files())), (set(kept), len(stored)))
        # Only an open index is known not to be waiting for a rebuild.
        eventually(lambda: unopened_bytes(node), 0)
        assert {file: (tmp_path / file).stat().st_mtime for file in kept} == kept
