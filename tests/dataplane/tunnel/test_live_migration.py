"""Guests of real hypervisors move through a tunnel."""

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
from tests.hypervisor.migration_hosts import OPERATION, LibvirtRoad, Road, opened
from tests.support.migration.tunnels import TunnelHost
from tests.system.faults.environment import Unable
from tests.system.faults.libvirt_host import libvirt_host

pytestmark = [pytest.mark.libvirt, pytest.mark.slow]


class TunnelRoad(LibvirtRoad):
    """Between two private libvirtds, whose sockets the hosts' tunnels join."""

    tunnel: Tunnel
    hosts: list[TunnelHost]

    async def receive(
        self, there: Domain, *, live: bool = True, **volumes: int
    ) -> tuple[TargetLayout, MigrationSockets]:
        berth, sockets = await Road.receive(self, there, live=live, **volumes)
        n1, n2, _ = self.hosts
        offer = await n2.tunnels.admit("n1", OPERATION, self.at_target(sockets))
        outside = self.source.outside(sockets)
        self.tunnel = await n1.tunnels.open(offer, outside)
        return berth, replace(sockets, files=outside.files)  # this process connects there


@pytest.fixture
async def road(hosts: list[TunnelHost]) -> AsyncIterator[TunnelRoad]:
    pytest.importorskip("libvirt", reason="the Python binding of libvirt is not installed")
    try:
        with libvirt_host() as source, libvirt_host() as target:
            made = TunnelRoad(source, target, "road")
            made.hosts = hosts
            Path(hosts[1].libvirt).symlink_to(socket_path(target.uri))
            async with opened(made):
                yield made
    except Unable as error:
        pytest.skip(str(error))


async def test_a_guest_moves(road: TunnelRoad) -> None:
    domain = await running(road.source)
    there = road.there(domain)
    assert await road.send(there)
    assert await state(road.source, domain) is None
    assert await state(road.target, there) is DomainState.PAUSED
    await road.tunnel.close()
    await road.target.backend.start(domain.uuid)
    assert await state(road.target, there) is DomainState.RUNNING
    await road.target.backend.destroy(domain.uuid)
    assert road.target.read_disk(there, 3) == b"abc"
    assert READY in Path(f"{there.console_log}.0").read_bytes()


async def test_a_domain_that_is_off_moves(road: TunnelRoad) -> None:
    domain = road.source.domain()
    await road.source.backend.define(domain)
    road.source.write_disk(domain, b"abc")
    there = road.there(domain)
    assert await road.send(there, live=False)
    assert road.target.read_disk(there, 3) == b"abc"


async def test_it_stays_where_the_target_is_silent(
    road: TunnelRoad, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tunnels, "PEER_TIMEOUT_SECONDS", 2.0)
    domain = await running(road.source)
    moving = asyncio.Event()

    def told(sent: MigrationProgress) -> None:
        if sent.stage in {MigrationStage.DISKS, MigrationStage.MEMORY} and not moving.is_set():
            os.kill(road.hosts[1].pid, signal.SIGSTOP)
            moving.set()

    try:
        with pytest.raises(BlixardError):
            await road.send(road.there(domain), pace=MigrationLimits(mib_per_second=1), told=told)
        assert await road.tunnel.wait_ended() == "no heartbeat from n2 for 2 seconds"
    finally:
        os.kill(road.hosts[1].pid, signal.SIGCONT)
    assert await road.source.backend.reclaim_guest(domain.uuid)
    assert await state(road.source, domain) is DomainState.RUNNING
