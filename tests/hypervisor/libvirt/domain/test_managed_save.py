"""Guests that somebody has saved: off, with a memory that belongs to their disk."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from blixard.hypervisor.contract.backend import Domain, DomainState
from blixard.model.errors import BlixardError, Code
from tests.hypervisor.hosts import LibvirtHost, virsh

pytestmark = pytest.mark.libvirt


async def go_on(_done: int, _total: int) -> bool:
    return True


@pytest.fixture
async def saved(libvirt_host: LibvirtHost) -> Domain:
    domain = libvirt_host.domain()
    await libvirt_host.backend.define(domain)
    await libvirt_host.backend.snapshot_create(domain.uuid, "fresh", "")
    await libvirt_host.backend.start(domain.uuid)
    await libvirt_host.booted(domain)
    await asyncio.to_thread(virsh, "managedsave", domain.uuid)
    return domain


async def test_its_disk_alone_is_given_to_nobody(
    libvirt_host: LibvirtHost, saved: Domain, tmp_path: Path
) -> None:
    backend, clone = libvirt_host.backend, libvirt_host.domain()
    with (tmp_path / "disk").open("wb") as file:
        for call in (
            backend.copy_disk(clone, saved.uuid, go_on),
            backend.export_disk(saved.uuid, file.fileno(), go_on),
            backend.snapshot_create(saved.uuid, "half", ""),
        ):
            with pytest.raises(BlixardError, match="has saved memory") as caught:
                await call
            assert caught.value.code is Code.FAILED_PRECONDITION
    assert not Path(clone.directory).exists()
    assert [one.name for one in await backend.snapshots(saved.uuid)] == ["fresh"]
    await backend.start(saved.uuid)  # the way out that the refusals name
    await backend.destroy(saved.uuid)
    assert await backend.copy_disk(clone, saved.uuid, go_on)


async def test_it_keeps_its_name_until_it_has_gone_on(
    libvirt_host: LibvirtHost, saved: Domain
) -> None:
    seen = await libvirt_host.backend.observe(saved.uuid)
    assert seen is not None
    assert (seen.saved, seen.keeps_name) == (True, True)
    await libvirt_host.backend.start(saved.uuid)
    await libvirt_host.backend.destroy(saved.uuid)
    await libvirt_host.backend.snapshot_delete(saved.uuid, "fresh")
    seen = await libvirt_host.backend.observe(saved.uuid)
    assert seen is not None
    assert (seen.saved, seen.keeps_name) == (False, False)
    await libvirt_host.backend.rename(saved.uuid, f"{saved.name}-new")


async def test_a_revert_gives_up_the_memory_of_the_disk_that_it_replaces(
    libvirt_host: LibvirtHost, saved: Domain
) -> None:
    await libvirt_host.backend.snapshot_revert(saved.uuid, "fresh")
    seen = await libvirt_host.backend.observe(saved.uuid)
    assert seen is not None
    assert (seen.state, seen.saved) == (DomainState.STOPPED, False)
    await libvirt_host.backend.start(saved.uuid)
    await libvirt_host.booted(saved, times=2)
