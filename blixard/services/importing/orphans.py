"""Finds orphans: VMs and volumes that exist on this node but have no record in the cluster.

Orphans appear when a node rejoins the cluster after a removal that deleted its VMs' records. The
orphans' domains, disks and backing images are kept until an operator adopts or discards them.
"""

from __future__ import annotations

from functools import partial
from pathlib import Path

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.contract.adoption import OrphanPredicate, require_discardable
from blixard.hypervisor.host.layout import TRASH_PREFIX
from blixard.model.errors import BlixardError, Code
from blixard.model.foreign import ForeignDomain
from blixard.reconcile.deletion import guest_data
from blixard.reconcile.deletion.gate import DeletionRefusedError
from blixard.reconcile.deletion.rules import Cause, Verdict
from blixard.services.base.node_context import NodeContext
from blixard.state.pools.orphans import is_misplaced

VOLUME_PREFIX = "volume-"
"""ListForeignDomains also lists orphaned volumes. Each is named this prefix plus its UUID."""


def orphan_predicate(node_ctx: NodeContext) -> OrphanPredicate:
    """Return a predicate for domains in this node's data directory that are none of its VMs."""
    state, root = node_ctx.state_machine.state, node_ctx.files.vms

    def is_orphan(uuid: str, directory: str) -> bool:
        is_unexpected = uuid not in state.vms or is_misplaced(state, uuid, node_ctx.node)
        return is_unexpected and Path(directory).parent == root

    return is_orphan


def orphaned_volumes(node_ctx: NodeContext) -> tuple[ForeignDomain, ...]:
    """Return the volume files that have no record, each presented as a domain. Blocking."""
    state = node_ctx.state_machine.state
    recorded = {volume.uuid for volume in state.volumes.values()} | _held_volumes(node_ctx)
    files = sorted(node_ctx.files.volumes.glob("*.qcow2"))
    return tuple(
        ForeignDomain(
            name=f"{VOLUME_PREFIX}{file.stem}",
            disk_path=str(file),
            problem="this is a volume: use blixard image import to copy its file",
            left_over=True,
        )
        for file in files
        if file.stem not in recorded and not file.name.startswith(TRASH_PREFIX)
    )


def _held_volumes(node_ctx: NodeContext) -> set[str]:
    """Return the volumes of second copies of VMs, which will become part of old disks."""
    state, node = node_ctx.state_machine.state, node_ctx.node
    undecided = state.catch_up.undecided if state.catch_up else ()
    held = {uuid for data in undecided if data.node == node for uuid in data.volumes}
    awaited = (old for old in state.old_disks.values() if old.node == node and old.awaited)
    return held.union(*(old.volumes for old in awaited))


async def discard_volume(node_ctx: NodeContext, name: str) -> None:
    """Remove an orphaned volume, unless a guest or a restore has the file open."""
    if name.removeprefix(VOLUME_PREFIX) in _held_volumes(node_ctx):
        message = (
            f"{name} belongs to a second copy of a VM, and may have the newest data: see "
            "'blixard status'"
        )
        raise BlixardError(Code.FAILED_PRECONDITION, message, field="domain")
    volumes = await in_thread(partial(orphaned_volumes, node_ctx))
    path = Path(require_discardable(volumes, name).disk_path)
    data = guest_data.volume_copies(node_ctx.disk_paths, path.stem, [path])
    try:
        await node_ctx.gate.admit(data, Cause.DISCARDED)
    except DeletionRefusedError as error:
        message = (
            f"{path} is in use by a guest or a restore, and may be the newest copy of a volume: "
            "see docs/operations/lost-disks.md, section A volume under another UUID"
        )
        raise BlixardError(Code.FAILED_PRECONDITION, message, field="domain") from error
    await node_ctx.hypervisor().remove_volume(str(path))


async def discard_domain(node_ctx: NodeContext, name: str) -> None:
    """Remove an orphaned domain and its files in the data directory, unless those are in use."""
    backend, is_orphan = node_ctx.hypervisor(), orphan_predicate(node_ctx)
    uuid = require_discardable(await backend.list_foreign(is_orphan), name).uuid
    try:
        data = guest_data.vm_files(node_ctx.disk_paths, uuid)
        verdict = await node_ctx.gate.admit(data, Cause.DISCARDED)
    except DeletionRefusedError as error:
        message = (
            f"domain {name} is running, or a program has its disk open: first run virsh shutdown "
            f"{name} or virsh destroy {name}"
        )
        raise BlixardError(Code.FAILED_PRECONDITION, message, field="domain") from error
    if verdict is Verdict.DELETE:
        await backend.discard_foreign(name, is_orphan)
