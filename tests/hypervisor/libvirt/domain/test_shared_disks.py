"""The I/O mode and the image lock of a real guest whose disk is in a shared pool."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from msgspec.structs import replace

pytest.importorskip("libvirt")

from blixard.hypervisor.host.files import make_directory
from blixard.hypervisor.host.layout import pool_root
from blixard.hypervisor.host.locks import QEMU_WRITE_LOCK, ReadLock, is_locked
from blixard.model.errors import BlixardError, Code, Reason
from tests.hypervisor.hosts import LibvirtHost
from tests.support.waiting import until

pytestmark = pytest.mark.libvirt


async def test_a_guest_of_an_older_version_starts_with_native_aio_once_its_disk_is_unlocked(
    libvirt_host: LibvirtHost, monkeypatch: pytest.MonkeyPatch
) -> None:
    host, domain = libvirt_host, libvirt_host.domain(seed=False)
    pool = pool_root(str(Path(domain.directory).parent), "0" * 16, "", shared=True)
    make_directory(pool)
    make_directory(pool / "vms")
    disk = pool / "vms" / domain.uuid / "root.qcow2"
    with monkeypatch.context() as older:
        older.setattr("blixard.hypervisor.libvirt.xml.domain.set_io_mode", lambda disk: False)
        await host.backend.define(replace(domain, overlay=replace(domain.overlay, path=str(disk))))

    lock = ReadLock(disk, QEMU_WRITE_LOCK)
    with pytest.raises(BlixardError) as raised:
        await host.backend.start(domain.uuid)
    lock.release()
    assert (raised.value.code, raised.value.reason) == (Code.UNAVAILABLE, Reason.DISK_LOCKED)

    await until(lambda: not lock.is_held, "the lock is released")
    await host.backend.start(domain.uuid)
    assert "io='native'" in await asyncio.to_thread(host.virsh, "dumpxml", domain.uuid)
    assert is_locked([disk], QEMU_WRITE_LOCK)
    observed = await host.backend.observe(domain.uuid)
    assert observed is not None
    assert (observed.revision, observed.changed) == (domain.revision, ())
