"""Chooses the backup to restore when the caller gives no backup ID. Pure.

A VM's name can be reused, and a store can be shared by several clusters. The name therefore does
not identify the VM that was backed up. The VM's UUID and the cluster's ID are needed for that.

All functions take the backups that match the requested name, oldest first, with their verdicts.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.recovery_point import PointVerdict
from blixard.model.replicated.records import VmRecord
from blixard.model.vm_backup import VmBackup, backup_point, rank_backups
from blixard.state.cluster import ClusterState

IDS_SHOWN = 5


def candidates_for_replacement(
    backups: Sequence[VmBackup], cluster_id: str, source: VmRecord | None, target: VmRecord | None
) -> list[VmBackup]:
    """Return the backups that may overwrite an existing VM; none if the caller has to choose.

    :param source: the VM that has the requested name now.
    :param target: the VM to overwrite. It differs from `source` if the caller asked to restore one
        VM's backup over another VM.
    """
    local = [backup for backup in backups if backup.cluster_id == cluster_id]
    uuids = {backup.uuid for backup in local}
    if source is not None:
        uuids = {source.uuid}
    elif target is not None and target.uuid in uuids:
        uuids = {target.uuid}
    return [backup for backup in local if {backup.uuid} == uuids]


def candidates_for_copy(
    backups: Sequence[VmBackup], cluster_id: str, source: VmRecord | None
) -> list[VmBackup]:
    """Return the backups of one VM of one cluster, for a restore that overwrites nothing.

    Backups of `source` (the VM that has the name now) are preferred, then those of this cluster.
    Other backups are accepted too, so that a VM can be restored on a new cluster.
    """
    if not backups:
        return []
    uuid = "" if source is None else source.uuid
    newest = max(
        reversed(backups), key=lambda backup: (backup.uuid == uuid, backup.cluster_id == cluster_id)
    )
    origin = (newest.uuid, newest.cluster_id)
    return [backup for backup in backups if (backup.uuid, backup.cluster_id) == origin]


def best_backup(candidates: Sequence[VmBackup]) -> VmBackup | None:
    """Return the best candidate, which is a bad backup only if all candidates are bad."""
    return next(iter(rank_backups(candidates)), None)


def earlier_namesake_backup(backups: Sequence[VmBackup], chosen: VmBackup) -> VmBackup | None:
    """Return the best backup of the VM that had the name before the VM of `chosen`, if any."""
    earlier = [
        backup
        for backup in backups[: backups.index(chosen)]
        if backup.cluster_id == chosen.cluster_id and backup.uuid != chosen.uuid
    ]
    return best_backup(candidates_for_copy(earlier, chosen.cluster_id, None))


def needs_explicit_id(backup: VmBackup) -> bool:
    """Return whether a backup may overwrite a VM only if the caller gives the backup's ID."""
    return not backup_point(backup).is_usable


def explain_choice(chosen: VmBackup, candidates: Sequence[VmBackup]) -> str:
    """Return why `best_backup` has chosen a backup."""
    verdict, newest = backup_point(chosen).verdict, candidates[-1]
    if not verdict.is_good:
        return (
            f"store {chosen.store} has no good backup of {chosen.name}: backup {chosen.id} "
            f"{verdict.phrase}"
        )
    text = f"backup {chosen.id} is the newest good backup of {chosen.name}, and {verdict.phrase}"
    if newest == chosen:
        return text
    skipped = len(candidates) - 1 - candidates.index(chosen)
    subject = "The newer backup" if skipped == 1 else f"{skipped} newer backups are bad: backup"
    fault = backup_point(newest).verdict
    advice = "" if fault is PointVerdict.DAMAGED else ". To restore that backup, give its ID"
    return f"{text}. {subject} {newest.id} {fault.phrase}{advice}"


def is_in_history_of(vm: VmRecord, cluster_id: str, backup: VmBackup) -> bool:
    """Return whether a backup holds an earlier state of the VM's data.

    A restore can give a VM's UUID to a VM of another cluster. From then on, their data diverges.
    """
    is_inherited = backup.created_at_ms < vm.created_at_ms
    return backup.uuid == vm.uuid and (backup.cluster_id == cluster_id or is_inherited)


def history_of(vm: VmRecord, cluster_id: str, backups: Iterable[VmBackup]) -> list[VmBackup]:
    """Return the backups for which `is_in_history_of` holds, with comparable versions.

    A backup from another cluster loses its version, and so precedes the backups of this cluster.
    """
    return [
        backup if backup.cluster_id == cluster_id else replace(backup, version=UNSET)
        for backup in backups
        if is_in_history_of(vm, cluster_id, backup)
    ]


def successor_backup(
    state: ClusterState, vm: VmRecord, backups: Iterable[VmBackup]
) -> VmBackup | None:
    """Return a backup which shows that another VM took this VM's name after the state backup."""
    pause = state.restore_pause
    if pause is None or vm.created_at_ms > pause.state_at_ms:
        return None
    newest = max(
        (each for each in backups if (each.name, each.cluster_id) == (vm.name, state.cluster_id)),
        key=lambda backup: backup.dated_version,
        default=None,
    )
    if newest is None or newest.uuid == vm.uuid or newest.created_at_ms <= pause.state_at_ms:
        return None
    return newest


def describe_origin(backup: VmBackup, cluster_id: str) -> str:
    """Describe the VM that was backed up. Name its cluster unless that is this cluster."""
    other = "" if backup.cluster_id == cluster_id else f" of cluster {backup.cluster_id}"
    return f"VM {backup.uuid}{other}"


def describe_backups(backups: Sequence[VmBackup], cluster_id: str) -> str:
    """List the newest backups with their origins, for an error message."""
    newest = reversed(backups[-IDS_SHOWN:])
    text = ", ".join(f"{backup.id} ({describe_origin(backup, cluster_id)})" for backup in newest)
    older = len(backups) - IDS_SHOWN
    return f"{text} and {older} older" if older > 0 else text
