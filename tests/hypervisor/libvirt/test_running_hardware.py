"""The CPU and the virtio features that a real guest gets."""

from __future__ import annotations

from contextlib import closing

import libvirt
import pytest
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import Nic
from blixard.hypervisor.disks.overlay import read_header
from blixard.hypervisor.libvirt.networks import vhost
from blixard.hypervisor.libvirt.xml.text import from_xml, to_xml
from blixard.model.vhost import feature_names
from tests.hypervisor.agent_guests import BOOT_SECONDS, IMAGE, guest_domain
from tests.hypervisor.contract.test_platform import platform_of
from tests.hypervisor.hosts import LibvirtHost
from tests.support.waiting import until


@pytest.mark.parametrize(
    ("kind", "machine", "is_limited"),
    [("kvm", "7.2", True), ("kvm", "6.2", False), ("kvm", "10.0", False), ("qemu", "7.2", False)],
)
def test_ring_reset_is_hidden_once_from_guests_that_fit_debian_12(
    kind: str, machine: str, is_limited: bool
) -> None:
    root = from_xml(f"<domain type='{kind}'><os><type machine='pc-q35-{machine}'/></os></domain>")
    assert vhost.limit_features(root) is is_limited
    assert not vhost.limit_features(root)
    assert to_xml(root).count("queue_reset=off") == int(is_limited)


@pytest.mark.libvirt
@pytest.mark.long
async def test_observation_names_a_feature_that_the_host_lacks(libvirt_host: LibvirtHost) -> None:
    platform = await platform_of(libvirt_host)
    assert platform.cpu is not None
    cpu = replace(platform.cpu, added=(*platform.cpu.added, "avx512f"))  # never emulated
    domain = libvirt_host.domain(seed=False, platform=replace(platform, cpu=cpu))
    await libvirt_host.backend.define(domain)
    await libvirt_host.backend.start(domain.uuid)
    observation = await libvirt_host.backend.observe(domain.uuid)
    assert observation is not None
    assert observation.cpu is not None
    assert "avx512f" in observation.cpu.missing
    assert set(observation.cpu.added) >= set(platform.cpu.added)


@pytest.mark.libvirt
@pytest.mark.long
@pytest.mark.parametrize("is_limited", [False, True])
async def test_linux_uses_ring_reset_unless_it_is_hidden(
    libvirt_host: LibvirtHost, is_limited: bool
) -> None:
    host, header = libvirt_host, read_header(IMAGE)
    assert header is not None
    base = host.root / IMAGE.name
    base.write_bytes(IMAGE.read_bytes())
    linux = guest_domain(host.root, base, "qcow2", header.size_bytes)
    domain = host.domain(
        uuid=linux.uuid,
        overlay=linux.overlay,
        memory_mib=linux.memory_mib,
        nics=(Nic(mac="52:54:00:7b:10:01", network="nat"),),
        platform=replace(await platform_of(host), machine="pc-q35-7.2"),
    )
    await host.backend.define(domain)
    if is_limited:
        root = from_xml(host.virsh("dumpxml", domain.uuid))
        root.set("type", "kvm")
        assert vhost.limit_features(root)
        root.set("type", "qemu")
        with closing(libvirt.open(host.uri)) as connect:
            connect.defineXML(to_xml(root))
    assert await host.backend.guest_vhost_features(domain.uuid) == 0
    await host.backend.start(domain.uuid)

    async def negotiated() -> list[str]:
        return feature_names(await host.backend.guest_vhost_features(domain.uuid))

    await until(negotiated, "the guest has loaded its driver", BOOT_SECONDS, poll_seconds=1)
    assert "VIRTIO_NET_F_MRG_RXBUF" in await negotiated()
    assert ("VIRTIO_F_RING_RESET" in await negotiated()) is not is_limited
