"""Migration between real libvirt hosts through a tunnel."""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.daemon.migration import tunnels
from blixard.hypervisor.contract.backend import Domain, DomainState
from blixard.hypervisor.contract.migration import (
    MigrationLimits,
    MigrationProgress,
    MigrationSockets,
    MigrationStage,
    TargetLayout,
)
from blixard.hypervisor.contract.tunnels import Tunnel
from blixard.hypervisor.libvirt.connection.daemon_socket import socket_path
from blixard.model.errors import BlixardError
from tests.hypervisor.contract.test_migration import running, state
from tests.hypervisor.hosts import READY
from tests.hypervisor.migration_hosts import OPERATION, HostPair, LibvirtHostPair, open_pair
from tests.support.migration.tunnels import TunnelHost
from tests.system.faults.environment import Unable
from tests.system.faults.libvirt_host import libvirt_host

pytestmark = [pytest.mark.libvirt, pytest.mark.slow]


class TunnelHostPair(LibvirtHostPair):
    """Two private libvirtds, connected by the hosts' tunnels."""

    tunnel: Tunnel
    hosts: list[TunnelHost]

    async def receive(
        self, on_target: Domain, *, live: bool = True, **volumes: int
    ) -> tuple[TargetLayout, MigrationSockets]:
        layout, sockets = await HostPair.receive(self, on_target, live=live, **volumes)
        n1, n2, _ = self.hosts
        offer = await n2.tunnels.admit("n1", OPERATION, self.at_target(sockets))
        outside = self.source.outside(sockets)
        self.tunnel = await n1.tunnels.open(offer, outside)
        return layout, replace(
            sockets, files=outside.files
        )  # this process connects to the file socket itself


@pytest.fixture
async def pair(hosts: list[TunnelHost]) -> AsyncIterator[TunnelHostPair]:
    pytest.importorskip("libvirt", reason="the Python binding of libvirt is not installed")
    try:
        with libvirt_host() as source, libvirt_host() as target:
            tunnelled = TunnelHostPair(source, target, "pair")
            tunnelled.hosts = hosts
            Path(hosts[1].libvirt).symlink_to(socket_path(target.uri))
            async with open_pair(tunnelled):
                yield tunnelled
    except Unable as error:
        pytest.skip(str(error))


async def test_live_migration_through_a_tunnel(pair: TunnelHostPair) -> None:
    domain = await running(pair.source)
    on_target = pair.on_target(domain)
    assert await pair.send(on_target)
    assert await state(pair.source, domain) is None
    assert await state(pair.target, on_target) is DomainState.PAUSED
    await pair.tunnel.close()
    await pair.target.backend.start(domain.uuid)
    assert await state(pair.target, on_target) is DomainState.RUNNING
    await pair.target.backend.destroy(domain.uuid)
    assert pair.target.read_disk(on_target, 3) == b"abc"
    assert READY in Path(f"{on_target.console_log}.0").read_bytes()


@pytest.mark.long
async def test_offline_migration_through_a_tunnel(pair: TunnelHostPair) -> None:
    domain = pair.source.domain()
    await pair.source.backend.define(domain)
    pair.source.write_disk(domain, b"abc")
    on_target = pair.on_target(domain)
    assert await pair.send(on_target, live=False)
    assert pair.target.read_disk(on_target, 3) == b"abc"


@pytest.mark.long
async def test_guest_stays_on_the_source_if_the_target_is_unresponsive(
    pair: TunnelHostPair, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tunnels, "PEER_TIMEOUT_SECONDS", 2.0)
    domain = await running(pair.source)
    started = asyncio.Event()

    def on_progress(progress: MigrationProgress) -> None:
        if progress.stage in {MigrationStage.DISKS, MigrationStage.MEMORY} and not started.is_set():
            os.kill(pair.hosts[1].pid, signal.SIGSTOP)
            started.set()

    try:
        with pytest.raises(BlixardError):
            await pair.send(
                pair.on_target(domain),
                limits=MigrationLimits(mib_per_second=1),
                on_progress=on_progress,
            )
        assert await pair.tunnel.wait_ended() == "no heartbeat from n2 for 2 seconds"
    finally:
        os.kill(pair.hosts[1].pid, signal.SIGCONT)
    assert await pair.source.backend.reclaim_guest(domain.uuid)
    assert await state(pair.source, domain) is DomainState.RUNNING
