"""Defines the backend calls that migrate only the blocks that changed since a checkpoint.

A checkpoint is a point in time from which a dirty bitmap tracks the changes to a disk. The target
already has a replica of the disks as they were at the checkpoint `since`. The caller keeps this
order:

1. Target: `receive`, `create_rollback_point` for each writable file of the replica, and
   `use_replica`.
2. Source: `split_changes`, and `send` with a `TargetLayout` that names `since`.
3. After a success, the target calls `keep_replica`. After a failure, the source calls
   `merge_changes`, and the target calls `undefine` and `roll_back`.

See docs/design/migration.md#migration-onto-a-replica for the reasons.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple, Protocol

from blixard.hypervisor.contract.domain import Domain
from blixard.model.errors import BlixardError, Code
from blixard.model.formats.boot_state import BootState


class DiskChanges(NamedTuple):
    """A disk's virtual size, and the size of the blocks that changed since a checkpoint."""

    size_bytes: int
    changed_bytes: int


class SplitDisks(NamedTuple):
    """A domain's disks, firmware variables and TPM state at the moment of `split_changes`.

    `files` maps the path of each disk to a file that has the disk's content at that moment, and
    that does not change before `merge_changes`.
    """

    files: Mapping[str, str]
    boot_state: BootState


class ChangesBackend(Protocol):
    """The calls for a migration onto a replica. The guarantees documented on `Backend` apply."""

    async def inspect_changes(self, uuid: str, since: str) -> Mapping[str, DiskChanges]:
        """Return the changes of the root disk and of each attached volume, by path.

        Raises FAILED_PRECONDITION with the reason if sending only the changed blocks is not
        possible.
        """

    async def split_changes(self, uuid: str, since: str, checkpoint: str) -> SplitDisks:
        """Split the disks: copy the blocks that changed since `since` to separate files.

        `send` then sends those files instead of the complete disks. A running guest keeps running,
        and its later writes go to those files too. Until `merge_changes`, the only allowed calls
        are those for migration, `destroy` and `undefine`. Call `merge_changes` after an error or a
        cancellation too.

        :param checkpoint: the name of a new checkpoint, which is taken at or before the split and
            migrates with the domain's other checkpoints.
        """

    async def merge_changes(self, uuid: str, directory: str) -> None:
        """Undo `split_changes`, keeping all writes. Does nothing if the disks are not split.

        `send` itself splits the disks for the live migration of a guest with snapshots. This method
        undoes that split too.

        :param directory: the domain's directory.
        """

    async def create_rollback_point(self, path: str) -> None:
        """Durably record the content of an unattached disk, and drop the disk's checkpoints.

        The recorded content is the disk's rollback point, to which `roll_back` returns the disk.
        """

    async def roll_back(self, path: str) -> None:
        """Durably return an unattached disk to its rollback point. The rollback point is kept.

        Raises FAILED_PRECONDITION if the disk has no rollback point.
        """

    async def delete_rollback_point(self, path: str) -> None:
        """Delete the rollback point of an unattached disk, if the disk has one."""

    async def use_replica(self, domain: Domain, files: Mapping[str, str], checkpoint: str) -> None:
        """Make a replica's files the disks of a domain that `receive` has prepared.

        :param files: the replica's file for the path of each disk. The disk becomes a hard link to
            that file, or a copy if the two paths are on different file systems.
        :param checkpoint: the name that the source will pass to `split_changes`.
        """

    async def keep_replica(self, uuid: str, directory: str) -> bool:
        """After a successful migration, delete any rollback points of the domain's disks.

        Returns False, and deletes nothing, while the guest is paused. Call again once it runs.
        """


def untracked_error(disk: str) -> BlixardError:
    """Return the error for a disk that has no reliable record of its changes."""
    return BlixardError(
        Code.FAILED_PRECONDITION,
        f"the changes of disk {disk} since the replica's checkpoint are unknown",
    )


def paused_error() -> BlixardError:
    """Return the error for a paused guest, whose disks cannot be split.

    After a migration, QEMU keeps the disks inactive (not writable) until the guest is resumed.
    """
    return BlixardError(Code.FAILED_PRECONDITION, "the guest is paused")
