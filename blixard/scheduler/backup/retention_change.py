"""Names the backups that a schedule's changed retention no longer keeps. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime, tzinfo

from blixard.model.data_version import UNVERSIONED
from blixard.model.recovery_point import PointVerdict
from blixard.model.schedule import Retention, ScheduleRecord
from blixard.model.vm_backup import VmBackup
from blixard.scheduler.backup.due import next_scheduled_ms
from blixard.scheduler.backup.ownership import is_owned_by_schedule
from blixard.scheduler.backup.retention import BackupSummary, select_retained
from blixard.state.backup.findings import awaits_drill
from blixard.state.backup.schedules import covered_vms, last_run
from blixard.state.cluster import ClusterState

_SHOWN = 8


def keeps_less(old: Retention, new: Retention) -> bool:
    """Return whether `new` can drop a backup that `old` keeps. Empty rules keep all backups."""
    if Retention() in (old, new):
        return new != Retention()
    rules = Retention.__struct_fields__
    return any((getattr(new, rule) or 0) < (getattr(old, rule) or 0) for rule in rules)


def retention_warnings(
    state: ClusterState,
    schedule: ScheduleRecord,
    backups: Iterable[VmBackup],
    now_ms: int,
    zone: tzinfo,
) -> Iterator[str]:
    """Yield the warnings about the backups that the schedule's next run deletes.

    :param backups: the backups in the schedule's store as one node sees it, with their verdicts.
    """
    owned: dict[str, list[VmBackup]] = {}
    for backup in backups:
        if is_owned_by_schedule(state.cluster_id, schedule, backup):
            owned.setdefault(backup.uuid, []).append(backup)
    run_ms, deleted, unseen = max(next_scheduled_ms(schedule, now_ms, zone), now_ms), [], []
    for vm in sorted(covered_vms(state, schedule), key=lambda vm: vm.name):
        summaries = list(map(_summary, owned.get(vm.uuid, ())))
        if not summaries:
            unseen += [vm.name] if last_run(state, schedule.name, vm.uuid) else []
            continue
        # Retention is applied after the run's own backup, which takes one of the places.
        new = BackupSummary("new", run_ms, version=max(each.version for each in summaries))
        in_doubt = awaits_drill(state, vm.uuid)
        kept = select_retained(
            [*summaries, new], schedule.spec.keep, run_ms, zone, awaits_drill=in_doubt
        )
        deleted += [
            f"{vm.name} from {datetime.fromtimestamp(at_ms // 1000, zone):%Y-%m-%d %H:%M %Z}"
            for at_ms in sorted(each.at_ms for each in summaries if each.id not in kept)
        ]
    if deleted:
        noun = "backup" if len(deleted) == 1 else "backups"
        yield f"with this retention, the next run deletes {len(deleted)} {noun}: {_some(deleted)}"
    if unseen:
        yield (
            f"the next run may delete backups of {_some(unseen)}, which could not be listed "
            f"because the answering node finds none in store {schedule.spec.store}"
        )


def _summary(backup: VmBackup) -> BackupSummary:
    verdict = backup.verdict or PointVerdict.UNCHECKED
    return BackupSummary(backup.id, backup.created_at_ms, verdict, backup.version or UNVERSIONED)


def _some(items: Sequence[str]) -> str:
    more = f", and {len(items) - _SHOWN} more" if len(items) > _SHOWN else ""
    return ", ".join(items[:_SHOWN]) + more
