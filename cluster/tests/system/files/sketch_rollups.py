"""A rollup neither relabels HyperLogLog sketches nor merges different kinds."""

from system.files.task_fixture import Events, deployed, row
from system.files.task_results import MERGE, ROLLUP
from system.query.sketch_merges import HLL, MIXED, PLUS, sketch


def test_a_rollup_keeps_the_kind_of_its_sketches(args):
    with deployed(args.gamay) as site:
        for function, header in (("distinctCountHLL", PLUS), ("distinctCountHLLPlus", HLL)):
            settings = ROLLUP | {"users.aggregationType": function}
            table = Events(site, "OFFLINE", metrics={"users": "BYTES"})
            table.push([row(1, users=sketch(header, word)) for word in (1, 32)])
            table.run(MERGE, settings)
            table.expect("users", [[sketch(header, 33)]])
        table = Events(site, "OFFLINE", metrics={"users": "BYTES"})
        table.push([row(1, users=sketch(header, 1)) for header in (HLL, PLUS)])
        site.await_message(table.start(MERGE, settings), MIXED)
        table.expect("count(*)", [[2]])
