"""What loops are told of a node's VMs, as the state changes."""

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
STEPS = st.tuples(st.sampled_from(("n1", "n2", "remove", "many", "snapshot", "look")), NAMES)


def revised(state: ClusterState, name: str, node: str) -> ClusterState:
    old = state.vm(name) or vm(name)
    return vm_table.put(state, at(node, replace(old, revision=old.revision + 1)))


def stepped(state: ClusterState, step: str, name: str) -> ClusterState:
    if step == "remove":
        return vm_table.remove(state, old) if (old := state.vm(name)) else state
    if step == "snapshot":
        return vm_table.with_all_vms(state, [one for one in state.vms.values() if one.name != name])
    for _ in range(WRITES_TRACKED if step == "many" else 1):
        state = revised(state, name, "n1" if step == "many" else step)
    return state


@given(st.lists(STEPS, max_size=20))
def test_however_far_behind_it_finds_what_a_look_at_all_finds(steps: list[tuple[str, str]]) -> None:
    state, residents, before = BASE, LocalVms("n1", lambda one: one.revision % 3 > 0), {}
    for step, name in (*steps, ("look", "")):
        if step != "look":
            state = stepped(state, step, name)
            continue
        now = {one.uuid: one for one in state.vms_on("n1") if one.revision % 3}
        pairs = [VmChange(uuid, before.get(uuid), now.get(uuid)) for uuid in sorted(before | now)]
        assert sorted(residents.refresh(state)) == [one for one in pairs if one.old is not one.new]
        assert residents.vms == now
        before = now


def test_a_change_of_one_vm_takes_no_look_at_the_others() -> None:
    state, looked = BASE, []
    for number in range(50):
        state = revised(state, f"vm{number}", "n1")
    residents = LocalVms("n1", lambda one: not looked.append(one.name))
    residents.refresh(state)
    looked.clear()
    residents.refresh(vm_table.remove(revised(state, "vm7", "n1"), state.vms["u-vm8"]))
    assert looked == ["vm7"]
    assert len(residents.vms) == 49


def test_how_a_state_came_about_is_no_part_of_it() -> None:
    state = revised(BASE, "one", "n1")
    assert vm_table.with_all_vms(BASE, state.vms.values()) == state
