"""Checks the structure of a qcow2 file with ``qemu-img check``.

The check reads the file's tables and not the guest's data. The check finds a truncated file and
broken tables, but not a changed byte of data.

Source: https://www.qemu.org/docs/master/tools/qemu-img.html, "check".
"""

from __future__ import annotations

import errno
import os
from pathlib import Path

from blixard.aiokit.blocking import in_thread
from blixard.fileio.qcow2 import HEADER_READ_BYTES, parse_header
from blixard.hypervisor.disks.qemu_img import (
    QEMU_IMG,
    exit_error,
    lend_to_sandbox,
    qcow2_without_backing,
)
from blixard.hypervisor.host.files import MEDIA_ERRORS, translate_os_error
from blixard.model.errors import BlixardError, Code
from blixard.security.sandbox import Limits, RunResult, fd_path, image_sandbox

TIMEOUT_SECONDS = 3600
QUICK_CHECK_BYTES = 128 << 30
"""Files up to this length are quick to check, because they have at most 16 MiB of tables."""

_CLEAN, _INCOMPLETE, _CORRUPT, _LEAKS = 0, 1, 2, 3
_HOST_ERRORS = (errno.ENOMEM, errno.EACCES, errno.EMFILE, errno.ENFILE, errno.EAGAIN)
_FILE_BYTES_PER_MEMORY_BYTE = 16 << 10
"""qemu-img's memory limit grows by one byte for this many bytes of the file.

qemu-img needs two bytes of memory for each 64 KiB cluster. The limit allows four bytes per cluster.
"""
_DETAIL_CHARACTERS = 120


def damaged_disk_error(path: Path | str, problem: str) -> BlixardError:
    """Return the error for a disk that is not read because it failed its check."""
    return BlixardError(Code.FAILED_PRECONDITION, f"the disk {path} {problem}")


async def find_damage(path: Path, *, base_path: str = "", in_use: bool = False) -> str:
    """Describe the file's damage; '' if the file is intact or missing.

    The description is a phrase that can follow the file's name, such as "has a damaged header".

    :param base_path: the expected path of the file's base image; '' accepts any path.
    :param in_use: a guest has the file open, so only the header is checked.
    :raises BlixardError: if the check could not run, which implies nothing about the file.
    """
    try:
        size, head = await in_thread(lambda: _read_size_and_header(path))
    except FileNotFoundError:
        return ""
    except OSError as error:
        if error.errno in MEDIA_ERRORS:
            return f"cannot be read: {error.strerror}"
        raise translate_os_error(error, f"checking {path}") from error
    if (problem := _header_damage(head, base_path)) or in_use:
        return problem
    return await _table_damage(path, size)


def _read_size_and_header(path: Path) -> tuple[int, bytes]:
    with path.open("rb") as file:
        return os.fstat(file.fileno()).st_size, file.read(HEADER_READ_BYTES)


def _header_damage(head: bytes, base_path: str) -> str:
    try:
        header = parse_header(head)
    except ValueError as error:
        return f"has a damaged header: {error}"
    if header.is_marked_corrupt:
        return "was marked as corrupt by QEMU"
    if base_path and header.backing_path != base_path:
        return f"has the backing file {header.backing_path!r} instead of {base_path!r}"
    return ""


async def _table_damage(path: Path, size: int) -> str:
    sandbox = image_sandbox()
    limits = Limits(
        wall_seconds=TIMEOUT_SECONDS,
        cpu_seconds=TIMEOUT_SECONDS,
        memory_bytes=Limits().memory_bytes + size // _FILE_BYTES_PER_MEMORY_BYTE,
    )
    async with lend_to_sandbox(path, sandbox) as fd:
        # -U takes no lock, so a qemu-nbd that is reading the file is no obstacle.
        arguments = ("check", "-q", "-U", qcow2_without_backing(fd))
        try:
            result = await sandbox.run(QEMU_IMG, arguments, fds=(fd,), limits=limits)
        except TimeoutError as error:
            message = f"{QEMU_IMG} did not finish checking {path} within {TIMEOUT_SECONDS} s"
            raise BlixardError(Code.UNAVAILABLE, message) from error
        except OSError as error:
            raise translate_os_error(error, f"starting {QEMU_IMG}") from error
        return _describe_check_result(result, qcow2_without_backing(fd), fd_path(fd))


def _describe_check_result(ended: RunResult, *file_names: str) -> str:
    # Leaked clusters are normal after a crash and only waste space.
    if ended.status in {_CLEAN, _LEAKS}:
        return ""
    stderr = ended.stderr.decode("utf-8", "replace").strip()
    for name in file_names:
        stderr = stderr.replace(name, "the file")
    blames_file = f"{QEMU_IMG}:" in stderr and not any(
        os.strerror(n) in stderr for n in _HOST_ERRORS
    )
    if ended.status == _CORRUPT or (ended.status == _INCOMPLETE and blames_file):
        lines = stderr.splitlines() or ["no message"]
        detail = next((line for line in lines if line.startswith("ERROR")), lines[-1])
        return f"fails {QEMU_IMG} check ({detail[:_DETAIL_CHARACTERS]})"
    raise exit_error(QEMU_IMG, ended.status, stderr)
