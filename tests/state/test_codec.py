"""The state is encoded in parts, which together equal the output of a single encoding."""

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
def test_parts_concatenate_to_the_canonical_encoding(state: ClusterState, count: int) -> None:
    template = next(iter(state.vms.values()))
    vms = {f"{number:08}": replace(template, uuid=f"{number:08}") for number in range(count)}
    parts = list(codec.encode_parts(replace(state, vms=HashTrieMap(vms))))
    encoded = b"".join(parts)
    # Decoding and encoding again yields the shortest msgpack form.
    assert msgspec.msgpack.encode(msgspec.msgpack.decode(encoded)) == encoded
    assert len(msgspec.msgpack.decode(encoded)["vms"]) == count
    if count > 1000:
        assert max(map(len, parts)) < len(encoded) / 100


def test_state_encoding_round_trips(state: ClusterState) -> None:
    data = codec.encode(state)
    assert codec.encode(codec.decode(data)) == data


@pytest.mark.parametrize(
    ("change", "expected_text"),
    [
        ({"shelves": []}, "shelves"),
        ({"cluster_id": None}, "cluster_id"),
        ({"vms": [{"name": "a"}]}, "uuid"),
        ({"format": 2}, "format 2"),
    ],
)
def test_invalid_or_newer_snapshot_is_refused(
    state: ClusterState, change: dict[str, object], expected_text: str
) -> None:
    tables = msgspec.msgpack.decode(codec.encode(state)) | change
    data = msgspec.msgpack.encode(
        {key: table for key, table in tables.items() if table is not None}
    )
    with pytest.raises(ValueError, match=expected_text):
        codec.decode(data)
