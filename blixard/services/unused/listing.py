"""Lists a node's unused data, each entry with the commands that take it back and delete it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from blixard.aiokit.pacing import compute
from blixard.hypervisor.host.layout import is_file
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.pool import stored_pool_name
from blixard.model.replicated.descriptions import DataKind, Description
from blixard.model.trash import TrashState, describe_data, describe_refusal
from blixard.model.unused_data import UnusedData, UnusedKind
from blixard.reconcile.deletion import guest_data, upkeep
from blixard.reconcile.deletion.entries import Entry
from blixard.reconcile.pools.paths import DiskPaths
from blixard.reconcile.unused.finder import Finder, UnrecordedData
from blixard.services.base.context import CallContext
from blixard.services.unused import selection
from blixard.state.cluster import ClusterState
from blixard.state.pools.disks import StoredDisk
from blixard.state.pools.orphans import recorded_disks
from blixard.state.recovery.volume_records import substitute_name
from blixard.state.replication.last_copies import is_needed
from blixard.state.replication.old_disk_contents import ROOT, disk_pools
from blixard.state.replication.old_disks import describe_origin

_SUBJECTS = {DataKind.VM: "root disk", DataKind.VOLUME: "volume", DataKind.REPLICA: "replica"}
_Described = tuple[UnrecordedData, Description | None]


async def list_unused_data(
    ctx: CallContext, request: r.ListUnusedDataRequest
) -> r.ListUnusedDataReply:
    """List this node's unused data, largest first."""
    node_ctx, finder = ctx.node_ctx, selection.finder_for(ctx, request.node)
    pool = stored_pool_name(request.pool) if request.pool else None
    if pool and pool not in node_ctx.state.pools:
        raise BlixardError(Code.NOT_FOUND, f"there is no pool {pool}", field="pool")
    found, warnings = await finder.find(pool)
    described = [(data, await finder.describe(data)) for data in found]
    paths, trash = node_ctx.disk_paths, dict(node_ctx.gate.trash.entries)
    recorded = await compute(lambda: [*_deleted_vms(paths), *_old_disks(paths)])
    recorded += [
        await _trash_entry(finder, paths.node, trash[view.id])
        for view in upkeep.list_entries(node_ctx.gate)
        if view.id in trash and not view.is_recorded
    ]
    entries = await compute(lambda: _unrecorded(paths.state, paths.node, described))
    for entry in recorded:
        pools = {guest_data.pool_of(paths, Path(path)) for path in entry.paths}
        if pool is None or pool in pools:
            named = pools - {""}
            entries.append(replace(entry, pool=min(named) if len(named) == 1 else ""))
    entries.sort(key=lambda entry: (-entry.size_bytes, entry.name, entry.id))
    return r.ListUnusedDataReply(entries=tuple(entries), warnings=tuple(warnings))


def _deleted_vms(paths: DiskPaths) -> Iterator[UnusedData]:
    state = paths.state
    for deleted in state.deleted_vms.values():
        vm = deleted.vm
        if vm.node != paths.node:
            continue
        parts = (part.path for part in guest_data.vm_disks(paths, vm).parts)
        subject = f"{vm.name} --uuid {vm.uuid}"
        renamed = f" --as {substitute_name(vm.name, vm.uuid)}" if state.vm(vm.name) else ""
        yield UnusedData(
            id=vm.uuid,
            kind=UnusedKind.DELETED_VM,
            name=vm.name,
            uuid=vm.uuid,
            node=vm.node,
            paths=tuple(path for path in parts if not is_file(path) or not Path(path).suffix),
            size_bytes=deleted.size_bytes,
            origin=f"the deleted VM {vm.name}, which is retained",
            restore_command="" if deleted.purging else f"blixard vm undelete {subject}{renamed}",
            delete_command="" if deleted.purging else f"blixard vm purge {subject}",
            note="the VM is being purged" if deleted.purging else "",
        )


def _old_disks(paths: DiskPaths) -> Iterator[UnusedData]:
    state = paths.state
    for disk in state.old_disks.values():
        if disk.node != paths.node or disk.has_no_files:
            continue
        restore, delete, note = "", f"blixard vm old-disk delete {disk.id}", ""
        if disk.deleting or disk.awaited:
            delete, note = "", "is being deleted" if disk.deleting else "is not set aside yet"
        elif (vm := state.vms.get(disk.vm)) is None or vm.owner != disk.owner:
            note = "its VM was deleted or transferred, so the files can only be copied"
        elif ROOT not in disk_pools(state, disk):
            note = "has no complete root disk, so the files can only be copied"
            delete = "" if is_needed(state, disk) else delete
        else:
            restore = f"blixard vm recover {vm.name} --old-disk {disk.id}"
            note = "a return replaces the VM's current disks, which become an old disk"
            if is_needed(state, disk):
                delete, note = "", "may have the VM's best intact data"
        yield UnusedData(
            id=disk.id,
            kind=UnusedKind.OLD_DISK,
            name=disk.name,
            uuid=disk.vm,
            node=disk.node,
            paths=disk.paths,
            size_bytes=disk.size_bytes,
            origin=describe_origin(disk),
            restore_command=restore,
            delete_command=delete,
            note=note,
        )


async def _trash_entry(finder: Finder, node: str, entry: Entry) -> UnusedData:
    view, disks = entry.view(node), list[UnrecordedData]()
    with suppress(BlixardError):  # The warnings name a pool that is not available.
        disks = await finder.find_in_entry(entry)
    is_trashed, subject = view.state is TrashState.TRASHED, f"{view.id} --node {node}"
    restore = f"blixard trash restore {subject}" if is_trashed and not entry.is_purging else ""
    return UnusedData(
        id=view.id,
        kind=UnusedKind.TRASH,
        name=view.name,
        uuid=disks[0].uuid if disks else "",
        node=node,
        paths=view.paths,
        size_bytes=view.size_bytes,
        origin=describe_data(view),
        restore_command=f"blixard unused adopt {subject}" if disks else restore,
        delete_command=f"blixard trash purge {subject}",
        note="" if is_trashed else describe_refusal(view),
        is_adoptable=bool(disks),
    )


def _unrecorded(state: ClusterState, node: str, found: Sequence[_Described]) -> list[UnusedData]:
    recorded = recorded_disks(state)
    vm_names = {
        (data.former_root, volume.uuid): described.vm.name
        for data, described in found
        if described and described.vm
        for volume in described.volumes
    }
    return [
        _orphan(state, node, recorded, each, vm_names.get((each[0].former_root, each[0].uuid), ""))
        for each in found
    ]


def _orphan(
    state: ClusterState,
    node: str,
    recorded: Mapping[str, StoredDisk],
    found: _Described,
    attached_to: str,
) -> UnusedData:
    data, described = found
    name, notes = _described_name(data, described), []
    origin = f"{_SUBJECTS[data.kind]} without a record or a description"
    if described is not None:
        is_own = described.cluster_id == state.cluster_id
        owner = f"node {described.node}" + ("" if is_own else f" of cluster {described.cluster_id}")
        origin = (
            f"{_SUBJECTS[data.kind]}{' of a deleted VM' * bool(described.deleted)} from {owner}"
        )
    if (current := recorded.get(data.uuid)) is not None:
        name = name or current.name
        notes.append(f"is a copy of {current.description}, and would get a new UUID")
    if attached_to:
        notes.append(f"comes back together with VM {attached_to}")
    subject = f"{data.id} --node {node}" + " --old-cluster-is-off" * bool(data.former_root)
    restore, delete = f"blixard unused adopt {subject}", f"blixard unused delete {subject}"
    is_current = described is not None and not described.deleted and current is None
    if is_import := bool(data.former_root) and is_current:
        restore = f"blixard pool import {data.pool} --node {node} --old-cluster-is-off"
    if data.kind is DataKind.REPLICA:
        restore, notes = "", ["its index is lost, so the replica may be incomplete"]
    if reason := selection.undecided_reason(state, node, data):
        restore, delete, notes = "", "", [reason]
    return UnusedData(
        id=data.id,
        kind=UnusedKind.OTHER_CLUSTER if data.former_root else UnusedKind.ORPHAN,
        name=name,
        uuid=data.uuid,
        node=node,
        pool=data.pool,
        paths=data.paths,
        size_bytes=data.size_bytes,
        origin=origin,
        restore_command=restore,
        delete_command=delete,
        note="; ".join(notes),
        is_adoptable=bool(restore),
        is_importable=is_import and not attached_to,
    )


def _described_name(data: UnrecordedData, described: Description | None) -> str:
    if described is None:
        return ""
    if data.kind is DataKind.VOLUME:
        return next((volume.name for volume in described.volumes), "")
    vm = described.deleted.vm if described.deleted else described.vm
    return vm.name if vm else ""
