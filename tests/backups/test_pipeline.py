"""The IO process backs up and restores real qcow2 files over its own connections to qemu-nbd."""

from __future__ import annotations

import errno
import hashlib
import json
import os
import signal
import subprocess
from collections.abc import AsyncIterator, Callable
from contextlib import nullcontext
from functools import partial, partialmethod
from pathlib import Path
from typing import Any

import pytest

from blixard.backups import contents, store_handle, transfer
from blixard.backups.disk_copy import DiskCopy
from blixard.backups.keys import create_key
from blixard.backups.lease import LeasePurpose
from blixard.backups.manifest import LIST_SPAN_BYTES, StoredContent
from blixard.backups.packs import CorruptDataError
from blixard.backups.raw_file import RawFile
from blixard.backups.store_handle import OpenStore
from blixard.backups.store_io import protocol
from blixard.backups.store_io.tasks import WritePack
from blixard.backups.stores import BackupStores, open_directory
from blixard.backups.transfer import Checkpoint, Transfer, open_reader
from blixard.hypervisor.contract.backend import Overlay
from blixard.hypervisor.disks import nbd, preallocation, qemu_img, qemu_nbd
from blixard.hypervisor.disks.reader_lock import ReaderHold
from blixard.hypervisor.host.mounts import read_mount
from blixard.hypervisor.libvirt.checkpoints.disk_readers import ExtentSelection, NbdReader
from blixard.model.errors import BlixardError, Code
from blixard.model.volume import MIB
from blixard.services.backup.restore_files import write_runs
from tests.backups.test_store import flip
from tests.support.vm.backups import BLOCK, expect_error, seeded_bytes, store_files

DATA = seeded_bytes("data", 3 * MIB)


class Host:
    """An encrypted store, an original disk, and the disk that is restored from its backup."""

    def __init__(self, root: Path, stores: BackupStores) -> None:
        self.root, self.stores = root, stores
        self.original, self.restored = root / "original.qcow2", root / "restored.qcow2"
        self.base: Overlay | None = None
        self.content, self.checkpoint = StoredContent(), Checkpoint()

    def use_image(self, data: bytes, *, has_subclusters: bool = False) -> None:
        (image := self.root / "image").write_bytes(data)
        self.base = Overlay(
            path="",
            base_path=str(image),
            base_format="raw",
            size_bytes=0,
            has_subclusters=has_subclusters,
        )

    async def back_up(self, size_bytes: int, writes: dict[int, bytes]) -> None:
        async with qemu_nbd.open_writer(self.original, size_bytes, self.base) as writer:
            for offset, data in writes.items():
                await writer.write(offset, data)
        contexts, options = (nbd.ALLOCATION, nbd.DEPTH), ("--read-only", "--allocation-depth")
        async with (
            self.stores.open_store("") as handle,
            qemu_nbd.serve_disk(self.original, contexts, *options, lendable=True) as clients,
        ):
            selection = ExtentSelection.OWN if self.base else ExtentSelection.DATA
            reader, copy = NbdReader(*clients, selection, ReaderHold()), DiskCopy(None)
            await reader.find_extents()
            await handle.run(lambda store: store.take_lease(LeasePurpose.WRITE))
            copy.add_changes(reader, size_bytes)
            for index in copy.dirty_lists:
                await copy.copy_dirty(index, reader, handle, lambda count: None)
            await handle.run(lambda store: store.chunks.flush())
        self.content = copy.content

    async def restore(self, on_saved: Callable[[], None] = lambda: None) -> None:
        async def save(checkpoint: Checkpoint) -> None:
            await writer.flush()
            self.checkpoint = checkpoint
            on_saved()

        async with (
            self.stores.open_store("") as handle,
            qemu_nbd.open_writer(self.restored, self.content.size_bytes, self.base) as writer,
        ):
            write = partial(write_runs, writer, with_zeros=self.base is not None)
            copy = Transfer(write, lambda count: None, self.checkpoint, save)
            await copy.run(handle, await handle.run(open_reader), self.content, writer)

    def assert_restored(self) -> None:
        subprocess.run(["qemu-img", "compare", self.original, self.restored], check=True)
        subprocess.run(["qemu-img", "check", self.restored], check=True)


def newest_child(program: str) -> int:
    return int(subprocess.check_output(["pgrep", "-nf", "-P", str(os.getpid()), program]))


@pytest.fixture
async def host(tmp_path: Path) -> AsyncIterator[Host]:
    create_key(tmp_path / "key")
    async with open_directory(tmp_path / "store", tmp_path / "key") as stores:
        await stores.initialise("")
        yield Host(tmp_path, stores)


def preallocate_everything(monkeypatch: pytest.MonkeyPatch, directory: Path) -> None:
    monkeypatch.setattr(preallocation, "DATA_BYTES_MIN", 1)
    monkeypatch.setattr(preallocation, "FILE_SYSTEMS", {read_mount(directory).file_system})


@pytest.fixture(params=["nbd", "direct"])
def is_direct(
    request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> bool:
    if request.param == "direct":
        preallocate_everything(monkeypatch, tmp_path)
    return bool(request.param == "direct")


def fail_nbd_writes(monkeypatch: pytest.MonkeyPatch, number: int) -> None:
    def with_errors(node: dict[str, Any]) -> str:
        rules = [{"event": "write_aio", "errno": number}]
        file = {"driver": "blkdebug", "image": node["file"], "inject-error": rules}
        return f"json:{json.dumps(node | {'file': file})}"

    monkeypatch.setattr(qemu_nbd, "json_filename", with_errors)


@pytest.fixture
async def two_steps(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    """A backup whose restore saves a checkpoint before it reads the second half of the data."""
    monkeypatch.setattr(transfer, "CHECKPOINT_BYTES", BLOCK)
    monkeypatch.setattr("blixard.backups.reading.WINDOW_LISTS", 1)
    await host.back_up(32 * MIB, {0: DATA[:MIB], LIST_SPAN_BYTES: DATA[-MIB:]})


@pytest.mark.parametrize("kind", ["sparse", "overlay", "subclusters", "2 TiB"])
async def test_a_disk_is_restored_without_passing_through_the_daemon(
    host: Host, monkeypatch: pytest.MonkeyPatch, kind: str, is_direct: bool
) -> None:
    received, receive = [], protocol.receive_bytes
    monkeypatch.setattr(
        protocol, "receive_bytes", lambda *call: received.append(call[1]) or receive(*call)
    )
    monkeypatch.delattr(nbd.NbdClient, "read")
    monkeypatch.setattr("blixard.backups.packs.PACK_BYTES", MIB)
    if kind in {"overlay", "subclusters"}:
        host.use_image(seeded_bytes("image", MIB), has_subclusters=kind == "subclusters")
    size = 2 << 40 if kind == "2 TiB" else 40 * MIB + 512
    writes = {BLOCK: bytes(BLOCK), 3 * BLOCK + 9: b"unaligned", 15 * MIB: DATA}
    await host.back_up(size, writes | {size // 2: b"same" * MIB, size - 4: b"last"})
    if is_direct:
        fail_nbd_writes(monkeypatch, errno.EIO)
    await host.restore()
    host.assert_restored()
    assert host.restored.stat().st_size < 9 * MIB
    assert sum(received) < 2 * BLOCK


async def test_data_that_a_clone_already_has_is_not_written(
    host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    host.use_image(DATA)
    await host.back_up(4 * MIB, {0: DATA[:MIB], 2 * MIB: b"changed"})
    monkeypatch.setattr(nbd.NbdClient, "lend", partialmethod(nbd.NbdClient.lend, len(DATA)))
    await host.restore()
    host.assert_restored()
    assert host.restored.stat().st_size < MIB


@pytest.mark.usefixtures("is_direct")
async def test_a_damaged_chunk_never_reaches_the_disk(host: Host) -> None:
    await host.back_up(4 * MIB, {0: DATA})
    flip(*store_files(host.root / "store", "packs"), 100)
    with pytest.raises(CorruptDataError):
        await host.restore()
    async with qemu_nbd.serve_disk(host.restored, ("",)) as (disk,):
        is_as_expected = await disk.read(0, len(DATA)) == bytes(BLOCK) + DATA[BLOCK:]
    assert is_as_expected
    host.content = StoredContent(BLOCK + 512, host.content.lists)
    host.restored.unlink()
    with pytest.raises(CorruptDataError):  # The second block is too long for this disk.
        await host.restore()


@pytest.mark.usefixtures("is_direct")
async def test_a_failing_disk_is_not_blamed_on_the_store(
    host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    await host.back_up(4 * MIB, {0: DATA})
    codes = {errno.ENOSPC: Code.RESOURCE_EXHAUSTED, errno.EIO: Code.FAILED_PRECONDITION}
    for number, code in codes.items():
        fail_nbd_writes(monkeypatch, number)
        monkeypatch.setattr(qemu_img, "json_filename", qemu_nbd.json_filename)
        error = await expect_error(host.restore())
        assert (error.code, error.message) == (code, f"{host.restored}: {os.strerror(number)}")
    assert not store_files(host.root / "store", "work")


@pytest.mark.usefixtures("two_steps", "is_direct")
@pytest.mark.parametrize("victim", ["store_io", "qemu-nbd"])
async def test_a_restore_continues_after_a_kill(host: Host, victim: str) -> None:
    error = await expect_error(host.restore(lambda: os.kill(newest_child(victim), signal.SIGKILL)))
    assert (error.code, host.checkpoint.data_bytes) == (Code.UNAVAILABLE, MIB)
    await host.restore()
    host.assert_restored()


@pytest.mark.usefixtures("two_steps", "is_direct")
async def test_a_hung_io_process_does_not_keep_the_disk(
    host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    pid = newest_child("store_io")
    monkeypatch.setattr(store_handle, "_CLOSE_TIMEOUT_SECONDS", 0)
    monkeypatch.setattr(qemu_nbd, "_EXIT_TIMEOUT_SECONDS", None)

    def hang() -> None:
        os.kill(pid, signal.SIGSTOP)
        raise BlixardError(Code.UNAVAILABLE, "the store is not responding")

    try:
        await expect_error(host.restore(hang))
    finally:
        os.kill(pid, signal.SIGCONT)
    await host.restore()
    host.assert_restored()


@pytest.mark.usefixtures("two_steps")
async def test_a_job_sends_heartbeats_while_its_disk_hangs(
    host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    stopped, heartbeats, heartbeat = [], [], OpenStore.heartbeat

    def stop_once() -> None:
        if not stopped:
            stopped.append(newest_child("qemu-nbd"))
            os.kill(stopped[0], signal.SIGSTOP)

    def resume_later(store: OpenStore) -> None:
        heartbeats.extend(stopped)
        if len(heartbeats) == 10:  # more than the remaining steps send without waiting
            os.kill(stopped[0], signal.SIGCONT)
        heartbeat(store)

    monkeypatch.setattr(OpenStore, "heartbeat", resume_later)
    await host.restore(stop_once)
    host.assert_restored()


@pytest.mark.usefixtures("two_steps")
async def test_a_checkpoint_counts_preallocated_space(
    host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    preallocate_everything(monkeypatch, host.root)
    saved = []
    await host.restore(
        lambda: saved.append((host.checkpoint.data_bytes, host.checkpoint.used_bytes))
    )
    assert saved[:3] == [(MIB, MIB), (MIB, 2 * MIB), (2 * MIB, 2 * MIB)]


async def test_the_io_process_reads_and_hashes_an_image(
    host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    with (image := host.root / "image").open("wb") as sparse:
        sparse.seek(LIST_SPAN_BYTES)
        sparse.write(DATA + DATA + b"end")
    monkeypatch.delattr(os, "pread")
    file = await RawFile.open(image, os.O_RDONLY)
    async with host.stores.open_store("") as handle:
        await handle.run(lambda store: store.take_lease(LeasePurpose.WRITE))

        async def back_up(size_bytes: int) -> str:
            with file.lend() as lent:
                backup = contents.FileBackup(lent, size_bytes)
                while backup.done_bytes < size_bytes:
                    await handle.run(lambda store: backup.step(store.chunks))
            return backup.sha256

        assert await back_up(file.size_bytes) == hashlib.sha256(image.read_bytes()).hexdigest()
        with pytest.raises(OSError, match="Input/output"):
            await back_up(file.size_bytes + 1)


async def test_a_job_that_has_lost_a_pack_cannot_flush(host: Host) -> None:
    async with host.stores.open_store("") as handle:
        lease = await handle.run(lambda store: store.take_lease(LeasePurpose.WRITE))
        await handle.run(lambda store: contents.store_bytes(store.chunks, b"data"))
        (host.root / "store/work" / lease.name / "draft-pack").touch()
        for _ in range(2):
            error = await expect_error(handle.run(lambda store: store.chunks.flush()))
            assert "File exists" in error.message


async def test_a_read_only_store_gets_no_pack(host: Host) -> None:
    host.stores.is_read_only = lambda: True
    async with host.stores.open_store("") as handle:
        write = handle.run(
            lambda store: store.directory.pipeline.run(WritePack("a", []), store.path / "a")
        )
        assert "is read-only" in (await expect_error(write)).message


async def test_a_read_that_outlasts_its_session_is_discarded() -> None:
    hold = ReaderHold()
    with pytest.raises(BlixardError, match="interrupted: preempted"), hold.guard(nullcontext()):
        await hold.end("preempted")
