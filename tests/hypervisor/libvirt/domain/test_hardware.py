"""Real guests with the virtual hardware that Windows uses, and migration of their TPM state."""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import Cdrom, Disk, Domain, Nic
from blixard.hypervisor.disks.overlay import read_header
from blixard.model.hardware import DiskBus, GuestClock, NicModel
from blixard.model.vm import Firmware
from tests.hypervisor.agent_guests import BOOT_SECONDS, IMAGE, AgentGuest
from tests.hypervisor.hosts import Host, LibvirtHost, virsh
from tests.hypervisor.migration_hosts import LibvirtHostPair, open_pair
from tests.support.vm import tpm

pytestmark = [pytest.mark.libvirt, pytest.mark.long, pytest.mark.timeout(900)]

MIB = 2**20
DEVICES = "cd /sys/bus/pci/devices; for d in *; do echo $d $(cat $d/vendor $d/device); done"
E1000 = "0x8086 0x100e"


def guest(host: Host, **changes: Any) -> Domain:
    domain = host.domain(memory_mib=256, **changes)
    base = Path(shutil.copy(IMAGE, host.root))
    header = read_header(base)
    assert header is not None
    overlay = replace(
        domain.overlay, base_path=str(base), base_format="qcow2", size_bytes=header.size_bytes
    )
    return replace(domain, overlay=overlay)


async def shell(host: Host, domain: Domain, line: str) -> bytes:
    async with asyncio.timeout(BOOT_SECONDS):
        while not (
            (observation := await host.backend.observe(domain.uuid)) and observation.agent_connected
        ):
            await asyncio.sleep(0.2)
    result = await AgentGuest(host.backend, domain.uuid, domain.name, real=True).run(
        "sh", "-c", line
    )
    return result.stdout


async def volumes(host: Host, count: int) -> tuple[Disk, ...]:
    disks = tuple(Disk(name=f"v{n}", path=str(host.root / f"v/{n}.qcow2")) for n in range(count))
    for disk in disks:
        await host.backend.create_volume(disk.path, MIB)
    return disks


async def test_guest_boots_with_sata_e1000_and_a_driver_cdrom(libvirt_host: LibvirtHost) -> None:
    host, backend = libvirt_host, libvirt_host.backend
    first, second = (Nic(mac=f"52:54:00:bb:07:0{n}", model=NicModel.E1000) for n in (1, 2))
    domain = guest(
        host,
        disk_bus=DiskBus.SATA,
        clock=GuestClock.LOCAL,
        hyperv=True,
        nics=(first,),
        disks=await volumes(host, 4),  # more than fit on one controller
        drivers=Cdrom(path=str(host.bases[True])),
    )
    await backend.define(domain)
    await backend.start(domain.uuid)
    devices = (await shell(host, domain, DEVICES)).decode()
    assert (devices.count("0x8086 0x2922"), devices.count(E1000)) == (2, 1)
    assert "0x1af4 0x1042" not in devices, "no virtio disk"
    assert str(host.bases[True]) in virsh("domblklist", domain.name)

    domain = replace(domain, nics=(first, second), drivers=None, revision=2)
    await backend.define(domain)
    await backend.update(domain)
    assert str(host.bases[True]) not in virsh("domblklist", domain.name)
    wait = f"until [ $({DEVICES} | grep -c '{E1000}') = 2 ]; do sleep 0.2; done; {DEVICES}"
    nic_lines = [
        line for line in (await shell(host, domain, wait)).decode().split("\n") if E1000 in line
    ]
    assert len(nic_lines) == 2
    await backend.destroy(domain.uuid)
    await backend.start(domain.uuid)
    after = (await shell(host, domain, DEVICES)).decode()
    assert all(nic in after for nic in nic_lines), "the NICs keep their PCI addresses"


async def test_scsi_volumes_are_hotplugged_and_unplugged(libvirt_host: LibvirtHost) -> None:
    host, backend = libvirt_host, libvirt_host.backend
    first, second = await volumes(host, 2)
    domain = guest(host, disk_bus=DiskBus.SCSI, disks=(first,), max_vcpus=2)
    await backend.define(domain)
    await backend.start(domain.uuid)
    assert b"0x1af4 0x1048" in await shell(host, domain, DEVICES)
    domain = replace(domain, disks=(replace(second, read_only=True),), revision=2)
    await backend.define(domain)
    await backend.update(domain)
    assert await host.live_disks(domain) == [second.path]
    await backend.grow_disk(domain.uuid, 256 * MIB)
    await backend.snapshot_create(domain.uuid, "one", "")


async def test_secure_boot_refuses_an_unsigned_loader(libvirt_host: LibvirtHost) -> None:
    """The loader is refused even with UEFI variables from a boot without Secure Boot."""
    host, backend = libvirt_host, libvirt_host.backend
    domain = guest(host, firmware=Firmware.UEFI)
    await backend.define(domain)
    await backend.start(domain.uuid)
    await shell(host, domain, "true")
    await backend.destroy(domain.uuid)
    await backend.define(replace(domain, secure_boot=True, revision=2))
    await backend.start(domain.uuid)
    async with asyncio.timeout(BOOT_SECONDS):
        while b"Access Denied" not in Path(domain.console_log).read_bytes():
            await asyncio.sleep(0.2)  # virtlogd sends no event, so poll


@pytest.fixture
async def pair(two_libvirts: Any, tmp_path: Path) -> AsyncIterator[LibvirtHostPair]:
    hosts = LibvirtHostPair(two_libvirts[0], two_libvirts[1], tmp_path.name)
    async with open_pair(hosts):
        yield hosts


@pytest.mark.parametrize("live", [True, False], ids=["live", "offline"])
async def test_tpm_state_migrates_with_its_vm(pair: LibvirtHostPair, live: bool) -> None:
    source, target = pair.source, pair.target
    nic = Nic(mac="52:54:00:bb:07:03", model=NicModel.E1000E)
    drivers = Cdrom(path=str(source.bases[True]))
    domain = guest(source, tpm=True, disk_bus=DiskBus.SATA, nics=(nic,), drivers=drivers)
    shutil.copy(IMAGE, target.root)
    await source.backend.define(domain)
    await source.backend.start(domain.uuid)
    await shell(source, domain, tpm.store_shell_line(b"open now"))
    assert await source.backend.live_migration_blocker(domain.uuid) == ""
    if not live:
        await source.backend.destroy(domain.uuid)
    on_target = pair.on_target(domain, drivers=Cdrom(path=str(target.bases[True])))
    assert await pair.send(on_target, live=live)
    assert (source.tpm_states / domain.uuid).exists(), "the source keeps it until undefine"
    await source.backend.undefine(domain.uuid, domain.directory)
    assert not (source.tpm_states / domain.uuid).exists()

    await target.backend.destroy(
        domain.uuid
    )  # worst case: the process ends before the guest resumes
    await target.backend.rename(domain.uuid, "bxtest-renamed")
    await target.backend.start(domain.uuid)
    assert b"open now" in await shell(target, on_target, tpm.READ_SHELL_LINE)
    await target.backend.undefine(on_target.uuid, on_target.directory)
    assert not (target.tpm_states / domain.uuid).exists()
