"""The rules for old disks: what a recovered VM had on its host stays until a person deletes it.

They outlive their VM, and their node's membership: a host that joins again still has them.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable

from msgspec.structs import replace

from blixard.model import command as c
from blixard.model.errors import Code
from blixard.model.record import VmRecord
from blixard.model.vm_recovery import (
    DeleteOldDisk,
    OldDiskRecord,
    OldDiskState,
    ReportOldDisk,
    ReportSplitBrain,
)
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused

Step = tuple[ClusterState, str]
ID_CHARACTERS = 8


def left(state: ClusterState, vm: VmRecord, node: str, volumes: Iterable[str]) -> ClusterState:
    """The state in which a node has to set aside what it has of a VM, and of these volumes.

    :param volumes: their names.
    """
    key = f"{vm.uuid} {node} {vm.permit_epoch} {state.clock_ms}"
    while (key := hashlib.sha256(key.encode()).hexdigest()[:ID_CHARACTERS]) in state.old_disks:
        pass
    record = OldDiskRecord(
        id=key,
        vm=vm.uuid,
        name=vm.name,
        node=node,
        at_ms=state.clock_ms,
        volumes={state.volumes[name].uuid: name for name in sorted(volumes)},
        tenant=vm.tenant,
    )
    return _put(state, record)


def why_in_the_way(state: ClusterState, vm: VmRecord, node: str) -> str:
    """That old files lie on a node where those of a VM belong, in words; '' where none do."""
    for one in state.old_disks.values():
        if one.node == node and one.awaited:
            volumes = (state.volumes[disk.volume].uuid for disk in vm.spec.disks)
            if one.vm == vm.uuid or any(uuid in one.volumes for uuid in volumes):
                return (
                    f"node {node} has not set the old disks of VM {vm.name} aside yet: it does "
                    "that by itself once it answers"
                )
    return ""


def state_of(state: ClusterState, one: OldDiskRecord) -> OldDiskState:
    """The state callers see."""
    if one.node not in state.nodes:
        return OldDiskState.REMOVED
    if one.deleting:
        return OldDiskState.DELETING
    return OldDiskState.AWAITED if one.awaited else OldDiskState.KEPT


def counted(state: ClusterState) -> list[OldDiskRecord]:
    """Those that take room on a node of the cluster, or may."""
    return [one for one in state.old_disks.values() if one.node in state.nodes]


def its_node(
    state: ClusterState, command: c.Command, body: ReportOldDisk | ReportSplitBrain
) -> None:
    """:raises Refused: PERMISSION_DENIED for the old disk on another node."""
    if _known(state, body.id).node != command.proposer:
        raise Refused(Code.PERMISSION_DENIED, "a node tells only of its own files")


def report(state: ClusterState, command: c.Command, body: ReportOldDisk) -> Step:
    """Take over what its node keeps. One of which nothing is left is forgotten."""
    one = _known(state, body.id)
    if not body.paths:
        return _forgotten(state, one), one.id
    return _put(state, replace(one, paths=body.paths, size_bytes=body.size_bytes)), one.id


def delete(state: ClusterState, command: c.Command, body: DeleteOldDisk) -> Step:
    """Order removal. On a host that is no member nobody would carry that out."""
    one = _known(state, body.id)
    if one.node not in state.nodes:
        return _forgotten(state, one), one.id
    return _put(state, replace(one, deleting=True)), one.id


def about(before: ClusterState, body: DeleteOldDisk) -> str:
    """For the audit log."""
    one = before.old_disks.get(body.id)
    return f"old-disk/{body.id}" if one is None else f"vm/{one.name}"


def details(before: ClusterState, command: c.Command, body: DeleteOldDisk) -> tuple[str, ...]:
    """For the audit log: which one, and where."""
    one = before.old_disks.get(body.id)
    return (f"old_disk={body.id}", *(() if one is None else (f"node={one.node}",)))


def _put(state: ClusterState, one: OldDiskRecord) -> ClusterState:
    return replace(state, old_disks=state.old_disks.insert(one.id, one))


def _forgotten(state: ClusterState, one: OldDiskRecord) -> ClusterState:
    return replace(state, old_disks=state.old_disks.remove(one.id))


def _known(state: ClusterState, key: str) -> OldDiskRecord:
    found = state.old_disks.get(key)
    if found is None:
        raise Refused(Code.NOT_FOUND, f"there is no old disk {key}", field="id")
    return found
