"""A whole operating system on its way, with all that was plugged into it while it ran."""

from __future__ import annotations

import asyncio
import shutil
import subprocess
from collections.abc import AsyncIterator
from contextlib import aclosing
from pathlib import Path

import pytest
from msgspec.structs import replace

pytest.importorskip("libvirt")

from blixard.hypervisor.contract.agent import GuestCommand, GuestOutput
from blixard.hypervisor.contract.backend import Disk, Domain, Nic, Observation
from blixard.hypervisor.disks.overlay import read_header
from blixard.model.vm import Graphics
from tests.hypervisor.agent_guests import IMAGE, ROOT
from tests.hypervisor.hosts import PATIENCE_SECONDS, Host
from tests.hypervisor.migration_hosts import LibvirtRoad, opened
from tests.system.faults.libvirt_host import LibvirtHost as Namespaces

pytestmark = [pytest.mark.libvirt, pytest.mark.slow]

MIB = 2**20
CARDS = (Nic(mac="52:54:00:bb:00:01"), Nic(mac="52:54:00:bb:00:02"))


@pytest.fixture
async def road(
    two_libvirts: tuple[Namespaces, Namespaces], tmp_path: Path
) -> AsyncIterator[LibvirtRoad]:
    subprocess.run([ROOT / "scripts/guest-image", IMAGE], check=True, capture_output=True)
    made = LibvirtRoad(*two_libvirts, tmp_path.name)
    for host in (made.source, made.target):
        shutil.copyfile(IMAGE, host.root / "linux.qcow2")
    async with opened(made):
        yield made


async def said(host: Host, domain: Domain, *argv: str) -> str:
    """What a command in the guest prints."""
    printed = b""
    async with aclosing(host.backend.run_in_guest(domain.uuid, GuestCommand(argv=argv))) as parts:
        async for part in parts:
            if isinstance(part, GuestOutput):
                printed += part.stdout
    return printed.decode().strip()


async def connected(host: Host, domain: Domain) -> Observation:
    """The guest, once its agent is there."""
    async with asyncio.timeout(PATIENCE_SECONDS):
        while True:
            seen = await host.backend.observe(domain.uuid)
            if seen is not None and seen.agent_connected:
                return seen
            await asyncio.sleep(0.1)


async def brought(host: Host, domain: Domain) -> None:
    """Have the running guest take up a changed definition."""
    await host.backend.define(domain)
    await host.backend.update(domain)


async def test_a_guest_keeps_what_was_plugged_in_and_lets_go_of_it_there(road: LibvirtRoad):
    image = road.source.root / "linux.qcow2"
    header = read_header(image)
    assert header is not None
    domain = road.source.domain(
        memory_mib=160, max_memory_mib=192, max_vcpus=2, graphics=Graphics.VNC, nics=CARDS[:1]
    )
    size = -(-header.size_bytes // 512) * 512
    overlay = replace(domain.overlay, base_path=str(image), base_format="qcow2", size_bytes=size)
    domain = replace(domain, overlay=overlay)
    await road.source.backend.define(domain)
    await road.source.backend.start(domain.uuid)
    await connected(road.source, domain)
    volume = Disk(name="data", path=str(road.source.root / "volumes/data.qcow2"))
    await road.source.backend.create_volume(volume.path, 4 * MIB)
    domain = replace(domain, revision=2, vcpus=2, disks=(volume,), nics=CARDS)
    await brought(road.source, domain)
    boot = await said(road.source, domain, "cat", "/proc/sys/kernel/random/boot_id")
    await said(road.source, domain, "sh", "-c", "echo kept >/dev/vdc; sync")
    assert not await road.source.backend.live_migration_blocker(domain.uuid)

    other = replace(volume, path=str(road.target.root / "volumes/data.qcow2"))
    there = replace(road.there(domain), disks=(other,))
    assert await road.send(there, data=4 * MIB)
    await road.target.backend.start(domain.uuid)
    seen = await connected(road.target, there)
    assert (seen.vcpus, seen.running_revision, seen.changed) == (2, 2, ())
    assert await said(road.target, there, "cat", "/proc/sys/kernel/random/boot_id") == boot
    assert await said(road.target, there, "head", "-c4", "/dev/vdc") == "kept"
    await (await road.target.backend.display(domain.uuid)).close()

    await brought(road.target, replace(there, revision=3, disks=(), nics=CARDS[:1]))
    assert await road.target.live_disks(there) == []
    assert set(await road.target.cards(there)) == {CARDS[0].mac}
    await road.target.backend.destroy(domain.uuid)
    await road.target.backend.start(domain.uuid)
    await connected(road.target, there)
