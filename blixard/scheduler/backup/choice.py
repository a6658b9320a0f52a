"""Chooses the backup to restore when the caller gives no backup ID. Pure.

A VM's name can be reused, and a store can be shared by several clusters. The name therefore does
not identify the VM that was backed up. The VM's UUID and the cluster's ID are needed for that.

All functions take the backups that match the requested name, oldest first.
"""

from __future__ import annotations

from collections.abc import Sequence

from blixard.model.replicated.records import VmRecord
from blixard.model.vm_backup import VmBackup

IDS_SHOWN = 5


def choose_for_replacement(
    backups: Sequence[VmBackup], cluster_id: str, source: VmRecord | None, target: VmRecord | None
) -> VmBackup | None:
    """Return the backup that may overwrite an existing VM, or None if the caller has to choose.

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
    if len(uuids) != 1:
        return None
    return next((backup for backup in reversed(local) if backup.uuid in uuids), None)


def choose_for_copy(
    backups: Sequence[VmBackup], cluster_id: str, source: VmRecord | None
) -> VmBackup | None:
    """Return the backup for a restore that overwrites nothing.

    Backups of `source` (the VM that has the name now) are preferred, then those of this cluster.
    Other backups are accepted too, so that a VM can be restored on a new cluster.
    """
    uuid = "" if source is None else source.uuid
    return max(
        reversed(backups),
        key=lambda backup: (backup.uuid == uuid, backup.cluster_id == cluster_id),
        default=None,
    )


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
