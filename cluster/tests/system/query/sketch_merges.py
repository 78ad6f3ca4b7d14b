"""Stored sketches merge alike within a segment, across segments and in star-trees."""

import pytest

from system.query.sql_tables import Database
from system.streams.stream_tables import shared_node

MIXED = "HyperLogLog and HyperLogLog++ sketches do not merge"
# Headers of 16 registers, as clearspring writes them.
HLL, PLUS = "000000040000000c", "fffffffe0400000c"


def sketch(header, first_word):
    return f"{header}{first_word:08x}{0:016x}"


@pytest.mark.parametrize("has_tree", [False, True])
def test_hyperloglogs_keep_their_kind(args, has_tree):
    # Even and odd rows go to different segments.
    stored = [(HLL, 1), (HLL, 32), (PLUS, 1), (PLUS, 32), (HLL, 0), (PLUS, 0)]
    rows = [(k, sketch(*each)) for k, each in enumerate(stored)] * 100
    pairs = [f"{name}__s" for name in ("distinctCountHLL", "distinctCountHLLPlus", "distinctCountRawHLLPlus")]
    tree = {"dimensionsSplitOrder": ["k"], "functionColumnPairs": pairs, "maxLeafRecords": 1}
    config = {"tableIndexConfig": {"starTreeIndexConfigs": [tree] * has_tree}}
    with Database(shared_node(args.gamay)) as db:
        db.create("sketches", {"k": "INT", "s": "BYTES"}, rows, config=config)
        for name in ("HLL", "HLLPlus", "RawHLL", "RawHLLPlus"):
            select = f"SELECT distinctCount{name}(s) FROM sketches"
            db.check((select, MIXED), *((f"{select} WHERE k IN ({keys})", MIXED) for keys in ("0, 2", "0, 3")))
            for keys, header in (("0, 1", HLL), ("2, 3", PLUS), ("0, 1, 4, 5", HLL), ("2, 3, 4, 5", PLUS)):
                sql = f"{select} WHERE k IN ({keys})"
                db.check((sql, [[sketch(header, 33) if "Raw" in name else 2]]))
                assert (db.response(sql)["numDocsScanned"] < 100) == has_tree, sql


def test_only_the_final_sum_of_a_tuple_sketch_must_fit(args):
    top = 2**31 - 1
    groups = [[top, -top] * 9 + [7], [-top] * 8 + [top] * 9, [-top, -1], [-top, -2], [2**30] * 256, [2**30] * 512]
    select = "SELECT sumValuesIntegerSumTupleSketch(toIntegerSumTupleSketch(k, n)) FROM sums"
    with Database(shared_node(args.gamay)) as db:
        db.create("sums", {"k": "INT", "n": "INT"}, [(k, n) for k, values in enumerate(groups) for n in values])
        for k, total in enumerate(map(sum, groups)):
            db.check((f"{select} WHERE k = {k}", [[total]] if -top - 1 <= total <= top else "INT overflow"))


@pytest.mark.parametrize(
    ("make", "merge"),
    [
        ("toThetaSketch(7)", "distinctCountRawThetaSketch"),
        ("toCpcSketch(7)", "distinctCountRawCpcSketch"),
        ("toIntegerSumTupleSketch(7, 1)", "distinctCountRawIntegerSumTupleSketch"),
        ("fromBase64(frequentLongsSketch(k))", "frequentLongsSketch"),
    ],
)
def test_bytes_after_a_sketch_are_padding(args, make, merge):
    with Database(shared_node(args.gamay)) as db:
        db.create("one_key", {"k": "INT"}, [(7,)])
        [[stored]] = db.query(f"SELECT {make} FROM one_key")
        db.create("padded", {"k": "INT", "s": "BYTES"}, [(0, stored), (1, stored + "00" * 8), (2, stored[:-2])])
        select = f"SELECT {merge}(s) FROM padded WHERE k ="
        [[merged]] = db.query(f"{select} 0")
        db.check((f"{select} 1", [[merged]]), (f"{select} 2", "invalid sketch"))


# Two preamble words, another seed with a count, and a flag that is not expected.
EMPTY_HEADERS = ["0203{}001ecc93", "0303{}001e111107000000", "0103{}0004cc93"]


@pytest.mark.parametrize(
    ("kind", "header"),
    [
        *(("Theta", header.format("0300")) for header in EMPTY_HEADERS),
        *(("Tuple", header.format("0901")) for header in EMPTY_HEADERS),
        # The compressed form with a count, and the first version with two preamble words.
        ("Theta", "01040308011ecc9301"),
        ("Tuple", "02010905001ecc93"),
    ],
)
def test_a_sketch_with_the_empty_flag_is_empty(args, kind, header):
    with Database(shared_node(args.gamay)) as db:
        db.create("flagged", {"s": "BYTES"}, [(header.ljust(48, "0"),)])
        db.check((f"SELECT distinctCount{kind}Sketch(s) FROM flagged", [[0]]))
