"""A promotion that leaves the data unread still finds every damage, on real qcow2 files."""

from __future__ import annotations

from pathlib import Path
from uuid import uuid4

import pytest
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import Disk, Domain, Overlay
from blixard.hypervisor.contract.checkpoints import BLOCK_BYTES
from blixard.hypervisor.disks import bitmap_files
from blixard.model.errors import BlixardError, Code
from blixard.model.verification import VerificationRecord, VerificationState
from blixard.replication import health, promotion, unverified
from blixard.replication.index import ROOT_DISK_KEY, ReplicaDamagedError
from blixard.replication.promoted import PromotedDisks
from blixard.replication.promotion import PromotionPolicy
from blixard.replication.store import ReplicaStore
from tests.hypervisor.checkpoint_reader import write_as_guest
from tests.hypervisor.conftest import libvirt_host
from tests.hypervisor.hosts import LibvirtHost
from tests.replication.test_store import VM, VOLUME
from tests.replication.test_verify import CORRUPTIONS, TIB, Files, Replica, block, flip, replica

__all__ = ["libvirt_host", "replica"]

WEEKLY = PromotionPolicy(scrub_interval_seconds=7 * 86_400)
FOUND_LATER = ("data bit", "zeroed block shows the image", "image block reads as zeros")


@pytest.fixture(autouse=True)
def _no_replica_is_small(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(promotion, "SMALL_BYTES", 0)


async def promote(replica: Replica, policy: PromotionPolicy = WEEKLY) -> None:
    store = ReplicaStore(replica.layout, Files(), lambda _: replica.image, policy)
    await store.promote(VM, [VOLUME], may_verify_later=True)


@pytest.mark.parametrize("corruption", [*sorted(CORRUPTIONS.keys() - FOUND_LATER), "virtual size"])
async def test_structure_index_and_deltas_are_checked_before_the_start(
    replica: Replica, corruption: str
) -> None:
    CORRUPTIONS.get(corruption, lambda r: flip(r.disk(VOLUME), 29))(replica)
    with pytest.raises(ReplicaDamagedError):
        await promote(replica)
    assert not replica.layout.vm(VM.uuid).disk.exists()


@pytest.mark.parametrize("reason", ["setting", "no scrubs", "overdue", "modified", "marked"])
async def test_all_data_is_verified_before_the_start(replica: Replica, reason: str) -> None:
    CORRUPTIONS["data bit"](replica)
    if reason == "overdue":
        record = health.read(replica.directory)
        health.write(
            replica.directory, replace(record, verified_at=record.verified_at - 15 * 86_400)
        )
    elif reason == "marked":
        await replica.scrub()
    await replica.store.check(VM.uuid, request_scrub=True)
    if reason == "modified":
        replica.disk(VOLUME).touch()
    policies = {
        "setting": PromotionPolicy(always_verify=True, scrub_interval_seconds=86_400),
        "no scrubs": PromotionPolicy(),
    }
    with pytest.raises(ReplicaDamagedError, match="has corrupt data"):
        await promote(replica, policies.get(reason, WEEKLY))


async def test_daemon_restarts_do_not_make_a_replica_suspect(replica: Replica) -> None:
    for _ in range(2):
        await replica.store.check(VM.uuid, request_scrub=True)
    await promote(replica)
    assert unverified.read(replica.layout.vm(VM.uuid)) is not None


async def test_repeated_promotion_tracks_the_writes_to_every_disk(
    replica: Replica, monkeypatch: pytest.MonkeyPatch
) -> None:
    add = bitmap_files.add

    async def add_and_fail(path: Path, name: str) -> None:
        await add(path, name)
        monkeypatch.setattr(bitmap_files, "add", add)
        raise BlixardError(Code.UNAVAILABLE, "interrupted")

    monkeypatch.setattr(bitmap_files, "add", add_and_fail)
    with pytest.raises(BlixardError, match="interrupted"):
        await promote(replica)
    await promote(replica)
    files = replica.layout.vm(VM.uuid)
    note = unverified.read(files)
    assert note is not None
    for disk in (files.disk, replica.layout.volume(VOLUME)):
        assert bitmap_files.list_bitmaps(disk) == {note.checkpoint: True}


async def running_guest(
    host: LibvirtHost, corruption: str = "", *, size: int = 64 << 20, read_only: bool = False
) -> tuple[Domain, PromotedDisks]:
    """Promote a replica like that of the `replica` fixture, and start a guest on its disks."""
    stored, vm = Replica(host.root, host.bases[True]), replace(VM, uuid=str(uuid4()))
    root = {block(0, zero=True): b"", block(4): b"r", block(size // BLOCK_BYTES - 1): b"e"}
    await stored.send({ROOT_DISK_KEY: root, VOLUME: {block(0, 8): b"v"}}, new=True, size=size)
    if corruption:
        CORRUPTIONS[corruption](stored)
    stored.directory.rename(stored.directory.with_name(vm.uuid))
    store = ReplicaStore(stored.layout, host.backend, lambda _: stored.image, WEEKLY)
    await store.promote(vm, [VOLUME], read_only=[VOLUME] * read_only, may_verify_later=True)
    files = stored.layout.vm(vm.uuid)
    domain = host.domain(
        uuid=vm.uuid,
        seed=False,
        directory=str(files.directory),
        console_log=str(files.console_log),
        overlay=Overlay(
            path=str(files.disk), base_path=str(stored.image), base_format="raw", size_bytes=size
        ),
        disks=(Disk(name="data", path=str(stored.layout.volume(VOLUME)), read_only=read_only),),
    )
    await host.backend.define(domain)
    await host.backend.start(vm.uuid)
    return domain, PromotedDisks(host.backend, vm.uuid, files)


async def verify(disks: PromotedDisks) -> VerificationRecord:
    record = VerificationRecord()
    while record.state is VerificationState.RUNNING:
        record = await disks.verify_slice(record, {VOLUME: "data"})
    return record


@pytest.mark.libvirt
@pytest.mark.long
@pytest.mark.parametrize(
    ("corruption", "read_only"), [*((name, False) for name in FOUND_LATER), ("data bit", True)]
)
async def test_corrupt_data_is_found_while_the_guest_runs(
    libvirt_host: LibvirtHost, corruption: str, read_only: bool
) -> None:
    domain, disks = await running_guest(libvirt_host, corruption, read_only=read_only)
    await write_as_guest(libvirt_host, domain, 4 * BLOCK_BYTES, 1)
    (damage,) = (await verify(disks)).damage
    offset = BLOCK_BYTES if corruption == "image block reads as zeros" else 0
    assert damage.volume == ("data" if corruption == "data bit" else "")
    assert damage.problem == f"has corrupt data at byte {offset} of the disk"


@pytest.mark.libvirt
@pytest.mark.parametrize(
    "event",
    ["none", *(pytest.param(name, marks=pytest.mark.long) for name in ("stop", "revert"))],
)
async def test_changes_to_sparse_terabyte_disks_are_not_damage(
    libvirt_host: LibvirtHost, event: str
) -> None:
    host, backend = libvirt_host, libvirt_host.backend
    domain, disks = await running_guest(host, size=TIB)
    await write_as_guest(host, domain, 4 * BLOCK_BYTES + 512, 1)
    await write_as_guest(host, domain, TIB // 2, 2)
    await write_as_guest(host, domain, 0, 0, 2 * BLOCK_BYTES, path=domain.disks[0].path)
    await backend.grow_disk(domain.uuid, 2 * TIB)
    await backend.snapshot_create(domain.uuid, "before", "")
    if event == "stop":
        await backend.destroy(domain.uuid)
    elif event == "revert":
        await backend.snapshot_revert(domain.uuid, "before")
    record = await verify(disks)
    expected = ("incomplete", 0) if event == "revert" else ("passed", 8 * BLOCK_BYTES)
    assert (record.state, record.verified_bytes) == expected
    assert not await backend.chains(domain.uuid)
