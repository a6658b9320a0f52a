"""Creates, measures and removes volumes, which are standalone qcow2 files."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path

from blixard.fileio.sync import sync_directory
from blixard.hypervisor.disks.overlay import read_header
from blixard.hypervisor.disks.qemu_img import create_qcow2_atomically
from blixard.hypervisor.host import live_disks
from blixard.hypervisor.host.files import file_errors, make_directory, partial_path
from blixard.hypervisor.host.layout import marker_path
from blixard.model.errors import BlixardError, Code


async def create_volume(path: Path, size_bytes: int) -> None:
    """Create a sparse volume in which only the tables are allocated.

    The file appears atomically, and an existing file is left unchanged.

    Raises UNAVAILABLE when qemu-img did not finish in time.
    """
    with file_errors(f"creating the volume {path}"):
        await asyncio.to_thread(make_directory, path.parent)
        if not await asyncio.to_thread(os.path.lexists, path):
            await create_qcow2_atomically(path, size_bytes)


def volume_size(path: Path) -> int | None:
    """Return the virtual size in bytes; None if the file does not exist. This call blocks.

    Raises FAILED_PRECONDITION if the file is not qcow2 or has a backing file. Blixard never creates
    such a volume, and attaching one could expose the content of the backing file to a guest.
    """
    with file_errors(f"reading the volume {path}"):
        header = read_header(path)
    if header is None:
        return None
    if header.backing_path:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"{path} is not a Blixard volume: it has the backing file {header.backing_path!r}",
        )
    return header.size_bytes


def require_size(path: Path) -> int:
    """Return the size like volume_size, but raise FAILED_PRECONDITION for a missing file."""
    size = volume_size(path)
    if size is None:
        raise BlixardError(Code.FAILED_PRECONDITION, f"the volume's file {path} is missing")
    return size


def remove_volume(path: Path) -> None:
    """Remove the volume's file and marker, and the files of an unfinished creation or live copy.

    This call blocks.
    """
    with file_errors(f"removing the volume {path}"):
        for file in (path, live_disks.draft_path(path), live_disks.overlay_path(path)):
            file.unlink(missing_ok=True)
            partial_path(file).unlink(missing_ok=True)
        marker_path(path).unlink(missing_ok=True)
        if path.parent.is_dir():
            sync_directory(path.parent)
