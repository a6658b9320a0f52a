"""Defines the backend calls that move a disk between storage pools, and that support failover."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Protocol

import msgspec

from blixard.hypervisor.contract.domain import Domain, Overlay


class DiskMove(msgspec.Struct, frozen=True, kw_only=True):
    """The move of a root disk or a volume to another path.

    :param uuid: the domain that the disk is attached to; '' for an unattached disk.
    :param overlay: the root disk at its new path; None for a volume.
    :param may_start: whether `move_disk` may start a new copy. If False, the call only continues or
        ends a copy that an earlier call has started.
    """

    uuid: str
    source: str
    target: str
    overlay: Overlay | None = None
    may_start: bool = True


class PoolBackend(Protocol):
    """The storage pool part of :class:`Backend`, whose rules on errors apply here too."""

    async def move_disk(
        self, move: DiskMove, on_progress: Callable[[int, int], Awaitable[bool]]
    ) -> bool:
        """Copy a disk, and switch an active guest to the copy. The source file is kept.

        Returns True if the copy is complete and durable. An active guest is then paused and uses
        the copy, so both files are equal until `finish_disk_move`. Returns False if the guest uses
        the source and no copy is in progress, for example because `on_progress` returned False.

        After an error or a cancellation, the state is unknown. Call this method again with
        `may_start` set to False, and the result then has one of the two meanings above. The copy of
        an active guest's disk may have lost its checkpoints. The copy has the disk's snapshots, so
        call `relocate_snapshots` once the move is committed.
        """

    async def finish_disk_move(self, uuid: str, directory: str) -> None:
        """Resume a guest that `move_disk` has paused, if there is one."""

    async def export_snapshots(self, uuid: str) -> bytes:
        """Return the metadata of a domain's snapshots, which the disks do not contain."""

    async def import_snapshots(self, domain: Domain, metadata: bytes) -> None:
        """Store the metadata that another host has exported. Call this before `define`.

        `restore_snapshots` then makes the snapshots usable.
        """
