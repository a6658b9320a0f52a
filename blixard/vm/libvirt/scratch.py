"""The files that keep what a guest overwrites while its disks are read, and the room for them.

A guest's write fails where the old block cannot be kept, so a reading ends before that.
"""

from __future__ import annotations

import asyncio
import os
from collections import deque
from pathlib import Path

from blixard.aiokit.blocking import in_thread
from blixard.model.errors import BlixardError, Code
from blixard.vm.files import PRIVATE_MODE, translate_os_error
from blixard.vm.libvirt.bitmaps import Survey, went_off
from blixard.vm.libvirt.pulling import Place
from blixard.vm.qemu_img import create_qcow2_in

LAST_BYTES = 1 << 30
"""Scratch files leave so much of their file system free, or a quarter of a small one. It is usually
the root file system, which the journal and the Raft log need too."""
LOOK_SECONDS = 0.1
_LOOKS_AHEAD = 10


async def make_scratch_files(found: Survey, place: Place) -> None:
    """Raises RESOURCE_EXHAUSTED without room, CONFLICT where the guest has gone off."""
    directory = place.here(place.directory)
    try:
        if (lacking := -await asyncio.to_thread(_spare_bytes, directory)) > 0:
            raise BlixardError(
                Code.RESOURCE_EXHAUSTED,
                f"{directory} has no room for what the guest overwrites while its disks are read: "
                f"free at least {(lacking >> 20) + 1} MiB there",
            )
        for disk in found.written:
            await _make(place.here(place.scratch(disk.name)), disk.size_bytes)
    except FileNotFoundError as error:
        raise went_off(place.uuid) from error
    except OSError as error:
        raise translate_os_error(error, f"making a scratch file in {directory}") from error


async def until_full(directory: Path, over: asyncio.Event) -> bool:
    """Wait until the room is about to be used up; False where it is `over` before."""
    spare: deque[int] = deque(maxlen=_LOOKS_AHEAD)
    while not over.is_set():
        try:
            spare.append(await asyncio.to_thread(_spare_bytes, directory))
        except FileNotFoundError:
            break
        if spare[-1] < max(0, spare[0] - spare[-1]):  # at this rate, within as many looks again
            return True
        await asyncio.sleep(LOOK_SECONDS)  # a file system announces nothing
    return False


async def _make(path: Path, size_bytes: int) -> None:
    """By descriptor alone: the directory is the guest's process's, which could put links there."""
    flags = os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC
    fd = await in_thread(lambda: os.open(path, flags, PRIVATE_MODE), undo=os.close)
    try:
        await create_qcow2_in(fd, path, size_bytes)
        guests = await asyncio.to_thread(path.parent.stat)
        os.fchown(fd, guests.st_uid, guests.st_gid)
    finally:
        os.close(fd)


def _spare_bytes(directory: Path) -> int:
    """Less than none where the last bytes are touched."""
    room = os.statvfs(directory)
    return room.f_bavail * room.f_frsize - min(LAST_BYTES, room.f_blocks * room.f_frsize // 4)
