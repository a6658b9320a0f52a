"""A real QEMU reads its base image over NBD, and switches to the local file without losing a write.

The guest only halts. The tests read and write its disk through QEMU's monitor.
"""

from __future__ import annotations

import asyncio
import json
import os
import random
import subprocess
import uuid
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from blixard.hypervisor.contract.backend import Accelerator, Domain, DomainState, Overlay
from blixard.hypervisor.contract.io_limits import IoLimits
from blixard.hypervisor.host import image_socket, streaming_disk
from blixard.hypervisor.host.files import make_directory
from blixard.hypervisor.host.layout import VmFiles, pool_root
from blixard.hypervisor.libvirt.backend import LibvirtBackend
from blixard.hypervisor.libvirt.domain.base_switch import BaseSwitch
from blixard.images.streaming.nbd_server import NbdServer
from blixard.model.errors import BlixardError
from tests.support.images.exports import BytesExport
from tests.support.programs.daemon import scratch_directory
from tests.support.programs.stale_domains import virsh

pytestmark = [pytest.mark.libvirt, pytest.mark.slow]

SIZE_BYTES = 4 << 20
DISK_IOPS = 5000
HALTING_BOOT_SECTOR = b"\xfa\xf4\xeb\xfd".ljust(510, b"\0") + b"\x55\xaa"
CONTENT = HALTING_BOOT_SECTOR + random.Random(1).randbytes(SIZE_BYTES - 512)


class Crash(BaseException):
    """Ends a call as if the daemon had been killed."""


class Guest:
    """A streaming domain. `expected` is the content that its disk must have."""

    def __init__(self, root: Path, backend: LibvirtBackend, *, in_pool: bool) -> None:
        self.uuid, self.backend = str(uuid.uuid4()), backend
        self.files = VmFiles(root / "vm")
        if in_pool:
            make_directory(pool := pool_root(str(root), "0" * 16, "n1", shared=False))
            self.files = VmFiles(root / "vm", pool / "vm" / "root.qcow2")
        self.expected = bytearray(CONTENT)
        self.overlay = Overlay(
            path=str(self.files.disk),
            base_path=str(root / "base"),
            base_format="raw",
            size_bytes=SIZE_BYTES,
            is_streamed=True,
        )
        self.domain = Domain(
            uuid=self.uuid,
            name=f"stream-{self.uuid[:8]}",
            vcpus=1,
            memory_mib=32,
            overlay=self.overlay,
            seed=None,
            nics=(),
            console_log=str(self.files.console_log),
            directory=str(self.files.directory),
            revision=1,
            io_limits=IoLimits(disk_iops=DISK_IOPS),
        )

    def write(self, offset: int, length: int, value: int) -> None:
        device = "/machine/peripheral/virtio-disk0/virtio-backend"
        for command in (f"write -P {value} {offset} {length}", "flush"):
            virsh("qemu-monitor-command", "--hmp", self.uuid, f'qemu-io -d {device} "{command}"')
        self.expected[offset : offset + length] = bytes([value]) * length

    def store_image(self) -> None:
        Path(self.overlay.base_path).write_bytes(CONTENT)
        Path(self.overlay.base_path).chmod(0o444)

    async def switch(self) -> None:
        while not await self.backend.end_streaming(
            self.uuid, self.overlay, resume_after_error=True
        ):
            pass  # each call waits for the copy

    async def state(self) -> tuple[DomainState, bool]:
        observed = await self.backend.observe(self.uuid)
        assert observed is not None
        return observed.state, observed.streaming

    async def assert_local_and_intact(self) -> None:
        for flags in ((), ("--inactive",)):
            xml = virsh("dumpxml", self.uuid, *flags)
            assert "nbd" not in xml
            assert "<mirror" not in xml
            assert f"<total_iops_sec>{DISK_IOPS}<" in xml
            assert f"file='{self.files.disk}'" in xml
            assert f"file='{self.overlay.base_path}'" in xml
        await self.backend.destroy(self.uuid)
        left = (*self.files.directory.iterdir(), *self.files.disk.parent.iterdir())
        assert {path.name for path in left} - {"base.note"} == {
            "root.qcow2",
            "console.log",
        }
        assert not image_socket.socket_path(self.uuid, self.domain.name).parent.exists()
        assert Path(self.overlay.base_path).stat().st_uid == os.getuid()
        flat = self.files.directory.parent / "flat"
        subprocess.run(["qemu-img", "convert", "-O", "raw", self.files.disk, flat], check=True)
        assert flat.read_bytes() == self.expected


@pytest.fixture(params=["data", "pool"])
async def guest(request: pytest.FixtureRequest) -> AsyncIterator[Guest]:
    """A running guest that has written parts of two clusters."""
    if not virsh("version"):
        pytest.skip("qemu:///system cannot be opened on this host")
    backend = LibvirtBackend(Accelerator.TCG, owner=f"stream-{os.getpid()}")
    await backend.open()
    with scratch_directory() as root:
        guest = Guest(root, backend, in_pool=request.param == "pool")
        try:
            await backend.define(guest.domain)
            server = NbdServer(await backend.listen_for_image(guest.uuid), BytesExport(CONTENT))
            try:
                await backend.start(guest.uuid)
                await asyncio.to_thread(guest.write, (1 << 20) - 512, 4096, 1)
                guest.store_image()
                yield guest
            finally:
                server.close()
        finally:
            await backend.undefine(guest.uuid, guest.domain.directory)
            await backend.close()


def crash_once_in(monkeypatch: pytest.MonkeyPatch, target: Any, name: str) -> None:
    original = getattr(target, name)

    def crash(*arguments: Any, **keywords: Any) -> None:
        monkeypatch.setattr(target, name, original)
        raise Crash

    monkeypatch.setattr(target, name, crash)


async def test_running_guest_switches_and_keeps_its_process(guest: Guest) -> None:
    before = await guest.backend.observe(guest.uuid)
    await guest.switch()
    after = await guest.backend.observe(guest.uuid)
    assert before is not None
    assert after is not None
    assert (before.streaming, after.streaming) == (True, False)
    assert (after.state, after.pid) == (DomainState.RUNNING, before.pid)
    root_disk = json.loads(virsh("qemu-monitor-command", guest.uuid, "query-block"))["return"][0]
    assert root_disk["inserted"]["iops"] == DISK_IOPS
    guest.write((2 << 20) + 512, 512, 2)  # copies the rest of the cluster from the local base
    await guest.assert_local_and_intact()


@pytest.mark.long
async def test_paused_guest_stays_paused(guest: Guest) -> None:
    await guest.backend.pause(guest.uuid)
    await guest.switch()
    assert await guest.state() == (DomainState.PAUSED, False)
    await guest.assert_local_and_intact()


@pytest.mark.long
@pytest.mark.parametrize("host_crashes", [False, True])
@pytest.mark.parametrize(
    ("target", "step"),
    [
        (BaseSwitch, "start_copy"),
        (BaseSwitch, "pivot_when_ready"),
        (BaseSwitch, "_conclude_pivot"),
        (streaming_disk, "commit"),
        (BaseSwitch, "refresh_security_profile"),
    ],
)
async def test_crash_before_each_step_loses_no_write(
    guest: Guest, monkeypatch: pytest.MonkeyPatch, target: Any, step: str, host_crashes: bool
) -> None:
    crash_once_in(monkeypatch, target, step)
    with pytest.raises(Crash):
        await guest.switch()
    state, is_streaming = await guest.state()
    assert is_streaming
    if state is DomainState.RUNNING:
        guest.write((3 << 20) + 1024, 1024, 3)
    if host_crashes:
        await guest.backend.destroy(guest.uuid)
    if step == "start_copy" and not host_crashes:
        with pytest.raises(BlixardError, match="was interrupted"):
            await guest.switch()
    await guest.switch()
    expected_state = DomainState.STOPPED if host_crashes else DomainState.RUNNING
    assert await guest.state() == (expected_state, False)
    await guest.assert_local_and_intact()


@pytest.mark.long
async def test_saved_guest_switches_after_its_start(guest: Guest) -> None:
    await asyncio.to_thread(virsh, "managedsave", guest.uuid)
    assert not await guest.backend.end_streaming(guest.uuid, guest.overlay, resume_after_error=True)
    await guest.backend.start(guest.uuid)
    await guest.switch()
    assert await guest.state() == (DomainState.RUNNING, False)
    await guest.assert_local_and_intact()
