"""Converts another hypervisor's disk to qcow2 by running qemu-img in a sandbox."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass

import msgspec
import structlog

from blixard.aiokit.blocking import in_thread
from blixard.images.formats import foreign
from blixard.images.formats.containers import SourceFormat
from blixard.images.formats.detect import check_virtual_size
from blixard.model.errors import BlixardError, Code, invalid
from blixard.security.sandbox import Limits, RunResult, Sandbox, fd_path

_DRIVERS = {SourceFormat.VHD: "vpc"}
_PERCENT = re.compile(rb"\((\d+\.\d+)/100%\)")

_log = structlog.get_logger(__name__)


@dataclass(frozen=True, kw_only=True)
class SourceDisk:
    """A disk inside an open file that the sandbox user can read.

    If the file is a tar archive, `offset` and `size` locate the disk in the archive.
    `is_raw_content` means that the bytes are raw disk content, such as the part of a fixed VHD
    before the footer.
    """

    fd: int
    form: SourceFormat
    size: int
    offset: int = 0
    is_raw_content: bool = False

    def read(self, offset: int, count: int) -> bytes:
        """Read bytes at an offset relative to the disk's start. Blocking; raises OSError."""
        return os.pread(self.fd, max(0, min(count, self.size - offset)), self.offset + offset)


class _Info(msgspec.Struct, rename="kebab"):
    virtual_size: int


async def convert(
    sandbox: Sandbox,
    disk: SourceDisk,
    target: int,
    *,
    limits: Limits,
    max_virtual_size_bytes: int,
    progress: Callable[[int], None],
) -> None:
    """Write a disk as qcow2 into the empty file `target`, which the sandbox user can write.

    :param progress: called with the number of source bytes converted so far.
    :raises BlixardError: INVALID_ARGUMENT, field ``source``, if the disk is damaged, incomplete
        or too large; FAILED_PRECONDITION if qemu-img is not installed.
    :raises OSError: if a file cannot be read or written.
    :raises TimeoutError: if the time limit is exceeded.
    """
    if not disk.is_raw_content:
        await in_thread(lambda: foreign.check_standalone(disk.form, disk.read, disk.size))
    source = _source_spec(disk)

    def on_output(output: bytes) -> None:
        if percentages := _PERCENT.findall(output):
            progress(int(disk.size * min(float(percentages[-1]), 100.0) / 100))

    async def run(*args: str, fds: Sequence[int] = ()) -> bytes:
        try:
            result = await sandbox.run(
                "qemu-img", args, fds=(disk.fd, *fds), limits=limits, on_output=on_output
            )
        except FileNotFoundError as error:
            message = f"{error.args[-1]} is not installed on this host"
            raise BlixardError(Code.FAILED_PRECONDITION, message) from error
        if result.status:
            raise _conversion_error(disk.form, result)
        return result.stdout

    info = msgspec.json.decode(await run("info", "--output=json", source), type=_Info)
    check_virtual_size(info.virtual_size, max_virtual_size_bytes)
    if disk.form is SourceFormat.VMDK:
        # Only `qemu-img check` detects VMDK tables that point past the end of the file.
        await run("check", "-q", source)
    await run("convert", "-p", "-O", "qcow2", source, fd_path(target), fds=(target,))


def _source_spec(disk: SourceDisk) -> str:
    """Return a qemu-img source description that rules out format probing and backing files."""
    file: dict[str, object] = {"driver": "file", "filename": fd_path(disk.fd)}
    if disk.offset or disk.is_raw_content:
        # Tar pads a member's last sector with zeros.
        size = disk.size + -disk.size % foreign.SECTOR_BYTES
        file = {"driver": "raw", "offset": disk.offset, "size": size, "file": file}
    driver = "raw" if disk.is_raw_content else _DRIVERS.get(disk.form, disk.form.value)
    image = {"driver": driver, "file": file}
    return "json:" + json.dumps(
        {**image, "backing": None} if disk.form is SourceFormat.VMDK else image
    )


def _conversion_error(form: SourceFormat, result: RunResult) -> Exception:
    stderr = result.stderr.decode("utf-8", "replace")
    # Log the output but do not return it to the caller, because QEMU may quote from the untrusted
    # file.
    _log.warning("qemu-img failed to convert an image", status=result.status, said=stderr[-2000:])
    if (os_error := result.as_os_error()) is not None:
        return os_error
    if form is SourceFormat.VHDX and "log that needs to be replayed" in stderr:
        return invalid(
            "source", "the VHDX was not closed cleanly; repair it: qemu-img check -r all SOURCE"
        )
    if form is SourceFormat.VHDX and "Operation not supported" in stderr:
        return invalid(
            "source",
            "the VHDX is a differencing disk (from a Hyper-V checkpoint) or has 4 KiB sectors: "
            "use Hyper-V to convert it to a single file with 512-byte sectors, and import that "
            "file",
        )
    return foreign.truncated_error(form)
