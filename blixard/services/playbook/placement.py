"""Decides how a playbook places VMs, so that an empty cluster accepts all of them. Pure.

The scheduler places one VM at a time, and its choice can leave no node for a later VM. The nodes
that the VMs are on now are known to work, so the playbook names these nodes where that can happen.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from typing import NamedTuple

from blixard.model.ha import HaMode
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import NAT_NETWORK, USER_NETWORK
from blixard.scheduler.placement.filters import missing_labels_error
from blixard.state.cluster import ClusterState


class Placement(NamedTuple):
    """The names of the VMs that need more than one task.

    :param pinned: VMs without a home node that must be created on their current nodes.
    :param violating: VMs whose placement rules would refuse their creation.
    """

    pinned: set[str]
    violating: set[str]


class _Tie(NamedTuple):
    """A placement group, volume or host port that makes the nodes of its VMs interdependent."""

    kind: str
    name: str


def plan_placement(state: ClusterState, vms: Sequence[VmRecord]) -> Placement:
    """Return the VMs that the scheduler alone might fail to place."""
    tied: dict[_Tie, list[VmRecord]] = defaultdict(list)
    for vm in vms:
        for tie in _ties(vm):
            tied[tie].append(vm)
    tied = {tie: members for tie, members in tied.items() if len(members) > 1}

    violating = {vm.name for vm in vms if missing_labels_error(state, vm, _target_node(vm))}
    # The scheduler does not know the pool to which a later task moves a volume.
    pinned = {vm.name for vm in vms if any(_is_local(state, p) for p in _volume_pools(state, vm))}
    for tie, members in tied.items():
        names, nodes = {vm.name for vm in members}, set(map(_target_node, members))
        if len(nodes) != {"apart": len(members), "together": 1}.get(tie.kind, len(nodes)):
            violating |= names
        if any(_is_restricted(state, vm) or len(tied.keys() & _ties(vm)) > 1 for vm in members):
            pinned |= names
    return Placement(pinned - {vm.name for vm in vms if vm.home}, violating)


def _target_node(vm: VmRecord) -> str:
    return vm.home or vm.node


def _ties(vm: VmRecord) -> set[_Tie]:
    spec = vm.spec
    forwards = (forward for nic in spec.nics for forward in nic.forwards or ())
    return {
        *(_Tie("apart", f"{vm.owner}/{group}") for group in spec.placement.apart),
        *(_Tie("together", f"{vm.owner}/{group}") for group in spec.placement.together),
        *(_Tie("volume", disk.volume) for disk in spec.disks),
        *(_Tie("port", str(forward.host_port)) for forward in forwards),
    }


def _is_restricted(state: ClusterState, vm: VmRecord) -> bool:
    """Return whether a VM's own settings may exclude a node."""
    spec = vm.spec
    return bool(
        spec.pool
        or spec.cpu_model
        or spec.placement.node_labels
        or spec.ha is HaMode.RESTART
        or _volume_pools(state, vm)
        or {nic.network for nic in spec.nics} - {USER_NETWORK, NAT_NETWORK}
    )


def _volume_pools(state: ClusterState, vm: VmRecord) -> set[str]:
    """Return the pools of a VM's volumes, except the default pool and the VM's own pool."""
    volumes = (state.volumes.get(disk.volume) for disk in vm.spec.disks)
    return {volume.pool for volume in volumes if volume and volume.pool} - {vm.spec.pool}


def _is_local(state: ClusterState, name: str) -> bool:
    pool = state.pools.get(name)
    return pool is not None and not pool.spec.shared
