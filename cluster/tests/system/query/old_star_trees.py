"""Star-trees that release 26a625b built over stored sketches stay in use, and do not merge HLL with HLL++.

Running this module with the path of that release's binary writes the archive.
"""

import sys
import tarfile
import tempfile
from pathlib import Path

import pytest
from harness import Node, eventually

from system.query.sketch_merges import HLL, MIXED, PLUS, sketch
from system.query.sql_tables import Database

ARCHIVE = Path(__file__).with_name("star-trees-26a625b.tar.gz")
FUNCTIONS = ["distinctCountHLL", "distinctCountRawHLLPlus"]
# Each list is a segment, and each position in it a value of k.
SEGMENTS = {"plain": [HLL, HLL, None], "plus": [PLUS, PLUS, None], "mixed": [HLL, PLUS, None]}


def write_archive(gamay):
    pairs = [f"{name}__s" for name in FUNCTIONS]
    tree = {"dimensionsSplitOrder": ["segment", "k"], "functionColumnPairs": pairs, "maxLeafRecords": 1}
    with tempfile.TemporaryDirectory() as folder:
        with Node(gamay, "start", data_dir=f"{folder}/data") as node:
            db = Database(node)
            for table, raw_columns in (("with_dictionary", []), ("without_dictionary", ["s"])):
                indexes = {"starTreeIndexConfigs": [tree], "noDictionaryColumns": raw_columns}
                db.create(table, {"segment": "STRING", "k": "INT", "s": "BYTES"}, config={"tableIndexConfig": indexes})
                for name, headers in SEGMENTS.items():
                    values = [header and sketch(header, 32**k) for k, header in enumerate(headers)]
                    status, answer = db.load(
                        table, [{"segment": name, "k": k, "s": s} for k, s in enumerate(values)] * 100
                    )
                    assert status == 200, answer

        def anonymous(entry):
            entry.uid, entry.gid, entry.uname, entry.gname = 0, 0, "", ""
            return entry

        with tarfile.open(ARCHIVE, "x:gz") as archive:
            archive.add(f"{folder}/data", "data", filter=anonymous)


@pytest.mark.parametrize("table", ["with_dictionary", "without_dictionary"])
def test_old_trees_keep_the_kind_of_their_sketches(args, tmp_path, table):
    with tarfile.open(ARCHIVE) as archive:
        archive.extraction_filter = getattr(tarfile, "data_filter", None)
        archive.extractall(tmp_path)
    with Node(args.gamay, "start", data_dir=str(tmp_path / "data")) as node:
        db = Database(node)
        eventually(lambda: db.query(f"SELECT count(*) FROM {table}"), [[900]])

        def check(function, condition, header, first_word, uses_tree):
            sql = f"SELECT {function}(s) FROM {table} WHERE {condition}"
            db.check((sql, [[sketch(header, first_word) if "Raw" in function else first_word.bit_count()]]))
            assert (db.response(sql)["numDocsScanned"] < 100) == uses_tree, sql

        for function in FUNCTIONS:
            check(function, "segment = 'plain'", HLL, 33, True)
            check(function, "segment = 'plus'", PLUS, 33, True)
            check(function, "segment = 'mixed' AND k = 1", PLUS, 32, False)
            for condition in ("segment = 'mixed'", "segment <> 'mixed'"):
                db.check((f"SELECT {function}(s) FROM {table} WHERE {condition}", MIXED))

        db.admin("POST", f"/segments/{table}/reload?forceDownload=true")
        sql = f"SELECT distinctCountHLL(s) FROM {table} WHERE segment = 'mixed' AND k = 1"
        eventually(lambda: db.response(sql)["numDocsScanned"] < 100, True)
        check(FUNCTIONS[1], "segment = 'mixed' AND k = 1", PLUS, 32, True)


if __name__ == "__main__":
    write_archive(Path(sys.argv[1]).resolve())
