"""Tells whether two states lead to the same failover targets. Pure.

A field of the state counts as an input unless it is listed here, so a new table can make a forecast
more expensive, but never stale.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from operator import attrgetter
from typing import TypeVar

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.pool import PoolRecord
from blixard.model.replicated.ha import LeaseRecord
from blixard.model.replicated.records import VmRecord
from blixard.state.cluster import ClusterState
from blixard.state.scope import ScopedState

T = TypeVar("T")

UNRELATED_FIELDS = (
    "clock_ms", "age_ms", "results", "result_order", "evicted_ms", "forgotten_age_ms", "tokens",
    "launches", "boot_traces", "rooms", "runs", "offsite_copies", "backup_operations", "drills",
    "notifications", "security_groups", "schedules", "policies", "quotas", "enrolments",
    "balancing", "maintenance_lock",
)  # fmt: skip
"""Fields that affect no target. A failover needs no further disk space."""
_DERIVED_FROM_VMS = (
    "vm_writes", "vm_names", "vms_by_node", "vms_by_volume", "armed_by_node", "replicas_by_node",
    "macs", "addresses", "clones", "memory_usage", "failover_demand", "device_users_by_node",
    "core_users_by_node",
)  # fmt: skip
_VM_FIELDS = (
    "loads", "groups", "operations", "volumes", "old_disks", "deleted_vms", "images", "networks",
)  # fmt: skip
_LISTED = {*UNRELATED_FIELDS, *_DERIVED_FROM_VMS, *_VM_FIELDS, "vms", "leases", "pools"}

_vm_tables = attrgetter(*_VM_FIELDS)
_host_tables = attrgetter(*(name for name in ClusterState.__struct_fields__ if name not in _LISTED))


def have_same_hosts(old: ClusterState, new: ClusterState) -> bool:
    """Compare the inputs that no tenant can change: nodes, leases, pools, rules and so on."""
    return (
        _tenants(old) == _tenants(new)
        and _host_tables(old) == _host_tables(new)
        and _have_same_records(old.leases, new.leases, _lease_inputs)
        and _have_same_records(old.pools, new.pools, _pool_inputs)
    )


def have_same_vms(old: ClusterState, new: ClusterState) -> bool:
    """Compare the VMs and the resources that they use, except for the age of their replicas."""
    written = new.vm_writes.changed_between(old.vms, new.vms)
    are_same = _have_same_records(old.vms, new.vms, _vm_inputs, written)
    return are_same and _vm_tables(old) == _vm_tables(new)


def _have_same_records(
    old: Mapping[str, T],
    new: Mapping[str, T],
    inputs: Callable[[T], T],
    written: Iterable[str] | None = None,
) -> bool:
    if old is new:
        return True
    if len(old) != len(new):
        return False
    for key in new if written is None else written:
        before, after = old.get(key), new.get(key)
        if before is not after and not (before and after and inputs(before) == inputs(after)):
            return False
    return True


def _tenants(state: ClusterState) -> frozenset[str] | None:
    return state.tenants if isinstance(state, ScopedState) else None


def _lease_inputs(lease: LeaseRecord) -> LeaseRecord:
    return replace(lease, renewal=0, renewed_at_ms=0, turn=0, booted_voters=UNSET)


def _pool_inputs(pool: PoolRecord) -> PoolRecord:
    reports = {node: replace(found, size_mib=0, free_mib=0) for node, found in pool.reports.items()}
    return replace(pool, reports=reports)


def _vm_inputs(vm: VmRecord) -> VmRecord:
    replicas = tuple(
        replace(replica, checkpoint=str(replica.is_whole), taken_at_ms=0, size_bytes=0, ages=UNSET)
        for replica in vm.kept_standbys
    )
    return replace(vm, standbys=replicas, recent_backups=UNSET)
