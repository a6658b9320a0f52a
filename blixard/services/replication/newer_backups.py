"""Finds a backup that is newer than the replica that a failover would use."""

from __future__ import annotations

import asyncio
from datetime import UTC, datetime

import structlog

from blixard.aiokit.tasks import spawn
from blixard.backups.catalog import list_backups
from blixard.model.errors import BlixardError
from blixard.model.replicated.records import VmRecord
from blixard.model.vm_backup import VmBackup
from blixard.services.base.node_context import NodeContext

_log = structlog.get_logger(__name__)

LOOKUP_SECONDS = 3.0
"""The timeout for searching the backup stores.

A store may have failed together with the VM's host, and must not delay the failover.
"""


async def newest_backup(node_ctx: NodeContext, vm: VmRecord) -> VmBackup | None:
    """Return the newest backup that this cluster took of the VM.

    The search covers the backup stores that are configured on this node and respond in time.
    """
    backups: list[VmBackup] = []

    async def search_store(store: str) -> None:
        backups.extend(await list_backups(node_ctx.backups, vm.uuid, store=store))

    lookups = [
        spawn(search_store(store), name=f"backups of {vm.name}", on_failure=_log_failure)
        for store in node_ctx.backups.paths
    ]
    if not lookups:
        return None
    try:
        await asyncio.wait(lookups, timeout=LOOKUP_SECONDS)
    finally:
        # Do not wait for the cancelled tasks, because they may block while they close a hung store.
        for lookup in lookups:
            lookup.cancel()
    owner = (node_ctx.state.cluster_id, vm.owner)
    matching = (backup for backup in backups if (backup.cluster_id, backup.tenant) == owner)
    return max(matching, key=lambda backup: backup.created_at_ms, default=None)


def newer_backup_note(vm: VmRecord, backup: VmBackup) -> str:
    """Return a note about the backup that explains how to use it instead of the replica."""
    taken_at = datetime.fromtimestamp(backup.created_at_ms // 1000, UTC)
    return (
        f"backup {backup.id} from {taken_at:%Y-%m-%d %H:%M:%S} UTC is newer than the replica. To "
        "use the backup, stop the VM after the failover and run: blixard vm backup restore "
        f"{vm.name} {backup.id} --store {backup.store} --replace"
    )


def _log_failure(error: BaseException) -> None:
    details = None if isinstance(error, BlixardError) else error
    _log.warning("failed to search for backups before failover", error=str(error), exc_info=details)
