"""Defines the backend calls that read a domain's disks at one point in time.

A *checkpoint* is a point in time from which changes to the disks are tracked. Each consumer (backup
or replication) has its own named series of checkpoints, called a *chain*. The consumer requests the
changes since the last checkpoint whose data it stored safely.

A consumer reads a checkpoint in a *read session* (`CheckpointExport`). A domain has one session at
a time, and another consumer or operation can preempt that session. The preempted consumer remembers
the extents that it has not read, and reads them at its next checkpoint together with the new
changes. The consumer's copy is complete once a session ends with no extent left unread.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from typing import NamedTuple, Protocol

from blixard.fileio.descriptors import SharedDescriptor
from blixard.hypervisor.contract.domain import Overlay
from blixard.model.formats.boot_state import BootState

BLOCK_BYTES = 64 << 10
"""Granularity of change tracking. The last block of a disk may be shorter."""
READ_BYTES_MAX = 4 << 20


class Extent(NamedTuple):
    """A range of complete blocks, at the offsets that the guest sees.

    `zero` is true if the range is known to read as zeros.
    """

    offset: int
    length: int
    zero: bool = False


class Signal(Protocol):
    """The read-only side of an ``asyncio.Event``, for pure modules that may not import asyncio."""

    def is_set(self) -> bool:
        """Return whether the event is set."""

    async def wait(self) -> bool:
        """Wait until the event is set."""


class LentFile(NamedTuple):
    """An open file, in which one other process accesses data directly.

    `mapping` has sorted triples of an offset in the disk, a length, and the offset in the file.
    """

    descriptor: SharedDescriptor
    mapping: Sequence[tuple[int, int, int]]


class LentConnection(NamedTuple):
    """An NBD connection after its handshake, for use by one other process.

    Below `compared_bytes`, that process must not write data that the disk already has.

    The process may write the extents of `DiskWriter.allocate` to `file`. For each such write, it
    must hold a shared flock on the file, and first check that the connection is still open.
    """

    descriptor: SharedDescriptor
    compared_bytes: int
    file: LentFile | None = None


class DiskReader(Protocol):
    """One disk as it was at a checkpoint."""

    @property
    def size_bytes(self) -> int:
        """The disk's virtual size."""

    @property
    def incremental(self) -> bool:
        """Whether `extents` lists the changes since the requested checkpoint.

        If False, `extents` covers everything that may differ from the base image (for a root disk)
        or from zeros (for a volume), and the consumer must discard its earlier data for this disk.
        """

    @property
    def extents(self) -> Sequence[Extent]:
        """The extents to read, sorted and non-overlapping."""

    async def read(self, offset: int, length: int) -> bytes:
        """Read up to READ_BYTES_MAX from any part of the disk that has not been released.

        Calls for different ranges may run concurrently. Raises CONFLICT once the session has ended,
        because it was preempted, the guest stopped, or the scratch space failed.
        """

    async def keep_only(self, needed: Sequence[Extent]) -> None:
        """Release all blocks except the data extents in `needed`. Call this before the first read.

        Until a block is released, a guest's write to the block costs a copy to scratch space.
        """

    async def release(self, finished: Sequence[Extent]) -> None:
        """Release the sorted extents that have been read, and all blocks between them.

        The data that was read is valid only if this call succeeds. Raises the errors of `read`.
        """

    def lend(self) -> AbstractContextManager[LentConnection | None]:
        """Provide a connection to the disk, or None if the disk has no NBD server.

        Calls may overlap, and provide the same connection. Data that was read is valid only if the
        context exits without an error. The context raises the errors of `read` for an `NbdError`.
        """


class CheckpointExport(Protocol):
    """A read session: the disks of a domain at one checkpoint."""

    @property
    def checkpoint(self) -> str:
        """The checkpoint's name, which is unique across all hosts."""

    @property
    def quiesced(self) -> bool:
        """Whether the guest was off, or had its file systems frozen, at the checkpoint."""

    @property
    def freeze_problem(self) -> str:
        """Why the file system freeze was slow, failed or was skipped; otherwise ''.

        A freeze is skipped for a while after an earlier freeze was slow or failed.
        """

    @property
    def root(self) -> DiskReader:
        """The root disk, including its base image."""

    @property
    def volumes(self) -> Mapping[str, DiskReader]:
        """The volumes attached at this checkpoint, by file path."""

    @property
    def boot_state(self) -> BootState:
        """The domain's firmware variables and TPM state."""

    @property
    def stop_requested(self) -> Signal:
        """Set when the session should end. The backend ends it by force soon afterwards."""


class UnchangedDisks(NamedTuple):
    """What can differ from a checkpoint although no block was written.

    `volume_bytes` has the virtual size of each attached volume, by file path.
    """

    root_bytes: int
    volume_bytes: Mapping[str, int]
    boot_state: BootState


class DiskWriter(Protocol):
    """Writes at guest offsets to a disk that is not attached to a domain."""

    async def write(self, offset: int, data: bytes | memoryview) -> None:
        """Write up to READ_BYTES_MAX. Calls may run concurrently."""

    async def zero(self, offset: int, length: int) -> None:
        """Make this range read as zeros, regardless of the base image's content."""

    async def flush(self) -> None:
        """Make the completed writes durable."""

    async def allocate(self, extents: Sequence[Extent]) -> bool:
        """Announce the sorted extents of whole blocks that the next loan overwrites.

        Their content is undefined until then. No other call or loan may be in progress. Return
        whether the extents already take up their space.
        """

    def lend(self) -> AbstractContextManager[LentConnection | None]:
        """Provide a connection as `DiskReader.lend` does. `flush` also covers its writes."""


class StoredDisk(Protocol):
    """A disk that is not attached to a domain, open for reading.

    Its methods raise FAILED_PRECONDITION if the file cannot be read.
    """

    @property
    def size_bytes(self) -> int:
        """The disk's virtual size."""

    async def allocated_extents(self, offset: int, length: int) -> Sequence[Extent]:
        """Return the blocks in this range that are in the file itself, not in its base image."""

    async def read(self, offset: int, length: int) -> bytes:
        """Read up to READ_BYTES_MAX. Calls may run concurrently."""


class CheckpointBackend(Protocol):
    """The checkpoint calls of a backend. The guarantees documented on `Backend` apply."""

    def checkpoint(
        self, uuid: str, *, chain: str, since: str = "", quiesce: bool = True
    ) -> AbstractAsyncContextManager[CheckpointExport]:
        """Wait for earlier sessions, then take a checkpoint of a running or stopped domain.

        A running guest keeps running. The session ends immediately if it would block another
        operation, such as a migration, a revert or a start. A request for another checkpoint ends
        the session too, but only after the session has run for `TIME_SLICE_SECONDS`.

        The chain's checkpoints other than the new checkpoint and `since` are deleted. Checkpoints
        survive clean shutdowns, live migrations, hot-plugs and restarts of the daemon and libvirtd.
        If the checkpoint `since` is unknown or unreliable for a disk, the disk must be read in
        full, and its `DiskReader.incremental` is False.

        :param chain: the chain's name, which has 1 to 40 characters from ``a-z``, ``0-9`` and
            ``-``.
        :param since: the `checkpoint` of an earlier session; '' to begin a chain.
        :param quiesce: whether to freeze the guest's file systems; see
            blixard.hypervisor.contract.freeze_backoff.

        Raises FAILED_PRECONDITION if the domain is stopped and has either saved memory or a damaged
        disk. Raises RESOURCE_EXHAUSTED if the host's storage is full, and CONFLICT for retryable
        failures.
        """

    async def find_unchanged(self, uuid: str, since: str) -> UnchangedDisks | None:
        """Return a running or paused guest's disks if none was written since the checkpoint.

        Return None if a disk was written, if that is unknown, or if the guest is off. The call
        writes nothing, and neither waits for a read session nor ends one.
        """

    async def begin_chain(self, uuid: str, paths: Sequence[str], checkpoint: str) -> None:
        """Durably take a checkpoint of the disk files of a domain that is not defined yet.

        No data is read. Any other checkpoints in the files are deleted.
        """

    async def clear_history(self, paths: Sequence[str]) -> None:
        """Durably delete all checkpoints and snapshots in disk files that no domain uses."""

    async def chains(self, uuid: str) -> frozenset[str]:
        """Return the chains for which the domain has checkpoints."""

    async def delete_chain(self, uuid: str, chain: str) -> None:
        """Delete the chain's checkpoints, if there are any."""

    async def create_volume_from_image(self, overlay: Overlay) -> None:
        """Create the file of a volume at `overlay.path`, with a copy of the base image's data.

        The file must not exist. The caller then uses `write_disk` to grow the file and make it
        durable. After a failure, the caller removes the file.

        Raises RESOURCE_EXHAUSTED when the disk is full.
        """

    def write_disk(
        self, path: str, size_bytes: int, *, base: Overlay | None = None
    ) -> AbstractAsyncContextManager[DiskWriter]:
        """Open a disk file. For a root disk, `base` names its image; a volume has no `base`.

        The file is created or grown as needed. When the context exits without an error, all data is
        on stable storage. After a crash, every block that was being written is undefined until it
        is written again; other blocks are unchanged.

        Raises RESOURCE_EXHAUSTED if the disk is full.
        """

    def read_disk(self, path: str) -> AbstractAsyncContextManager[StoredDisk]:
        """Open the file of a volume or root disk that is not attached to a domain."""

    async def check_disk(self, path: str, *, uuid: str = "", base_path: str = "") -> str:
        """Check the structure of a disk's file without changing it.

        Returns a phrase that can follow the file's name, such as "has a damaged header"; '' if the
        file is intact or missing. An exception means that the check could not run.

        :param uuid: the domain that the disk may be attached to. The domain cannot start during the
            check. If its guest is running, only the header is checked.
        :param base_path: the expected backing file; '' accepts any backing file.
        """
