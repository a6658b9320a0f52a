"""The digests that nodes compare depend on the records, and not on how a node obtained them."""

from __future__ import annotations

import base64
from pathlib import Path

import pytest
from msgspec.structs import replace
from rpds import HashTrieMap, Queue

from blixard.state import codec
from blixard.state.machine import StateMachine
from tests.state.test_recorded_history import RECORDED


def entries(history: Path) -> list[tuple[int, bytes]]:
    lines = history.read_text().splitlines()[:-1]
    return [(index, base64.b64decode(line.split()[1])) for index, line in enumerate(lines, 1)]


@pytest.mark.long
@pytest.mark.parametrize("history", RECORDED, ids=lambda path: path.stem)
def test_loading_a_snapshot_after_any_entry_changes_no_digest(history: Path) -> None:
    running, restarting = StateMachine(), StateMachine()
    for index, payload in entries(history):
        running.apply(index, payload)
        restarting.apply(index, payload)
        restarting.restore(codec.decode(codec.encode(restarting.state)), index)
        assert codec.table_digests(restarting.state) == codec.table_digests(running.state), index


def test_digests_identify_the_changed_table_and_ignore_results() -> None:
    machine = StateMachine()
    for entry in entries(RECORDED[1]):
        machine.apply(*entry)
    state, vm = machine.state, machine.state.vms_sorted()[0]
    assert state.results
    vms = state.vms.insert(vm.uuid, replace(vm, power_generation=vm.power_generation + 1))
    changed = replace(state, vms=vms, results=HashTrieMap(), result_order=Queue())
    before, after = codec.table_digests(state), codec.table_digests(changed)
    assert [name for name in before if before[name] != after[name]] == ["vms"]
