"""The libvirt definition of a VM after its CPU baseline or its node's accelerator changes."""

from __future__ import annotations

import asyncio

import pytest
from msgspec.structs import replace

pytest.importorskip("libvirt")

from blixard.hypervisor.contract.backend import Accelerator, Nic
from blixard.hypervisor.libvirt.backend import LibvirtBackend
from tests.hypervisor.contract.test_platform import platform_of
from tests.hypervisor.hosts import LibvirtHost

pytestmark = pytest.mark.libvirt


async def test_a_definition_for_another_accelerator_is_noticed(libvirt_host: LibvirtHost) -> None:
    host, domain = libvirt_host, libvirt_host.domain(seed=False)
    await host.backend.define(domain)
    with_kvm = LibvirtBackend(Accelerator.KVM, owner=host.owner, uri=host.uri)
    await with_kvm.open()
    try:
        observations = [await backend.observe(domain.uuid) for backend in (host.backend, with_kvm)]
    finally:
        await with_kvm.close()
    assert [observation and observation.other_accelerator for observation in observations] == [
        False,
        True,
    ]


async def test_a_running_guest_keeps_its_boot_rom_on_a_platform_without(
    libvirt_host: LibvirtHost,
) -> None:
    """Live migration uses the running definition, which must match what QEMU really has."""
    host, platform = libvirt_host, await platform_of(libvirt_host)
    first, second = Nic(mac="52:54:00:aa:00:01"), Nic(mac="52:54:00:aa:00:02")
    domain = host.domain(seed=False, platform=platform, nics=(first,))
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    without = replace(platform, number=2, nic_boot_roms=False)
    newer = replace(domain, revision=2, platform=without, nics=(first, second))
    await host.backend.define(newer)
    await host.backend.update(newer)
    running = await asyncio.to_thread(host.virsh, "dumpxml", domain.uuid)
    stored = await asyncio.to_thread(host.virsh, "dumpxml", "--inactive", domain.uuid)
    assert [xml.count("<rom enabled='no'/>") for xml in (running, stored)] == [1, 2]
