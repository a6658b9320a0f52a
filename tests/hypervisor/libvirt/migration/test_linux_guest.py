"""Live migration of a Linux guest with hotplugged devices."""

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
from tests.hypervisor.hosts import TIMEOUT_SECONDS, Host
from tests.hypervisor.migration_hosts import LibvirtHostPair, open_pair
from tests.system.faults.libvirt_host import LibvirtHost as Namespaces

pytestmark = [pytest.mark.libvirt, pytest.mark.slow]

MIB = 2**20
NICS = (Nic(mac="52:54:00:bb:00:01"), Nic(mac="52:54:00:bb:00:02"))


@pytest.fixture
async def pair(
    two_libvirts: tuple[Namespaces, Namespaces], tmp_path: Path
) -> AsyncIterator[LibvirtHostPair]:
    subprocess.run([ROOT / "scripts/guest-image", IMAGE], check=True, capture_output=True)
    hosts = LibvirtHostPair(*two_libvirts, tmp_path.name)
    for host in (hosts.source, hosts.target):
        shutil.copyfile(IMAGE, host.root / "linux.qcow2")
    async with open_pair(hosts):
        yield hosts


async def guest_output(host: Host, domain: Domain, *argv: str) -> str:
    """Run a command in the guest and return its output."""
    printed = b""
    async with aclosing(host.backend.run_in_guest(domain.uuid, GuestCommand(argv=argv))) as parts:
        async for part in parts:
            if isinstance(part, GuestOutput):
                printed += part.stdout
    return printed.decode().strip()


async def wait_for_agent(host: Host, domain: Domain) -> Observation:
    """Wait until the guest agent is connected, and return the observation."""
    async with asyncio.timeout(TIMEOUT_SECONDS):
        while True:
            observation = await host.backend.observe(domain.uuid)
            if observation is not None and observation.agent_connected:
                return observation
            await asyncio.sleep(0.1)


async def apply_definition(host: Host, domain: Domain) -> None:
    """Apply a changed definition to the running guest."""
    await host.backend.define(domain)
    await host.backend.update(domain)


@pytest.mark.long
async def test_hotplugged_devices_survive_migration_and_can_be_unplugged_on_the_target(
    pair: LibvirtHostPair,
):
    image = pair.source.root / "linux.qcow2"
    header = read_header(image)
    assert header is not None
    domain = pair.source.domain(
        memory_mib=160, max_memory_mib=192, max_vcpus=2, graphics=Graphics.VNC, nics=NICS[:1]
    )
    size = -(-header.size_bytes // 512) * 512
    overlay = replace(domain.overlay, base_path=str(image), base_format="qcow2", size_bytes=size)
    domain = replace(domain, overlay=overlay)
    await pair.source.backend.define(domain)
    await pair.source.backend.start(domain.uuid)
    await wait_for_agent(pair.source, domain)
    volume = Disk(name="data", path=str(pair.source.root / "volumes/data.qcow2"))
    await pair.source.backend.create_volume(volume.path, 4 * MIB)
    domain = replace(domain, revision=2, vcpus=2, disks=(volume,), nics=NICS)
    await apply_definition(pair.source, domain)
    boot = await guest_output(pair.source, domain, "cat", "/proc/sys/kernel/random/boot_id")
    await guest_output(pair.source, domain, "sh", "-c", "echo kept >/dev/vdc; sync")
    assert not await pair.source.backend.live_migration_blocker(domain.uuid)

    other = replace(volume, path=str(pair.target.root / "volumes/data.qcow2"))
    on_target = replace(pair.on_target(domain), disks=(other,))
    assert await pair.send(on_target, data=4 * MIB)
    await pair.target.backend.start(domain.uuid)
    observation = await wait_for_agent(pair.target, on_target)
    assert (observation.vcpus, observation.running_revision, observation.changed) == (2, 2, ())
    assert (
        await guest_output(pair.target, on_target, "cat", "/proc/sys/kernel/random/boot_id") == boot
    )
    assert await guest_output(pair.target, on_target, "head", "-c4", "/dev/vdc") == "kept"
    await (await pair.target.backend.display(domain.uuid)).close()

    await apply_definition(pair.target, replace(on_target, revision=3, disks=(), nics=NICS[:1]))
    assert await pair.target.live_disks(on_target) == []
    assert set(await pair.target.live_nics(on_target)) == {NICS[0].mac}
    await pair.target.backend.destroy(domain.uuid)
    await pair.target.backend.start(domain.uuid)
    await wait_for_agent(pair.target, on_target)
