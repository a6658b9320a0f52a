"""The table of VMs and its indexes. Every write of a VM record must go through this module."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec import UNSET
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.model.record import NodeRecord, VmRecord
from blixard.state.cluster import ClusterState
from blixard.state.indexes import addresses as address_index
from blixard.state.indexes import affinity_groups, macs, node_load, node_usage, vms_by_node
from blixard.state.indexes import replicas as holdings


def put(state: ClusterState, vm: VmRecord) -> ClusterState:
    """Return the state with the VM added or updated."""
    old = state.vms.get(vm.uuid)
    if old is None:
        return _added(state, vm)
    if vm.state is not old.state:
        vm = replace(vm, since_ms=state.clock_ms)
    vms = state.vms.insert(vm.uuid, vm)
    changed: dict[str, object] = {
        "vms": vms,
        "vm_writes": state.vm_writes.after(state.vms, vms, vm.uuid),
        "groups": affinity_groups.moved(state.groups, old, vm, state.operations),
    }
    if not node_load.is_unchanged(old, vm):
        had, has = node_load.held(old, state.operations), node_load.held(vm, state.operations)
        changed |= _loads(state, had, has)
    if vm.name != old.name:
        changed["vm_names"] = state.vm_names.remove(old.name).insert(vm.name, vm.uuid)
    if vm.node != old.node:
        changed["residents"] = vms_by_node.arrived(vms_by_node.left(state.residents, old), vm)
    if vm.standbys is not old.standbys:
        changed["holdings"] = holdings.moved(state.holdings, vm.uuid, old, vm)
    if vm.clone_of is UNSET and old.clone_of is not UNSET:
        changed["clones"] = state.clones.discard(vm.uuid)
    if vm.spec.nics is not old.spec.nics:
        was, now = old.spec.nics, vm.spec.nics
        changed["macs"] = macs.moved(state.macs, vm.uuid, was, now)
        changed["addresses"] = address_index.moved(state.addresses, vm.uuid, was, now)
    return replace(state, **changed)


def with_loads(
    state: ClusterState, had: dict[str, node_load.Load], has: dict[str, node_load.Load]
) -> ClusterState:
    """Return the state after a VM's load changes from `had` to `has` while its record does not."""
    return replace(state, **_loads(state, had, has))


def _loads(
    state: ClusterState, had: dict[str, node_load.Load], has: dict[str, node_load.Load]
) -> dict[str, object]:
    """Return the state fields to replace when a VM's load changes from `had` to `has`."""
    if had == has:
        return {}
    now = node_load.moved(state.loads, had, has)
    touched = had.keys() | has.keys()
    return {"loads": now, "fullness": node_usage.moved(state.fullness, state.nodes, now, touched)}


def _added(state: ClusterState, vm: VmRecord) -> ClusterState:
    vm = replace(vm, created_at_ms=state.clock_ms, since_ms=state.clock_ms)
    clones, vms = state.clones, state.vms.insert(vm.uuid, vm)
    return replace(
        state,
        vms=vms,
        vm_writes=state.vm_writes.after(state.vms, vms, vm.uuid),
        vm_names=state.vm_names.insert(vm.name, vm.uuid),
        residents=vms_by_node.arrived(state.residents, vm),
        holdings=holdings.moved(state.holdings, vm.uuid, None, vm),
        macs=macs.moved(state.macs, vm.uuid, (), vm.spec.nics),
        addresses=address_index.moved(state.addresses, vm.uuid, (), vm.spec.nics),
        clones=clones if vm.clone_of is UNSET else clones.insert(vm.uuid, vm.clone_of),
        **_loads(state, {}, node_load.held(vm, state.operations)),
        groups=affinity_groups.moved(state.groups, None, vm, state.operations),
    )


def remove(state: ClusterState, vm: VmRecord) -> ClusterState:
    """Return the state without the VM, which must exist."""
    vms = state.vms.remove(vm.uuid)
    return replace(
        state,
        vms=vms,
        vm_writes=state.vm_writes.after(state.vms, vms, vm.uuid),
        vm_names=state.vm_names.remove(vm.name),
        residents=vms_by_node.left(state.residents, vm),
        holdings=holdings.moved(state.holdings, vm.uuid, vm, None),
        macs=macs.moved(state.macs, vm.uuid, vm.spec.nics, ()),
        addresses=address_index.moved(state.addresses, vm.uuid, vm.spec.nics, ()),
        clones=state.clones.discard(vm.uuid),
        runs=state.runs.discard(vm.uuid),
        **_loads(state, node_load.held(vm, state.operations), {}),
        groups=affinity_groups.moved(state.groups, vm, None, state.operations),
    )


def filled(state: ClusterState, vms: Iterable[VmRecord]) -> ClusterState:
    """Return the state with exactly these VMs. The state must already contain their operations."""
    table = {vm.uuid: vm for vm in vms}
    taken = node_load.index(table.values(), state.operations)
    return replace(
        state,
        vms=HashTrieMap(table),
        vm_names=HashTrieMap({vm.name: vm.uuid for vm in table.values()}),
        residents=vms_by_node.index(table.values()),
        holdings=holdings.index(table.values()),
        macs=macs.index(table.values()),
        addresses=address_index.index(table.values()),
        clones=HashTrieMap(
            {vm.uuid: vm.clone_of for vm in table.values() if vm.clone_of is not UNSET}
        ),
        loads=taken,
        fullness=node_usage.index(state.nodes, taken),
        groups=affinity_groups.index(table.values(), state.operations),
    )


def with_nodes(state: ClusterState, nodes: HashTrieMap[str, NodeRecord]) -> ClusterState:
    """Return the state after nodes were added or removed, or their memory changed."""
    return replace(state, nodes=nodes, fullness=node_usage.index(nodes, state.loads))
