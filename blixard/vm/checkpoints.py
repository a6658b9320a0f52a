"""The part of the hypervisor contract that reads the disks of a domain at one point in time.

Whoever keeps a VM's disks elsewhere has a *chain* of checkpoints, and asks what changed since the
last one that it has safely. A domain is read at one checkpoint at a time, and a reading has to give
way. What was not read is then owed: the reader goes on at the next checkpoint with that and with
what has changed since, and is whole as of the checkpoint at which it owes nothing.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from typing import TYPE_CHECKING, NamedTuple, Protocol

from blixard.model.boot_state import BootState

if TYPE_CHECKING:
    from blixard.vm.backend import Overlay

BLOCK_BYTES = 64 << 10
"""Changes are known by blocks of this size. The last one of a disk may be shorter."""
READ_BYTES_MAX = 4 << 20


class Extent(NamedTuple):
    """Whole blocks of a disk, as the guest sees it. `zero`: known to read as zeros."""

    offset: int
    length: int
    zero: bool = False


class Signal(Protocol):
    """What a reader sees of an ``asyncio.Event``, which pure modules may not import."""

    def is_set(self) -> bool:
        """Whether it has come."""
        ...

    async def wait(self) -> bool:
        """Until it has come."""
        ...


class DiskReader(Protocol):
    """One disk as it was at a checkpoint."""

    @property
    def size_bytes(self) -> int:
        """Its size as the guest sees it."""
        ...

    @property
    def incremental(self) -> bool:
        """Whether `extents` is what changed since the checkpoint that was named.

        If not, they hold all that may differ from the root disk's image, or of a volume from
        zeros, and what the reader has of this disk counts for nothing.
        """
        ...

    @property
    def extents(self) -> Sequence[Extent]:
        """In order, and apart from each other."""
        ...

    async def read(self, offset: int, length: int) -> bytes:
        """Any part of the disk, READ_BYTES_MAX at most. Several calls may be under way at once.

        Raises CONFLICT once the reading has been ended: it had to give way, or the guest went off.
        """
        ...


class Reading(Protocol):
    """The disks of a domain at one checkpoint."""

    @property
    def checkpoint(self) -> str:
        """Names this point in time; no other checkpoint of any host has the name."""
        ...

    @property
    def quiesced(self) -> bool:
        """Whether the guest was off, or its agent froze its file systems and thawed them again."""
        ...

    @property
    def freeze_problem(self) -> str:
        """What went wrong with this freeze, or with the earlier one that suspended it; else ''."""
        ...

    @property
    def root(self) -> DiskReader:
        """The root disk, its image included."""
        ...

    @property
    def volumes(self) -> Mapping[str, DiskReader]:
        """The volumes that the domain has at this moment, by the paths of their files."""
        ...

    @property
    def boot_state(self) -> BootState:
        """The variables of its firmware and the state of its TPM."""
        ...

    @property
    def wanted(self) -> Signal:
        """Set when it is time to give way. A reading that does not end soon after is ended."""
        ...


class DiskWriter(Protocol):
    """A disk that no domain has, as a guest would see it."""

    async def write(self, offset: int, data: bytes | memoryview) -> None:
        """READ_BYTES_MAX at most. Several calls may be under way at once."""
        ...

    async def zero(self, offset: int, length: int) -> None:
        """Let this part read as zeros, whatever the image has there."""
        ...


class StoredDisk(Protocol):
    """A disk that no domain has, open for reading.

    Its methods raise FAILED_PRECONDITION if the file cannot be read.
    """

    @property
    def size_bytes(self) -> int:
        """Its size as a guest would see it."""
        ...

    async def own_extents(self, offset: int, length: int) -> Sequence[Extent]:
        """The blocks in this part that the file itself has, as opposed to its image."""
        ...

    async def read(self, offset: int, length: int) -> bytes:
        """READ_BYTES_MAX at most. Several calls may be under way at once."""
        ...


class Checkpoints(Protocol):
    """See blixard.vm.backend.Backend for what all methods have in common."""

    def checkpoint(
        self, uuid: str, *, chain: str, since: str = "", quiesce: bool = True
    ) -> AbstractAsyncContextManager[Reading]:
        """Wait for the turn, and take a checkpoint of a domain, whether it is on or off.

        A guest goes on meanwhile. A move, a revert, a start or anything else that a reading would
        hold up ends it at once. Another checkpoint waits until this one has had its share of time.

        Of this chain's checkpoints, the new one and `since` are kept and no others. They outlast
        orderly stops, live moves, hot plugs and restarts of daemon and libvirtd. Where `since` is
        not known, or not to be trusted for a disk, that disk is not `incremental`.

        :param chain: 1 to 40 of ``a-z``, ``0-9`` and ``-``.
        :param since: the `checkpoint` of an earlier reading; '' to begin a chain.
        :param quiesce: whether to freeze the guest's file systems; see blixard.vm.freeze_backoff.

        Raises FAILED_PRECONDITION for a domain that is off with a saved memory or with a disk that
        fails `check_disk`, RESOURCE_EXHAUSTED when the disk is full, CONFLICT where it can be tried
        again.
        """
        ...

    async def chains(self, uuid: str) -> frozenset[str]:
        """The chains that a domain has checkpoints of."""
        ...

    async def end_chain(self, uuid: str, chain: str) -> None:
        """Drop its checkpoints. Ok if there are none."""
        ...

    async def volume_from_image(self, overlay: Overlay) -> None:
        """Create the file of a volume at `overlay.path`, with a copy of the base image's data.

        The file must not exist. `write_disk` then grows it and makes it durable. After a
        failure the caller removes it.

        Raises RESOURCE_EXHAUSTED when the disk is full.
        """
        ...

    def write_disk(
        self, path: str, size_bytes: int, *, base: Overlay | None = None
    ) -> AbstractAsyncContextManager[DiskWriter]:
        """Open the file of a volume or, with `base`, of a root disk on that overlay's image.

        It is made where it is missing, and grown where it is shorter. When the block is left
        without an error, all is on stable storage. After a crash each block that was written
        to is undefined until it is written again; the others are as they were.

        Raises RESOURCE_EXHAUSTED when the disk is full.
        """
        ...

    def read_disk(self, path: str) -> AbstractAsyncContextManager[StoredDisk]:
        """Open the file of a volume or of a root disk that no domain has."""
        ...

    async def check_disk(self, path: str, *, uuid: str = "", base_path: str = "") -> str:
        """Check the structure of a disk's file without changing it.

        Returns what is wrong, as the predicate of a sentence about the file; '' if the file is
        sound or missing. An exception means that the check could not run.

        :param uuid: the domain that may have the disk. It cannot start during the check. If its
            guest is running, only the header is checked.
        :param base_path: the image that the file must be built on; '' accepts any.
        """
        ...
