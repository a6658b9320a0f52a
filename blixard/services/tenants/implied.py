"""Finds the resources that a plan must not name, because an earlier step removes them. Pure."""

from __future__ import annotations

from collections.abc import Container, Iterator

from blixard.services.tenants.postponed import Key, vm_blocker
from blixard.services.tenants.resources import valid_tokens
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Resource
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_reason
from blixard.state.vm import retention


def implied_removals(
    state: ClusterState, tenant: str, now_ms: int, tables: Container[str]
) -> set[Key]:
    """Return what a plan for these tables removes without a command. A session is keyed by ID."""
    return {*_sessions(state, tenant, now_ms), *_disks(state, tenant, tables)}


def _sessions(state: ClusterState, tenant: str, now_ms: int) -> Iterator[Key]:
    """Yield the sessions that end with the token that has opened them."""
    tokens = valid_tokens(state, tenant, now_ms)
    revoked = {token.id for token in tokens if token.tenants == (tenant,)}
    for token in tokens:
        if token.session and token.session.parent in revoked:
            yield "session", token.id


def _disks(state: ClusterState, tenant: str, tables: Container[str]) -> Iterator[Key]:
    """Yield the volumes and old disks that are deleted with their VMs."""
    vms = [vm for vm in state.vms.values() if "vms" in tables and vm.owner == tenant]
    deleted = state.retained_vms() if "deleted_vms" in tables else []
    planned = {vm.uuid: vm for vm in vms if not vm_blocker(state, vm)} | {
        vm.uuid: vm
        for vm in deleted
        if vm.owner == tenant and not unreachable_reason(state, vm.node)
    }
    for vm in planned.values():
        if vm.cloning:
            yield from (("volume", name) for name in vm.cloning.volumes)
    in_use = vm_activities.reserved(planned.values(), Resource.OLD_DISK)
    for key, disk in state.old_disks.items():
        # The record remains until the disk's node has deleted the files.
        if disk.node not in state.nodes or unreachable_reason(state, disk.node):
            continue
        owner = planned.get(disk.vm)
        if owner and (retention.is_deleted_with(state, disk, owner) or key in in_use):
            yield "old_disk", key
