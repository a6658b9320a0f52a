"""Checkpoint exports on a private libvirtd, while libvirtd or the daemon is killed."""

from __future__ import annotations

import asyncio
import json
import signal
import sys
from collections.abc import AsyncIterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from blixard.hypervisor.contract.backend import Domain
from blixard.hypervisor.contract.checkpoints import BLOCK_BYTES
from blixard.model.errors import BlixardError
from tests.hypervisor.checkpoint_reader import CheckpointMirror, blocks, write_as_guest
from tests.hypervisor.contract.test_checkpoints import defined
from tests.hypervisor.hosts import TIMEOUT_SECONDS, qemu_io
from tests.hypervisor.migration_hosts import PrivateHost
from tests.system.faults.environment import Unable
from tests.system.faults.libvirt_host import libvirt_host

libvirt_qemu = pytest.importorskip("libvirt_qemu", reason="libvirt's Python binding is missing")

pytestmark = [pytest.mark.libvirt, pytest.mark.long]

READER_SCRIPT = """
import asyncio, os, pathlib, sys
from blixard.hypervisor.contract.backend import Accelerator
from blixard.hypervisor.libvirt.backend import LibvirtBackend

async def read(uri, owner, directory, uuid):
    directory = pathlib.Path(directory)
    backend = LibvirtBackend(Accelerator.TCG, owner=owner, uri=uri, directory=directory)
    await backend.open()
    async with backend.checkpoint(uuid, chain="killed"):
        os.kill(os.getpid(), 9)

asyncio.run(read(*sys.argv[1:]))
"""


@pytest.fixture
async def private() -> AsyncIterator[PrivateHost]:
    try:
        with libvirt_host() as namespaces:
            host = PrivateHost(namespaces, "exports")
            await host.backend.open()
            yield host
            await host.clean_up()
    except Unable as error:
        pytest.skip(str(error))


def leftovers(host: PrivateHost, domain: Domain) -> list[str]:
    """List the leftovers of an export: QEMU jobs, exports and nodes, and scratch files."""

    def query(command: str) -> Any:
        return json.loads(host.virsh("qemu-monitor-command", domain.uuid, command))["return"]

    nodes = [node["node-name"] for node in query("query-named-block-nodes")]
    return [
        *(entry["id"] for entry in (*query("query-jobs"), *query("query-block-exports"))),
        *(name for name in nodes if not name.startswith("libvirt-")),
        *map(str, host.namespaces.root.glob("lib/qemu/domain-*/blixard-*")),
    ]


async def until_nothing_is_left(host: PrivateHost, domain: Domain) -> None:
    async with asyncio.timeout(TIMEOUT_SECONDS):
        while not await host.is_connected() or await asyncio.to_thread(leftovers, host, domain):
            await asyncio.sleep(0.1)  # the backend cleans up in the background


@pytest.mark.parametrize(
    "before",
    ["qom-set", "transaction", "blockdev-reopen", "block-export-add", "blockdev-del"],
)
async def test_export_is_cleaned_up_if_libvirtd_is_killed_at_any_step(
    private: PrivateHost, monkeypatch: pytest.MonkeyPatch, before: str
) -> None:
    domain = await defined(private, running=True)
    mirror = CheckpointMirror(domain)
    await mirror.sync(private.backend)
    await write_as_guest(private, domain, BLOCK_BYTES, 1)
    real, since = libvirt_qemu.qemuMonitorCommand, mirror.since

    def killing(domain: object, command: str, flags: int) -> object:
        if json.loads(command)["execute"] == before:
            monkeypatch.undo()
            private.namespaces.kill()
        return real(domain, command, flags)

    monkeypatch.setattr(libvirt_qemu, "qemuMonitorCommand", killing)
    with suppress(BlixardError):
        async with private.backend.checkpoint(domain.uuid, chain=mirror.chain, since=since):
            pass
    assert libvirt_qemu.qemuMonitorCommand is real
    await asyncio.to_thread(private.namespaces.start)
    await until_nothing_is_left(private, domain)
    await write_as_guest(private, domain, 2 * BLOCK_BYTES, 2)
    root = (await mirror.sync(private.backend)).root
    assert (root.incremental, blocks(root)) == (True, [1, 2])
    await private.backend.snapshot_create(domain.uuid, "free", "")  # would fail if a job remained
    await private.backend.destroy(domain.uuid)
    mirror.check(private, domain)


async def killed_reader(host: PrivateHost, domain: Domain) -> None:
    arguments = (host.uri, host.owner, str(host.namespaces.root / "lib"), domain.uuid)
    reader = await asyncio.create_subprocess_exec(sys.executable, "-c", READER_SCRIPT, *arguments)
    assert await reader.wait() == -signal.SIGKILL


async def test_killed_daemon_leaves_nothing(private: PrivateHost) -> None:
    domain = await defined(private, running=False)
    mirror = CheckpointMirror(domain)
    await mirror.sync(private.backend)
    await killed_reader(private, domain)
    await private.backend.start(domain.uuid)  # would fail if qemu-nbd still held the disks
    await write_as_guest(private, domain, BLOCK_BYTES, 1)
    await killed_reader(private, domain)
    assert leftovers(private, domain)
    crashed = private.namespaces.root / "lib/qemu/domain-99-before"
    crashed.mkdir()
    Path(crashed, f"blixard-{domain.uuid}-vda.qcow2").touch()
    await private.reopen()
    await until_nothing_is_left(private, domain)
    root = (await mirror.sync(private.backend)).root
    assert (root.incremental, blocks(root)) == (True, [1])


async def test_volume_detached_during_an_export_is_unlocked(private: PrivateHost) -> None:
    domain = await defined(private, running=True)
    data = domain.disks[0].path
    await private.wait_booted(domain)
    async with private.backend.checkpoint(domain.uuid, chain="kept"):
        await asyncio.to_thread(private.virsh, "detach-disk", domain.uuid, data, "--live")
        async with asyncio.timeout(TIMEOUT_SECONDS):
            while await private.live_disks(domain):
                await asyncio.sleep(0.1)
    qemu_io(data, "write 0 512")
