"""Lets QEMU allocate clusters in a qcow2 file, which another process then fills without QEMU.

qemu-io writes zeros as if they were data, so the qcow2 driver allocates clusters and updates its
tables. The file driver below detects the zeros, and only reserves the space. Unlike the option
``preallocation``, this covers just the given extents, and also works for overlays.
See docs/design/restores.md#writing-the-disks.
"""

from __future__ import annotations

import fcntl
import os
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import msgspec
import structlog

from blixard import syscalls
from blixard.aiokit.blocking import in_thread
from blixard.fileio.descriptors import SharedDescriptor, closing_fd
from blixard.fileio.sparse import write_all
from blixard.hypervisor.contract.checkpoints import Extent, LentFile
from blixard.hypervisor.disks import qemu_img
from blixard.hypervisor.host.mounts import read_mount
from blixard.model.errors import BlixardError, Code
from blixard.security.sandbox import Limits, fd_path, image_sandbox

_log = structlog.get_logger(__name__)

FILE_SYSTEMS = frozenset({"ext4", "xfs"})
"""Elsewhere, QEMU may have to write the zeros, or reserving space turns off compression."""
DATA_BYTES_MIN = 128 << 20
"""For less data, starting QEMU's tools costs more time than the direct writes save."""

_WRITE_BYTES = 2 << 20
_TIMEOUT_SECONDS = 600
_MAP_BYTES_MAX = 16 << 20
# Otherwise, the kernel would have to provide new pages for the buffer of each write.
_REUSE_MEMORY = {"MALLOC_MMAP_MAX_": "0", "MALLOC_TRIM_THRESHOLD_": str(16 * _WRITE_BYTES)}


class _MapEntry(msgspec.Struct, frozen=True):
    start: int
    length: int
    data: bool
    offset: int = 0


def should_preallocate(path: Path, extents: Sequence[Extent]) -> bool:
    """Return whether direct writes are faster than NBD. Blocking.

    Raises UNAVAILABLE if the borrower of an earlier `LentFile` is in the middle of a write, which
    could otherwise take effect after the guest has started.
    """
    if read_mount(path.parent).file_system not in FILE_SYSTEMS:
        return False
    with path.open("rb") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            message = f"an interrupted restore is still writing to {path}: try again"
            raise BlixardError(Code.UNAVAILABLE, message) from None
    return sum(extent.length for extent in extents) >= DATA_BYTES_MIN


async def preallocate(path: Path, extents: Sequence[Extent]) -> LentFile | None:
    """Allocate sorted extents of whole clusters, which then read as zeros.

    Return None if one of QEMU's tools fails. Writing over NBD then works, or reports the cause.
    """
    async with qemu_img.lend_to_sandbox(path, image_sandbox()) as fd:
        data_bytes = sum(extent.length for extent in extents)
        limits = Limits(
            wall_seconds=_TIMEOUT_SECONDS,
            cpu_seconds=_TIMEOUT_SECONDS,
            file_bytes=os.fstat(fd).st_size + data_bytes + qemu_img.METADATA_BYTES,
            output_bytes=_MAP_BYTES_MAX,
        )
        try:
            await _write_zeros(fd, extents, limits)
            mapping = await _read_mapping(fd, extents, limits)
        except (BlixardError, OSError, msgspec.DecodeError) as error:
            _log.warning("failed to preallocate a disk", path=str(path), error=str(error))
            return None
        return LentFile(SharedDescriptor(os.dup(fd)), mapping)


async def _write_zeros(fd: int, extents: Sequence[Extent], limits: Limits) -> None:
    file = {"driver": "file", "filename": fd_path(fd), "detect-zeroes": "on"}
    name = qemu_img.json_filename(qemu_img.block_node(fd, "qcow2") | {"file": file})
    commands = (
        f"write -q -P 0 {start} {min(_WRITE_BYTES, offset + length - start)}\n"
        for offset, length, _ in extents
        for start in range(offset, offset + length, _WRITE_BYTES)
    )
    with closing_fd(syscalls.memfd_create("qemu-io commands")) as script:
        write_all(script, await in_thread(lambda: "".join([*commands, "flush\n"]).encode()), 0)
        result = await image_sandbox().run(
            "qemu-io",
            ("-t", "writeback", name),
            fds=(fd,),
            limits=limits,
            environment=_REUSE_MEMORY,
            stdin=script,
        )
    if result.status:
        output = result.stdout.replace(b"qemu-io> ", b"") + result.stderr
        raise qemu_img.exit_error("qemu-io", result.status, output.decode(errors="replace"))


async def _read_mapping(
    fd: int, extents: Sequence[Extent], limits: Limits
) -> list[tuple[int, int, int]]:
    start, end = extents[0].offset, extents[-1].offset + extents[-1].length
    options = ("--output=json", f"--start-offset={start}", f"--max-length={end - start}")
    arguments = ("map", *options, qemu_img.qcow2_without_backing(fd))
    result = await image_sandbox().run(qemu_img.QEMU_IMG, arguments, fds=(fd,), limits=limits)
    if result.status:
        stderr = result.stderr.decode(errors="replace")
        raise qemu_img.exit_error(qemu_img.QEMU_IMG, result.status, stderr)
    return await in_thread(partial(_parse_mapping, result.stdout))


def _parse_mapping(output: bytes) -> list[tuple[int, int, int]]:
    entries = msgspec.json.decode(output, type=list[_MapEntry])
    return [(each.start, each.length, each.offset) for each in entries if each.data and each.offset]
