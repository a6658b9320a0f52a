"""Lists, adds and removes the dirty bitmaps of a qcow2 file that is not in use by a guest.

Each bitmap records the writes since its creation. QEMU marks bitmaps as in use while it may write
to the file, and stores them on close. A bitmap that is still marked was left by a killed process.
Such a bitmap is *inconsistent*: it may have missed writes.

Source: QEMU, docs/interop/qcow2.txt, "Bitmaps extension" and "Bitmap directory".
"""

from __future__ import annotations

import asyncio
import os
import struct
from collections.abc import Callable
from pathlib import Path

from blixard.fileio.qcow2 import HEADER_READ_BYTES, bitmap_directory
from blixard.hypervisor.contract.checkpoints import BLOCK_BYTES
from blixard.hypervisor.disks.checkpoint_names import chain_of
from blixard.hypervisor.disks.qemu_img import lend_to_sandbox, qcow2_without_backing, run_on_file
from blixard.hypervisor.host.files import fsync_path, translate_os_error
from blixard.model.errors import BlixardError, Code
from blixard.security.sandbox import image_sandbox

BitmapSelector = Callable[[str, bool], bool]
"""Returns whether to select a bitmap, given its name and whether it has recorded every write."""

_ENTRY = struct.Struct(">12xI2xHI")  # flags, name length, length of extra data before the name
_IN_USE, _RECORDING = 1, 2
_DIRECTORY_BYTES_MAX = 1 << 20


def is_inconsistent(name: str, consistent: bool) -> bool:
    """Select the checkpoint bitmaps that are inconsistent.

    QEMU refuses to grow or migrate a disk that has such a bitmap.
    """
    return not consistent and is_checkpoint_bitmap(name, consistent)


def is_checkpoint_bitmap(name: str, consistent: bool) -> bool:
    """Select the bitmaps of Blixard's checkpoints."""
    return bool(chain_of(name))


def list_bitmaps(path: Path) -> dict[str, bool]:
    """Map the name of each bitmap to whether the bitmap has recorded every write.

    The result is empty if the file does not exist. This call blocks.
    """
    try:
        with path.open("rb") as file:
            count, offset, length = bitmap_directory(file.read(HEADER_READ_BYTES))
            directory = os.pread(file.fileno(), min(length, _DIRECTORY_BYTES_MAX), offset)
        bitmaps, position = {}, 0
        for _ in range(count):
            flags, name_bytes, extra_bytes = _ENTRY.unpack_from(directory, position)
            start = position + _ENTRY.size + extra_bytes
            name = directory[start : start + name_bytes].decode(errors="replace")
            bitmaps[name] = flags & (_IN_USE | _RECORDING) == _RECORDING
            position = (start + name_bytes + 7) // 8 * 8
    except FileNotFoundError:
        return {}
    except OSError as error:
        raise translate_os_error(error, f"reading {path}") from error
    except (ValueError, OverflowError, struct.error) as error:
        message = f"{path} is damaged or is not a Blixard disk: {error}"
        raise BlixardError(Code.FAILED_PRECONDITION, message) from error
    return bitmaps


async def add(path: Path, name: str) -> None:
    """Add a bitmap. Raises BlixardError if qemu-img fails."""
    await _run_bitmap_command(path, name, "--add", "-g", str(BLOCK_BYTES))


async def drop(path: Path, selector: BitmapSelector) -> None:
    """Durably remove the selected bitmaps. Raises BlixardError if qemu-img fails."""
    for name, consistent in (await asyncio.to_thread(list_bitmaps, path)).items():
        if selector(name, consistent):
            await _run_bitmap_command(path, name, "--remove")


async def _run_bitmap_command(path: Path, name: str, *options: str) -> None:
    async with lend_to_sandbox(path, image_sandbox()) as fd:
        arguments = ("bitmap", *options, "--", qcow2_without_backing(fd), name)
        await run_on_file(path, fd, arguments)
    await asyncio.to_thread(fsync_path, path)
