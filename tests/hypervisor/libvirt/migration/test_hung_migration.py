"""Migrations that meet a real QEMU process that was stopped with SIGSTOP."""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

pytest.importorskip("libvirt")

from blixard.hypervisor.contract.backend import Domain, DomainState
from blixard.hypervisor.contract.migration import (
    UNRESPONSIVE_FIELD,
    MigrationLimits,
    MigrationProgress,
    MigrationStage,
    TargetLayout,
)
from blixard.hypervisor.host.migration_sockets import socket_paths
from blixard.hypervisor.libvirt.domain import unresponsive
from blixard.hypervisor.libvirt.domain.process import is_stopped_by_signal
from blixard.model.errors import BlixardError
from tests.hypervisor.hosts import BASE_BYTES, LibvirtHost
from tests.hypervisor.libvirt.migration.test_live import ENDLESS, busy_boot_sector, running, state
from tests.hypervisor.migration_hosts import (
    LibvirtHostPair,
    PrivateHost,
    ignore_progress,
    open_pair,
)
from tests.support.waiting import wait_until
from tests.system.faults.libvirt_host import LibvirtHost as Namespaces

pytestmark = pytest.mark.libvirt


@pytest.fixture
async def pair(
    two_libvirts: tuple[Namespaces, Namespaces], tmp_path: Path
) -> AsyncIterator[LibvirtHostPair]:
    hosts = LibvirtHostPair(*two_libvirts, tmp_path.name)
    for host in (hosts.source, hosts.target):
        (host.root / "busy.img").write_bytes(busy_boot_sector().ljust(BASE_BYTES, b"\0"))
    async with open_pair(hosts):
        yield hosts


@contextmanager
def stopped(pid: int) -> Iterator[None]:
    os.kill(pid, signal.SIGSTOP)
    try:
        # kill() returns at once, but the process stops only when the kernel next schedules it.
        wait_until(lambda: is_stopped_by_signal(pid))
        yield
    finally:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGCONT)


async def send_signal(host: PrivateHost, domain: Domain, name: str) -> None:
    pid = (host.namespaces.root / "run/libvirt/qemu" / f"{domain.name}.pid").read_text()
    await asyncio.to_thread(host.namespaces.inside, "kill", f"-{name}", pid)


async def copying_memory(pair: LibvirtHostPair, domain: Domain) -> asyncio.Task[bool]:
    """A migration that has reached the guest's memory and does not converge."""
    reached = asyncio.Event()

    def on_progress(progress: MigrationProgress) -> None:
        if progress.stage is MigrationStage.MEMORY:
            reached.set()

    send = pair.send(pair.on_target(domain), limits=ENDLESS, on_progress=on_progress)
    sending = asyncio.get_running_loop().create_task(send)
    await reached.wait()
    return sending


async def test_hung_guest_is_refused_and_can_be_reclaimed(libvirt_host: LibvirtHost):
    backend, domain = libvirt_host.backend, libvirt_host.domain()
    await backend.define(domain)
    await backend.start(domain.uuid)
    observation = await backend.observe(domain.uuid)
    assert observation is not None
    assert observation.pid is not None
    layout = TargetLayout(name=domain.name, directory="", base_path="", base_format="raw", owner="")
    sockets = socket_paths(domain.name, "op-1")
    with stopped(observation.pid):
        with pytest.raises(BlixardError, match=r"stopped \(SIGSTOP\)") as caught:
            await backend.live_migration_blocker(domain.uuid)
        assert caught.value.field == UNRESPONSIVE_FIELD
        with pytest.raises(BlixardError, match=r"stopped \(SIGSTOP\)"):
            await backend.send(
                domain.uuid, layout, sockets, limits=MigrationLimits(), on_progress=ignore_progress
            )
        assert await backend.reclaim_guest(domain.uuid)
    assert await backend.live_migration_blocker(domain.uuid) == ""
    await backend.pause(domain.uuid)
    with stopped(observation.pid), pytest.raises(BlixardError, match="stop the VM with --force"):
        await backend.reclaim_guest(domain.uuid)  # a paused guest may be at its switchover


@pytest.mark.slow
async def test_migration_from_a_hung_source_can_be_abandoned(
    pair: LibvirtHostPair, monkeypatch: pytest.MonkeyPatch
):
    """The process ID is in another namespace, so only the unanswered monitor shows the hang."""
    monkeypatch.setattr(unresponsive, "MONITOR_SECONDS", 2.0)
    domain = await running(pair.source, image="busy.img")
    sending = await copying_memory(pair, domain)
    await send_signal(pair.source, domain, "STOP")
    try:
        await pair.close()
        sending.cancel()
        await asyncio.wait({sending})
        assert await pair.source.backend.reclaim_guest(domain.uuid)
        with pytest.raises(BlixardError, match="its QEMU process does not respond"):
            await pair.source.backend.live_migration_blocker(domain.uuid)
    finally:
        await send_signal(pair.source, domain, "CONT")
    assert await pair.source.backend.reclaim_guest(domain.uuid)
    assert await state(pair.source, domain) is DomainState.RUNNING


@pytest.mark.slow
async def test_closing_the_tunnel_frees_the_source_from_a_target_that_hangs(pair: LibvirtHostPair):
    domain = await running(pair.source, image="busy.img")
    sending = await copying_memory(pair, domain)
    await send_signal(pair.target, domain, "STOP")
    try:
        abort = pair.source.backend.abort_migration(domain.uuid)
        progress, *_ = await asyncio.gather(sending, abort, pair.close(), return_exceptions=True)
        assert progress is not True
        assert await pair.source.backend.reclaim_guest(domain.uuid)
        assert await state(pair.source, domain) is DomainState.RUNNING
    finally:
        await send_signal(pair.target, domain, "CONT")
