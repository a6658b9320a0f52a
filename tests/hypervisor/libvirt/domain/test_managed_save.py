"""Domains with a managed save: stopped, with saved memory that must match the disk."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from blixard.hypervisor.contract.backend import Domain, DomainState
from blixard.hypervisor.libvirt.domain.managed_save import save_path
from blixard.model.errors import BlixardError, Code
from tests.hypervisor.hosts import LibvirtHost, virsh

pytestmark = pytest.mark.libvirt


async def keep_going(_done: int, _total: int) -> bool:
    return True


@pytest.fixture
async def saved(libvirt_host: LibvirtHost) -> Domain:
    domain = libvirt_host.domain()
    await libvirt_host.backend.define(domain)
    await libvirt_host.backend.snapshot_create(domain.uuid, "fresh", "")
    await libvirt_host.backend.start(domain.uuid)
    await libvirt_host.wait_booted(domain)
    await asyncio.to_thread(virsh, "managedsave", domain.uuid)
    return domain


async def test_disk_of_a_saved_domain_is_not_copied_exported_or_snapshotted(
    libvirt_host: LibvirtHost, saved: Domain, tmp_path: Path
) -> None:
    backend, clone = libvirt_host.backend, libvirt_host.domain()
    with (tmp_path / "disk").open("wb") as file:
        for call in (
            backend.copy_disk(clone, saved.uuid, keep_going),
            backend.export_disk(saved.uuid, file.fileno(), keep_going),
            backend.snapshot_create(saved.uuid, "half", ""),
        ):
            with pytest.raises(BlixardError, match="has saved memory") as caught:
                await call
            assert caught.value.code is Code.FAILED_PRECONDITION
    assert not Path(clone.directory).exists()
    assert [snapshot.name for snapshot in await backend.snapshots(saved.uuid)] == ["fresh"]
    await backend.start(saved.uuid)  # the remedy that the errors suggest
    await backend.destroy(saved.uuid)
    assert await backend.copy_disk(clone, saved.uuid, keep_going)


async def test_saved_domain_keeps_its_name_until_it_is_resumed(
    libvirt_host: LibvirtHost, saved: Domain
) -> None:
    observation = await libvirt_host.backend.observe(saved.uuid)
    assert observation is not None
    assert (observation.saved, observation.keeps_name) == (True, True)
    await libvirt_host.backend.start(saved.uuid)
    await libvirt_host.backend.destroy(saved.uuid)
    await libvirt_host.backend.snapshot_delete(saved.uuid, "fresh")
    observation = await libvirt_host.backend.observe(saved.uuid)
    assert observation is not None
    assert (observation.saved, observation.keeps_name) == (False, False)
    await libvirt_host.backend.rename(saved.uuid, f"{saved.name}-new")


async def test_revert_discards_the_managed_save(libvirt_host: LibvirtHost, saved: Domain) -> None:
    await libvirt_host.backend.snapshot_revert(saved.uuid, "fresh")
    observation = await libvirt_host.backend.observe(saved.uuid)
    assert observation is not None
    assert (observation.state, observation.saved) == (DomainState.STOPPED, False)
    await libvirt_host.backend.start(saved.uuid)
    await libvirt_host.wait_booted(saved, times=2)


async def test_domain_with_an_incomplete_save_file_boots(
    libvirt_host: LibvirtHost, saved: Domain
) -> None:
    with save_path(saved.name).open("r+b") as file:
        file.write(b"LibvirtQemudPart")  # the header of an interrupted save
    await libvirt_host.backend.start(saved.uuid)
    await libvirt_host.wait_booted(saved, times=2)
