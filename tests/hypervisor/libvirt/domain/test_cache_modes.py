"""The cache and AIO modes of real guests with disks on btrfs."""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

pytest.importorskip("libvirt")

from blixard.cli.doctor import disk_cache
from blixard.hypervisor.contract.backend import Disk, Domain
from blixard.hypervisor.contract.pools import DiskMove
from blixard.hypervisor.host.layout import Layout, pool_root
from blixard.hypervisor.libvirt.xml.text import from_xml
from blixard.model.volume import MIB
from tests.cli.doctor.test_checks import GOOD
from tests.hypervisor.checkpoint_reader import CheckpointMirror, stopped_disk, write_as_guest
from tests.hypervisor.contract.test_pools import proceed
from tests.hypervisor.hosts import LibvirtHost
from tests.hypervisor.migration_hosts import LibvirtHostPair, open_pair
from tests.support.storage.btrfs import mounted_btrfs
from tests.system.faults.libvirt_host import LibvirtHost as Namespaces

pytestmark = [pytest.mark.libvirt, pytest.mark.long]

DIRECT, BUFFERED = ("none", "native"), ("writeback", None)


@pytest.fixture(scope="module")
def btrfs() -> Iterator[Path]:
    with mounted_btrfs() as path:
        yield path


def modes(host: LibvirtHost, domain: Domain) -> list[tuple[str | None, str | None]]:
    drivers = from_xml(host.virsh("dumpxml", domain.uuid)).iterfind("devices/disk/driver[@cache]")
    return [(driver.get("cache"), driver.get("io")) for driver in drivers]


def doctor_warnings(disk: Disk) -> list[str]:
    findings = disk_cache.check_disk_cache(
        dataclasses.replace(GOOD, direct_disks=disk_cache.gather())
    )
    return [finding.message for finding in findings if disk.path in finding.message]


async def volume(host: LibvirtHost, directory: Path, name: str) -> Disk:
    disk = Disk(name=name, path=str(directory / f"{name}.qcow2"))
    await host.backend.create_volume(disk.path, MIB)
    return disk


@pytest.mark.parametrize("event", ["boot", "resume", "revert", "revert-and-boot"])
async def test_guest_of_an_older_version_is_at_risk_until_qemu_starts_again(
    libvirt_host: LibvirtHost, btrfs: Path, monkeypatch: pytest.MonkeyPatch, event: str
) -> None:
    host, disk = libvirt_host, await volume(libvirt_host, btrfs, event)
    domain = host.domain(disks=(disk,))
    with monkeypatch.context() as older:
        older.setattr("blixard.hypervisor.host.direct_io.CHECKSUMMING_FILE_SYSTEMS", ())
        await host.backend.define(domain)
        await host.backend.snapshot_create(domain.uuid, "revert-and-boot", "")
        await host.backend.start(domain.uuid)
    (warning,) = doctor_warnings(disk)
    assert domain.name in warning

    if event.startswith("revert"):
        await host.backend.snapshot_create(domain.uuid, "revert", "")
        await host.backend.snapshot_revert(domain.uuid, event, run=True)
    else:
        await asyncio.to_thread(
            host.virsh, "destroy" if event == "boot" else "managedsave", domain.uuid
        )
        await host.backend.start(domain.uuid)
    assert (modes(host, domain), doctor_warnings(disk)) == ([DIRECT, BUFFERED], [])


async def test_hot_plug_and_live_move(libvirt_host: LibvirtHost, btrfs: Path) -> None:
    host, domain = libvirt_host, libvirt_host.domain()
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    plugged, moving = await volume(host, btrfs, "plugged"), await volume(host, host.root, "moving")
    domain = replace(domain, disks=(plugged, moving))
    await host.backend.define(domain)
    await host.backend.update(domain)
    assert modes(host, domain) == [DIRECT, BUFFERED, DIRECT]

    await write_as_guest(host, domain, 0, 1, path=moving.path)
    moved = replace(moving, path=str(btrfs / "moved.qcow2"))
    move = DiskMove(uuid=domain.uuid, source=moving.path, target=moved.path)
    assert await host.backend.move_disk(move, proceed)
    await host.backend.finish_disk_move(domain.uuid, domain.directory)
    domain = replace(domain, disks=(plugged, moved))
    await write_as_guest(host, domain, 512, 2, path=moved.path)
    await CheckpointMirror(domain).sync(host.backend)
    assert doctor_warnings(moved) == []

    await host.backend.destroy(domain.uuid)
    assert stopped_disk(host, moved.path)[:1024] == b"\1" * 512 + b"\2" * 512
    await host.backend.start(domain.uuid)
    assert modes(host, domain) == [DIRECT, BUFFERED, BUFFERED]


@pytest.mark.parametrize("kind", ["local", "shared"])
async def test_live_migration_to_and_from_btrfs(
    btrfs: Path, two_libvirts: tuple[Namespaces, Namespaces], kind: str
) -> None:
    """Without a shared disk, libvirt's check for unsafe migrations is in force."""
    pair, directory = LibvirtHostPair(*two_libvirts, kind), btrfs / kind
    pool = Layout(pool_root(str(directory), "0" * 16, "", shared=True))
    pool.volumes.mkdir(parents=True)
    async with open_pair(pair):
        leaving = await volume(pair.source, directory, "leaving")
        arriving = await volume(pair.source, pair.source.root, "arriving")
        shared = [await volume(pair.source, pool.volumes, "nas")] if kind == "shared" else []
        domain = pair.source.domain(disks=(leaving, arriving, *shared))
        await pair.source.backend.define(domain)
        await pair.source.backend.start(domain.uuid)
        assert modes(pair.source, domain) == [DIRECT, BUFFERED, DIRECT] + [BUFFERED] * len(shared)
        for disk in domain.disks:
            await write_as_guest(pair.source, domain, 0, 7, path=disk.path)

        leaving = replace(leaving, path=str(pair.target.root / "leaving.qcow2"))
        arriving = replace(arriving, path=str(directory / "arriving.qcow2"))
        domain = pair.on_target(domain, disks=(leaving, arriving, *shared))
        assert await pair.send(domain, leaving=MIB, arriving=MIB)
        await pair.target.backend.start(domain.uuid)
        assert modes(pair.target, domain) == [DIRECT, DIRECT, BUFFERED] + [BUFFERED] * len(shared)
        await pair.target.backend.destroy(domain.uuid)
        assert {stopped_disk(pair.target, disk.path)[:512] for disk in domain.disks} == {
            b"\7" * 512
        }
