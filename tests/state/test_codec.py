"""A state's bytes are made in pieces, and are those that the encoder would make of the whole."""

from __future__ import annotations

import base64
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.state import codec
from blixard.state.cluster import ClusterState
from blixard.state.machine import StateMachine

HISTORY = Path(__file__).with_name("recorded-history-2.txt").read_text().splitlines()[:-1]


@pytest.fixture(scope="module")
def state() -> ClusterState:
    machine = StateMachine()
    for index, line in enumerate(HISTORY, 1):
        machine.apply(index, base64.b64decode(line.split()[1]))
    return machine.state


@pytest.mark.parametrize("count", [0, 1, 15, 16, 2 * codec.RECORDS_PER_PART + 1, 1 << 16])
def test_pieces_amount_to_the_whole(state: ClusterState, count: int) -> None:
    some = next(iter(state.vms.values()))
    vms = {f"{number:08}": replace(some, uuid=f"{number:08}") for number in range(count)}
    pieces = list(codec.encode_parts(replace(state, vms=HashTrieMap(vms))))
    whole = b"".join(pieces)
    # What msgpack reads and writes again is written in the shortest form.
    assert msgspec.msgpack.encode(msgspec.msgpack.decode(whole)) == whole
    assert len(msgspec.msgpack.decode(whole)["vms"]) == count
    if count > 1000:
        assert max(map(len, pieces)) < len(whole) / 100


def test_what_is_decoded_is_what_was_encoded(state: ClusterState) -> None:
    data = codec.encode(state)
    assert codec.encode(codec.decode(data)) == data


@pytest.mark.parametrize(
    ("change", "said"),
    [
        ({"shelves": []}, "shelves"),
        ({"cluster_id": None}, "cluster_id"),
        ({"vms": [{"name": "a"}]}, "uuid"),
        ({"format": 2}, "format 2"),
    ],
)
def test_what_is_no_snapshot_of_this_version_is_refused(
    state: ClusterState, change: dict[str, object], said: str
) -> None:
    tables = msgspec.msgpack.decode(codec.encode(state)) | change
    data = msgspec.msgpack.encode({key: one for key, one in tables.items() if one is not None})
    with pytest.raises(ValueError, match=said):
        codec.decode(data)
