"""The table of VMs and its indexes. Every write of a VM record must go through this module."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec import UNSET
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.model.replicated.records import NodeRecord, VmRecord
from blixard.state.cluster import ClusterState
from blixard.state.indexes import addresses as address_index
from blixard.state.indexes import (
    affinity_groups,
    core_users,
    failover_demand,
    macs,
    node_load,
    node_usage,
    vms_by_node,
)
from blixard.state.indexes import replicas as replica_index
from blixard.state.indexes import volumes as volume_index


def put(state: ClusterState, vm: VmRecord) -> ClusterState:
    """Return the state with the VM added or updated."""
    old = state.vms.get(vm.uuid)
    if old is None:
        return _insert(state, vm)
    if vm.state is not old.state:
        vm = replace(vm, since_ms=state.clock_ms)
    vms = state.vms.insert(vm.uuid, vm)
    changed: dict[str, object] = {
        "vms": vms,
        "vm_writes": state.vm_writes.with_write(state.vms, vms, vm.uuid),
        "groups": affinity_groups.update_index(state.groups, old, vm, state.operations),
        "failover_demand": failover_demand.update_index(state.failover_demand, old, vm),
    }
    if not node_load.is_unchanged(old, vm):
        old_loads, new_loads = (
            node_load.loads_of_vm(old, state.operations),
            node_load.loads_of_vm(vm, state.operations),
        )
        changed |= _load_fields(state, old_loads, new_loads)
    if vm.name != old.name:
        changed["vm_names"] = state.vm_names.remove(old.name).insert(vm.name, vm.uuid)
    if vm.node != old.node:
        changed["vms_by_node"] = vms_by_node.with_vm(
            vms_by_node.without_vm(state.vms_by_node, old), vm
        )
    if vm.spec.disks != old.spec.disks or vm.detaching != old.detaching:
        changed["vms_by_volume"] = volume_index.update_index(state.vms_by_volume, vm.uuid, old, vm)
    if vm.armed_epoch is not UNSET or old.armed_epoch is not UNSET:
        changed["armed_by_node"] = _armed_index(state, old, vm)
    if vm.has_devices or old.has_devices:
        changed["device_users_by_node"] = _device_user_index(state, old, vm)
    if vm.cores is not old.cores:
        changed["core_users_by_node"] = core_users.update_index(state.core_users_by_node, old, vm)
    if vm.standbys is not old.standbys:
        changed["replicas_by_node"] = replica_index.update_index(
            state.replicas_by_node, vm.uuid, old, vm
        )
    if vm.clone_of is UNSET and old.clone_of is not UNSET:
        changed["clones"] = state.clones.discard(vm.uuid)
    if vm.spec.nics is not old.spec.nics:
        old_nics, new_nics = old.spec.nics, vm.spec.nics
        changed["macs"] = macs.update_index(state.macs, vm.uuid, old_nics, new_nics)
        changed["addresses"] = address_index.update_index(
            state.addresses, vm.uuid, old_nics, new_nics
        )
    return replace(state, **changed)


def _armed_index(
    state: ClusterState, old: VmRecord | None, new: VmRecord | None
) -> vms_by_node.VmsByNode:
    """Return the index of armed VMs after a VM's record changes from `old` to `new`.

    A VM is *armed* if its node will stop the guest (fence it) when the node's lease expires.
    """
    index = state.armed_by_node
    if old is not None and old.is_armed:
        index = vms_by_node.without_vm(index, old)
    return vms_by_node.with_vm(index, new) if new is not None and new.is_armed else index


def _device_user_index(
    state: ClusterState, old: VmRecord | None, new: VmRecord | None
) -> vms_by_node.VmsByNode:
    index = state.device_users_by_node
    if old is not None and old.has_devices:
        index = vms_by_node.without_vm(index, old)
    return vms_by_node.with_vm(index, new) if new is not None and new.has_devices else index


def with_loads(
    state: ClusterState, old_loads: dict[str, node_load.Load], new_loads: dict[str, node_load.Load]
) -> ClusterState:
    """Return the state with the nodes' loads adjusted, without changing any VM record."""
    return replace(state, **_load_fields(state, old_loads, new_loads))


def _load_fields(
    state: ClusterState, old_loads: dict[str, node_load.Load], new_loads: dict[str, node_load.Load]
) -> dict[str, object]:
    """Return the state fields to replace when a VM's load changes."""
    if old_loads == new_loads:
        return {}
    loads = node_load.update_index(state.loads, old_loads, new_loads)
    touched = old_loads.keys() | new_loads.keys()
    return {
        "loads": loads,
        "memory_usage": node_usage.update_index(state.memory_usage, state.nodes, loads, touched),
    }


def _insert(state: ClusterState, vm: VmRecord) -> ClusterState:
    vm = replace(vm, created_at_ms=state.clock_ms, since_ms=state.clock_ms)
    clones, vms = state.clones, state.vms.insert(vm.uuid, vm)
    return replace(
        state,
        vms=vms,
        vm_writes=state.vm_writes.with_write(state.vms, vms, vm.uuid),
        vm_names=state.vm_names.insert(vm.name, vm.uuid),
        vms_by_node=vms_by_node.with_vm(state.vms_by_node, vm),
        vms_by_volume=volume_index.update_index(state.vms_by_volume, vm.uuid, None, vm),
        armed_by_node=_armed_index(state, None, vm),
        device_users_by_node=_device_user_index(state, None, vm),
        core_users_by_node=core_users.update_index(state.core_users_by_node, None, vm),
        replicas_by_node=replica_index.update_index(state.replicas_by_node, vm.uuid, None, vm),
        macs=macs.update_index(state.macs, vm.uuid, (), vm.spec.nics),
        addresses=address_index.update_index(state.addresses, vm.uuid, (), vm.spec.nics),
        clones=clones if vm.clone_of is UNSET else clones.insert(vm.uuid, vm.clone_of),
        **_load_fields(state, {}, node_load.loads_of_vm(vm, state.operations)),
        groups=affinity_groups.update_index(state.groups, None, vm, state.operations),
        failover_demand=failover_demand.update_index(state.failover_demand, None, vm),
    )


def remove(state: ClusterState, vm: VmRecord) -> ClusterState:
    """Return the state without the VM, which must exist."""
    vms = state.vms.remove(vm.uuid)
    return replace(
        state,
        vms=vms,
        vm_writes=state.vm_writes.with_write(state.vms, vms, vm.uuid),
        vm_names=state.vm_names.remove(vm.name),
        vms_by_node=vms_by_node.without_vm(state.vms_by_node, vm),
        vms_by_volume=volume_index.update_index(state.vms_by_volume, vm.uuid, vm, None),
        armed_by_node=_armed_index(state, vm, None),
        device_users_by_node=_device_user_index(state, vm, None),
        core_users_by_node=core_users.update_index(state.core_users_by_node, vm, None),
        replicas_by_node=replica_index.update_index(state.replicas_by_node, vm.uuid, vm, None),
        macs=macs.update_index(state.macs, vm.uuid, vm.spec.nics, ()),
        addresses=address_index.update_index(state.addresses, vm.uuid, vm.spec.nics, ()),
        clones=state.clones.discard(vm.uuid),
        runs=state.runs.discard(vm.uuid),
        **_load_fields(state, node_load.loads_of_vm(vm, state.operations), {}),
        groups=affinity_groups.update_index(state.groups, vm, None, state.operations),
        failover_demand=failover_demand.update_index(state.failover_demand, vm, None),
    )


def with_all_vms(state: ClusterState, vms: Iterable[VmRecord]) -> ClusterState:
    """Return the state with exactly these VMs. The state must already contain their operations."""
    table = {vm.uuid: vm for vm in vms}
    loads = node_load.build_index(table.values(), state.operations)
    return replace(
        state,
        vms=HashTrieMap(table),
        vm_names=HashTrieMap({vm.name: vm.uuid for vm in table.values()}),
        vms_by_node=vms_by_node.build_index(table.values()),
        vms_by_volume=volume_index.build_index(table.values()),
        armed_by_node=vms_by_node.build_index(vm for vm in table.values() if vm.is_armed),
        device_users_by_node=vms_by_node.build_index(vm for vm in table.values() if vm.has_devices),
        core_users_by_node=core_users.build_index(table.values()),
        replicas_by_node=replica_index.build_index(table.values()),
        macs=macs.build_index(table.values()),
        addresses=address_index.build_index(table.values()),
        clones=HashTrieMap(
            {vm.uuid: vm.clone_of for vm in table.values() if vm.clone_of is not UNSET}
        ),
        loads=loads,
        failover_demand=failover_demand.build_index(table.values()),
        memory_usage=node_usage.build_index(state.nodes, loads),
        groups=affinity_groups.build_index(table.values(), state.operations),
    )


def with_nodes(state: ClusterState, nodes: HashTrieMap[str, NodeRecord]) -> ClusterState:
    """Return the state after nodes were added or removed, or their memory changed."""
    return replace(state, nodes=nodes, memory_usage=node_usage.build_index(nodes, state.loads))
