"""Refuses or defers the deletion of backups that object lock protects."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable, Sequence

from msgspec.structs import replace

from blixard.backups.manifest import label_of
from blixard.backups.offsite.releases import Releases, locked_backups
from blixard.model.errors import BlixardError, Code
from blixard.model.vm_backup import VmBackup
from blixard.services.base.node_context import NodeContext


async def release_locked(
    node_ctx: NodeContext,
    backups: Sequence[VmBackup],
    audit: Callable[[list[VmBackup]], Awaitable[object]],
    *,
    may_release: bool,
) -> dict[str, str]:
    """Release the locked backups among those of one store. Return a warning for each, by ID.

    :raises BlixardError: if a backup is locked, and `may_release` is not set.
    """
    if not backups or (name := backups[0].store) not in node_ctx.backups.buckets:
        return {}
    by_label = {label_of(backup): backup for backup in backups}
    async with node_ctx.backups.open_store(name) as handle:
        locked = await handle.run(lambda store: locked_backups(store.directory, list(by_label)))
        if not locked:
            return {}
        if not may_release:
            label = min(locked)
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"{_protection(label.id, locked[label])}: 'blixard vm backup delete {label.name} "
                f"{label.id} --store {name} --release' stops the renewal of the lock, so that the "
                "backup is deleted when the lock ends",
                field="release",
            )
        releases = await handle.run(lambda store: Releases(store.directory, node_ctx.secrets))
        if new := sorted(locked.keys() - releases.labels):
            await audit([by_label[label] for label in new])
            await handle.run(lambda _: releases.add(new))
    has_copy = name in node_ctx.state_machine.state.offsite_copies
    then = (
        "the first run after that time deletes it"
        if has_copy
        else "delete it again after that time"
    )
    return {label.id: f"{_protection(label.id, until)}: {then}" for label, until in locked.items()}


async def with_releases(node_ctx: NodeContext, backups: Sequence[VmBackup]) -> tuple[VmBackup, ...]:
    """Return the backups of one store with their field `released`."""
    if not backups or backups[0].store not in node_ctx.backups.buckets:
        return tuple(backups)
    async with node_ctx.backups.open_store(backups[0].store) as handle:
        releases = await handle.run(lambda store: Releases(store.directory, node_ctx.secrets))
    return tuple(
        replace(backup, released=True) if label_of(backup) in releases.labels else backup
        for backup in backups
    )


def release_warnings(backups: Sequence[VmBackup]) -> list[str]:
    """Return a warning for each released backup in a list."""
    return [
        f"backup {backup.id} of {backup.name} is released, and is deleted after its lock ends"
        for backup in backups
        if backup.released
    ]


def _protection(backup_id: str, until: int) -> str:
    when = time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime(until))
    return f"object lock protects backup {backup_id} until {when}"
