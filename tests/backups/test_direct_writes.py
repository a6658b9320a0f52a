"""The borrower of a preallocated disk writes only where and while it may."""

from __future__ import annotations

import errno
import fcntl
import os
import socket
from collections.abc import Sequence
from pathlib import Path

import pytest

from blixard.backups.store_io import attached_file
from blixard.backups.store_io.attached_disk import AttachedDisk
from blixard.backups.store_io.attached_file import AttachedFile
from blixard.fileio.descriptors import SharedDescriptor
from blixard.fileio.nbd import NbdError
from blixard.hypervisor.contract.checkpoints import DiskWriter, Extent
from blixard.hypervisor.disks import preallocation, qemu_nbd
from blixard.model.errors import BlixardError
from tests.backups.test_pipeline import preallocate_everything
from tests.support.vm.backups import BLOCK, seeded_bytes

SIZE = 3 * BLOCK
BLOCKS = [(offset, seeded_bytes(offset)) for offset in range(0, SIZE, BLOCK)]


@pytest.fixture
def path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    preallocate_everything(monkeypatch, tmp_path)
    return tmp_path / "disk.qcow2"


async def borrow_second_block(writer: DiskWriter) -> tuple[AttachedDisk, AttachedFile]:
    assert await writer.allocate([Extent(BLOCK, BLOCK)])
    with writer.lend() as lent:
        assert lent is not None and lent.file is not None
        disk = AttachedDisk(socket.socket(fileno=os.dup(lent.descriptor.fileno())), 0)
        received = SharedDescriptor(os.dup(lent.file.descriptor.fileno()))
        disk.file = AttachedFile(received, lent.file.mapping, disk.connection.is_closed)
    return disk, disk.file


async def test_other_blocks_go_through_qemu_and_the_loan_ends_with_the_writer(path: Path) -> None:
    async with qemu_nbd.open_writer(path, SIZE, None) as writer:
        disk, file = await borrow_second_block(writer)
        disk.write_blocks(BLOCKS)
    with pytest.raises(NbdError):
        file.write_blocks([(BLOCK, bytes(BLOCK))])
    async with qemu_nbd.serve_disk(path, ("",)) as (client,):
        is_intact = await client.read(0, SIZE) == b"".join(data for _, data in BLOCKS)
    assert is_intact


async def test_a_stalled_write_keeps_a_retry_out(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def retry(fd: int, parts: Sequence[bytes], offset: int) -> int:
        return preallocation.should_preallocate(path, [])

    monkeypatch.setattr(attached_file, "write_parts", retry)
    async with qemu_nbd.open_writer(path, SIZE, None) as writer:
        disk, _ = await borrow_second_block(writer)
        with pytest.raises(BlixardError, match="still writing"):
            disk.write_blocks(BLOCKS)
        assert not await writer.allocate([])


async def test_the_lock_of_a_killed_borrower_ends_with_the_writer(path: Path) -> None:
    async with qemu_nbd.open_writer(path, SIZE, None) as writer:
        await writer.allocate([Extent(0, SIZE)])
        with writer.lend() as lent:
            fcntl.flock(lent.file.descriptor, fcntl.LOCK_SH)
    assert preallocation.should_preallocate(path, [Extent(0, SIZE)])


async def test_a_flush_covers_direct_writes(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with qemu_nbd.open_writer(path, SIZE, None) as writer:
        await borrow_second_block(writer)
        synced: list[SharedDescriptor] = []
        monkeypatch.setattr(os, "fsync", synced.append)
        await writer.flush()
        assert [os.fstat(each.fileno()).st_ino for each in synced] == [path.stat().st_ino]


def test_a_full_file_system_is_an_error_of_the_disk() -> None:
    file = AttachedFile(SharedDescriptor(os.open("/dev/full", os.O_WRONLY)), [(0, SIZE, 0)])
    with pytest.raises(NbdError, match=os.strerror(errno.ENOSPC)):
        file.write_blocks(BLOCKS)
