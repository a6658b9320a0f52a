"""The index of MAC addresses: its content after any history, and its uniqueness check."""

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
def test_index_matches_the_vms_after_any_history(history: list[tuple[str, tuple]]) -> None:
    nics_by_vm: dict[str, tuple[NicSpec, ...]] = {}
    index: macs.MacIndex = HashTrieMap()
    for uuid, new in history:
        index = macs.update_index(index, uuid, nics_by_vm.get(uuid, ()), new)
        nics_by_vm[uuid] = new
    expected = {
        mac: tuple(sorted(uuid for uuid, own in nics_by_vm.items() if NicSpec(mac=mac) in own))
        for mac in (A, B)
    }
    assert dict(index.items()) == {mac: uuids for mac, uuids in expected.items() if uuids}


def test_concurrently_assigned_mac_is_a_conflict() -> None:
    index = macs.update_index(HashTrieMap(), "u1", (), (NicSpec(mac=A),))
    macs.check_unique(index, "u1", (), (NicSpec(mac=A), NicSpec(mac=B)))
    macs.check_unique(
        index, "u2", (NicSpec(mac=A),), (NicSpec(mac=A),)
    )  # a duplicate from an old log is not checked again
    with pytest.raises(Refused) as caught:
        macs.check_unique(index, "u2", (), (NicSpec(mac=A),))
    assert (caught.value.outcome.code, caught.value.outcome.field) == (Code.CONFLICT, "spec.nics")
    assert A in caught.value.outcome.message
