"""Compares the store with the model over random steps, including restarts."""

from __future__ import annotations

import tempfile
from collections.abc import Sequence
from pathlib import Path

from hypothesis import given, settings
from hypothesis import strategies as st

from blixard.consensus.core.storage import NO_LIMIT, count_fitting
from tests.consensus.storage.raft.model import Pair, Reopen, Step, difference, steps


@settings(max_examples=60)
@given(st.lists(steps, max_size=25), st.data())
def test_store_matches_the_model_for_any_history(
    history: Sequence[Step], data: st.DataObject
) -> None:
    with tempfile.TemporaryDirectory() as directory:
        pair = Pair(Path(directory) / "raft")
        for step in [*history, Reopen()]:
            pair.perform(step)
            assert difference(pair.store, pair.model) == "", step
        store = pair.store
        first, last = store.first_index(), store.last_index()
        for _ in range(5):
            lo = data.draw(st.integers(first, last + 1))
            hi = data.draw(st.integers(lo, last + 1))
            limit = data.draw(st.integers(0, 2000))
            unlimited = store.entries(lo, hi, NO_LIMIT)
            assert [entry.index for entry in unlimited] == list(range(lo, hi))
            assert store.entries(lo, hi, limit) == unlimited[: count_fitting(unlimited, limit)]
        store.close()
