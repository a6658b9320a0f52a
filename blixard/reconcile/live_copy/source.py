"""Defines the source of a live copy, and the job through which a source writes the disks.

Disk 0 is the root disk. The volumes follow in the order of `LiveCopy.volumes`.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import AbstractAsyncContextManager
from typing import Protocol

from blixard.hypervisor.contract.checkpoints import DiskWriter
from blixard.model.replicated.records import VmRecord


class CopyJob(Protocol):
    """The destination of a live copy."""

    async def claim_space(self, needed_bytes: Sequence[int]) -> None:
        """Claim the space that each disk still needs, or raise RESOURCE_EXHAUSTED."""

    def write_disk(self, disk: int) -> AbstractAsyncContextManager[DiskWriter]:
        """Open a disk. The disk is new and empty, or has the data of an earlier attempt."""

    async def checkpoint(self, disk: int) -> bytes:
        """Return the last checkpoint that was saved for a disk, or b''."""

    async def save_checkpoint(self, disk: int, writer: DiskWriter, checkpoint: bytes) -> None:
        """Make the completed writes durable, and then store the source's position."""

    async def yield_to_guest(self) -> None:
        """Wait briefly while the guest is reading. Call this before fetching each batch."""

    def report(self, done_bytes: int, total_bytes: int) -> None:
        """Note the progress over all disks. `total_bytes` is 0 while unknown."""


class LiveSource(Protocol):
    """Provides the unchanging content of a VM's disks.

    A source connects on demand. A method that raises BlixardError is called again later.
    """

    async def read(self, disk: int, offset: int, length: int) -> bytes:
        """Return exactly this range for the guest. Calls are concurrent, and can be cancelled."""

    async def copy(self, job: CopyJob) -> None:
        """Write all disks, continuing from the job's checkpoints."""

    async def release(self) -> None:
        """Undo any reservation, because the copy is complete or was cancelled. Tried only once."""

    async def close(self) -> None:
        """Disconnect. This is the last call, also when the daemon stops during the copy."""


SourceFactory = Callable[[VmRecord], LiveSource]
"""Returns the source for a VM that has a `live_copy`, without any I/O."""
