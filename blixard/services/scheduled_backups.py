"""What a schedule does with backups: takes them, and removes those that it does not keep."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from functools import partial

import msgspec

from blixard.backups import contents
from blixard.backups.manifest import Content, label_of
from blixard.backups.packs import Damaged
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
from blixard.scheduler.backup_ownership import took
from blixard.scheduler.retention import Dated, kept
from blixard.security.policy import Resource
from blixard.security.principal import Principal
from blixard.services.about import of, of_backup
from blixard.services.actions import DELETE_BACKUPS, TAKE_BACKUP
from blixard.services.backup_quota import QuotaExceededError, within_quota
from blixard.services.core import Core, accepted
from blixard.services.judge import Judge
from blixard.services.vm_backup_keeping import backups_of, delete_backups
from blixard.services.vm_backup_taking import take_backup


class ScheduledBackups:
    """reconcile.schedule_loop.Backups. :param propose: as this node."""

    def __init__(
        self, core: Core, judge: Judge, propose: Callable[[c.Body], Awaitable[Outcome]]
    ) -> None:
        self._core, self._judge, self._propose = core, judge, propose

    async def take(self, schedule: ScheduleRecord, uuid: str, backup: str) -> tuple[str, ...]:
        """Take the backup with that id; warnings."""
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
        """Whether that backup is in the store."""
        there = await backups_of(self._core, uuid, store=schedule.spec.store)
        return any(one.id == backup for one in there)

    async def prune(self, name: str, uuid: str) -> None:
        """By the rules as they are now: a backup may have taken hours."""
        core = self._core
        await core.consensus.read_index()
        schedule, vm = core.state.schedules.get(name), core.state.vms.get(uuid)
        if schedule is None or vm is None or schedule.spec.paused or not schedule.covers(vm):
            return
        store = schedule.spec.store
        verdicts = await retained(core, schedule, await backups_of(core, uuid, store=store))
        going = [one.backup for one in verdicts if not one.kept_by]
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
        """The error if a policy forbids the schedule's author a method. It is audited."""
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
    """Who has set it last; None where no caller has."""
    return msgspec.msgpack.decode(schedule.author, type=Principal) if schedule.author else None


async def retained(
    core: Core, schedule: ScheduleRecord, backups: Sequence[VmBackup]
) -> list[r.RetainedBackup]:
    """Those of one VM's backups that are the schedule's, each with the rules that keep it.

    Where any would go, those that stay are looked at: one that is not whole takes no place.

    :param backups: oldest first. :raises BlixardError:
    """
    own = {one.id: one for one in backups if took(core.state.cluster_id, schedule, one)}
    zone, now_ms, whole = zone_or_utc(schedule.spec.time_zone), core.now_ms(), dict[str, bool]()
    while True:
        dated = [Dated(key, one.created_at_ms, whole.get(key, True)) for key, one in own.items()]
        rules = kept(dated, schedule.spec.keep, now_ms, zone)
        unseen = [own[key] for key in rules if key not in whole]
        if len(rules) == len(own) or not unseen:
            return [r.RetainedBackup(backup=own[key], kept_by=rules.get(key, ())) for key in own]
        async with core.backups.visit(schedule.spec.store) as visit:
            whole |= await visit.run(partial(_wholeness, backups=unseen))


def _expiring(
    core: Core, schedule: ScheduleRecord, vm: VmRecord, backups: Sequence[VmBackup]
) -> set[str]:
    """The IDs of the backups that retention keeps now, and removes after one more backup.

    These do not count against the quota, or a schedule that keeps as many backups as the quota
    allows could never take another one.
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
    """For the audit log, before it is done."""
    ids = tuple(one.id for one in backups)
    return NoteVmBackups(action="deleted", store=store, name=vm.name, tenant=vm.owner, backups=ids)


def told(hindrance: str, schedule: ScheduleRecord) -> str:
    """Why not all room was freed, for who sees a schedule: it may name another tenant's backup."""
    return "not all room could be freed" if schedule.tenant else hindrance


def _wholeness(store: Store, backups: Sequence[VmBackup]) -> dict[str, bool]:
    """Whether all pieces are there, and none is known to be damaged. Blocks.

    Backups of one VM have most of their lists in common, and each is looked at once.
    """
    lists: dict[str, bool] = {}

    def has(name: str) -> bool:
        if name not in lists:
            lists[name] = contents.is_whole(store.pieces, Content(lists={0: name}))
        return lists[name]

    def is_whole(backup: VmBackup) -> bool:
        try:
            body = store.directory.manifest(label_of(backup)).body
        except (Damaged, FileNotFoundError):
            return False
        return all(has(name) for _, one in body.contents() for name in one.lists.values())

    return {one.id: is_whole(one) for one in backups}
