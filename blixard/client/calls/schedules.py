"""Schedules of backups."""

from __future__ import annotations

from collections.abc import Sequence

from blixard.client.calls.base import Calls, present
from blixard.model import requests as r
from blixard.model.schedule import BackupSchedule, BackupScheduleSpec

PRUNE_SECONDS = 3600.0
"""The store is searched for pieces that no backup needs any more."""


class ScheduleCalls(Calls):
    """A group of AsyncClient's calls."""

    async def set_backup_schedule(
        self,
        spec: BackupScheduleSpec,
        *,
        update_mask: Sequence[str] = (),
        tenant: str = "",
        dry_run: bool = False,
    ) -> r.BackupScheduleReply:
        """Make a schedule, or change the one of that name: what `update_mask` names, or all."""
        request = r.SetBackupScheduleRequest(
            spec=spec, update_mask=tuple(update_mask), tenant=tenant, dry_run=dry_run
        )
        return await self._ask(request, r.BackupScheduleReply)

    async def backup_schedule(self, name: str) -> BackupSchedule:
        """A schedule, and how it last went for each of its VMs."""
        reply = await self._ask(r.GetBackupScheduleRequest(name=name), r.BackupScheduleReply)
        return present(reply.schedule, "schedule")

    async def backup_schedules(self, *, tenant: str = "") -> tuple[BackupSchedule, ...]:
        """The schedules by name."""
        request = r.ListBackupSchedulesRequest(tenant=tenant)
        return (await self._ask(request, r.ListBackupSchedulesReply)).schedules

    async def delete_backup_schedule(self, name: str) -> None:
        """Forget a schedule. Its backups stay."""
        await self._ask(r.DeleteBackupScheduleRequest(name=name), r.BackupScheduleReply)

    async def prune_backup_schedule(
        self, name: str, *, node: str = "", dry_run: bool = False
    ) -> r.PruneBackupScheduleReply:
        """Remove the backups that a schedule took and does not keep."""
        request = r.PruneBackupScheduleRequest(name=name, node=node, dry_run=dry_run)
        return await self._ask(request, r.PruneBackupScheduleReply, within=PRUNE_SECONDS)
