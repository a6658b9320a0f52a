"""Client methods for backup schedules."""

from __future__ import annotations

from collections.abc import Sequence

from blixard.client.calls.base import Calls, present
from blixard.model import requests as r
from blixard.model.schedule import BackupSchedule, BackupScheduleSpec

PRUNE_SECONDS = 3600.0
"""Time limit for pruning, which scans the store for data that no backup needs any more."""


class ScheduleCalls(Calls):
    """AsyncClient's methods for backup schedules."""

    async def set_backup_schedule(
        self,
        spec: BackupScheduleSpec,
        *,
        update_mask: Sequence[str] = (),
        tenant: str = "",
        dry_run: bool = False,
        expect_revision: int = 0,
        create_only: bool = False,
    ) -> r.BackupScheduleReply:
        """Create a backup schedule, or update the schedule of that name.

        An update changes the fields in `update_mask`, or all fields if it is empty.

        :param expect_revision: if not 0, fail with CONFLICT unless this is the current revision.
        :param create_only: fail with ALREADY_EXISTS if the schedule exists.
        """
        request = r.SetBackupScheduleRequest(
            spec=spec,
            update_mask=tuple(update_mask),
            tenant=tenant,
            dry_run=dry_run,
            expect_revision=expect_revision,
            create_only=create_only,
        )
        return await self._unary(request, r.BackupScheduleReply)

    async def backup_schedule(self, name: str) -> BackupSchedule:
        """Return a backup schedule, with the result of its last run for each VM."""
        reply = await self._unary(r.GetBackupScheduleRequest(name=name), r.BackupScheduleReply)
        return present(reply.schedule, "schedule")

    async def backup_schedules(self, *, tenant: str = "") -> tuple[BackupSchedule, ...]:
        """List the backup schedules, ordered by name."""
        request = r.ListBackupSchedulesRequest(tenant=tenant)
        return (await self._unary(request, r.ListBackupSchedulesReply)).schedules

    async def delete_backup_schedule(self, name: str, *, tenant: str = "") -> None:
        """Delete a backup schedule, but keep its backups.

        :param tenant: fail unless the schedule belongs to this tenant.
        """
        request = r.DeleteBackupScheduleRequest(name=name, tenant=tenant)
        await self._unary(request, r.BackupScheduleReply)

    async def prune_backup_schedule(
        self, name: str, *, node: str = "", tenant: str = "", dry_run: bool = False
    ) -> r.PruneBackupScheduleReply:
        """Delete the backups of a schedule that its retention rules do not keep.

        :param tenant: fail unless the schedule belongs to this tenant.
        """
        request = r.PruneBackupScheduleRequest(name=name, node=node, dry_run=dry_run, tenant=tenant)
        return await self._unary(request, r.PruneBackupScheduleReply, timeout_seconds=PRUNE_SECONDS)
