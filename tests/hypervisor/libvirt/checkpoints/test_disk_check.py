"""A disk damaged while QEMU was killed is detected, and is neither exported nor modified."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from blixard.hypervisor.contract.backend import ACTIVE_STATES
from blixard.hypervisor.contract.checkpoints import BLOCK_BYTES
from blixard.model.errors import BlixardError
from tests.hypervisor.checkpoint_reader import CheckpointMirror, write_as_guest
from tests.hypervisor.contract.test_checkpoints import defined
from tests.hypervisor.hosts import Host

pytestmark = pytest.mark.libvirt


async def test_crash_is_not_damage_but_a_truncated_volume_is(libvirt_host: Host) -> None:
    host, backend = libvirt_host, libvirt_host.backend
    domain = await defined(host, running=False)
    uuid, volume, mirror = domain.uuid, Path(domain.disks[0].path), CheckpointMirror(domain)
    await mirror.sync(backend)
    await write_as_guest(host, domain, 0, 1, 16 * BLOCK_BYTES, path=str(volume))
    await backend.start(uuid)
    owner = volume.stat().st_uid
    assert not await backend.check_disk(str(volume), uuid=uuid)
    assert volume.stat().st_uid == owner
    await host.crash(uuid)
    async for _ in backend.events():
        if (
            observation := await backend.observe(uuid)
        ) is not None and observation.state not in ACTIVE_STATES:
            break
    for path in (domain.overlay.path, str(volume)):
        assert not await backend.check_disk(path, uuid=uuid)

    os.truncate(volume, volume.stat().st_size - 8 * BLOCK_BYTES)
    before = volume.read_bytes()
    assert "fails qemu-img check" in await backend.check_disk(str(volume), uuid=uuid)
    with pytest.raises(BlixardError, match=r"fails qemu-img check|is damaged"):
        await mirror.sync(backend)
    assert volume.read_bytes() == before
