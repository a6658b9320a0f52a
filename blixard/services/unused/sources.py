"""Finds the disks and the description of an entry for its adoption, and removes the rest later."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.host import nvram_tpm
from blixard.hypervisor.host.files import file_errors, remove_directory
from blixard.hypervisor.host.layout import VmFiles, is_file
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.formats.boot_state import BootState
from blixard.model.replicated.descriptions import DataKind, DataRef, Description, decode
from blixard.model.replicated.records import VmRecord
from blixard.model.trash import TrashKind
from blixard.model.vm_recovery import DeleteOldDisk, OldDiskRecord
from blixard.reconcile.deletion import upkeep
from blixard.reconcile.deletion.entries import Entry
from blixard.reconcile.deletion.evidence import find_disks
from blixard.reconcile.deletion.guest_data import Part
from blixard.reconcile.unused import files
from blixard.reconcile.unused.finder import Finder, UnrecordedData
from blixard.replication import boot, index, lending
from blixard.replication.disks import ReplicaDisks
from blixard.replication.replica import Replica
from blixard.services.base.context import CallContext
from blixard.services.base.node_context import NodeContext
from blixard.services.replication.last_copies import check_old_disk_deletion
from blixard.services.unused import selection
from blixard.state.descriptions import content
from blixard.state.liveness import unreachable_reason
from blixard.state.replication.old_disk_contents import disk_name, disk_pools
from blixard.state.vm.retention import vm_of


class Source(NamedTuple):
    """What an adoption takes its data from.

    :param disks: the disks of the entry, of which the first is the one to adopt.
    :param parts: where the entry has its files.
    :param others: the node's orphans, among which a root disk can find its volumes.
    :param tenant: the owner of the data, if a record knows better than the description.
    """

    selected: UnrecordedData | Entry | OldDiskRecord
    disks: list[UnrecordedData]
    parts: Sequence[Part]
    description: Description | None
    others: Sequence[UnrecordedData] = ()
    tenant: str = ""


async def open_source(
    ctx: CallContext,
    finder: Finder,
    request: r.AdoptUnusedDataRequest,
    selected: UnrecordedData | Entry | OldDiskRecord,
) -> Source:
    """Check that nothing uses the data. Unless in a dry run, bring a replica's disks up to date."""
    node_ctx = ctx.node_ctx
    if isinstance(selected, OldDiskRecord):
        source = await _old_disk(ctx, finder, selected)
    elif isinstance(selected, Entry):
        source = await _entry(node_ctx, finder, selected)
    elif selected.kind is DataKind.REPLICA:
        parts = [Part(selected.path, selected.pool)]
        disks = [
            replace(
                selected, kind=disk.kind, path=disk.path, disk=disk.disk, label=disk.label, uuid=""
            )
            for disk in await finder.unpack(selected.id, parts)
        ]
        source = Source(selected, disks, parts, _from_records(node_ctx, selected.uuid))
    else:
        source = Source(
            selected, [selected] if selected.disk else [], (), await finder.describe(selected)
        )
    if not source.disks:
        message = f"entry {request.id} has no disk that can be adopted"
        raise BlixardError(Code.FAILED_PRECONDITION, message, field="id")
    data = source.disks[0]
    await require_adoptable(node_ctx, request, data)
    if not data.label:
        return source._replace(others=(await finder.find())[0])
    if (replica := _replica_of(node_ctx, data)) and not request.dry_run:
        await _merge(node_ctx, replica)
    return source


async def require_adoptable(
    node_ctx: NodeContext, request: r.AdoptUnusedDataRequest, data: UnrecordedData
) -> None:
    """Raise FAILED_PRECONDITION if a guest on any host may still use a disk."""
    may_run = data.is_current_drive and unreachable_reason(node_ctx.state, data.member)
    if may_run and not request.host_is_off:
        message = (
            f"node {data.member} does not answer, and may still use {data.path}: power that host "
            "off, and confirm that with --host-is-off"
        )
        raise BlixardError(Code.FAILED_PRECONDITION, message, field="host_is_off")
    await selection.require_unused(node_ctx, data, old_cluster_is_off=request.old_cluster_is_off)


async def _old_disk(ctx: CallContext, finder: Finder, record: OldDiskRecord) -> Source:
    node_ctx = ctx.node_ctx
    # The adoption ends the old disk, and thus the VM's way back to it.
    ctx = selection.as_call_of(ctx, "NodeService/DeleteOldDisk", r.DeleteOldDiskRequest(record.id))
    ctx.dry_run(DeleteOldDisk(id=record.id))
    await check_old_disk_deletion(node_ctx, record.id)
    current = node_ctx.state.old_disks.get(record.id)
    is_kept = current is not None and not current.deleting
    parts = selection.old_disk_parts(node_ctx.disk_paths, record) if is_kept else []
    pools = disk_pools(node_ctx.state, record)
    disks = [
        data
        for data in await finder.unpack(record.id, parts)
        if is_file(data.disk) and pools.get(disk_name(data.disk)) == data.pool
    ]
    description = _of_owner(_from_records(node_ctx, record.vm), record.owner)
    return Source(record, disks, parts, description, tenant=record.owner)


async def _entry(node_ctx: NodeContext, finder: Finder, entry: Entry) -> Source:
    await upkeep.require_unused(node_ctx.gate, entry)
    disks, paths = await finder.find_in_entry(entry), entry.view(node_ctx.node).paths
    parts = [Part(path, part.pool) for part, path in zip(entry.data.parts, paths, strict=True)]
    if not (disks and disks[0].label):
        return Source(entry, disks, parts, await finder.describe(disks[0]) if disks else None)
    stored = next((decode(text) for _, text in entry.descriptions), None)
    description = stored or _from_records(node_ctx, entry.data.key)
    if entry.tenant:
        description = _of_owner(description, entry.tenant)
    return Source(entry, disks, parts, description, tenant=entry.tenant)


def _from_records(node_ctx: NodeContext, uuid: str) -> Description | None:
    """Describe a VM that still has a record, on whichever node the VM is."""
    vm, position = vm_of(node_ctx.state, uuid), node_ctx.guest_ports().descriptions.position()
    if vm is None:
        return None
    return content.describe(node_ctx.state, vm.node, position, DataRef(DataKind.VM, uuid))


def _of_owner(description: Description | None, tenant: str) -> Description | None:
    """The settings of a VM that was transferred since belong to another tenant."""
    vm = selection.described_vm(description)
    return description if vm and vm.owner == tenant else None


def _replica_of(node_ctx: NodeContext, data: UnrecordedData) -> Replica | None:
    directory = Path(data.disk).parent
    if directory.parent.name != node_ctx.files.replicas.name:
        return None
    return Replica(ReplicaDisks(directory, node_ctx.hypervisor(), node_ctx.images.path))


async def _merge(node_ctx: NodeContext, replica: Replica) -> None:
    """Write the received changes into the disks, and undo the writes of a failed migration."""
    with file_errors("merging the replica"):
        if not await in_thread(partial(files.replica_disks, replica.directory)):
            return
        found = await in_thread(partial(index.read, replica.directory))
        # Otherwise do not load it: an interrupted adoption may have moved some of its disks.
        if found.deltas or found.lent:
            await in_thread(replica.load)
            await lending.take_back(replica, node_ctx.hypervisor())
            await in_thread(partial(lending.unshare_disks, replica))
            await replica.merge()


async def copy_firmware(node_ctx: NodeContext, source: Source, vm: VmRecord) -> None:
    """Give a new VM the firmware state of a replica, an old disk or a staged restore."""
    replica, secure_boot = _replica_of(node_ctx, source.disks[0]), vm.spec.secure_boot

    def read() -> BootState:
        if replica is not None:
            has_index = files.replica_disks(replica.directory)
            point = index.read(replica.directory).whole if has_index else None
            return boot.read(replica.directory, point) if point else BootState()
        for part in source.parts:
            if Path(part.path).parent == node_ctx.files.vms:
                kept = VmFiles(Path(part.path))
                variables = nvram_tpm.read(kept.uefi_variables(secure_boot=secure_boot))
                return BootState(variables=variables, tpm=nvram_tpm.read(kept.tpm_state))
        return BootState()

    with file_errors("copying the firmware state"):
        state = await in_thread(read)
    await in_thread(
        partial(nvram_tpm.write, node_ctx.files.vm(vm.uuid), state, secure_boot=secure_boot)
    )


async def clean_up(ctx: CallContext, source: Source, moved: Sequence[UnrecordedData]) -> None:
    """Remove the former descriptions of the adopted disks, and an entry without other disks."""
    node_ctx, gate, selected = ctx.node_ctx, ctx.node_ctx.gate, source.selected
    for data in moved:
        await selection.forget(node_ctx, data)
    paths = {path for data in moved for path in data.paths}
    rest = [part for part in source.parts if part.path not in paths]
    if isinstance(selected, Entry) and selected.data.kind is TrashKind.STAGED_RESTORE:
        has_disks = len(moved) < len(source.disks)  # Its markers have the names of disks.
    else:
        has_disks = any((await find_disks(gate.ports, gate.trash.reachable(rest))).values())
    if has_disks or gate.trash.reachable(rest) != tuple(rest):
        return
    if isinstance(selected, OldDiskRecord):
        await ctx.commit_preliminary(DeleteOldDisk(id=selected.id))
    elif isinstance(selected, Entry):
        await (gate.trash.purge if moved[-1].label else gate.trash.forget)(selected)
    elif selected.kind is DataKind.REPLICA:
        with file_errors("removing the replica"):
            await in_thread(partial(remove_directory, Path(selected.path)))
