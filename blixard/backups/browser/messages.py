"""The messages between the daemon and the browser (the process that parses file systems).

Each message is encoded as MessagePack, and is preceded by its length.
"""

from __future__ import annotations

import struct
from typing import Annotated

import msgspec

from blixard.model.errors import Code
from blixard.model.vm_backup import VmBackupFile, VmBackupPartition

LENGTH = struct.Struct(">I")
MESSAGE_BYTES_MAX = 2 << 20
BLOCK_BYTES = 64 << 10
READ_BLOCKS_MAX = 16

Blocks = list[bytes | None]
"""The daemon's reply to `ReadBlocks`. None stands for an unwritten block, and b'' for zeros."""


class Job(msgspec.Struct, frozen=True):
    """The daemon's first message, which names the path to list or read.

    :param image_format: the format of a root disk's backing image; '' for a disk without one.
    :param partition: 0 for the largest partition.
    :param wants_content: whether to send the content of `path` instead of a listing.
    """

    disk_bytes: int
    image_format: str
    partition: int
    path: str
    wants_content: bool


class ReadBlocks(msgspec.Struct, frozen=True, tag=True):
    """Asks for consecutive blocks of the disk, or of its backing image's file if `of_image`."""

    of_image: bool
    first: Annotated[int, msgspec.Meta(ge=0)]
    count: Annotated[int, msgspec.Meta(ge=1, le=READ_BLOCKS_MAX)]


class Found(msgspec.Struct, frozen=True, tag=True):
    """The file that the job names. `children` is set only in the listing of a directory."""

    partitions: tuple[VmBackupPartition, ...]
    partition: int
    file: VmBackupFile
    children: tuple[VmBackupFile, ...] = ()


class Data(msgspec.Struct, frozen=True, tag=True):
    """The next part of a file, or of a directory's tar archive."""

    data: bytes


class Done(msgspec.Struct, frozen=True, tag=True):
    """The job is complete. `omitted` counts the files that the listing or the archive lacks."""

    omitted: int = 0


class Failed(msgspec.Struct, frozen=True, tag=True):
    """The job has failed."""

    code: Code
    message: str
    field: str


def encode(message: object) -> bytes:
    """Return a message with its length."""
    data = msgspec.msgpack.encode(message)
    return LENGTH.pack(len(data)) + data
