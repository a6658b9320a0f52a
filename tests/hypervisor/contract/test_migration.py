"""Backend contract: live and offline migration between two hosts."""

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
from tests.hypervisor.migration_hosts import (
    FakeHostPair,
    HostPair,
    LibvirtHostPair,
    ignore_progress,
    open_pair,
)

MIB = 2**20


@pytest.fixture(params=["fake", pytest.param("libvirt", marks=pytest.mark.libvirt)])
async def pair(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[HostPair]:
    if request.param == "fake":
        hosts: HostPair = FakeHostPair(tmp_path)
    else:
        hosts = LibvirtHostPair(*request.getfixturevalue("two_libvirts"), tmp_path.name)
    async with open_pair(hosts):
        yield hosts


async def running(host: Host, data: bytes = b"abc", **changes: Any) -> Domain:
    """Start a guest whose disk contains `data`."""
    domain = host.domain(**changes)
    await host.backend.define(domain)
    host.write_disk(domain, data)
    await host.backend.start(domain.uuid)
    await host.wait_booted(domain)
    return domain


async def state(host: Host, domain: Domain) -> DomainState | None:
    observation = await host.backend.observe(domain.uuid)
    return None if observation is None else observation.state


async def test_live_migration_transfers_the_guest_and_leaves_it_paused_until_started(
    pair: HostPair,
):
    domain = await running(pair.source)
    on_target = pair.on_target(domain)
    reports: list[MigrationProgress] = []
    assert await pair.send(on_target, on_progress=reports.append)
    assert await state(pair.source, domain) is None
    assert await state(pair.target, on_target) is DomainState.PAUSED
    assert await pair.target.backend.has_arrived(domain.uuid)
    assert not await pair.source.backend.reclaim_guest(domain.uuid)
    await pair.target.backend.start(domain.uuid)
    assert await state(pair.target, on_target) is DomainState.RUNNING
    assert not await pair.target.backend.has_arrived(domain.uuid)
    stages = [progress.stage for progress in reports]
    assert stages == sorted(stages, key=list(MigrationStage).index)
    assert stages[-1] is MigrationStage.SWITCHING
    assert Path(domain.directory).exists(), "the source keeps its files until they are removed"
    await pair.target.backend.destroy(domain.uuid)
    assert pair.target.read_disk(on_target, 3) == b"abc"


async def test_volumes_and_cdrom_are_migrated(pair: HostPair):
    disc = pair.source.bases[True]
    volume = Disk(name="data", path=str(pair.source.root / "volumes" / "data.qcow2"))
    await pair.source.backend.create_volume(volume.path, 4 * MIB)
    domain = await running(pair.source, disks=(volume,), cdrom=Cdrom(path=str(disc)))
    other = replace(volume, path=str(pair.target.root / "volumes" / "other.qcow2"))
    cdrom = Cdrom(path=str(pair.target.root / disc.name))
    on_target = replace(pair.on_target(domain), disks=(other,), cdrom=cdrom)
    for _ in range(2):  # leftovers of the first attempt do not block the second
        layout, sockets = await pair.receive(on_target, data=4 * MIB)
    assert await pair.source.backend.send(
        domain.uuid, layout, sockets, limits=MigrationLimits(), on_progress=ignore_progress
    )
    await pair.target.backend.start(domain.uuid)
    assert await pair.target.live_disks(on_target) == [other.path]
    assert await pair.target.live_cdrom(on_target) == cdrom.path
    assert await pair.target.live_size(on_target, other) == 4 * MIB


async def test_nat_nic_is_attached_to_the_targets_nat_network(pair: HostPair):
    mac = "52:54:00:bb:05:01"
    nat = Nic(mac=mac, network="nat", address=pair.target.networks.nat_subnet.replace("0/24", "9"))
    try:
        domain = await running(pair.source, vcpus=2, nics=(nat, Nic(mac="52:54:00:bb:05:02")))
    except BlixardError as error:
        if "network 'nat' is not available" not in error.message:
            raise
        pytest.skip(str(error))
    on_target = pair.on_target(domain)
    assert await pair.send(on_target)
    await pair.target.backend.start(domain.uuid)
    assert await pair.target.live_nics(on_target) == {mac: "nat", "52:54:00:bb:05:02": "user"}
    assert await pair.target.reserved_addresses() == {mac: nat.address}


# These make the disk transfer take seconds, so that an abort arrives well before the switchover.
# libvirt 9.0 can miss the end of a migration that QEMU 7.2 aborts right at the switchover.
SLOW_DISK, SLOW = b"abc" * 2048, MigrationLimits(mib_per_second=1)  # one sector per byte: 3 MiB


async def test_aborted_migration_leaves_the_guest_on_the_source(pair: HostPair):
    domain = await running(pair.source, SLOW_DISK)
    backend = pair.source.backend
    # Unlike the time limit of the whole test, this one cancels the migration before the teardown.
    async with asyncio.timeout(180), asyncio.TaskGroup() as group:
        stopping: list[asyncio.Task[bool]] = []

        def on_progress(progress: MigrationProgress) -> None:
            if not stopping:
                stopping.append(group.create_task(backend.abort_migration(domain.uuid)))

        assert not await pair.send(pair.on_target(domain), limits=SLOW, on_progress=on_progress)
    assert stopping[0].result()
    assert await backend.reclaim_guest(domain.uuid)
    assert await state(pair.source, domain) is DomainState.RUNNING
    assert not await pair.target.backend.has_arrived(domain.uuid)
    assert not await backend.abort_migration(domain.uuid), "no migration is in progress"
    assert await pair.send(pair.on_target(domain)), "a retry succeeds"


async def test_cancelled_migration_leaves_the_guest_on_the_source(pair: HostPair):
    domain = await running(pair.source, SLOW_DISK)
    started = asyncio.Event()
    async with asyncio.TaskGroup() as group:
        sending = group.create_task(
            pair.send(
                pair.on_target(domain), limits=SLOW, on_progress=lambda progress: started.set()
            )
        )
        await started.wait()
        sending.cancel()
    assert await pair.source.backend.reclaim_guest(domain.uuid)
    assert await state(pair.source, domain) is DomainState.RUNNING


async def test_zero_downtime_limit_delays_the_switchover(pair: HostPair):
    domain = await running(pair.source)
    layout, sockets = await pair.receive(pair.on_target(domain))
    backend = pair.source.backend
    async with asyncio.TaskGroup() as group:
        sending = group.create_task(
            backend.send(
                domain.uuid,
                layout,
                sockets,
                limits=MigrationLimits(downtime_ms=0),
                on_progress=lambda progress: None,
            )
        )
        await asyncio.wait({sending}, timeout=0.3)
        assert not sending.done()
        assert await state(pair.source, domain) is DomainState.RUNNING
        await backend.set_migration_limits(domain.uuid, MigrationLimits())
        assert await sending


async def test_limits_can_change_while_the_migration_is_prepared(pair: HostPair):
    domain = await running(pair.source)
    layout, sockets = await pair.receive(pair.on_target(domain))
    backend, held = pair.source.backend, MigrationLimits(downtime_ms=0)
    sent, _ = await asyncio.gather(
        backend.send(domain.uuid, layout, sockets, limits=held, on_progress=lambda progress: None),
        backend.set_migration_limits(domain.uuid, MigrationLimits()),
    )
    assert sent


async def test_source_keeps_the_guest_if_the_final_reply_is_lost(pair: HostPair):
    domain = await running(pair.source)
    pair.drop_final_reply()
    with pytest.raises(BlixardError) as caught:
        await pair.send(pair.on_target(domain))
    assert caught.value.code is Code.UNAVAILABLE
    assert await state(pair.target, domain) is DomainState.PAUSED
    assert await pair.source.backend.reclaim_guest(domain.uuid)
    assert await state(pair.source, domain) is DomainState.RUNNING
    assert await pair.send(pair.on_target(domain)), (
        "a retry replaces the paused guest on the target"
    )


async def test_paused_guest_can_be_live_migrated_and_a_stopped_one_cannot(pair: HostPair):
    domain = await running(pair.source)
    await pair.source.backend.pause(domain.uuid)
    assert await pair.source.backend.reclaim_guest(domain.uuid)
    assert await state(pair.source, domain) is DomainState.PAUSED, "a requested pause is kept"
    assert await pair.send(pair.on_target(domain))
    assert await pair.target.backend.has_arrived(domain.uuid)
    off = pair.source.domain()
    await pair.source.backend.define(off)
    with pytest.raises(BlixardError) as caught:
        await pair.send(pair.on_target(off))
    assert caught.value.code is Code.FAILED_PRECONDITION
    assert await pair.source.backend.reclaim_guest(off.uuid)


async def test_target_refuses_a_guest_that_already_runs_there(pair: HostPair):
    domain = await running(pair.target)
    with pytest.raises(BlixardError) as caught:
        await pair.receive(domain)
    assert caught.value.code is Code.FAILED_PRECONDITION
    assert await state(pair.target, domain) is DomainState.RUNNING


async def test_live_migration_transfers_snapshots(pair: HostPair):
    domain, source, target = pair.source.domain(), pair.source.backend, pair.target.backend
    await source.define(domain)
    pair.source.write_disk(domain, b"old")
    await source.snapshot_create(domain.uuid, "off", "")
    pair.source.write_disk(domain, b"new")
    assert await source.guest_qemu_version(domain.uuid) is None
    await source.start(domain.uuid)
    assert await source.guest_qemu_version(domain.uuid) >= 7
    await source.snapshot_create(domain.uuid, "on", "")
    snapshots = await source.snapshots(domain.uuid)
    assert not await source.live_migration_blocker(domain.uuid)
    on_target = pair.on_target(domain)
    assert await pair.send(on_target)
    await target.start(domain.uuid)
    await target.restore_snapshots(domain.uuid, on_target.directory)
    assert await target.snapshots(domain.uuid) == snapshots
    await target.snapshot_revert(domain.uuid, "off")
    assert pair.target.read_disk(on_target, 3) == b"old"
    await target.snapshot_revert(domain.uuid, "on")
    assert await state(pair.target, on_target) is DomainState.RUNNING
    await target.destroy(domain.uuid)
    assert pair.target.read_disk(on_target, 3) == b"new"


async def test_guest_can_migrate_back(pair: HostPair):
    domain = await running(pair.source)
    assert await pair.send(pair.on_target(domain))
    await pair.target.backend.start(domain.uuid)
    pair.source, pair.target = pair.target, pair.source  # type: ignore[assignment]
    assert await pair.send(domain)
    await pair.target.backend.start(domain.uuid)
    assert await state(pair.target, domain) is DomainState.RUNNING
    await pair.target.backend.destroy(domain.uuid)
    assert pair.target.read_disk(domain, 3) == b"abc"


async def test_paused_guest_can_migrate_twice_without_running(pair: HostPair):
    domain = await running(pair.source)
    await pair.source.backend.pause(domain.uuid)
    assert await pair.send(pair.on_target(domain))
    pair.source, pair.target = pair.target, pair.source  # type: ignore[assignment]
    assert await pair.send(domain)
    assert await state(pair.target, domain) is DomainState.PAUSED
    await pair.target.backend.start(domain.uuid)
    assert await state(pair.target, domain) is DomainState.RUNNING


async def test_offline_migration_transfers_snapshots(pair: HostPair):
    domain = pair.source.domain()
    backend = pair.source.backend
    await backend.define(domain)
    pair.source.write_disk(domain, b"old")
    await backend.snapshot_create(domain.uuid, "before", "")
    pair.source.write_disk(domain, b"new")
    reports: list[MigrationProgress] = []
    on_target = pair.on_target(domain)
    assert await pair.send(on_target, live=False, on_progress=reports.append)
    assert {progress.stage for progress in reports} == {MigrationStage.DISKS}
    assert await state(pair.source, domain) is None
    assert not await backend.reclaim_guest(domain.uuid)
    assert Path(domain.overlay.path).exists()
    assert await pair.target.backend.has_arrived(domain.uuid)
    assert pair.target.read_disk(on_target, 3) == b"new"
    assert [snapshot.name for snapshot in await pair.target.backend.snapshots(domain.uuid)] == [
        "before"
    ]
    await pair.target.backend.start(domain.uuid)
    await pair.target.wait_booted(on_target)
    await pair.target.backend.destroy(domain.uuid)
    await pair.target.backend.snapshot_revert(domain.uuid, "before")
    assert pair.target.read_disk(on_target, 3) == b"old"
    await pair.target.backend.define(on_target)


async def test_offline_migration_refuses_a_running_guest(pair: HostPair):
    domain = await running(pair.source)
    with pytest.raises(BlixardError) as caught:
        await pair.send(pair.on_target(domain), live=False)
    assert caught.value.code is Code.FAILED_PRECONDITION
    assert await pair.source.backend.reclaim_guest(domain.uuid)
    assert await state(pair.source, domain) is DomainState.RUNNING
