"""Finds a backup that is newer than the replica that a failover would use."""

from __future__ import annotations

from datetime import UTC, datetime

from blixard.backups.search import search_stores
from blixard.model.replicated.records import VmRecord
from blixard.model.vm_backup import VmBackup, backup_point, rank_backups
from blixard.services.base.node_context import NodeContext

LOOKUP_SECONDS = 3.0
"""The timeout for searching the backup stores.

A store may have failed together with the VM's host, and must not delay the failover.
"""


async def newest_backup(node_ctx: NodeContext, vm: VmRecord) -> VmBackup | None:
    """Return the newest good backup that this cluster took of the VM.

    The search covers the backup stores that are configured on this node and respond in time.
    """
    stores, state = node_ctx.backups, node_ctx.state
    found = await search_stores(
        stores, stores.paths, lambda label: label.uuid == vm.uuid, state, LOOKUP_SECONDS
    )
    owner = (state.cluster_id, vm.owner)
    owned = (backup for backup in found.backups if (backup.cluster_id, backup.tenant) == owner)
    return next((backup for backup in rank_backups(owned) if backup_point(backup).is_usable), None)


def newer_backup_note(vm: VmRecord, backup: VmBackup) -> str:
    """Return a note about the backup that explains how to use it instead of the replica."""
    taken_at = datetime.fromtimestamp(backup.created_at_ms // 1000, UTC)
    return (
        f"backup {backup.id} from {taken_at:%Y-%m-%d %H:%M:%S} UTC is newer than the replica. To "
        "use the backup, stop the VM after the failover and run: blixard vm backup restore "
        f"{vm.name} {backup.id} --store {backup.store} --replace"
    )
