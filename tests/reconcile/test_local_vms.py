"""Incremental tracking of a node's VMs as the cluster state changes."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from blixard.reconcile.local_vms import LocalVms, VmChange
from blixard.state.cluster import ClusterState
from blixard.state.indexes.changed_vms import WRITES_TRACKED
from blixard.state.tables import vms as vm_table
from tests.state.vm.test_addresses import BASE, at, vm

NAMES = st.sampled_from(("one", "two", "three"))
STEPS = st.tuples(st.sampled_from(("n1", "n2", "remove", "many", "snapshot", "refresh")), NAMES)


def with_new_revision(state: ClusterState, name: str, node: str) -> ClusterState:
    old = state.vm(name) or vm(name)
    return vm_table.put(state, at(node, replace(old, revision=old.revision + 1)))


def apply_step(state: ClusterState, step: str, name: str) -> ClusterState:
    if step == "remove":
        return vm_table.remove(state, old) if (old := state.vm(name)) else state
    if step == "snapshot":
        return vm_table.with_all_vms(state, [vm for vm in state.vms.values() if vm.name != name])
    for _ in range(WRITES_TRACKED if step == "many" else 1):
        state = with_new_revision(state, name, "n1" if step == "many" else step)
    return state


@given(st.lists(STEPS, max_size=20))
def test_refresh_matches_a_full_scan_after_any_number_of_changes(
    steps: list[tuple[str, str]],
) -> None:
    state, local_vms, before = BASE, LocalVms("n1", lambda record: record.revision % 3 > 0), {}
    for step, name in (*steps, ("refresh", "")):
        if step != "refresh":
            state = apply_step(state, step, name)
            continue
        now = {vm.uuid: vm for vm in state.vms_on("n1") if vm.revision % 3}
        pairs = [VmChange(uuid, before.get(uuid), now.get(uuid)) for uuid in sorted(before | now)]
        assert sorted(local_vms.refresh(state)) == [
            pair for pair in pairs if pair.old is not pair.new
        ]
        assert local_vms.vms == now
        before = now


def test_change_of_one_vm_does_not_visit_other_vms() -> None:
    state, visited = BASE, []
    for number in range(50):
        state = with_new_revision(state, f"vm{number}", "n1")
    local_vms = LocalVms("n1", lambda record: not visited.append(record.name))
    local_vms.refresh(state)
    visited.clear()
    local_vms.refresh(vm_table.remove(with_new_revision(state, "vm7", "n1"), state.vms["u-vm8"]))
    assert visited == ["vm7"]
    assert len(local_vms.vms) == 49


def test_change_history_does_not_affect_state_equality() -> None:
    state = with_new_revision(BASE, "one", "n1")
    assert vm_table.with_all_vms(BASE, state.vms.values()) == state
