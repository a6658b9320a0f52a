"""A daemon with the fake backend imports a Proxmox VM from a real sshd."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from blixard.client import AsyncClient
from blixard.hypervisor.fake import content
from blixard.hypervisor.host.layout import Layout
from blixard.model.errors import BlixardError
from blixard.model.vm import Power, VmSpec, WaitCondition
from blixard.model.volume import MIB
from blixard.reconcile.importing.live_source import ImportSource, copy_parameters
from blixard.reconcile.importing.ssh_source import SshSource
from tests.conftest import Daemons
from tests.support.ssh.sshd import proxy
from tests.support.vm.import_source import NAME, source_host

pytestmark = [pytest.mark.long, pytest.mark.slow]

SMALL_CHECKPOINTS = """
from blixard.reconcile.importing import live_source
live_source.CHECKPOINT_BYTES = 1 << 18
"""
SPEC = VmSpec(name=NAME)


async def adopt(client: AsyncClient, source: str = NAME, spec: VmSpec = SPEC) -> None:
    async for _ in client.adopt_vm(source, spec, power=Power.RUNNING, live=True):
        pass


async def test_copy_continues_after_a_cut(daemons: Daemons, tmp_path: Path) -> None:
    daemon = daemons(prelude=SMALL_CHECKPOINTS)
    await asyncio.to_thread(daemon.start)
    with source_host(tmp_path / "source", daemon.data_dir) as host:
        # No connection lasts for a whole disk, so the copy ends only if it keeps its progress.
        cuts = [700_000] * 1000
        async with AsyncClient(daemon.endpoint) as client, proxy(host.server.port, *cuts) as link:
            host.connect_through(link.port)
            assert not host.prepare()
            for source, spec, error in (
                ("other", SPEC, "no import named other"),
                (f"../import-sources/{NAME}", SPEC, "domain"),
                (NAME, VmSpec(name=NAME, disk_mib=1), "at least"),
                (NAME, SPEC, "is not locked"),
            ):
                with pytest.raises(BlixardError, match=error):
                    await adopt(client, source, spec)
            host.lock()
            await adopt(client)
            await client.wait_vm(NAME, [WaitCondition.COPIED], timeout_seconds=120)
            vm, volume = await client.vm(NAME), await client.volume(f"disk2-{NAME}")
    assert not vm.spec.has_seed(has_user_data=False)
    layout = Layout(daemon.data_dir)
    for label, path in (
        ("scsi0", layout.root_disk(vm.uuid)),
        ("scsi1", layout.volume(volume.uuid)),
    ):
        assert content.DiskContent(path).read(0, 2 * MIB) == host.contents[label]


async def test_guest_reads_reconnect_and_are_padded(tmp_path: Path) -> None:
    with source_host(tmp_path / "source", tmp_path) as host:
        host.lock()
        vm = await SshSource(tmp_path, NAME).describe()
        source = ImportSource(tmp_path, copy_parameters(NAME, vm, ["scsi0"]))
        async with proxy(host.server.port, 100_000) as link:
            host.connect_through(link.port)
            try:
                with pytest.raises(BlixardError):
                    await source.read(0, 0, MIB)
                reads = source.read(0, 0, 3 * MIB), source.read(0, 3 * MIB, MIB)
                data = b"".join(await asyncio.gather(*reads))
            finally:
                await source.close()
    assert data == host.contents["scsi0"] + bytes(2 * MIB)
