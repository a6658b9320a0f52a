"""Takes the backups of a schedule, and deletes those that its retention rules do not keep."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import aclosing
from functools import partial

from msgspec.structs import replace

from blixard.backups import marks
from blixard.backups.catalog import delete_manifests, list_backups, pinned_backups, with_verdicts
from blixard.backups.completeness import complete_backups
from blixard.backups.manifest import label_of
from blixard.backups.packs import CorruptDataError
from blixard.backups.store_handle import OpenStore
from blixard.backups.verifying import DamageAssessor
from blixard.config.time_zones import zone_or_utc
from blixard.model import requests as r
from blixard.model.data_version import UNVERSIONED, version_after
from blixard.model.errors import BlixardError, Code
from blixard.model.recovery_point import PointVerdict
from blixard.model.replicated.backup_commands import NoteVmBackups
from blixard.model.replicated.records import VmRecord
from blixard.model.schedule import Retention, ScheduleRecord
from blixard.model.vm_backup import VmBackup
from blixard.reconcile.backup.backup_operation import backup_record, run_backup
from blixard.reconcile.backup.create import BackupResult
from blixard.reconcile.backup.operations import OperationRun, follow
from blixard.reconcile.backup.ports import BackupPorts, ScheduleAuthorizer
from blixard.reconcile.backup.quota import QuotaExceededError, within_quota
from blixard.reconcile.outcomes import raise_if_refused
from blixard.scheduler.backup.ownership import is_owned_by_schedule
from blixard.scheduler.backup.retention import (
    DAMAGED,
    LAST_DRILLED,
    LAST_GOOD,
    LIVE_RESTORE,
    BackupSummary,
    select_retained,
)
from blixard.state.activities import node_activities
from blixard.state.activities.kinds import NodeAction
from blixard.state.backup.findings import awaits_drill
from blixard.state.vm.live_copy import backups_in_use

PRUNE_DELAY_MAX_MS = 12 * 3600 * 1000
"""How long pruning may wait for the backups of other nodes, which may follow without a pause."""


class ScheduledBackups:
    """Performs a schedule's actions for the VMs of this node.

    Each method raises BlixardError on failure.
    """

    def __init__(self, ports: BackupPorts, authorizer: ScheduleAuthorizer) -> None:
        self._ports, self._authorizer = ports, authorizer
        self._unpruned: set[str] = set()
        """The stores that may still hold the chunks of deleted backups."""

    async def take(self, schedule: ScheduleRecord, uuid: str, backup: str) -> tuple[str, ...]:
        """Take the backup with the given ID, and return its warnings."""
        if (vm := self._ports.state().vms.get(uuid)) is None:
            raise BlixardError(Code.NOT_FOUND, "the VM was deleted before its backup began")
        await self._authorizer.check_backup(schedule, vm)
        try:
            return await self._take(schedule, vm, backup)
        except QuotaExceededError:
            # Retention normally runs only after a backup. If the rules were made stricter, applying
            # them now may free enough quota.
            await self.delete_expired(schedule.name, uuid)
            return await self._take(schedule, vm, backup)

    async def _take(self, schedule: ScheduleRecord, vm: VmRecord, backup: str) -> tuple[str, ...]:
        ports, store = self._ports, schedule.spec.store
        async with within_quota(
            ports, vm, store, backup, partial(_expiring_backup_ids, ports, schedule, vm)
        ):
            record = replace(backup_record(vm, store, backup), schedule=schedule.name)
            run: OperationRun[BackupResult] = ports.operations.start(
                backup, partial(run_backup, ports, record)
            )
            async with aclosing(follow(run)) as updates:
                async for _ in updates:
                    pass
        return run.task.result().warnings

    async def exists(self, schedule: ScheduleRecord, uuid: str, backup: str) -> bool:
        """Return whether the store has the backup with the given ID."""
        stored = await list_backups(self._ports.stores, uuid, store=schedule.spec.store)
        return any(existing.id == backup for existing in stored)

    async def delete_expired(self, name: str, uuid: str) -> None:
        """Apply the schedule's current retention rules, which may have changed during a backup.

        The chunks of the deleted backups stay until `free_space`.
        """
        ports = self._ports
        await ports.read_index()
        schedule, vm = ports.state().schedules.get(name), ports.state().vms.get(uuid)
        if schedule is None or vm is None or schedule.spec.paused or not schedule.covers(vm):
            return
        store = schedule.spec.store
        backups = await list_backups(ports.stores, uuid, store=store)
        backups = await with_verdicts(ports.stores, backups, store=store, state=ports.state())
        verdicts = await apply_retention(ports, schedule, backups)
        expired = [verdict.backup for verdict in verdicts if not verdict.kept_by]
        if not expired:
            return
        expired, denial = await self._authorizer.deletable(schedule, vm, expired)
        if expired:
            raise_if_refused(await ports.propose(deletion_audit_command(vm, store, expired)))
            try:
                await delete_manifests(ports.stores, expired, store=store)
            finally:
                self._unpruned.add(store)
        if denial is not None:
            raise denial

    async def defer_pruning(self, schedule: ScheduleRecord) -> None:
        """Leave the pruning to the node whose backups end last, unless the pruning is overdue."""
        store, now_ms = schedule.spec.store, self._ports.now_ms()
        if self._is_cleanup_paused():
            return
        async with self._ports.stores.open_store(store) as handle:
            if store in self._unpruned:
                self._unpruned.discard(store)
                try:
                    await handle.run(lambda opened: marks.request_pruning(opened.directory, now_ms))
                except BlixardError:  # The store may be full, which only pruning can change.
                    self._unpruned.add(store)
            requests = await handle.run(lambda opened: marks.prune_requests(opened.directory))
        is_overdue = any(abs(now_ms - at_ms) > PRUNE_DELAY_MAX_MS for at_ms in requests.values())
        if is_overdue or store in self._unpruned:
            await self.free_space(schedule)

    async def prune_if_requested(self, store: str) -> None:
        """Do a deferred pruning, unless another node has done it."""
        if not self._is_cleanup_paused() and (
            blocker := (await self._ports.stores.prune(store, if_requested=True)).blocker
        ):
            raise BlixardError(Code.FAILED_PRECONDITION, blocker)

    def _is_cleanup_paused(self) -> bool:
        ports = self._ports
        return bool(node_activities.blocker(ports.state(), ports.node, NodeAction.CLEAN_UP))

    async def free_space(self, schedule: ScheduleRecord, *, force: bool = False) -> None:
        """Prune the schedule's store, if backups were deleted or packs await their removal."""
        stores, store = self._ports.stores, schedule.spec.store
        if self._is_cleanup_paused():
            return
        if not force and store not in self._unpruned:
            async with stores.open_store(store) as handle:
                retired = await handle.run(lambda opened: marks.retired_packs(opened.directory))
                requests = await handle.run(lambda opened: marks.prune_requests(opened.directory))
            if not requests:
                if retired:
                    await stores.prune(store, tries=1)
                return
        self._unpruned.discard(store)
        try:
            if blocker := (await stores.prune(store)).blocker:
                raise BlixardError(
                    Code.FAILED_PRECONDITION, redact_reclaim_blocker(blocker, schedule)
                )
        except BlixardError:
            self._unpruned.add(store)
            raise


async def apply_retention(
    ports: BackupPorts, schedule: ScheduleRecord, backups: Sequence[VmBackup]
) -> list[r.RetainedBackup]:
    """Return the schedule's own backups of one VM, each with the retention rules that keep it.

    Before any backup expires, the backups that would be kept are checked for damage. Otherwise
    retention could keep a damaged backup and delete an intact backup.

    :param backups: oldest first, with their verdicts.
    :raises BlixardError: if the store cannot be read.
    """
    owned = {
        backup.id: backup
        for backup in backups
        if is_owned_by_schedule(ports.state().cluster_id, schedule, backup)
    }
    zone, now_ms, intact = zone_or_utc(schedule.spec.time_zone), ports.now_ms(), dict[str, bool]()
    in_doubt = bool(backups) and awaits_drill(ports.state(), backups[0].uuid)
    select = partial(select_retained, now_ms=now_ms, zone=zone, awaits_drill=in_doubt)
    while True:
        summaries = [_summary(owned[key], is_intact=intact.get(key, True)) for key in owned]
        rules = select(summaries, schedule.spec.keep)
        unchecked = [owned[key] for key in rules if key not in intact]
        if len(rules) == len(owned) or not unchecked:
            break
        async with ports.stores.open_store(schedule.spec.store) as visit:
            if not intact:
                best = [label_of(owned[key]) for key in select(summaries, Retention(last=1))]
                check = partial(complete_backups, labels=list(map(label_of, backups)), best=best)
                intact = {label.id: True for label in await visit.run(check)}
            if unchecked := [backup for backup in unchecked if backup.id not in intact]:
                intact |= await visit.run(partial(_restorable_by_id, backups=unchecked))
    if len(rules) < len(owned):
        store = schedule.spec.store
        in_use = await pinned_backups(ports.stores, store) | backups_in_use(ports.state(), store)
        rules = {**dict.fromkeys(in_use, (LIVE_RESTORE,)), **rules}
    return [r.RetainedBackup(backup=owned[key], kept_by=rules.get(key, ())) for key in owned]


def _summary(backup: VmBackup, *, is_intact: bool = True) -> BackupSummary:
    verdict = (backup.verdict or PointVerdict.UNCHECKED) if is_intact else PointVerdict.DAMAGED
    return BackupSummary(backup.id, backup.created_at_ms, verdict, backup.version or UNVERSIONED)


def _expiring_backup_ids(
    ports: BackupPorts, schedule: ScheduleRecord, vm: VmRecord, backups: Sequence[VmBackup]
) -> set[str]:
    """Return the IDs of the backups that retention keeps now but removes after one more backup.

    These do not count against the quota. Otherwise a schedule that keeps as many backups as the
    quota allows could never take another backup. For the same reason, the result includes the
    backups that are kept in addition to the schedule's rules.
    """
    cluster_id, now_ms = ports.state().cluster_id, ports.now_ms()
    keep, zone = schedule.spec.keep, zone_or_utc(schedule.spec.time_zone)
    summaries = [
        _summary(backup)
        for backup in backups
        if backup.uuid == vm.uuid and is_owned_by_schedule(cluster_id, schedule, backup)
    ]
    select = partial(
        select_retained,
        keep=keep,
        now_ms=now_ms,
        zone=zone,
        awaits_drill=awaits_drill(ports.state(), vm.uuid),
    )
    highest = max((summary.version for summary in summaries), default=UNVERSIONED)
    version = version_after(highest, ports.log_position())
    after = select([*summaries, BackupSummary("new", now_ms, version=version)])
    counted = {
        key for key, rules in after.items() if set(rules) - {LAST_GOOD, LAST_DRILLED, DAMAGED}
    }
    return select(summaries).keys() - counted


def deletion_audit_command(vm: VmRecord, store: str, backups: Sequence[VmBackup]) -> NoteVmBackups:
    """Return the command that records a deletion in the audit log before it happens."""
    ids = tuple(backup.id for backup in backups)
    return NoteVmBackups(action="deleted", store=store, name=vm.name, tenant=vm.owner, backups=ids)


def redact_reclaim_blocker(blocker: str, schedule: ScheduleRecord) -> str:
    """Return why not all space was freed.

    A tenant's schedule gets no details, because the details may name other tenants.
    """
    return "some space could not be freed" if schedule.tenant else blocker


def _restorable_by_id(store: OpenStore, backups: Sequence[VmBackup]) -> dict[str, bool]:
    """Map each backup's ID to whether the backup is believed to be restorable. Blocking.

    A backup that uses a pack file marked as damaged can still be restorable, because the chunks
    that it needs from that pack may be intact.
    """
    assessor = DamageAssessor(store.chunks)

    def is_restorable(backup: VmBackup) -> bool:
        try:
            return not assessor.find_damage(store.directory.read_manifest(label_of(backup)).body)
        except (CorruptDataError, FileNotFoundError):
            return False

    return {backup.id: is_restorable(backup) for backup in backups}
