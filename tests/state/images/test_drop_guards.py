"""A node keeps the image replicas that deleted VMs and shared disks depend on."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.replicated.deleted_vms import DeletedVmRecord
from blixard.state.images.replicas import drop_blocker, is_used_on
from blixard.state.replay_levels import LOST_DISKS_LEVEL
from tests.support.clusters.records import NODES, ON_NAS, SHA, state_with, vm


def test_deleted_vm_needs_its_image_on_its_own_node() -> None:
    state = state_with(DeletedVmRecord(vm()))
    assert drop_blocker(state, SHA, "n1", NODES).startswith("VM web (deleted)")
    assert not drop_blocker(state, SHA, "n2", NODES)
    assert is_used_on(state, "n1", SHA)
    assert not is_used_on(state, "n1", "b" * 64)


def test_refusal_does_not_name_the_vm_of_another_tenant() -> None:
    reason = drop_blocker(state_with(vm(tenant="rival")), SHA, "n1", NODES)
    assert reason and "web" not in reason


def test_base_of_a_shared_disk_keeps_two_replicas() -> None:
    state = state_with(vm(root_location=ON_NAS), level=LOST_DISKS_LEVEL)
    assert drop_blocker(state, SHA, "n3", ["n1"])
    assert not drop_blocker(state, SHA, "n3", ["n1", "n2"])
    assert not drop_blocker(replace(state, level=LOST_DISKS_LEVEL - 1), SHA, "n3", ["n1"])
    assert not drop_blocker(state_with(vm()), SHA, "n3", ["n1"])
