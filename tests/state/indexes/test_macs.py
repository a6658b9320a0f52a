"""The index of MACs: what it holds after any history, and what it refuses."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st
from rpds import HashTrieMap

from blixard.model.errors import Code
from blixard.model.vm import NicSpec
from blixard.state.indexes import macs
from blixard.state.outcome import Refused

A, B = "52:54:00:00:00:01", "52:54:00:00:00:02"
nics = st.lists(st.sampled_from([A, B]), unique=True).map(
    lambda found: tuple(NicSpec(mac=mac) for mac in found)
)


@given(st.lists(st.tuples(st.sampled_from("123"), nics)))
def test_it_holds_what_the_vms_have_whatever_the_order(history: list[tuple[str, tuple]]) -> None:
    have: dict[str, tuple[NicSpec, ...]] = {}
    index: macs.MacIndex = HashTrieMap()
    for uuid, new in history:
        index = macs.update_index(index, uuid, have.get(uuid, ()), new)
        have[uuid] = new
    expected = {
        mac: tuple(sorted(uuid for uuid, own in have.items() if NicSpec(mac=mac) in own))
        for mac in (A, B)
    }
    assert dict(index.items()) == {mac: uuids for mac, uuids in expected.items() if uuids}


def test_an_address_given_away_meanwhile_is_a_conflict() -> None:
    index = macs.update_index(HashTrieMap(), "u1", (), (NicSpec(mac=A),))
    macs.check_unique(index, "u1", (), (NicSpec(mac=A), NicSpec(mac=B)))
    macs.check_unique(
        index, "u2", (NicSpec(mac=A),), (NicSpec(mac=A),)
    )  # an old log's: not judged again
    with pytest.raises(Refused) as caught:
        macs.check_unique(index, "u2", (), (NicSpec(mac=A),))
    assert (caught.value.outcome.code, caught.value.outcome.field) == (Code.CONFLICT, "spec.nics")
    assert A in caught.value.outcome.message
