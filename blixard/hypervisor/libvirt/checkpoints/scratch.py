"""Provides and monitors the scratch space of a checkpoint export.

QEMU copies a block to a scratch file before the guest overwrites the block, unless the reader no
longer needs the block. By default, the files are in libvirt's per-domain directory. AppArmor lets
QEMU open files nowhere else, so qemu-nbd serves the files of any other directory through a socket.
"""

from __future__ import annotations

import asyncio
import os
import tempfile
from collections import deque
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path

from blixard.aiokit.blocking import closing_in_thread, in_thread
from blixard.fileio.descriptors import closing_fd
from blixard.hypervisor.disks import qemu_nbd
from blixard.hypervisor.disks.qemu_img import BlockNode, create_qcow2_in
from blixard.hypervisor.host.files import PRIVATE_MODE, file_errors, translate_os_error
from blixard.hypervisor.libvirt.checkpoints.bitmaps import (
    DomainDisks,
    ObservedDisk,
    power_changed_error,
)
from blixard.hypervisor.libvirt.checkpoints.pull_job import JobPaths, needs_block_job
from blixard.model.errors import BlixardError, Code

FREE_BYTES_MIN = 1 << 30
"""The reserve: the space that must stay free, capped at a quarter of the file system's size.

By default, the scratch files are on the root file system, which the system journal and the Raft
log need too.
"""
POLL_SECONDS = 0.1
RAW_BYTES_MAX = (16 << 40) - (1 << 20)
"""Larger disks get a qcow2 scratch file, because ext4 limits a file to just under 16 TiB."""
_LOOKAHEAD_POLLS = 10


class ScratchSpace:
    """The scratch space of one export of a running guest.

    :param configured: the directory from the settings; None for the per-domain directory.
    """

    def __init__(self, domain_disks: DomainDisks, paths: JobPaths, configured: Path | None) -> None:
        self._disks, self._paths = domain_disks.files.writable, paths
        # qemu-nbd exits with the daemon, after which a block job would fail the guest's writes.
        self._is_served = configured is not None and not needs_block_job(domain_disks)
        self.directory = (
            configured if configured and self._is_served else paths.local_path(paths.directory)
        )

    async def create(self, cleanup: AsyncExitStack) -> dict[str, BlockNode]:
        """Create a file for each writable disk. Return QEMU's options for each, by target name.

        Raises RESOURCE_EXHAUSTED if too little space is free, CONFLICT if the guest has stopped,
        and FAILED_PRECONDITION if the configured directory is unusable.
        """
        if not self._disks:
            return {}
        if self._is_served and not await in_thread(self.directory.is_dir):
            message = (
                f"{self.directory} is not a directory: create or mount it, or change the setting "
                "bulk.scratch_dir"
            )
            raise BlixardError(Code.FAILED_PRECONDITION, message)
        try:
            if (lacking := -await asyncio.to_thread(_spare_bytes, self.directory)) > 0:
                raise BlixardError(
                    Code.RESOURCE_EXHAUSTED,
                    f"{self.directory} has too little free space for the blocks that the guest "
                    f"overwrites while its disks are read: free at least {(lacking >> 20) + 1} MiB "
                    "there, or change the setting bulk.scratch_dir",
                )
            create = partial(self._serve_file, cleanup) if self._is_served else self._create_file
            return {disk.name: await create(disk) for disk in self._disks}
        except FileNotFoundError as error:
            raise power_changed_error(self._paths.uuid) from error
        except OSError as error:
            operation = f"creating a scratch file in {self.directory}"
            raise translate_os_error(error, operation) from error

    async def _create_file(self, disk: ObservedDisk) -> BlockNode:
        """Create a scratch file, and access it only through its file descriptor.

        QEMU can write to the directory, so a compromised QEMU could replace the path with a link.
        """
        name = self._paths.scratch(disk.name)
        path, flags = self._paths.local_path(name), os.O_RDWR | os.O_CREAT | os.O_EXCL
        fd = await in_thread(lambda: os.open(path, flags, PRIVATE_MODE), undo=os.close)
        with closing_fd(fd):
            options = await _format(fd, path, disk.size_bytes)
            directory_stat = await asyncio.to_thread(path.parent.stat)
            os.fchown(fd, directory_stat.st_uid, directory_stat.st_gid)
        # Locking is off because AppArmor allows no locks in this directory.
        return options | {"file": {"driver": "file", "filename": str(name), "locking": "off"}}

    async def _serve_file(self, cleanup: AsyncExitStack, disk: ObservedDisk) -> BlockNode:
        """Serve a file without a name, whose space is freed even if the daemon is killed."""

        def create() -> int:
            with (
                file_errors(f"creating a scratch file in {self.directory}"),
                tempfile.TemporaryFile(dir=self.directory) as file,
            ):
                return os.dup(file.fileno())

        socket = self._paths.scratch_socket(disk.name)
        async with closing_in_thread(await in_thread(create, undo=os.close)) as fd:
            options = await _format(fd, self.directory, disk.size_bytes)
            await cleanup.enter_async_context(
                qemu_nbd.serve_to_guest(
                    fd, options, disk.size_bytes, self._paths.local_path(socket)
                )
            )
        server = {"type": "unix", "path": str(socket)}
        return {"driver": "nbd", "server": server, "discard": "unmap"}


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


async def _format(fd: int, path: Path, size_bytes: int) -> BlockNode:
    """Turn an empty file into an image of this size, and return QEMU's options for the image."""
    # The file need not survive QEMU's exit.
    options: BlockNode = {"cache": {"no-flush": True}}
    if size_bytes > RAW_BYTES_MAX:
        await create_qcow2_in(fd, path, size_bytes)
        # qcow2 would allocate tables for each discarded range, more than the discard frees.
        return options | {"driver": "qcow2", "discard": "ignore"}
    await in_thread(partial(os.ftruncate, fd, size_bytes))
    return options | {"driver": "raw", "discard": "unmap"}


def _spare_bytes(directory: Path) -> int:
    """Return the free space above the reserve; negative if the reserve is being used."""
    stats = os.statvfs(directory)
    return stats.f_bavail * stats.f_frsize - min(
        FREE_BYTES_MIN, stats.f_blocks * stats.f_frsize // 4
    )
