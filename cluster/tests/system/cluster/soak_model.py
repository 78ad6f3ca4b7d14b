"""The soak test's model accepts exactly the answers that a correct table can give."""

import itertools
import random

from soak.model import TableModel, add, become, ranges, remove


def rows(*ids):
    return frozenset(ids)


def model_and_clock(state):
    clock = itertools.count().__next__
    return TableModel(state, clock), clock


def test_an_answer_may_be_any_state_during_its_request():
    model, now = model_and_clock(rows(1))
    before = now()
    change = model.begin(add(rows(2, 3)))
    assert model.states() == {rows(1), rows(1, 2, 3)}
    change.acknowledge()
    after = now()

    assert model.mismatch([1], before) is None
    assert model.mismatch([3, 2, 1], after) is None
    assert model.mismatch([1], after) == "a state that ended 1.0 s before the request: missing 2-3, extra none"
    assert model.mismatch([1, 2], before).startswith("a state that never was")
    assert model.mismatch([1, 2, 3, 3], before) == "4 rows for 3 ids"
    assert model.mismatch(None, before).endswith("the table should exist")


def test_an_empty_table_is_not_a_dropped_one():
    model, now = model_and_clock(rows())
    model.begin(become(None)).acknowledge()
    assert model.mismatch(None, now()) is None
    assert model.mismatch([], now()).endswith("the table should not exist")


def test_an_unacknowledged_change_may_come_late_but_a_refused_one_never():
    model, _ = model_and_clock(rows())
    model.begin(add(rows(1)))
    model.begin(add(rows(2))).refuse()
    model.begin(become(rows(3))).acknowledge()
    assert model.states() == {rows(3), rows(1, 3)}


def test_the_states_are_those_of_every_possible_order():
    for seed in range(200):
        rng = random.Random(seed)
        model, _ = model_and_clock(rows())
        effects = [rng.choice([add, remove, become])(rows(*rng.sample(range(4), 2))) for _ in range(5)]
        acknowledged = {at for at in range(len(effects)) if rng.random() < 0.5}
        for at, effect in enumerate(effects):
            change = model.begin(effect)
            if at in acknowledged:
                change.acknowledge()

        expected = set()
        for count in range(len(effects) + 1):
            for order in itertools.permutations(range(len(effects)), count):
                # A change cannot precede one that was acknowledged before it started.
                too_early = any(b < a and b in acknowledged for a, b in itertools.combinations(order, 2))
                if acknowledged <= set(order) and not too_early:
                    state = rows()
                    for at in order:
                        (state,) = effects[at](state)
                    expected.add(state)
        assert model.states() == expected, seed


def test_ids_are_shown_as_ranges():
    assert ranges(rows(9, 3, 4, 5)) == "3-5, 9"
    assert ranges(rows(*range(0, 20, 2))) == "0, 2, 4, 6, ..."
