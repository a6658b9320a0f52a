"""The video card, also for domains that an older version has defined without one."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import Domain
from blixard.model.hardware import Video
from tests.hypervisor.hosts import LibvirtHost
from tests.hypervisor.libvirt.domain.test_hardware_revision import query

pytestmark = pytest.mark.libvirt

VGA_CLASS = 0x0300


async def root_bus(host: LibvirtHost, domain: Domain) -> dict[tuple[int, int, str], int]:
    """Return the class of each device that QEMU has on the root bus."""
    (bus,) = await query(host, domain, "query-pci")
    return {
        (device["slot"], device["function"], device["qdev_id"]): device["class_info"]["class"]
        for device in bus["devices"]
    }


async def start_like_older_version(host: LibvirtHost, scratch: Path) -> Domain:
    domain = host.domain()
    await host.backend.define(replace(domain, video=Video.NONE))
    xml = host.virsh("dumpxml", domain.uuid)
    assert ' video="none"' in xml
    (path := scratch / "older.xml").write_text(xml.replace(' video="none"', ""))
    host.virsh("define", str(path))
    host.virsh("start", "--paused", domain.uuid)
    return domain


@pytest.mark.parametrize("video", Video)
async def test_the_setting_decides_whether_a_guest_without_a_display_has_a_card(
    libvirt_host: LibvirtHost, video: Video
) -> None:
    host, domain = libvirt_host, libvirt_host.domain(video=video)
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    assert (VGA_CLASS in (await root_bus(host, domain)).values()) is (video is Video.VGA)
    assert not (await query(host, domain, "query-vnc"))["enabled"]


@pytest.mark.long
@pytest.mark.parametrize("is_redefined", [False, True])
async def test_an_older_guest_gets_the_card_only_at_a_cold_start(
    libvirt_host: LibvirtHost, tmp_path: Path, is_redefined: bool
) -> None:
    host, backend = libvirt_host, libvirt_host.backend
    domain = await start_like_older_version(host, tmp_path)
    before = await root_bus(host, domain)
    assert VGA_CLASS not in before.values()
    await backend.snapshot_create(domain.uuid, "memory", "")
    if is_redefined:
        await backend.define(replace(domain, revision=2))
        await backend.update(replace(domain, revision=2))

    host.virsh("managedsave", domain.uuid)
    await backend.start(domain.uuid)
    assert await root_bus(host, domain) == before

    await backend.destroy(domain.uuid)
    await backend.start(domain.uuid)
    assert await root_bus(host, domain) == before | {(0x18, 0, "video0"): VGA_CLASS}

    await backend.snapshot_revert(domain.uuid, "memory", run=False)
    assert await root_bus(host, domain) == before
