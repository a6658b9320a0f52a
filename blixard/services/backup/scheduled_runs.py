"""Takes the backups of a schedule, and deletes those that its retention rules do not keep."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from functools import partial

import msgspec

from blixard.backups.manifest import label_of
from blixard.backups.packs import Damaged
from blixard.backups.verifying import Assessor
from blixard.backups.visit import Store
from blixard.config.time_zones import zone_or_utc
from blixard.model import command as c
from blixard.model import requests as r
from blixard.model.audit import AuditEvent
from blixard.model.errors import BlixardError, Code
from blixard.model.record import Outcome, VmRecord
from blixard.model.schedule import ScheduleRecord
from blixard.model.vm_backup import VmBackup
from blixard.model.vm_backup_commands import NoteVmBackups
from blixard.scheduler.backup.ownership import took
from blixard.scheduler.backup.retention import Dated, kept
from blixard.security.policy import Resource
from blixard.security.principal import Principal
from blixard.services.authz.actions import DELETE_BACKUPS, TAKE_BACKUP
from blixard.services.authz.authorizer import Judge
from blixard.services.backup.catalog import backups_of, delete_backups
from blixard.services.backup.create import take_backup
from blixard.services.backup.quota import QuotaExceededError, within_quota
from blixard.services.base.context import Core, accepted
from blixard.services.base.resources import of, of_backup


class ScheduledBackups:
    """Implements `blixard.reconcile.backup.schedule_loop.Backups`.

    :param propose: commits a command on behalf of this node.
    """

    def __init__(
        self, core: Core, judge: Judge, propose: Callable[[c.Body], Awaitable[Outcome]]
    ) -> None:
        self._core, self._judge, self._propose = core, judge, propose

    async def take(self, schedule: ScheduleRecord, uuid: str, backup: str) -> tuple[str, ...]:
        """Take the backup with the given ID, and return its warnings."""
        if (vm := self._core.state.vms.get(uuid)) is None:
            raise BlixardError(Code.NOT_FOUND, "the VM was deleted before its backup began")
        await self._check(schedule, TAKE_BACKUP, of(vm))
        try:
            return await self._take(schedule, vm, backup)
        except QuotaExceededError:
            # Retention normally runs after a backup. Stricter rules must be able to free the quota.
            await self.prune(schedule.name, uuid)
            return await self._take(schedule, vm, backup)

    async def _take(self, schedule: ScheduleRecord, vm: VmRecord, backup: str) -> tuple[str, ...]:
        core, store = self._core, schedule.spec.store
        async with within_quota(core, vm, store, backup, partial(_expiring, core, schedule, vm)):
            taken = await take_backup(
                core, vm.uuid, store=store, backup_id=backup, schedule=schedule.name
            )
        return taken.warnings

    async def has(self, schedule: ScheduleRecord, uuid: str, backup: str) -> bool:
        """Return whether the store has the backup with the given ID."""
        stored = await backups_of(self._core, uuid, store=schedule.spec.store)
        return any(existing.id == backup for existing in stored)

    async def prune(self, name: str, uuid: str) -> None:
        """Apply the schedule's current retention rules, which may have changed during a backup."""
        core = self._core
        await core.consensus.read_index()
        schedule, vm = core.state.schedules.get(name), core.state.vms.get(uuid)
        if schedule is None or vm is None or schedule.spec.paused or not schedule.covers(vm):
            return
        store = schedule.spec.store
        verdicts = await retained(core, schedule, await backups_of(core, uuid, store=store))
        going = [verdict.backup for verdict in verdicts if not verdict.kept_by]
        if not going:
            return
        await self._check(schedule, DELETE_BACKUPS, of(vm))
        # One backup that a policy protects by its recorded labels must not keep all the others.
        denials = {
            resource: denial
            for resource in set(map(of_backup, going))
            if (denial := await self._denial(schedule, DELETE_BACKUPS, resource))
        }
        if going := [backup for backup in going if of_backup(backup) not in denials]:
            accepted(await self._propose(deletion(vm, store, going)))
            if hindrance := (await delete_backups(core, going, store=store)).hindrance:
                raise BlixardError(Code.FAILED_PRECONDITION, told(hindrance, schedule))
        for denial in denials.values():
            raise denial

    async def _check(self, schedule: ScheduleRecord, method: str, vm: Resource) -> None:
        if denial := await self._denial(schedule, method, vm):
            raise denial

    async def _denial(
        self, schedule: ScheduleRecord, method: str, vm: Resource
    ) -> BlixardError | None:
        """Return and audit an error if a policy forbids the schedule's author to use a method."""
        core, author = self._core, author_of(schedule)
        state = core.state
        if self._judge.behind(state):
            await self._judge.prepare(state)
        if author is None or not (policy := self._judge.why_not(state, author, method, vm)):
            return None
        core.audit.denied(
            AuditEvent(
                at_ms=core.now_ms(),
                principal=author.describe(),
                method=method,
                resource=f"vm/{vm.name}",
                fields=(f"schedule={schedule.name}",),
                code=Code.PERMISSION_DENIED.value,
                node=core.node,
                tenant=vm.tenant,
            )
        )
        return BlixardError(
            Code.PERMISSION_DENIED,
            f"policy {policy} forbids {author.describe()}, who has set the schedule, "
            f"{method.partition('/')[2]} on VM {vm.name}",
        )


def author_of(schedule: ScheduleRecord) -> Principal | None:
    """Return the principal that last changed the schedule, or None if none is recorded."""
    return msgspec.msgpack.decode(schedule.author, type=Principal) if schedule.author else None


async def retained(
    core: Core, schedule: ScheduleRecord, backups: Sequence[VmBackup]
) -> list[r.RetainedBackup]:
    """Return the backups of one VM that the schedule took, each with the rules that keep it.

    Before any backup expires, the kept backups are checked, so that a damaged backup does not
    occupy a retention slot.

    :param backups: oldest first.
    :raises BlixardError: if the store cannot be read.
    """
    own = {backup.id: backup for backup in backups if took(core.state.cluster_id, schedule, backup)}
    zone, now_ms, intact = zone_or_utc(schedule.spec.time_zone), core.now_ms(), dict[str, bool]()
    while True:
        dated = [
            Dated(key, backup.created_at_ms, intact.get(key, True)) for key, backup in own.items()
        ]
        rules = kept(dated, schedule.spec.keep, now_ms, zone)
        unseen = [own[key] for key in rules if key not in intact]
        if len(rules) == len(own) or not unseen:
            return [r.RetainedBackup(backup=own[key], kept_by=rules.get(key, ())) for key in own]
        async with core.backups.visit(schedule.spec.store) as visit:
            intact |= await visit.run(partial(_wholeness, backups=unseen))


def _expiring(
    core: Core, schedule: ScheduleRecord, vm: VmRecord, backups: Sequence[VmBackup]
) -> set[str]:
    """Return the IDs of the backups that retention keeps now but removes after one more backup.

    These do not count against the quota. Otherwise a schedule that keeps as many backups as the
    quota allows could never take another backup.
    """
    cluster_id, now_ms = core.state.cluster_id, core.now_ms()
    keep, zone = schedule.spec.keep, zone_or_utc(schedule.spec.time_zone)
    dated = [
        Dated(backup.id, backup.created_at_ms)
        for backup in backups
        if backup.uuid == vm.uuid and took(cluster_id, schedule, backup)
    ]
    after = kept([*dated, Dated("new", now_ms)], keep, now_ms, zone)
    return kept(dated, keep, now_ms, zone).keys() - after.keys()


def deletion(vm: VmRecord, store: str, backups: Sequence[VmBackup]) -> NoteVmBackups:
    """Return the command that records a deletion in the audit log before it happens."""
    ids = tuple(backup.id for backup in backups)
    return NoteVmBackups(action="deleted", store=store, name=vm.name, tenant=vm.owner, backups=ids)


def told(hindrance: str, schedule: ScheduleRecord) -> str:
    """Return why not all space was freed. Tenants get no details, which may name other tenants."""
    return "not all room could be freed" if schedule.tenant else hindrance


def _wholeness(store: Store, backups: Sequence[VmBackup]) -> dict[str, bool]:
    """Return, by ID, whether a backup can be restored as far as is known. Blocking.

    A marked pack alone does not condemn a backup: the chunks that it needs there may be intact.
    """
    assessor = Assessor(store.pieces)

    def is_whole(backup: VmBackup) -> bool:
        try:
            return not assessor.problem(store.directory.manifest(label_of(backup)).body)
        except (Damaged, FileNotFoundError):
            return False

    return {backup.id: is_whole(backup) for backup in backups}
