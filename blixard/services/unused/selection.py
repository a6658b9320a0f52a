"""Finds the data that a request names, and checks that nothing uses the data."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

from blixard.aiokit.blocking import in_thread
from blixard.aiokit.pacing import compute
from blixard.hypervisor.contract.backend import ACTIVE_STATES
from blixard.hypervisor.disks import disk_files
from blixard.hypervisor.host import description_files, pool_images
from blixard.hypervisor.host.layout import Layout
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.replicated.descriptions import DataKind, DataRef
from blixard.model.trash import TrashKind, TrashState
from blixard.reconcile.deletion.guest_data import GuestData
from blixard.reconcile.unused.expected import expected_on
from blixard.reconcile.unused.finder import Finder, UnrecordedData
from blixard.reconcile.vm.image_copies import remove_unused_copies
from blixard.services.base.context import CallContext
from blixard.services.base.node_context import NodeContext
from blixard.services.images.replicas import check_local_node
from blixard.state.cluster import ClusterState
from blixard.state.pools.orphans import recorded_disks
from blixard.state.vm.retention import vm_of


def finder_for(ctx: CallContext, node: str) -> Finder:
    """Check the caller and the requested node, and return this node's finder."""
    if ctx.call.principal.tenants:
        message = "unused data may belong to any tenant: use a token for all tenants"
        raise BlixardError(Code.PERMISSION_DENIED, message)
    check_local_node(ctx.node_ctx, node)
    return Finder(ctx.node_ctx.gate, ctx.node_ctx.guest_ports().strays.find_orphans)


def select(
    node: str, found: Sequence[UnrecordedData], key: str, warnings: Sequence[str]
) -> UnrecordedData:
    """Return the only data with this ID or UUID."""
    matching = [data for data in found if key in {data.id, data.uuid}]
    if not matching:
        hint = warnings[0] if warnings else f"see 'blixard unused list --node {node}'"
        raise BlixardError(Code.NOT_FOUND, f"node {node} has no orphan {key}: {hint}", field="id")
    if len(matching) > 1:
        ids = ", ".join(data.id for data in matching)
        message = f"several entries have the UUID {key}: give one of the IDs {ids}"
        raise BlixardError(Code.FAILED_PRECONDITION, message, field="id")
    return matching[0]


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
    if data.former_root and not old_cluster_is_off:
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
    if (pool := state.pools.get(data.pool)) is not None:
        is_open = bool(await ports.pools.users(pool, data.disk))
    else:
        is_open = await in_thread(partial(disk_files.is_open, [Path(data.disk)], by_readers=True))
    domain = await ports.hypervisor.observe(data.uuid) if owns_domain(node_ctx, data) else None
    if is_open or (domain is not None and domain.state in ACTIVE_STATES):
        message = f"a guest or a program has {data.disk} open: shut that guest down first"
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
async def locked(node_ctx: NodeContext, data: UnrecordedData) -> AsyncIterator[None]:
    """Keep the VM's worker and the deletion gate away from the data."""
    key = data.uuid or data.id
    async with (
        node_ctx.guest_ports().vm_locks.lock(key),
        node_ctx.gate.lock(GuestData(TrashKind.DISK, key, ())),
    ):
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
        description_files.save(layout, data.ref.name, b"")
        remove_unused_copies(layout, pool_images.list_copies(layout))

    await node_ctx.gate.ports.examine(data.pool, f"forget {data.path}", remove)
