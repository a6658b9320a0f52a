"""What every backend promises of guests that move, between two hosts of each."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import Cdrom, Disk, Domain, DomainState, Nic
from blixard.hypervisor.contract.migration import MigrationLimits, MigrationProgress, MigrationStage
from blixard.model.errors import BlixardError, Code
from tests.hypervisor.hosts import Host
from tests.hypervisor.migration_hosts import FakeRoad, LibvirtRoad, Road, opened, unheard

MIB = 2**20


@pytest.fixture(params=["fake", pytest.param("libvirt", marks=pytest.mark.libvirt)])
async def road(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[Road]:
    if request.param == "fake":
        made: Road = FakeRoad(tmp_path)
    else:
        made = LibvirtRoad(*request.getfixturevalue("two_libvirts"), tmp_path.name)
    async with opened(made):
        yield made


async def running(host: Host, data: bytes = b"abc", **changes: Any) -> Domain:
    """A guest that is on, with something of its own on its disk."""
    domain = host.domain(**changes)
    await host.backend.define(domain)
    host.write_disk(domain, data)
    await host.backend.start(domain.uuid)
    await host.booted(domain)
    return domain


async def state(host: Host, domain: Domain) -> DomainState | None:
    seen = await host.backend.observe(domain.uuid)
    return None if seen is None else seen.state


async def test_a_guest_moves_whole_and_goes_on_when_it_is_told_to(road: Road):
    domain = await running(road.source)
    there = road.there(domain)
    told: list[MigrationProgress] = []
    assert await road.send(there, told=told.append)
    assert await state(road.source, domain) is None
    assert await state(road.target, there) is DomainState.PAUSED
    assert await road.target.backend.has_arrived(domain.uuid)
    assert not await road.source.backend.reclaim_guest(domain.uuid)
    await road.target.backend.start(domain.uuid)
    assert await state(road.target, there) is DomainState.RUNNING
    assert not await road.target.backend.has_arrived(domain.uuid)
    stages = [sent.stage for sent in told]
    assert stages == sorted(stages, key=list(MigrationStage).index)
    assert stages[-1] is MigrationStage.SWITCHING
    assert Path(domain.directory).exists(), "its files stay until somebody removes them"
    await road.target.backend.destroy(domain.uuid)
    assert road.target.read_disk(there, 3) == b"abc"


async def test_volumes_and_discs_come_along(road: Road):
    disc = road.source.bases[True]
    volume = Disk(name="data", path=str(road.source.root / "volumes" / "data.qcow2"))
    await road.source.backend.create_volume(volume.path, 4 * MIB)
    domain = await running(road.source, disks=(volume,), cdrom=Cdrom(path=str(disc)))
    other = replace(volume, path=str(road.target.root / "volumes" / "other.qcow2"))
    cdrom = Cdrom(path=str(road.target.root / disc.name))
    there = replace(road.there(domain), disks=(other,), cdrom=cdrom)
    for _ in range(2):  # what the first has left is no hindrance
        berth, sockets = await road.receive(there, data=4 * MIB)
    assert await road.source.backend.send(
        domain.uuid, berth, sockets, limits=MigrationLimits(), on_progress=unheard
    )
    await road.target.backend.start(domain.uuid)
    assert await road.target.live_disks(there) == [other.path]
    assert await road.target.live_disc(there) == cdrom.path
    assert await road.target.live_size(there, other) == 4 * MIB


async def test_a_card_on_nat_finds_that_network_there(road: Road):
    mac = "52:54:00:bb:05:01"
    nat = Nic(mac=mac, network="nat", address=road.target.networks.nat_subnet.replace("0/24", "9"))
    try:
        domain = await running(road.source, nics=(nat, Nic(mac="52:54:00:bb:05:02")))
    except BlixardError as error:
        if "network 'nat' is not available" not in error.message:
            raise
        pytest.skip(str(error))
    there = road.there(domain)
    assert await road.send(there)
    await road.target.backend.start(domain.uuid)
    assert await road.target.cards(there) == {mac: "nat", "52:54:00:bb:05:02": "user"}
    assert await road.target.kept_addresses() == {mac: nat.address}


async def test_a_guest_that_is_stopped_on_its_way_stays(road: Road):
    domain = await running(road.source)
    backend = road.source.backend
    async with asyncio.TaskGroup() as group:
        stopping: list[asyncio.Task[bool]] = []

        def told(sent: MigrationProgress) -> None:
            if not stopping:
                stopping.append(group.create_task(backend.abort_migration(domain.uuid)))

        assert not await road.send(road.there(domain), told=told)
    assert stopping[0].result()
    assert await backend.reclaim_guest(domain.uuid)
    assert await state(road.source, domain) is DomainState.RUNNING
    assert not await road.target.backend.has_arrived(domain.uuid)
    assert not await backend.abort_migration(domain.uuid), "nothing is under way"
    assert await road.send(road.there(domain)), "another attempt is free to succeed"


async def test_a_caller_that_is_cancelled_leaves_the_guest_here(road: Road):
    domain = await running(road.source)
    under_way = asyncio.Event()
    async with asyncio.TaskGroup() as group:
        sending = group.create_task(
            road.send(road.there(domain), told=lambda sent: under_way.set())
        )
        await under_way.wait()
        sending.cancel()
    assert await road.source.backend.reclaim_guest(domain.uuid)
    assert await state(road.source, domain) is DomainState.RUNNING


async def test_a_guest_waits_until_it_may_switch(road: Road):
    domain = await running(road.source)
    berth, sockets = await road.receive(road.there(domain))
    backend = road.source.backend
    async with asyncio.TaskGroup() as group:
        sending = group.create_task(
            backend.send(
                domain.uuid,
                berth,
                sockets,
                limits=MigrationLimits(downtime_ms=0),
                on_progress=lambda sent: None,
            )
        )
        await asyncio.wait({sending}, timeout=0.3)
        assert not sending.done()
        assert await state(road.source, domain) is DomainState.RUNNING
        await backend.set_migration_limits(domain.uuid, MigrationLimits())
        assert await sending


async def test_after_a_lost_answer_the_source_has_the_guest(road: Road):
    domain = await running(road.source)
    road.lose_answer()
    with pytest.raises(BlixardError) as caught:
        await road.send(road.there(domain))
    assert caught.value.code is Code.UNAVAILABLE
    assert await state(road.target, domain) is DomainState.PAUSED
    assert await road.source.backend.reclaim_guest(domain.uuid)
    assert await state(road.source, domain) is DomainState.RUNNING
    assert await road.send(road.there(domain)), "what waits at the target goes first"


async def test_a_paused_guest_moves_and_one_that_is_off_does_not(road: Road):
    domain = await running(road.source)
    await road.source.backend.pause(domain.uuid)
    assert await road.source.backend.reclaim_guest(domain.uuid)
    assert await state(road.source, domain) is DomainState.PAUSED, "somebody wanted it so"
    assert await road.send(road.there(domain))
    assert await road.target.backend.has_arrived(domain.uuid)
    off = road.source.domain()
    await road.source.backend.define(off)
    with pytest.raises(BlixardError) as caught:
        await road.send(road.there(off))
    assert caught.value.code is Code.FAILED_PRECONDITION
    assert await road.source.backend.reclaim_guest(off.uuid)


async def test_a_guest_that_runs_is_not_received(road: Road):
    domain = await running(road.target)
    with pytest.raises(BlixardError) as caught:
        await road.receive(domain)
    assert caught.value.code is Code.FAILED_PRECONDITION
    assert await state(road.target, domain) is DomainState.RUNNING


async def test_snapshots_keep_a_guest_from_moving_while_it_runs(road: Road):
    domain = await running(road.source)
    assert not await road.source.backend.live_migration_blocker(domain.uuid)
    await road.source.backend.snapshot_create(domain.uuid, "before", "")
    assert "snapshot" in await road.source.backend.live_migration_blocker(domain.uuid)


async def test_it_can_go_back(road: Road):
    domain = await running(road.source)
    assert await road.send(road.there(domain))
    await road.target.backend.start(domain.uuid)
    road.source, road.target = road.target, road.source  # type: ignore[assignment]
    assert await road.send(domain)
    await road.target.backend.start(domain.uuid)
    assert await state(road.target, domain) is DomainState.RUNNING
    await road.target.backend.destroy(domain.uuid)
    assert road.target.read_disk(domain, 3) == b"abc"


async def test_a_domain_that_is_off_moves_with_its_snapshots(road: Road):
    domain = road.source.domain()
    backend = road.source.backend
    await backend.define(domain)
    road.source.write_disk(domain, b"old")
    await backend.snapshot_create(domain.uuid, "before", "")
    road.source.write_disk(domain, b"new")
    told: list[MigrationProgress] = []
    there = road.there(domain)
    assert await road.send(there, live=False, told=told.append)
    assert {sent.stage for sent in told} == {MigrationStage.DISKS}
    assert await state(road.source, domain) is None
    assert not await backend.reclaim_guest(domain.uuid)
    assert Path(domain.overlay.path).exists()
    assert await road.target.backend.has_arrived(domain.uuid)
    assert road.target.read_disk(there, 3) == b"new"
    assert [one.name for one in await road.target.backend.snapshots(domain.uuid)] == ["before"]
    await road.target.backend.start(domain.uuid)
    await road.target.booted(there)
    await road.target.backend.destroy(domain.uuid)
    await road.target.backend.snapshot_revert(domain.uuid, "before")
    assert road.target.read_disk(there, 3) == b"old"
    await road.target.backend.define(there)


async def test_only_a_domain_that_is_off_moves_as_files(road: Road):
    domain = await running(road.source)
    with pytest.raises(BlixardError) as caught:
        await road.send(road.there(domain), live=False)
    assert caught.value.code is Code.FAILED_PRECONDITION
    assert await road.source.backend.reclaim_guest(domain.uuid)
    assert await state(road.source, domain) is DomainState.RUNNING
