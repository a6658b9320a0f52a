"""Invariants that hold after any sequence of configuration changes."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from blixard.consensus.core import confchange
from blixard.consensus.core.errors import ConfChangeRejected
from blixard.consensus.core.messages import (
    ConfChange,
    ConfChangeOp,
    ConfChangeSingle,
    ConfChangeTransition,
    ConfState,
    decode_conf_change,
    encode_conf_change,
)
from blixard.consensus.core.storage import NO_LIMIT
from blixard.consensus.core.tracker import Tracker
from blixard.model.errors import BlixardError

singles = st.builds(
    ConfChangeSingle, st.sampled_from(list(ConfChangeOp)), st.integers(min_value=0, max_value=5)
)
changes = st.builds(
    ConfChange,
    st.sampled_from(list(ConfChangeTransition)),
    st.lists(singles, max_size=4).map(tuple),
    st.binary(max_size=3),
)


def tracker_of(state: ConfState) -> Tracker:
    tracker = Tracker(1, 10, NO_LIMIT)
    tracker.install(*confchange.restore(tracker, state, 1))
    return tracker


@given(st.lists(changes, max_size=12))
def test_any_sequence_of_changes_keeps_the_configuration_valid(sequence: list[ConfChange]) -> None:
    tracker = tracker_of(ConfState(voters=(1, 2)))
    for change in sequence:
        before = tracker.conf_state
        try:
            changed = confchange.apply_change(tracker, change, 7)
        except ConfChangeRejected:
            assert tracker.conf_state is before
            continue
        tracker.install(*changed)
        _check(tracker)
        if not before.voters_outgoing and not tracker.joint:
            assert len({*before.voters} ^ {*tracker.conf_state.voters}) <= 1
        if tracker.joint and not before.voters_outgoing:
            assert tracker.conf_state.voters_outgoing == before.voters


def _check(tracker: Tracker) -> None:
    state = tracker.conf_state
    voters = {*state.voters, *state.voters_outgoing}
    assert state.voters
    assert not voters & {*state.learners}
    assert {*state.learners_next} <= {*state.voters_outgoing}
    assert not {*state.learners_next} & {*state.voters}
    assert set(tracker.progress) == {*voters, *state.learners}
    assert list(tracker.progress) == sorted(tracker.progress)
    for node, progress in tracker.progress.items():
        assert progress.learner is (node in state.learners)
    if not state.voters_outgoing:
        assert not state.learners_next
        assert not state.auto_leave
    # Restoring the configuration gives the same result.
    assert tracker_of(state).conf_state == state
    assert {n: p.learner for n, p in tracker_of(state).progress.items()} == {
        n: p.learner for n, p in tracker.progress.items()
    }


def test_remaining_member_keeps_its_progress() -> None:
    tracker = tracker_of(ConfState(voters=(1, 2, 3)))
    tracker.progress[2].match = 5
    change = ConfChange(
        changes=(
            ConfChangeSingle(ConfChangeOp.ADD_LEARNER, 2),
            ConfChangeSingle(ConfChangeOp.ADD_VOTER, 4),
        )
    )
    tracker.install(*confchange.apply_change(tracker, change, 9))
    assert tracker.progress[2].match == 5
    assert not tracker.progress[2].learner
    assert tracker.progress[4].next == 9
    tracker.install(*confchange.apply_change(tracker, ConfChange(), 9))
    assert (tracker.progress[2].match, tracker.progress[2].learner) == (5, True)


@given(changes)
def test_conf_change_round_trips(change: ConfChange) -> None:
    assert decode_conf_change(encode_conf_change(change)) == change


def test_leave_joint_change_is_encoded_as_empty_bytes() -> None:
    assert encode_conf_change(ConfChange()) == b""
    assert decode_conf_change(b"").leaves_joint


@pytest.mark.parametrize("data", [b"\xc1", b"\x93\x09\x90\xc4\x00", b"\x01", b"\x93"])
def test_malformed_conf_change_is_rejected(data: bytes) -> None:
    with pytest.raises(
        BlixardError, match=r"entry\.data: failed to decode \d bytes as a ConfChange"
    ):
        decode_conf_change(data)
