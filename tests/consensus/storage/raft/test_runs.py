"""Compares `RunLengthMap` with a dictionary."""

from __future__ import annotations

from collections.abc import Sequence

import pytest
from hypothesis import given
from hypothesis import strategies as st

from blixard.consensus.storage.raft.runs import RunLengthMap

step = st.one_of(
    st.tuples(st.just("set"), st.integers(0, 20), st.integers(1, 3)),
    st.tuples(st.just("cut"), st.integers(0, 20), st.just(0)),
    st.tuples(st.just("drop"), st.integers(0, 20), st.just(0)),
)


@given(st.lists(step, max_size=20))
def test_run_length_map_matches_a_dictionary(history: Sequence[tuple[str, int, int]]) -> None:
    runs: RunLengthMap[int] = RunLengthMap()
    model: dict[int, int] = {}
    for action, index, value in history:
        if action == "set":
            runs.set_from(index, value)
            model = {at: was for at, was in model.items() if at < index}
            model |= dict.fromkeys(range(index, 30), value)
        elif action == "cut":
            # Truncated indexes must not be read until they are set again.
            runs.truncate(index)
            model = {at: was for at, was in model.items() if at < index}
        else:
            runs.drop_before(index)
            model = {at: was for at, was in model.items() if at >= index}
        assert {at: runs.at(at) for at in model} == model


def test_index_before_the_first_run_raises() -> None:
    runs: RunLengthMap[str] = RunLengthMap()
    runs.set_from(5, "a")
    runs.set_from(9, "a")
    assert runs.at(100) == "a"
    with pytest.raises(IndexError):
        runs.at(4)
