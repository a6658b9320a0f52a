"""The work on chunks that blixardd gives to a store's IO process.

The daemon numbers each task. A result consists of the `numbers` and the `names` of a reply. As
with an operation, a task needs a new name when its meaning changes.

A new chunk passes through `HashBlocks`, `EncodeChunks` and `WritePack`. The IO process *holds* the
data between these tasks, so that the daemon handles only digests and lengths.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import StrEnum, auto

import msgspec

TASK_CHUNKS = 64
"""The most chunks (4 MiB) that one task hashes, encodes or reads."""

Entry = tuple[bytes, int, int, bool | int]
"""The fields of a `PackEntry`. The index returns the last field as a number."""


def started_tasks_max(threads: int) -> int:
    """Return how many started tasks keep the threads busy, while some tasks wait for IO."""
    return threads + 3


class _Task(msgspec.Struct, frozen=True, array_like=True, tag=True):
    def __repr__(self) -> str:
        """Omit the key and the guest's data, so that no traceback shows them."""
        return type(self).__name__


class Configure(_Task, frozen=True):
    """Precedes a job's other tasks. `identity` is the store's key, or ''."""

    identity: str
    threads: int


class AttachDisk(_Task, frozen=True):
    """Receives the descriptor of a `LentConnection`. Later tasks name the disk by this task."""

    compared_bytes: int


class AttachFile(_Task, frozen=True):
    """Receives the descriptor of a `LentFile`, which belongs to `disk` or is a disk of its own."""

    mapping: Sequence[tuple[int, int, int]]
    disk: int = -1


class AttachBuffer(_Task, frozen=True):
    """Receives the descriptor of a file in memory, which another IO process shares."""


class HashBlocks(_Task, frozen=True):
    """Splits `data`, or the (offset, length) `ranges` of `disk`, into blocks, and holds them.

    The result's `names` are the digests.
    """

    data: Sequence[bytes] = ()
    disk: int = -1
    ranges: Sequence[tuple[int, int]] = ()


class ExtendChecksum(_Task, frozen=True):
    """Adds the blocks of the started tasks `hashed`, or zeros, to the SHA-256 of an attached file.

    The result's `names` has the SHA-256 so far. The previous such task must have finished.
    """

    disk: int
    hashed: Sequence[int] = ()
    zero_bytes: int = 0


class DropBlocks(_Task, frozen=True):
    """Frees the blocks of all `HashBlocks` tasks."""


class EncodeChunks(_Task, frozen=True):
    """Compresses and encrypts chunks, and holds them. The result's `numbers` are their lengths.

    The chunks are `data`, or blocks of the finished task `hashed`, whose other blocks are freed.
    """

    digests: Sequence[bytes]
    data: Sequence[bytes] = ()
    hashed: int = -1


class TakeChunks(_Task, frozen=True):
    """Holds the encoded chunks that another IO process has verified and written to the buffer."""

    entries: Sequence[Entry]


class WritePack(_Task, frozen=True):
    """Writes held chunks to the request's path, and frees them.

    The result has the pack's size in `numbers`, and its plain table in `names`. A bucket only
    starts the upload, with the numbers of `Operation.UPLOAD` in `upload_options`.
    """

    name: str
    digests: Sequence[bytes]
    upload_options: Sequence[int] = ()


class Output(StrEnum):
    """What `ReadChunks` does with each intact chunk."""

    DISCARD = auto()
    RETURN = auto()  # return the plain chunk in the result's `names`
    DISK = auto()  # write the plain chunk to the disk, at each of its offsets
    BUFFER = auto()  # write the encoded chunk to the buffer, at its offset
    HOLD = auto()  # hold the encoded chunk


class ReadChunks(_Task, frozen=True):
    """Reads and verifies chunks of the pack at the request's path.

    The result's `numbers` are the plain lengths, with 0 for a damaged chunk.
    """

    entries: Sequence[Entry]
    output: Output
    offsets: Sequence[Sequence[int]] = ()
    disk: int = -1
    disk_bytes: int = 0


Task = (
    Configure
    | AttachDisk
    | AttachFile
    | AttachBuffer
    | HashBlocks
    | ExtendChecksum
    | DropBlocks
    | EncodeChunks
    | TakeChunks
    | WritePack
    | ReadChunks
)
