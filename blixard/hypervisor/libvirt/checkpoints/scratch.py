"""Creates and monitors the scratch files of a pull-mode backup job.

The job exports a running guest's disks as they were when the job began. To preserve that content,
QEMU copies each block to a scratch file before the guest overwrites the block. The guest's write
fails if that copy fails, so the job is ended before space runs out.
"""

from __future__ import annotations

import asyncio
import os
from collections import deque
from pathlib import Path

from blixard.aiokit.blocking import in_thread
from blixard.fileio.descriptors import closing_fd
from blixard.hypervisor.disks.qemu_img import create_qcow2_in
from blixard.hypervisor.host.files import PRIVATE_MODE, translate_os_error
from blixard.hypervisor.libvirt.checkpoints.bitmaps import DomainDisks, power_changed_error
from blixard.hypervisor.libvirt.checkpoints.pull_job import JobPaths
from blixard.model.errors import BlixardError, Code

FREE_BYTES_MIN = 1 << 30
"""The reserve: the space that must stay free, capped at a quarter of the file system's size.

The scratch files are usually on the root file system, which the system journal and the Raft log
need too.
"""
POLL_SECONDS = 0.1
_LOOKAHEAD_POLLS = 10


async def make_scratch_files(domain_disks: DomainDisks, paths: JobPaths) -> None:
    """Create a scratch file for each writable disk.

    Raises RESOURCE_EXHAUSTED if too little space is free, and CONFLICT if the guest has stopped.
    """
    directory = paths.local_path(paths.directory)
    try:
        if (lacking := -await asyncio.to_thread(_spare_bytes, directory)) > 0:
            raise BlixardError(
                Code.RESOURCE_EXHAUSTED,
                f"{directory} has too little free space for the blocks that the guest overwrites "
                f"while its disks are read: free at least {(lacking >> 20) + 1} MiB there",
            )
        for disk in domain_disks.writable:
            await _create_file(paths.local_path(paths.scratch(disk.name)), disk.size_bytes)
    except FileNotFoundError as error:
        raise power_changed_error(paths.uuid) from error
    except OSError as error:
        raise translate_os_error(error, f"creating a scratch file in {directory}") from error


async def wait_until_full(directory: Path, stop: asyncio.Event) -> bool:
    """Wait until space is about to run out and return True; False if `stop` is set first."""
    spare: deque[int] = deque(maxlen=_LOOKAHEAD_POLLS)
    while not stop.is_set():
        try:
            spare.append(await asyncio.to_thread(_spare_bytes, directory))
        except FileNotFoundError:
            break
        # Check whether the space would run out within `_LOOKAHEAD_POLLS` polls if it kept shrinking
        # at the recent rate.
        if spare[-1] < max(0, spare[0] - spare[-1]):
            return True
        await asyncio.sleep(POLL_SECONDS)  # file systems have no free-space events
    return False


async def _create_file(path: Path, size_bytes: int) -> None:
    """Create a scratch file, and access it only through its file descriptor.

    QEMU can write to the directory, so a compromised QEMU could replace the path with a link.
    """
    flags = os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC
    fd = await in_thread(lambda: os.open(path, flags, PRIVATE_MODE), undo=os.close)
    with closing_fd(fd):
        await create_qcow2_in(fd, path, size_bytes)
        directory_stat = await asyncio.to_thread(path.parent.stat)
        os.fchown(fd, directory_stat.st_uid, directory_stat.st_gid)


def _spare_bytes(directory: Path) -> int:
    """Return the free space above the reserve; negative if the reserve is being used."""
    stats = os.statvfs(directory)
    return stats.f_bavail * stats.f_frsize - min(
        FREE_BYTES_MIN, stats.f_blocks * stats.f_frsize // 4
    )
