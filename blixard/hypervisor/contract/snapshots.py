"""Defines the backend calls for snapshots."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Protocol

import msgspec

from blixard.model.errors import invalid
from blixard.model.vm import Power

_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,62}")


class ObservedSnapshot(msgspec.Struct, frozen=True, kw_only=True):
    """A snapshot as the hypervisor reports it.

    :param power: the guest's state at the time: RUNNING or PAUSED (the snapshot then includes
        memory), or STOPPED.
    :param created_at_ms: the creation time, in Unix milliseconds.
    """

    name: str
    power: Power
    created_at_ms: int


class SnapshotBackend(Protocol):
    """The snapshot calls of a backend. The guarantees documented on `Backend` apply.

    A snapshot contains the domain's definition, every writable disk, the UEFI variables, the TPM
    state and, for an active guest, the memory. Snapshots are stored with the domain and removed
    with it.
    """

    async def snapshots(self, uuid: str) -> tuple[ObservedSnapshot, ...]:
        """Return the domain's complete snapshots, sorted by name."""

    async def snapshot_create(
        self,
        uuid: str,
        name: str,
        description: str,
        *,
        disk_only: bool = False,
        quiesce: bool = True,
    ) -> None:
        """Take a snapshot unless it exists. The guest is paused while its memory is written.

        :param disk_only: omit the memory. The result is like a snapshot of a stopped guest.
        :param quiesce: for `disk_only`, whether the guest agent freezes the file systems.

        Raises RESOURCE_EXHAUSTED if the disk is full, in which case the guest resumes without a
        snapshot. Raises FAILED_PRECONDITION if the hypervisor refuses the snapshot.
        """

    async def snapshot_delete(self, uuid: str, name: str) -> None:
        """Delete a snapshot if it exists. The domain may be in any state."""

    async def record_revert(self, uuid: str, request_number: int) -> None:
        """Mark a revert as pending, by storing its request number in the domain's definition.

        Observation.reverting reports the number until the next snapshot_revert() or define().
        """

    async def snapshot_revert(
        self, uuid: str, name: str, *, run: bool | None = None, generation_uuid: str = ""
    ) -> None:
        """Revert the domain's disks, definition, boot state and any saved memory to a snapshot.

        All later changes are lost. If memory is restored, `run` selects running or paused; None
        keeps the snapshot's state. Without memory, the domain is off afterwards. A guest that
        resumes with a generation ID device sees `generation_uuid`, unless that is empty.
        A volume that was attached after the snapshot keeps its data, but leaves the definition.

        Raises NOT_FOUND for an unknown snapshot, without changing anything.
        """

    async def relocate_snapshots(self, uuid: str, paths: Mapping[str, str]) -> None:
        """Make the snapshots refer to the disks' files after a move, if the domain exists.

        :param paths: the file of each volume by name, and of the root disk under ''.
        """

    async def restore_snapshots(self, uuid: str, directory: str) -> None:
        """Make the snapshots usable again after a live migration, on the host that has the domain.

        A live migration moves the snapshots' metadata from the hypervisor to the file
        `VmFiles.snapshot_note`, and this call moves the metadata back. While that file exists,
        `snapshots` may omit snapshots, and `send` fails. Does nothing if that file or the domain
        does not exist.

        :param directory: the domain's directory.
        """


def check_snapshot_name(name: str) -> str:
    """Return `name`. Raise INVALID_ARGUMENT for a snapshot name that no backend accepts."""
    if not _NAME.fullmatch(name):
        raise invalid(
            "snapshot",
            f"{name!r} must be 1-63 letters, digits, dots, underscores or hyphens"
            " and begin with a letter or digit",
        )
    return name


def check_request_number(request_number: int) -> int:
    """Return the request number. Raise INVALID_ARGUMENT unless it is positive."""
    if request_number < 1:
        raise invalid("order", f"{request_number} must be at least 1")
    return request_number
