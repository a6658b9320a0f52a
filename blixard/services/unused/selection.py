"""Finds the data that a request names, and checks that nothing uses the data."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.aiokit.pacing import compute
from blixard.hypervisor.contract.backend import ACTIVE_STATES
from blixard.hypervisor.disks import disk_files
from blixard.hypervisor.host import description_files, pool_images
from blixard.hypervisor.host.layout import Layout, is_file
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.replicated.deleted_vms import DeletedVmRecord
from blixard.model.replicated.descriptions import DataKind, DataRef, Description
from blixard.model.replicated.records import VmRecord
from blixard.model.trash import TrashKind, TrashState
from blixard.model.vm_recovery import OldDiskRecord
from blixard.reconcile.deletion.entries import Entry
from blixard.reconcile.deletion.guest_data import GuestData, Part, pool_of
from blixard.reconcile.pools.paths import DiskPaths
from blixard.reconcile.unused.expected import expected_on
from blixard.reconcile.unused.finder import Finder, UnrecordedData
from blixard.reconcile.vm.image_copies import remove_unused_copies
from blixard.schema.methods import BY_KEY
from blixard.services.base.context import CallContext
from blixard.services.base.node_context import NodeContext
from blixard.services.images.replicas import check_local_node
from blixard.state.cluster import ClusterState
from blixard.state.pools.orphans import recorded_disks
from blixard.state.vm.retention import vm_of

Selected = UnrecordedData | Entry | OldDiskRecord | DeletedVmRecord


def finder_for(ctx: CallContext, node: str) -> Finder:
    """Check the caller and the requested node, and return this node's finder."""
    if ctx.call.principal.tenants:
        message = "unused data may belong to any tenant: use a token for all tenants"
        raise BlixardError(Code.PERMISSION_DENIED, message)
    check_local_node(ctx.node_ctx, node)
    return Finder(ctx.node_ctx.gate, ctx.node_ctx.guest_ports().strays.find_orphans)


async def select(node_ctx: NodeContext, finder: Finder, key: str) -> Selected:
    """Return the only entry of this node with an ID, or the only disk with a UUID."""
    state, node = node_ctx.state, node_ctx.node
    if (entry := node_ctx.gate.trash.entries.get(key)) is not None:
        return entry
    if (old_disk := state.old_disks.get(key)) is not None and old_disk.node == node:
        return old_disk
    found, warnings = await finder.find()
    matching = [data for data in found if key in {data.id, data.uuid}]
    deleted = state.deleted_vms.get(key)
    is_deleted = deleted is not None and deleted.vm.node == node
    if len(matching) + is_deleted > 1:
        ids = ", ".join(data.id for data in matching)
        others = ". For the deleted VM, use 'blixard vm undelete' or 'vm purge'" * is_deleted
        message = f"several entries have the UUID {key}: give one of the IDs {ids}{others}"
        raise BlixardError(Code.FAILED_PRECONDITION, message, field="id")
    if deleted is not None and is_deleted:
        return deleted
    if not matching:
        hint = warnings[0] if warnings else f"see 'blixard unused list --node {node}'"
        raise BlixardError(Code.NOT_FOUND, f"node {node} has no entry {key}: {hint}", field="id")
    return matching[0]


def as_call_of(ctx: CallContext, method: str, request: Value) -> CallContext:
    """Return the context of another method that does this call's work, if the caller may use it."""
    if denial := ctx.denial(BY_KEY[method], request):
        raise denial
    call = replace(ctx.call, method=BY_KEY[method], request=request, request_id="")
    return replace(ctx, call=call)


def old_disk_parts(paths: DiskPaths, old_disk: OldDiskRecord) -> list[Part]:
    """Return the directories of an old disk's files, and its disks that are not files."""
    places = {Path(path).parent if is_file(path) else Path(path) for path in old_disk.paths}
    return [Part(str(place), pool_of(paths, place)) for place in sorted(places)]


def described_vm(described: Description | None) -> VmRecord | None:
    """Return the VM of a description, even if the VM was deleted."""
    if described is None:
        return None
    return described.deleted.vm if described.deleted else described.vm


def is_protected(data: UnrecordedData, described: Description | None) -> bool:
    """Return whether the description of a root disk or a volume has a deletion protection."""
    if described is None:
        return False
    if data.kind is DataKind.VOLUME:
        return any(volume.deletion_protection for volume in described.volumes)
    return bool(described.vm and described.vm.spec.deletion_protection)


def undecided_reason(state: ClusterState, node: str, data: UnrecordedData) -> str:
    """Return why the catch-up waits for a decision on the data, with the remedy; otherwise ''."""
    for each in state.catch_up.undecided if state.catch_up and not data.former_root else ():
        if data.uuid in {each.ref.key, *each.volumes} and (each.node == node or each.ref.pool):
            return each.reason
    return ""


async def require_unused(
    node_ctx: NodeContext, data: UnrecordedData, *, old_cluster_is_off: bool
) -> None:
    """Raise FAILED_PRECONDITION if a guest, another cluster or the catch-up may need the data."""
    state, ports = node_ctx.state, node_ctx.guest_ports()
    if data.former_root and not (data.member or old_cluster_is_off):
        message = (
            f"another cluster may still use {data.path}: power its hosts off, and confirm that "
            "with --old-cluster-is-off"
        )
        raise BlixardError(Code.FAILED_PRECONDITION, message, field="old_cluster_is_off")
    if reason := undecided_reason(state, node_ctx.node, data):
        raise BlixardError(Code.FAILED_PRECONDITION, reason, field="id")
    is_in_place = not (data.former_root or data.trash_id)
    if is_in_place and data.uuid in await compute(expected_on, state, node_ctx.node, data.pool):
        raise BlixardError(Code.FAILED_PRECONDITION, f"a record has just claimed {data.path}")
    if data.kind is DataKind.REPLICA:
        return
    if not data.disk:
        is_open = False
    elif (pool := state.pools.get(data.pool)) is not None:
        is_open = bool(await ports.pools.users(pool, data.disk))
    else:
        is_open = await in_thread(partial(disk_files.is_open, [Path(data.disk)], by_readers=True))
    domain = await ports.hypervisor.observe(data.uuid) if owns_domain(node_ctx, data) else None
    if is_open or (domain is not None and domain.state in ACTIVE_STATES):
        message = (
            f"a guest or a program has {data.disk or data.path} open: shut that guest down first"
        )
        raise BlixardError(Code.FAILED_PRECONDITION, message, reason=Reason.DISK_LOCKED)


def owns_domain(node_ctx: NodeContext, data: UnrecordedData) -> bool:
    """Return whether a domain with the data's UUID on this host would be a leftover of the data."""
    vm, entry = vm_of(node_ctx.state, data.uuid), node_ctx.gate.trash.entries.get(data.trash_id)
    if data.kind is not DataKind.VM or data.former_root or not data.uuid:
        return False
    if entry is not None and entry.state is TrashState.TRASHED:
        return False
    has_directory = not data.pool or bool(data.vm_directory)
    return has_directory and (vm is None or vm.node != node_ctx.node)


@asynccontextmanager
async def locked(
    node_ctx: NodeContext, selected: UnrecordedData | Entry | OldDiskRecord
) -> AsyncIterator[None]:
    """Keep the VM's worker and the deletion gate away from the data."""
    match selected:
        case Entry():
            vm = key = selected.data.key
        case OldDiskRecord():
            vm, key = selected.vm, selected.id
        case _:
            vm = key = selected.uuid or selected.id
    gate = node_ctx.gate
    async with (
        node_ctx.guest_ports().vm_locks.lock(vm),
        gate.lock(GuestData(TrashKind.DISK, key, ())),
    ):
        await node_ctx.consensus.read_index()
        if isinstance(selected, Entry):
            current = gate.trash.entries.get(selected.id)
            if current is None or current.state is not selected.state:
                message = f"entry {selected.id} has just changed: see 'blixard unused list'"
                raise BlixardError(Code.FAILED_PRECONDITION, message, field="id")
        yield


async def forget(node_ctx: NodeContext, data: UnrecordedData) -> None:
    """Remove the descriptions of data that has left its path, and update the node's findings."""
    ports, recorded = node_ctx.guest_ports(), recorded_disks(node_ctx.state).get(data.uuid)
    if data.former_root:
        await _forget_former_data(node_ctx, data)
        return
    is_own = recorded is not None and recorded.node == node_ctx.node
    for pool in {data.pool, ""} if data.uuid and data.kind is not DataKind.REPLICA else ():
        ref = DataRef(data.kind, data.uuid, pool)
        is_needed = is_own and recorded is not None and pool in {"", recorded.location.pool}
        if not (is_needed or await ports.descriptions.store.has_data(ref)):
            await ports.descriptions.store.write(ref, None)
    if pool_record := node_ctx.state.pools.get(data.pool):
        await ports.strays.find_orphans(pool_record)


async def _forget_former_data(node_ctx: NodeContext, data: UnrecordedData) -> None:
    """Also remove the images that only this data needed."""
    layout = Layout(Path(data.former_root))

    def remove() -> None:
        if data.uuid:
            description_files.save(layout, data.ref.name, b"")
        remove_unused_copies(layout, pool_images.list_copies(layout))

    await node_ctx.gate.ports.examine(data.pool, f"forget {data.path}", remove)
