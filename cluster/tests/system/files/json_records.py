"""Which objects of a JSON file become rows, and what partition folders add to them."""

import json

import pytest

from system.files import stored_values
from system.files.stored_values import REJECT, declare, lines

t = stored_values.t
IGNORE = "--ignore-unknown-columns"
LAYOUTS = {
    "one line": json.dumps,
    "indented": lambda record: json.dumps(record, indent=2),
    "unindented": lambda record: json.dumps(record, indent=0),
    "an object a line": lambda record: json.dumps(record).replace(" {", "\n{").replace("[", "[\n"),
}


@pytest.mark.parametrize("prefix", ["", "old_"], ids=["plain", "renamed"])
def test_a_folder_value_does_not_depend_on_other_records(t, prefix):
    renaming = {"prefixesToRename": {prefix: ""}, "collectionNotUnnestedToJson": "ALL"}
    ingestion = {"complexTypeConfig": renaming} if prefix else {}
    declare(t, {"tags": "STRING[]", "ns": "INT[]", "s": "STRING"}, **ingestion)
    folder = f"in/{prefix}tags=a;b/{prefix}ns=%5B1,2%5D/{prefix}s="
    own = {"id": 3, f"{prefix}tags": "c;d", f"{prefix}ns": 3, f"{prefix}s": "x"}
    t.file(lines({"id": 1}), f"{folder}/alone.jsonl")
    t.file(lines({"id": 2}, own, {"id": 4}), f"{folder}/mixed.jsonl")
    t.ingest("in")
    filled = [["a", "b"], [1, 2], ""]
    t.expect([[1, *filled], [2, *filled], [3, ["c;d"], [3], "x"], [4, *filled]], "id, tags, ns, s")


def test_an_empty_folder_value_is_no_uuid(t):
    declare(t, {"u": "UUID"})
    t.file(lines({"id": 1}), "in/u=/alone.jsonl")
    t.file(lines({"id": 2}, {"id": 3, "u": None}), "in/u=/mixed.jsonl")
    t.ingest("in", *REJECT)
    t.expect([[3]], "id")


@pytest.mark.parametrize("items", [[], [{"total": 1}], [{"status": "x", "total": 1}]])
def test_an_object_whose_list_adds_no_column_is_a_row(t, items):
    declare(t, {"status": "STRING", "total": "LONG", "a": "INT", "b": "INT"})
    t.load(lines({"status": "paid", "total": 9, "items": items}), IGNORE, name="input.json", says=["is one row"])
    t.expect([["paid", 9]], "status, total")


def test_an_object_whose_list_the_table_reads_is_a_row(t):
    declare(t, {"items": "JSON"})
    t.load(lines({"other": 1, "items": [{"id": 1}, {"id": 2}]}), IGNORE, name="input.json")
    t.expect([[1, 1]], "count(*), count(items)")


@pytest.mark.parametrize(("items", "options"), [([{"id": 1}], [IGNORE]), ([], []), ([{"total": 1}], [])])
def test_an_object_that_can_be_a_row_or_a_page_is_refused(t, items, options):
    declare(t, {"status": "STRING", "total": "LONG"})
    path = t.file(lines({"status": "paid", "total": 9, "items": items}), "input.json")
    t.ingest(path, *options, ok=False, says=["one row or a page", "--keep-all-rows"])
    t.ingest(path, "--keep-all-rows", IGNORE)
    t.expect([["paid", 9]], "status, total")


def test_a_page_does_not_set_the_unit_of_its_records_times(t):
    page = {"ts": 1714521600000, "data": [{"n": 1, "ts": 1714521600}]}
    t.table = "json_page_times"
    assert "is one row" not in t.load(lines(page), "--time-column", "ts", name="input.json")
    t.expect([[1]], "n")


def test_a_list_does_not_set_the_unit_of_its_objects_time(t):
    record = {"ts": 1714521600000, "data": [{"n": 1, "ts": 1714521600}]}
    t.table = "json_object_time"
    assert "read the records in" not in t.load(lines(record), "--time-column", "ts", "--keep-text", name="input.json")
    t.expect([[1714521600000]], "CAST(ts AS BIGINT)")


@pytest.mark.parametrize("layout", LAYOUTS)
def test_a_missing_character_rejects_only_its_record(t, layout):
    declare(t, {"o": "JSON", "items": "JSON"})
    write = LAYOUTS[layout]
    text = write({"id": -1, "items": [{"id": -2}, {"id": -3}, {"id": -4}], "o": {"id": -5}})
    broken = [text[:at] + text[at + 1 :] for at, char in enumerate(text) if char in ',:"[]']
    broken += [record.replace("-1", "x") for record in broken]
    t.load("\n".join(f"{bad}\n{write({'id': n})}" for n, bad in enumerate(broken)), *REJECT, name="input.json")
    t.expect([[n] for n in range(len(broken))], "id")
    assert (t.folder / "rejects").read_text().strip() == "\n".join(broken)


def test_a_record_with_an_ambiguous_end_fails_the_load(t):
    declare(t, {"items": "JSON"})
    path = t.file('{"id": 1, "items": [\n{"id": 2}\n{"id": 3}\n', "input.json")
    t.ingest(path, *REJECT, ok=False, says=["the object on line 2", "--format jsonl"])
    t.ingest(path, *REJECT, "--format", "jsonl")
    t.expect([[2], [3]], "id")


def test_a_line_truncated_in_a_list_spares_more_than_a_buffer_of_records(t):
    declare(t, {"s": "STRING"})
    records = lines(*({"id": n, "s": "x" * 200} for n in range(10_000)))
    t.load(b'{"id": -1, "s": ["a\n' + records, *REJECT, name="input.json")
    t.expect([[10_000]], "count(*)")


def test_a_rejected_last_record_leaves_no_values(t):
    declare(t, {"s": "STRING"})
    t.file('{"id": 1, "s": "a"}\n{"id": 9, "s": "z", x}', "in/a.jsonl")
    t.file('{"id": 2, "s": "b"}\n{"id": "nine", x}', "in/b.jsonl")
    t.ingest("in", *REJECT)
    t.expect([[1, "a"], [2, "b"]], "id, s")


@pytest.mark.parametrize("name", ["input.json", "input.jsonl"])
def test_a_malformed_record_does_not_shape_the_inferred_schema(t, name):
    t.load('{"a": 1}\n{"a": "oops", "junk": 5,,}\n{"a": 4}\n', *REJECT, name=name)
    t.expect([[1], [4]])
