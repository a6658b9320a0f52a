"""Finds what differs between two versions of the state. Does no I/O."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, TypeAlias

from rpds import HashTrieMap

from blixard.model.replicated.records import VmRecord
from blixard.state.backup.coverage import all_schedules
from blixard.state.backup.schedules import covered_vms
from blixard.state.cluster import ClusterState
from blixard.state.ha.host_failures import unstable_nodes
from blixard.state.liveness import unreachable_since
from blixard.state.pools.disks import access_blocker
from blixard.state.scope import ScopedState

Table: TypeAlias = "HashTrieMap[str, Any]"


def visible_vm(state: ClusterState, uuid: str) -> VmRecord | None:
    """Return a VM, or None if the VM does not exist or `state` hides its tenant."""
    vm = state.vms.get(uuid)
    if vm is not None and isinstance(state, ScopedState) and vm.owner not in state.tenants:
        return None
    return vm


def changed_keys(old: Table, new: Table) -> list[str]:
    """Return the keys whose values were added, replaced or removed. Compares by identity."""
    if old is new:
        return []
    remaining = dict(old.items())
    changed = [key for key, value in new.items() if remaining.pop(key, None) is not value]
    return [*changed, *remaining]


def written_vms(old: ClusterState, new: ClusterState) -> set[str]:
    """Return the UUIDs of the VMs whose records may differ, including VMs of hidden tenants."""
    uuids = new.vm_writes.changed_between(old.vms, new.vms)
    return set(changed_keys(old.vms, new.vms) if uuids is None else uuids)


def indirectly_changed_vms(old: ClusterState, new: ClusterState) -> set[str]:
    """Return the UUIDs of the VMs whose API view is affected by a change to another record.

    That record is the VM's node, a pool on that node, one of the VM's volumes, a backup schedule or
    its run, or a disk that a failover of the VM has left behind.
    """
    uuids = set(changed_keys(old.runs, new.runs))
    schedules = all_schedules(old), all_schedules(new)
    for name in changed_keys(*schedules):
        for schedule in (table[name] for table in schedules if name in table):
            uuids.update(vm.uuid for vm in covered_vms(new, schedule))
    for node in {*changed_keys(old.nodes, new.nodes), *changed_keys(old.cordons, new.cordons)}:
        if _node_condition(old, node) != _node_condition(new, node):
            uuids.update(new.vms_by_node.get(node, ()))
    for key in changed_keys(old.old_disks, new.old_disks):
        uuids.update(state.old_disks[key].vm for state in (old, new) if key in state.old_disks)
    for node in _nodes_with_changed_pool_access(old, new):
        uuids.update(new.vms_by_node.get(node, ()))
    if old.pools or new.pools:  # a VM's status mentions its volumes only in messages about pools
        for volume in changed_keys(old.volumes, new.volumes):
            uuids.update(new.vms_by_volume.get(volume, ()))
    return uuids


def _nodes_with_changed_pool_access(old: ClusterState, new: ClusterState) -> set[str]:
    # Compare only the problems, because the reported free space changes all the time.
    return {
        node
        for name in changed_keys(old.pools, new.pools)
        for node in new.nodes
        if access_blocker(old, [name], node) != access_blocker(new, [name], node)
    }


def affects_volatile_vms(old: ClusterState, new: ClusterState) -> bool:
    """Return whether a change is likely to alter the replication or HA status of many VMs."""
    return any(
        _differs(select(old), select(new))
        for select in (_TOPICS["ha"], _TOPICS["members"], _TOPICS["bmcs"], _TOPICS["rules"], _nodes)
    )


def changed_topics(old: ClusterState, new: ClusterState) -> tuple[str, ...]:
    """Return the names of the changed parts of the state, for `WatchReply.changed`."""
    return tuple(topic for topic, select in _TOPICS.items() if _differs(select(old), select(new)))


def _differs(old: tuple[object, ...], new: tuple[object, ...]) -> bool:
    return old != new  # a tuple compares its items by identity first, which skips unchanged tables


def _node_condition(state: ClusterState, node: str) -> tuple[object, ...]:
    return unreachable_since(state, node), state.cordons.get(node)


def _nodes(state: ClusterState) -> tuple[object, ...]:
    return state.nodes, state.cordons, state.health, unstable_nodes(state)


def _ha(state: ClusterState) -> tuple[object, ...]:
    # Leave out the lease renewals, which happen every few seconds.
    return state.ha_disarmed, {
        node: (lease.state, lease.outage, lease.wait_ended) for node, lease in state.leases.items()
    }


_TOPICS: Mapping[str, Callable[[ClusterState], tuple[object, ...]]] = {
    "tokens": lambda state: (state.tokens,),
    "enrolments": lambda state: (state.enrolments,),
    "backup_operations": lambda state: (state.backup_operations,),
    "drills": lambda state: (state.drills,),
    "policies": lambda state: (state.policies,),
    "quotas": lambda state: (state.quotas,),
    "schedules": lambda state: (state.schedules, state.runs, state.restore_pause),
    "offsite_copies": lambda state: (state.offsite_copies, state.restore_pause),
    "old_disks": lambda state: (state.old_disks,),
    "deleted_vms": lambda state: (state.deleted_vms, state.vm_retention_seconds),
    "members": lambda state: (state.members,),
    "pools": lambda state: (state.pools,),
    "bmcs": lambda state: (state.bmcs,),
    "notifications": lambda state: (state.notifications,),
    "networks": lambda state: (state.networks, state.health),
    "security_groups": lambda state: (state.security_groups,),
    "devices": lambda state: (state.devices, state.device_classes),
    "ha": _ha,
    "rules": lambda state: (state.placement_rules, state.image_rules, state.platforms),
}
