"""Damage to a replica is found before the replica is used, on real qcow2 files."""

from __future__ import annotations

import math
import os
import shutil
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, cast

import pytest

from blixard.hypervisor.contract.checkpoints import BLOCK_BYTES, Extent
from blixard.hypervisor.disks import qemu_nbd, stored_disk
from blixard.hypervisor.host.layout import Layout
from blixard.hypervisor.libvirt.checkpoints.calls import CheckpointCalls
from blixard.model.errors import BlixardError
from blixard.model.formats.boot_state import BootState
from blixard.reconcile.replication.scrub import next_scrub_at
from blixard.replication import boot, health, index, pieces
from blixard.replication.health import ReplicaHealth
from blixard.replication.index import (
    ROOT_DISK_KEY,
    DiskFile,
    ReplicaCheckpoint,
    ReplicaDamagedError,
)
from blixard.replication.store import ReplicaStore
from tests.replication.test_store import VM, VOLUME

TIB = 1 << 40
Writes = Mapping[str, Mapping[Extent, bytes]]


def block(number: int, count: int = 1, *, zero: bool = False) -> Extent:
    return Extent(number * BLOCK_BYTES, count * BLOCK_BYTES, zero)


class Files(CheckpointCalls):
    """The disk calls of the libvirt backend. Without a domain they need no libvirtd."""

    def __init__(self) -> None:
        """Skip the export sessions, because no domain uses these files."""

    def write_disk(self, path: str, size_bytes: int, *, base: Any = None) -> Any:
        return qemu_nbd.open_writer(Path(path), size_bytes, base)


class Replica:
    """A replica with a root disk on an image of two blocks, and a volume."""

    def __init__(self, root: Path, image: Path) -> None:
        self.layout = Layout(root)
        self.directory = self.layout.replicas / VM.uuid
        self.image = image
        self.damage_reports: list[None] = []
        self.restart()

    def restart(self) -> None:
        self.store = ReplicaStore(self.layout, Files(), lambda _: self.image)
        self.store.on_damage = lambda: self.damage_reports.append(None)

    async def send(self, writes: Writes, *, new: bool = False, size: int = 64 << 20) -> None:
        """Deliver a checkpoint. Each extent is filled with the given byte."""
        state = boot.encode_boot_state(BootState(variables=b"variables"))
        announced = ReplicaCheckpoint(
            checkpoint=os.urandom(4).hex(),
            taken_at_ms=1,
            epoch=0,
            quiesced=False,
            image=VM.image_sha256,
            image_format="raw",
            boot=boot.digest(state),
            disks=dict.fromkeys(writes, DiskFile(file="", size_bytes=size)),
        )
        plan = {key: list(parts) for key, parts in writes.items()}
        async with self.store.open_replica(VM.uuid) as replica:
            await self.store.load(replica)
            checkpoint = replica.assign_files(announced, set(writes) if new else set())
            async with replica.receive_checkpoint(checkpoint, plan, state) as incoming:
                for key, parts in writes.items():
                    for extent, byte in parts.items():
                        await incoming.put(
                            *pieces.build_piece(key, [(extent, byte * extent.length)])
                        )

    async def merge(self) -> None:
        async with self.store.open_replica(VM.uuid) as replica:
            await self.store.load(replica)
            await replica.merge()

    async def scrub(self, budget_bytes: int = 1 << 30) -> list[int]:
        """Run one complete pass, and return the bytes that each step read."""
        steps = [await self.store.scrub(VM.uuid, budget_bytes)]
        while (record := await self.store.health(VM.uuid)) is not None and record.position:
            steps.append(await self.store.scrub(VM.uuid, budget_bytes))
        return steps

    def disk(self, key: str) -> Path:
        return (
            self.directory
            / cast("ReplicaCheckpoint", index.read(self.directory).whole).disks[key].file
        )

    def only(self, pattern: str) -> Path:
        (path,) = self.directory.glob(pattern)
        return path

    def as_of_version_0_10(self) -> None:
        for pattern in ("sums-*", "health", "index-*"):
            for path in self.directory.glob(pattern):
                path.unlink()


_TEMPLATES: list[Replica] = []


@pytest.fixture
async def replica(tmp_path: Path, tmp_path_factory: pytest.TempPathFactory) -> Replica:
    """A copy of an intact replica with a delta. Building one takes several processes."""
    if not _TEMPLATES:
        root = tmp_path_factory.mktemp("replica")
        (root / "image").write_bytes(b"i" * (2 * BLOCK_BYTES))
        template = Replica(root, root / "image")
        first = {
            ROOT_DISK_KEY: {block(0, zero=True): b"", block(4): b"r"},
            VOLUME: {block(0, 8): b"v"},
        }
        await template.send(first, new=True)
        await template.send({ROOT_DISK_KEY: {block(5): b"d"}, VOLUME: {}})
        _TEMPLATES.append(template)
    copied = Replica(tmp_path, _TEMPLATES[0].image)
    shutil.copytree(_TEMPLATES[0].directory, copied.directory)
    return copied


def flip(path: Path, offset: int) -> None:
    """Flip one bit as a failing disk does: the file's modification time stays."""
    before = path.stat()
    with path.open("r+b") as file:
        byte = os.pread(file.fileno(), 1, offset)[0]
        os.pwrite(file.fileno(), bytes([byte ^ 1]), offset)
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))


def flip_in(path: Path, content: bytes) -> None:
    flip(path, path.read_bytes().index(content) + len(content) - 1)


def flip_table_entry(path: Path, number: int, byte: int) -> None:
    """In the first L2 table. The lowest bit of an entry's byte 7 means "reads as zeros"."""
    data = path.read_bytes()
    l1 = int.from_bytes(data[40:48], "big")
    l2 = int.from_bytes(data[l1 + 1 : l1 + 8], "big")
    flip(path, l2 + 8 * number + byte)


def truncate(path: Path, count: int) -> None:
    os.truncate(path, path.stat().st_size - count)


CORRUPTIONS: dict[str, Callable[[Replica], None]] = {
    "disk short by a byte": lambda r: truncate(r.disk(VOLUME), 1),
    "disk missing": lambda r: r.disk(VOLUME).unlink(),
    "data bit": lambda r: flip_in(r.disk(VOLUME), b"v" * 99),
    "header": lambda r: flip(r.disk(VOLUME), 0),
    "image path": lambda r: flip_in(r.disk(ROOT_DISK_KEY), b"/image"),
    "table points elsewhere": lambda r: flip_table_entry(r.disk(VOLUME), 1, 4),
    "zeroed block shows the image": lambda r: flip_table_entry(r.disk(ROOT_DISK_KEY), 0, 7),
    "image block reads as zeros": lambda r: flip_table_entry(r.disk(ROOT_DISK_KEY), 1, 7),
    "delta missing": lambda r: r.only("delta-*").unlink(),
    "delta truncated": lambda r: truncate(r.only("delta-*"), 1),
    "delta bit": lambda r: flip_in(r.only("delta-*"), b"d" * 99),
    "boot state": lambda r: flip(r.only("boot-*"), 3),
    "index": lambda r: flip_in(r.only("index"), b"taken_at_ms\x01"),
}


@pytest.mark.parametrize("corruption", CORRUPTIONS)
async def test_damaged_replica_is_not_promoted_and_stays_marked(
    replica: Replica, corruption: str
) -> None:
    CORRUPTIONS[corruption](replica)
    root_disk = replica.disk(ROOT_DISK_KEY)
    with pytest.raises(ReplicaDamagedError):
        await replica.store.promote(VM, [VOLUME])
    assert not replica.layout.vm(VM.uuid).disk.exists()
    assert root_disk.exists(), "the remaining files may be the VM's last data"
    replica.restart()
    with pytest.raises(ReplicaDamagedError):
        await replica.store.complete_checkpoint(VM.uuid)
    assert len(replica.damage_reports) == 1


@pytest.mark.parametrize(
    "corruption", ["disk short by a byte", "table points elsewhere", "boot state"]
)
async def test_nothing_is_merged_into_a_replica_with_a_broken_structure(
    replica: Replica, corruption: str
) -> None:
    CORRUPTIONS[corruption](replica)
    before = replica.disk(ROOT_DISK_KEY).read_bytes()
    with pytest.raises(ReplicaDamagedError):
        await replica.merge()
    assert replica.disk(ROOT_DISK_KEY).read_bytes() == before


async def test_scrub_continues_across_replication_cycles_and_restarts(replica: Replica) -> None:
    await replica.send({ROOT_DISK_KEY: {}, VOLUME: {block(16 * n): b"x" for n in range(1, 40, 4)}})
    assert await replica.store.scrub(VM.uuid, 1) > 0
    await replica.send({ROOT_DISK_KEY: {block(4): b"n"}, VOLUME: {block(0): b"n"}}, size=128 << 20)
    replica.restart()
    assert len(await replica.scrub(1)) > 1
    assert not replica.damage_reports
    flip_in(replica.disk(VOLUME), b"x" * 99)
    await replica.scrub()
    with pytest.raises(ReplicaDamagedError, match="has corrupt data at byte"):
        await replica.store.complete_checkpoint(VM.uuid)


async def test_a_file_that_changed_outside_blixard_is_due_for_a_scrub(replica: Replica) -> None:
    before = health.read(replica.directory)
    assert next_scrub_at(before, before.verified_at, 60) == before.verified_at + 60
    replica.disk(VOLUME).touch()
    await replica.merge()
    assert (
        next_scrub_at(health.read(replica.directory), before.verified_at, 60) == before.verified_at
    )


def test_an_interval_of_zero_leaves_only_requested_scrubs() -> None:
    assert next_scrub_at(ReplicaHealth(verified_at=5.0), 9.0, 0) == math.inf
    assert (
        next_scrub_at(ReplicaHealth(), 9.0, 0)
        == next_scrub_at(ReplicaHealth(verified_at=99.0), 9.0, 0)
        == 9.0
    )


async def test_scrub_of_a_sparse_disk_reads_only_its_data(replica: Replica) -> None:
    last = block(TIB // BLOCK_BYTES - 1)
    await replica.send({ROOT_DISK_KEY: {last: b"e"}}, new=True, size=TIB)
    await replica.send({ROOT_DISK_KEY: {block(0, 1 << 20, zero=True): b""}}, size=TIB)
    assert await replica.scrub() == [3 * BLOCK_BYTES], "the image's two blocks, and the last"
    assert replica.only("sums-*").stat().st_blocks * 512 <= BLOCK_BYTES
    assert not replica.damage_reports


async def test_replica_of_version_0_10_is_updated_gets_checksums_and_is_promoted(
    replica: Replica,
) -> None:
    replica.as_of_version_0_10()
    await replica.send({ROOT_DISK_KEY: {block(6): b"n"}, VOLUME: {}})
    await replica.scrub()
    assert health.read(replica.directory).covered == index.read(replica.directory).disk_files
    offset = replica.disk(ROOT_DISK_KEY).read_bytes().index(b"r" * 99)
    flip(replica.disk(ROOT_DISK_KEY), offset)
    with pytest.raises(ReplicaDamagedError):
        await replica.store.promote(VM, [VOLUME])
    flip(replica.disk(ROOT_DISK_KEY), offset)
    await replica.store.promote(VM, [VOLUME])
    async with stored_disk.open_disk(replica.layout.vm(VM.uuid).disk) as disk:
        data = await disk.read(0, 7 * BLOCK_BYTES)
    assert data[::BLOCK_BYTES] == b"\0i\0\0rdn"


async def test_a_truncated_replica_of_version_0_10_is_found_without_checksums(
    replica: Replica,
) -> None:
    replica.as_of_version_0_10()
    truncate(replica.disk(VOLUME), 4 * BLOCK_BYTES)
    await replica.store.check(VM.uuid, request_scrub=False)
    with pytest.raises(ReplicaDamagedError, match="fails qemu-img check"):
        await replica.store.complete_checkpoint(VM.uuid)


async def test_check_that_cannot_run_is_not_damage(
    replica: Replica, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.hypervisor.disks.check.QEMU_IMG", "false")
    with pytest.raises(BlixardError, match="exited with status 1"):
        await replica.scrub()
    assert await replica.store.complete_checkpoint(VM.uuid) is not None
