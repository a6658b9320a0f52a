"""Encoding of the Raft log's records."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from blixard.consensus.core.messages import Entry, EntryKind, HardState
from blixard.consensus.storage.raft.record import (
    Checkpoint,
    Reset,
    decode_payload,
    encode_checkpoint,
    encode_entries,
    encode_hard_state,
    encode_reset,
)

numbers = st.integers(0, 2**64 - 1)
hard_states = st.builds(HardState, numbers, numbers, numbers)


@given(
    st.lists(st.builds(Entry, numbers, numbers, st.sampled_from(EntryKind), st.binary(max_size=50)))
)
def test_entries_round_trip(entries: list[Entry]) -> None:
    assert [decode_payload(data) for data in encode_entries(entries)] == entries


@given(hard_states)
def test_hard_state_round_trips(state: HardState) -> None:
    assert decode_payload(encode_hard_state(state)) == state


@given(st.builds(Reset, numbers, numbers))
def test_reset_round_trips(reset: Reset) -> None:
    assert decode_payload(encode_reset(reset)) == reset


@given(st.builds(Checkpoint, numbers, hard_states, numbers, numbers))
def test_checkpoint_round_trips(point: Checkpoint) -> None:
    assert decode_payload(encode_checkpoint(point)) == point


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (b"", "unknown record kind 0"),
        (b"\x05rest", "unknown record kind 5"),
        (b"\x01\x00short", "cannot decode a record of kind 1"),
        (b"\x01\x09" + bytes(22), "cannot decode a record of kind 1"),
        (encode_hard_state(HardState(1, 2, 3)) + b"\0", "cannot decode a record of kind 2"),
        (encode_reset(Reset(1, 2))[:-1], "cannot decode a record of kind 3"),
        (b"\x04", "cannot decode a record of kind 4"),
    ],
)
def test_unknown_or_malformed_record_is_reported(data: bytes, message: str) -> None:
    found = decode_payload(data)
    assert isinstance(found, str)
    assert message in found
    assert "newer version" in found
