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
from blixard.model.trash import TrashKind, TrashState, describe_data, describe_refusal
from blixard.model.unused_data import UnusedData, UnusedKind
from blixard.reconcile.deletion import guest_data, upkeep
from blixard.reconcile.deletion.entries import Entry
from blixard.reconcile.pools.paths import DiskPaths
from blixard.reconcile.unused.finder import Finder, UnrecordedData
from blixard.services.base.context import CallContext
from blixard.services.unused import selection
from blixard.state.cluster import ClusterState
from blixard.state.pools.disks import StoredDisk, is_shared
from blixard.state.pools.orphans import recorded_disks
from blixard.state.replication.last_copies import is_needed
from blixard.state.replication.old_disk_contents import ROOT, disk_pools
from blixard.state.replication.old_disks import describe_origin
from blixard.state.vm.lost_disks import is_volume_lost, lost_disks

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


def _commands(entry_id: str, node: str) -> tuple[str, str]:
    """Return the commands that adopt and delete an entry. The user adds any confirmation."""
    subject = f"{entry_id} --node {node}"
    return f"blixard unused adopt {subject}", f"blixard unused delete {subject}"


def _deleted_vms(paths: DiskPaths) -> Iterator[UnusedData]:
    state = paths.state
    for deleted in state.deleted_vms.values():
        vm = deleted.vm
        if vm.node != paths.node:
            continue
        parts = (part.path for part in guest_data.vm_disks(paths, vm).parts)
        adopt, delete = ("", "") if deleted.purging else _commands(vm.uuid, vm.node)
        yield UnusedData(
            id=vm.uuid,
            kind=UnusedKind.DELETED_VM,
            name=vm.name,
            uuid=vm.uuid,
            node=vm.node,
            paths=tuple(path for path in parts if not is_file(path) or not Path(path).suffix),
            size_bytes=deleted.size_bytes,
            origin=f"the deleted VM {vm.name}, which is retained",
            restore_command=adopt,
            delete_command=delete,
            note="the VM is being purged" if deleted.purging else "",
            is_adoptable=bool(adopt),
            expires_at_ms=deleted.expires_at_ms,
        )


def _old_disks(paths: DiskPaths) -> Iterator[UnusedData]:
    state = paths.state
    for disk in state.old_disks.values():
        if disk.node != paths.node or disk.has_no_files:
            continue
        (adopt, delete), pools, note = _commands(disk.id, disk.node), disk_pools(state, disk), ""
        if disk.deleting or disk.awaited:
            adopt, delete = "", ""
            note = "is being deleted" if disk.deleting else "is not set aside yet"
        elif is_needed(state, disk):
            adopt, delete, note = "", "", "may have the VM's best intact data"
        restore = adopt = adopt if pools and all(map(is_file, disk.paths)) else ""
        vm = state.vms.get(disk.vm)
        if vm and vm.owner == disk.owner and ROOT in pools and not (disk.deleting or disk.awaited):
            restore = f"blixard vm recover {vm.name} --old-disk {disk.id}"
            note = note or "a return replaces the VM's current disks, which become an old disk"
        yield UnusedData(
            id=disk.id,
            kind=UnusedKind.OLD_DISK,
            name=disk.name,
            uuid=disk.vm,
            node=disk.node,
            paths=disk.paths,
            size_bytes=disk.size_bytes,
            origin=describe_origin(disk),
            expires_at_ms=disk.expires_at_ms,
            restore_command=restore,
            delete_command=delete,
            note=note,
            is_adoptable=bool(adopt),
        )


async def _trash_entry(finder: Finder, node: str, entry: Entry) -> UnusedData:
    view, disks, is_protected = entry.view(node), list[UnrecordedData](), False
    is_trashed = view.state is TrashState.TRASHED
    with suppress(BlixardError):  # The warnings name a pool that is not available.
        disks = await finder.find_in_entry(entry)
        for data in () if is_trashed else disks:
            is_protected |= selection.is_protected(data, await finder.describe(data))
    is_adoptable = bool(disks) or (view.kind is TrashKind.IMAGE and not entry.is_purging)
    adopt, delete = _commands(view.id, node)
    return UnusedData(
        id=view.id,
        kind=UnusedKind.TRASH,
        name=view.name,
        uuid=disks[0].uuid if disks else "",
        node=node,
        paths=view.paths,
        size_bytes=view.size_bytes,
        origin=describe_data(view),
        restore_command=adopt if is_adoptable else "",
        delete_command=delete,
        note="" if is_trashed else describe_refusal(view),
        is_adoptable=is_adoptable,
        expires_at_ms=view.expires_at_ms,
        is_protected=is_protected,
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
    current, notes = recorded.get(data.uuid), []
    name = _described_name(data, described) or (current.name if current else "")
    restore, delete = _commands(data.id, node)
    if not data.disk:
        restore = ""
    elif current is not None and data.kind is not DataKind.REPLICA and _is_lost(state, current):
        delete = ""
        notes.append(f"may be the only copy of {current.description}, which is lost")
        if is_shared(state, data.pool) and not data.former_root:
            restore += f" --name {current.name}"
    elif current is not None:
        notes.append(f"is a copy of {current.description}, and would get a new UUID")
    if attached_to:
        notes.append(f"comes back together with VM {attached_to}")
    if data.is_current_drive:
        delete = ""
        notes.append(f"node {data.member} still expects this drive")
    kind = UnusedKind.OTHER_NODE if data.member else UnusedKind.ORPHAN
    if data.former_root and not data.member:
        kind = UnusedKind.OTHER_CLUSTER
        notes.append("another cluster may still use the data")
    is_current = described is not None and not described.deleted and current is None
    if is_import := kind is UnusedKind.OTHER_CLUSTER and is_current:
        restore = f"blixard pool import {data.pool} --node {node}"
    if reason := selection.undecided_reason(state, node, data):
        restore, delete, notes = "", "", [reason]
    return UnusedData(
        id=data.id,
        kind=kind,
        name=name,
        uuid=data.uuid,
        node=node,
        pool=data.pool,
        paths=data.paths,
        size_bytes=data.size_bytes,
        origin=_origin(state, data, described, name),
        restore_command=restore,
        delete_command=delete,
        note="; ".join(notes),
        is_adoptable=bool(restore),
        is_importable=is_import and not attached_to,
        is_protected=selection.is_protected(data, described),
    )


def _is_lost(state: ClusterState, disk: StoredDisk) -> bool:
    if name := disk.ref.volume:
        return is_volume_lost(state.volumes[name], state.vm_by_volume(name))
    return (vm := state.vms.get(disk.ref.uuid)) is not None and "" in lost_disks(vm)


def _origin(
    state: ClusterState, data: UnrecordedData, described: Description | None, name: str
) -> str:
    subject = _SUBJECTS[data.kind] if data.disk else "leftover domain"
    if name:
        vm = "the deleted VM" if described and described.deleted else "VM"
        subject += f" {name}" if data.kind is DataKind.VOLUME else f" of {vm} {name}"
    if data.member:
        return f"{subject} on the drive of node {data.member}"
    if described is None:
        return f"{subject} without a record or a description"
    is_own = described.cluster_id == state.cluster_id
    return f"{subject} from node {described.node}" + f" of cluster {described.cluster_id}" * (
        not is_own
    )


def _described_name(data: UnrecordedData, described: Description | None) -> str:
    if described is None:
        return ""
    if data.kind is DataKind.VOLUME:
        return next((volume.name for volume in described.volumes), "")
    vm = selection.described_vm(described)
    return vm.name if vm else ""
