"""The entries of a node's trash, which also lists the data that the node refuses to delete."""

from __future__ import annotations

from enum import StrEnum

from blixard.model.base import Value

TRASH_DAYS = 7
"""How long data stays in the trash."""


class TrashKind(StrEnum):
    """What the data of an entry is."""

    VM = "vm"  # a VM's files, possibly with its volumes
    DISK = "disk"  # a volume, or one copy of a root disk
    REPLICA = "replica"
    OLD_DISK = "old_disk"
    STAGED_RESTORE = "staged_restore"
    IMAGE = "image"


class TrashState(StrEnum):
    """Where the data of an entry is."""

    REFUSED = "refused"  # in place, because the node has refused to delete or overwrite it
    TRASHED = "trashed"  # in the trash until it expires
    RESTORED = "restored"  # put back in place by version 0.19.0, and exempt from cleanups


class RefusalReason(StrEnum):
    """Why a node refuses to delete or overwrite data."""

    NONE = "none"
    IN_USE = "in_use"
    NEWER = "newer"  # The data's description is not part of the state's history.
    UNKNOWN = "unknown"  # The data has neither a record nor a description.


class TrashEntry(Value, frozen=True):
    """Data on `node`. The `id` stays the same when the `state` changes.

    :param key: the UUID of the VM or volume, the ID of the old disk or restore, or the image's
        SHA-256.
    :param name: the name of the VM or volume, if it is known. `tenant` is its owner.
    :param paths: where the data is now.
    :param is_recorded: a VM needs the data, which therefore cannot be moved to the trash.
    """

    id: str = ""
    node: str = ""
    kind: TrashKind = TrashKind.VM
    key: str = ""
    name: str = ""
    state: TrashState = TrashState.TRASHED
    refusal: RefusalReason = RefusalReason.NONE
    paths: tuple[str, ...] = ()
    size_bytes: int = 0
    since_ms: int = 0
    expires_at_ms: int = 0
    is_recorded: bool = False
    tenant: str = ""


_SUBJECTS = {
    TrashKind.VM: "the data of VM",
    TrashKind.DISK: "the disk",
    TrashKind.REPLICA: "the replica of VM",
    TrashKind.OLD_DISK: "an old disk of VM",
    TrashKind.STAGED_RESTORE: "the staged restore",
    TrashKind.IMAGE: "the image",
}
_REFUSALS = {
    RefusalReason.NONE: "was restored from the trash",
    RefusalReason.IN_USE: "is in use",
    RefusalReason.NEWER: "is newer than the cluster's records",
    RefusalReason.UNKNOWN: "has no record and no description",
}


def describe_data(entry: TrashEntry) -> str:
    """Return how a message refers to the data of an entry."""
    return f"{_SUBJECTS[entry.kind]} {entry.name or entry.key}"


def describe_refusal(entry: TrashEntry) -> str:
    """Return why the data of an entry stays in place."""
    return f"node {entry.node} keeps {describe_data(entry)}, which {_REFUSALS[entry.refusal]}"


def audit_fields(entry: TrashEntry) -> tuple[str, ...]:
    """Return what identifies the data in the audit log once its entry is gone."""
    return (
        f"kind={entry.kind}",
        f"key={entry.key}",
        *filter(None, [entry.name and f"name={entry.name}"]),
    )
