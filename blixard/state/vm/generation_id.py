"""Assigns the VM generation ID, from which a guest learns that its disks went back in time."""

from __future__ import annotations

from uuid import NAMESPACE_OID, uuid5

from msgspec.structs import replace

from blixard.model.replicated.records import VmRecord
from blixard.state.cluster import ClusterState


def renewed(state: ClusterState, vm: VmRecord) -> VmRecord:
    """Return the VM with a new generation ID, or unchanged if the VM has never had the device.

    The ID is also renewed after the device was turned off, because a snapshot can bring the device
    back. Every node must derive the same ID. The time is an input because a restore from a backup,
    of the VM or of the cluster state, can repeat all other inputs.
    """
    if not (vm.spec.generation_id or vm.generation_uuid):
        return vm
    inputs = (state.cluster_id, state.clock_ms, vm.uuid, vm.revision, vm.generation_uuid or "")
    return replace(vm, generation_uuid=str(uuid5(NAMESPACE_OID, " ".join(map(str, inputs)))))


def renewed_for_revert(state: ClusterState, vm: VmRecord) -> VmRecord:
    """Like `renewed`, and make the node replace the definition that the revert restores."""
    if not vm.generation_uuid:
        return vm
    return replace(
        renewed(state, vm), config_revision=vm.config_revision + 1, reboot_revision=vm.needs_boot_of
    )
