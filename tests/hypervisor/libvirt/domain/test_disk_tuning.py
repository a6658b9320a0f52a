"""The AIO mode and the metadata cache of real guests."""

from __future__ import annotations

import asyncio
from pathlib import Path
from random import Random

import pytest
from msgspec.structs import replace

pytest.importorskip("libvirt")

from blixard.hypervisor.contract.backend import Disk, Domain, DomainState
from blixard.hypervisor.contract.io_limits import IoLimits
from blixard.hypervisor.libvirt.xml.disks import target
from blixard.hypervisor.libvirt.xml.io_limits import limited_disks
from blixard.hypervisor.libvirt.xml.text import from_xml
from blixard.model.volume import MIB
from tests.hypervisor.checkpoint_reader import CheckpointMirror
from tests.hypervisor.hosts import BASE_BYTES, LibvirtHost, writing_boot_sector
from tests.hypervisor.io_limits import change, disk_limits

pytestmark = pytest.mark.libvirt

TIB = 1 << 40


def tuning(host: LibvirtHost, domain: Domain) -> dict[str, tuple[str | None, int]]:
    """Return each disk's AIO mode and its cache size in MiB."""
    return {
        target(disk): (
            driver.get("io"),
            int(driver.findtext("metadata_cache/max_size", "0")) // MIB,
        )
        for disk in limited_disks(from_xml(host.virsh("dumpxml", domain.uuid)))
        for driver in disk.iterfind("driver")
    }


async def volume(host: LibvirtHost, name: str, size_bytes: int) -> Disk:
    disk = Disk(name=name, path=str(host.root / "volumes" / f"{name}.qcow2"))
    await host.backend.create_volume(disk.path, size_bytes)
    return disk


async def test_guest_of_an_older_version_takes_volumes_and_is_tuned_at_its_next_boot(
    libvirt_host: LibvirtHost, monkeypatch: pytest.MonkeyPatch
) -> None:
    host, domain = libvirt_host, libvirt_host.domain(hardware_revision=0)
    overlay = replace(domain.overlay, size_bytes=TIB, has_subclusters=False)
    domain = replace(domain, overlay=overlay)
    with monkeypatch.context() as older:
        older.setattr("blixard.hypervisor.libvirt.xml.domain.set_io_mode", lambda disk: None)
        await host.backend.define(domain)
    await asyncio.to_thread(host.virsh, "start", domain.uuid)
    assert tuning(host, domain) == {"vda": (None, 0)}

    disks = (await volume(host, "data", 64 * TIB),)
    await host.backend.update(replace(domain, disks=disks))
    assert tuning(host, domain) == {"vda": (None, 0), "vdc": ("native", 513)}

    await host.backend.destroy(domain.uuid)
    await host.backend.start(domain.uuid)
    assert tuning(host, domain) == {"vda": ("native", 129)}
    observed = await host.backend.observe(domain.uuid)
    assert observed is not None
    assert (observed.revision, observed.changed) == (domain.revision, ())


async def test_guest_uses_the_thread_pool_near_the_kernels_limit_for_native_aio(
    libvirt_host: LibvirtHost, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    (tmp_path / "aio-nr").write_text("65000\n")
    (tmp_path / "aio-max-nr").write_text("65536\n")
    monkeypatch.setattr("blixard.hypervisor.libvirt.domain.disk_tuning._KERNEL_LIMITS", tmp_path)
    host, domain = libvirt_host, libvirt_host.domain(hardware_revision=0)
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    assert tuning(host, domain) == {"vda": (None, 0)}


async def test_checkpoints_and_limits_work_while_the_guest_writes(
    libvirt_host: LibvirtHost,
) -> None:
    host, domain = libvirt_host, libvirt_host.domain()
    base = host.root / "writing.raw"
    base.write_bytes(writing_boot_sector() + Random(1).randbytes(BASE_BYTES - 512))
    base.chmod(0o644)
    domain = replace(
        domain,
        overlay=replace(domain.overlay, base_path=str(base), size_bytes=64 * MIB),
        io_limits=IoLimits(disk_iops=50),
    )
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    mirror, disks = CheckpointMirror(domain), (await volume(host, "data", MIB),)
    while not (await mirror.sync(host.backend)).root.extents:
        pass  # until the guest has begun to write
    for iops in (100, 20, 60):
        domain = await change(host, domain, IoLimits(disk_iops=iops), disks=disks)
        assert await disk_limits(host, domain) == [(0, iops)] * 2
        await mirror.sync(host.backend)
    assert tuning(host, domain) == {"vda": ("native", 0), "vdc": ("native", 0)}
    observed = await host.backend.observe(domain.uuid)
    assert observed is not None and observed.state is DomainState.RUNNING

    await host.backend.destroy(domain.uuid)
    await mirror.sync(host.backend)
    mirror.check(host, domain)
