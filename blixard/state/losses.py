"""What goes with a node: the VMs, volumes, images and replicas that nobody else has."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import UNSET
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.model.command import INTEGRITY_LEVEL
from blixard.state import operations, standbys, vm_recoveries, vm_table
from blixard.state.cluster import ClusterState
from blixard.state.replica_losses import last_copies
from blixard.state.replicas import without_copy

NAMED_MAX = 5


def described(state: ClusterState, node: str, last: Mapping[str, str] | None = None) -> str:
    """What only this node has, in words; '' for nothing.

    :param last: as `last_copies`, from a caller that knows more than the state does.
    """
    if last is None:
        last = last_copies(state, node) if state.level >= INTEGRITY_LEVEL else {}
    saved = vm_recoveries.saved_from(state, node)
    stay = [vm.name for vm in state.vms_sorted() if vm.node == node != saved.vms[vm.uuid].node]
    kinds = {
        "VMs": [vm.name for vm in saved.vms_sorted() if vm.node == node],
        "volumes": [volume.name for volume in saved.volumes_sorted() if volume.node == node],
        "images": [image.key for image in state.images_sorted() if image.holders == (node,)],
    }
    found = [f"the {kind} {_listed(names)}" for kind, names in kinds.items() if names]
    if stay:
        found.append(
            f"what the VMs {_listed(stay)} wrote since their last copies (these VMs would stay, "
            "off, where their copies are)"
        )
    if last:
        names = [f"VM {name} ({reason})" for name, reason in sorted(last.items())]
        found.append(f"what may be the last copy of {_listed(names)}")
    return "; ".join(found)


def _listed(names: list[str]) -> str:
    return ", ".join(names[:NAMED_MAX]) + (" ..." if len(names) > NAMED_MAX else "")


def without(state: ClusterState, node: str) -> ClusterState:
    """The state when a node and its disks are gone.

    VMs that have a copy go where that is. The records of its other VMs and volumes go: there is
    nothing left that they could describe. So do images of which it had the only copy; of the others
    it is no holder any more. VMs elsewhere that would return to it have no home any more.
    """
    state = vm_recoveries.saved_from(state, node)
    if node in state.residents:
        state = vm_table.filled(state, [vm for vm in state.vms.values() if vm.node != node])
    for vm in [vm for vm in state.vms.values() if vm.home == node]:
        state = vm_table.put(state, replace(vm, home=UNSET, revision=vm.revision + 1))
    state = standbys.without_holder(state, node)
    started = {key: one for key, one in state.launches.items() if one.node != node}
    if len(started) != len(state.launches):
        state = replace(state, launches=HashTrieMap(started))
    volumes = {name: one for name, one in state.volumes.items() if one.node != node}
    images = {
        key: without_copy(image, node)
        for key, image in state.images.items()
        if image.holders != (node,)
    }
    state = replace(state, volumes=HashTrieMap(volumes), images=HashTrieMap(images))
    return operations.without_node(state, node)
