"""Public types for VM backups.

For backups of the cluster state, see `blixard.state.nodes.state_backup`.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Collection, Iterable, Mapping
from datetime import UTC, datetime
from enum import StrEnum

from msgspec import UNSET, UnsetType

from blixard.model.base import Value
from blixard.model.data_version import UNVERSIONED, DataVersion, DatedVersion, consistent_times
from blixard.model.drill import DrillResult
from blixard.model.errors import invalid
from blixard.model.recovery_point import PointKind, PointVerdict, RecoveryPoint, rank_points
from blixard.model.syntax.rule import Rule
from blixard.model.syntax.validate import SPEC, absolute, shown, text

ID_PATTERN = r"[0-9]{8}-[0-9]{6}-[0-9a-f]{8}"
IDS_MAX = 1000
"""Maximum number of backup IDs in one request."""
PATH_BYTES_MAX = 4096
ALL_LABELS = "*"
"""The value in `drop_labels` that drops all labels of the backup."""


class VmBackup(Value, frozen=True):
    """A VM backup, which can be restored without any other backup.

    `created_at_ms` is the point in time that the disks reflect. `name`, `uuid`, `tenant`, `node`
    and `labels` are the VM's values at that time, and `cluster_id` is the ID of its cluster.

    `size_bytes` is the size of the disks, `read_bytes` is how much of them was read, and
    `written_bytes` is how much the store grew. `incremental` means that only changed blocks were
    read. `quiesced` means that the guest was stopped or had frozen its file systems. `schedule` is
    the schedule that took the backup; '' for a manual backup.

    `damage` explains why the backup cannot be restored. The field is set only when backups are
    listed, and only if damage is known. It must stay UNSET in the manifest that the backup store
    keeps, because version 0.10.0 rejects a manifest with unknown fields. The same holds for
    `drill`, the result of the backup's latest restore drill in this cluster, and for `verdict`,
    which ListVmBackups sets only for a bad backup.
    """

    id: str = ""
    store: str = ""
    name: str = ""
    uuid: str = ""
    tenant: str = ""
    node: str = ""
    labels: dict[str, str] = {}
    created_at_ms: int = 0
    image: str = ""
    volumes: tuple[str, ...] = ()
    size_bytes: int = 0
    read_bytes: int = 0
    written_bytes: int = 0
    incremental: bool = False
    quiesced: bool = False
    schedule: str = ""
    cluster_id: str = ""
    damage: str | UnsetType = UNSET
    drill: DrillResult | UnsetType = UNSET
    verdict: PointVerdict | UnsetType = UNSET
    released: bool | UnsetType = UNSET
    """Set only in lists: the backup's object lock is no longer extended."""
    version: DataVersion | UnsetType = UNSET
    """UNSET for a backup from before level 22."""

    @property
    def dated_version(self) -> DatedVersion:
        """The sort key among the backups that one cluster has taken of one VM."""
        return self.version or UNVERSIONED, self.created_at_ms


class VmBackupStore(Value, frozen=True):
    """A backup store as one node sees it. Nodes that see the same `id` share the directory.

    `problem` explains why the store is not writable; '' if it is. `damaged_backups` and
    `damaged_packs` count the known damage; a pack is a file of backup data. `scrubbed_at_ms` is
    when the last scrub (periodic verification) finished, or 0.

    `encrypted` means that the node is configured with an encryption key for the store. `key_id`
    identifies that key; it is '' until the node has opened the store successfully with the key.

    `is_bucket` marks an S3 bucket, which receives only off-site copies. Its `path` is its URL, and
    its `problem` explains why it cannot be read.
    """

    name: str = ""
    path: str = ""
    id: str = ""
    free_bytes: int = 0
    problem: str = ""
    damaged_backups: int = 0
    damaged_packs: int = 0
    scrubbed_at_ms: int = 0
    encrypted: bool = False
    key_id: str = ""
    is_bucket: bool = False


class FileKind(StrEnum):
    """The kind of a file in a backup. OTHER, such as a device, has no content that can be read."""

    FILE = "file"
    DIRECTORY = "directory"
    SYMLINK = "symlink"
    OTHER = "other"


class VmBackupFile(Value, frozen=True):
    """A file on a disk in a backup. `mode` has the permission bits.

    The guest chose `name` and `link_target`, so do not use them as local paths. Bytes that are not
    UTF-8 appear as U+FFFD.
    """

    name: str = ""
    kind: FileKind = FileKind.FILE
    size_bytes: int = 0
    mode: int = 0
    modified_at_ms: int = 0
    link_target: str = ""


class VmBackupPartition(Value, frozen=True):
    """A partition of a disk in a backup. A disk without a partition table is partition 1.

    `file_system` is '' unless the partition has a file system whose files can be read.
    """

    number: int = 0
    size_bytes: int = 0
    file_system: str = ""


def backup_id(at_ms: int, unique: str) -> str:
    """Return the ID of a backup requested at `at_ms`. Equal arguments give the same ID."""
    when = datetime.fromtimestamp(at_ms // 1000, UTC)
    return f"{when:%Y%m%d-%H%M%S}-{hashlib.sha256(unique.encode()).hexdigest()[:8]}"


def backup_point(backup: VmBackup, *, node: str = "", is_offsite: bool = False) -> RecoveryPoint:
    """Return the recovery point of a backup that `node` has listed."""
    return RecoveryPoint(
        kind=PointKind.OFFSITE_BACKUP if is_offsite else PointKind.BACKUP,
        id=backup.id,
        node=node,
        store=backup.store,
        at_ms=backup.created_at_ms,
        reachable=True,
        verdict=backup.verdict or PointVerdict.UNCHECKED,
        message=backup.damage or "",
        version=backup.version,
    )


def oldest_first(backups: Iterable[VmBackup]) -> list[VmBackup]:
    """Sort backups by time, but those that one cluster has taken of one VM by their versions."""
    backups = list(backups)
    histories: dict[tuple[str, str], list[DatedVersion]] = {}
    for backup in backups:
        histories.setdefault((backup.cluster_id, backup.uuid), []).append(backup.dated_version)
    times = {origin: consistent_times(history) for origin, history in histories.items()}

    def age(backup: VmBackup) -> tuple[int, DatedVersion, str]:
        dated = backup.dated_version
        return times[backup.cluster_id, backup.uuid][dated], dated, backup.id

    return sorted(backups, key=age)


def rank_backups(backups: Iterable[VmBackup]) -> list[VmBackup]:
    """Return the listed backups of one VM, best first."""
    by_point = {backup_point(backup): backup for backup in backups}
    return [by_point[point] for point in rank_points(by_point)]


def relabelled(
    labels: Mapping[str, str], new: Mapping[str, str], drop: Collection[str]
) -> dict[str, str]:
    """Return a restored VM's labels: the backup's without the keys in `drop`, plus `new`."""
    kept = {} if ALL_LABELS in drop else {key: labels[key] for key in labels if key not in drop}
    return {**kept, **new}


def _check_dropped_labels(keys: tuple[str, ...], field: str) -> None:
    SPEC["labels"].check({key: "" for key in keys if key != ALL_LABELS}, field)


def _check_id(value: str, field: str) -> None:
    if not re.fullmatch(ID_PATTERN, value):
        example = "20270131-020000-5f3a9c01"
        raise invalid(field, f"{shown(value)} is not a backup ID: expected an ID like {example}")


def _check_ids(value: tuple[str, ...], field: str) -> None:
    if len(value) > IDS_MAX:
        raise invalid(field, f"too many backup IDs ({len(value)}): at most {IDS_MAX}")
    for given_id in value:
        _check_id(given_id, field)


def _check_path(value: str, field: str) -> None:
    text(field, value, PATH_BYTES_MAX)
    if not value.startswith("/"):
        raise invalid(field, f"{shown(value)} is not an absolute path: expected a path like /etc")


FILE_PATH = Rule(_check_path, absolute(PATH_BYTES_MAX))
BACKUP_ID = Rule(_check_id, {"pattern": f"^{ID_PATTERN}$"})
BACKUP_IDS = Rule(
    _check_ids, {"maxItems": IDS_MAX, "items": {"type": "string", **BACKUP_ID.keywords}}
)
DROPPED_LABELS = Rule(_check_dropped_labels, {"items": {"type": "string", "minLength": 1}})
