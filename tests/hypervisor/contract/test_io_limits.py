"""Backend contract: the limits for a guest's disk and network I/O."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import Cdrom, Disk, Domain, DomainState, Nic
from blixard.hypervisor.contract.io_limits import IoLimits
from blixard.model.disk_limits import DiskBudget
from blixard.model.errors import BlixardError, Code
from blixard.model.hardware import DiskBus
from tests.hypervisor.checkpoint_reader import CheckpointMirror, write_as_guest
from tests.hypervisor.hosts import FakeHost, Host
from tests.hypervisor.io_limits import (
    MIB,
    NO_TRAFFIC_CONTROL,
    change,
    disk_groups,
    disk_limits,
    network_limits,
    start_or_skip,
    without_traffic_control,
)
from tests.hypervisor.migration_hosts import FakeHostPair, HostPair, LibvirtHostPair, open_pair

LIBVIRT = pytest.param("libvirt", marks=[pytest.mark.libvirt, pytest.mark.long])
ALSO_ON_LIBVIRT_BY_DEFAULT = pytest.mark.parametrize(
    "host", ["fake", pytest.param("libvirt", marks=pytest.mark.libvirt)], indirect=True
)
NO_LIMITS, DISK_LIMITS = IoLimits(), IoLimits(disk_mib_per_second=50, disk_iops=900)
NAT_NICS = tuple(Nic(mac=f"52:54:00:bb:07:0{number}", network="nat") for number in (1, 2))


@pytest.fixture(params=["fake", LIBVIRT])
def host(request: pytest.FixtureRequest) -> Host:
    chosen: Host = request.getfixturevalue(f"{request.param}_host")
    return chosen


@pytest.fixture(params=["fake", LIBVIRT])
async def pair(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[HostPair]:
    if request.param == "fake":
        hosts: HostPair = FakeHostPair(tmp_path)
    else:
        hosts = LibvirtHostPair(*request.getfixturevalue("two_libvirts"), tmp_path.name)
    async with open_pair(hosts):
        yield hosts


async def volume(host: Host, name: str = "data", size_bytes: int = MIB) -> Disk:
    disk = Disk(name=name, path=str(host.root / "volumes" / f"{name}.qcow2"))
    await host.backend.create_volume(disk.path, size_bytes)
    return disk


async def running(host: Host, **changes: Any) -> Domain:
    domain = host.domain(**changes)
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    await host.wait_booted(domain)
    return domain


@ALSO_ON_LIBVIRT_BY_DEFAULT
async def test_disk_limits_are_set_changed_and_removed_without_a_restart(host: Host):
    domain = await running(host, disks=(await volume(host),))
    before = await host.backend.observe(domain.uuid)
    assert await disk_limits(host, domain) == [(0, 0)] * 2
    domain = await change(host, domain, DISK_LIMITS)
    assert await disk_limits(host, domain) == [(50, 900)] * 2

    # One update changes the limits, attaches a volume and inserts a disc.
    disks, disc = (*domain.disks, await volume(host, "more")), Cdrom(path=str(host.bases[False]))
    domain = await change(host, domain, IoLimits(disk_iops=70), disks=disks, cdrom=disc)
    assert await disk_limits(host, domain) == [(0, 70)] * 3

    await host.backend.pause(domain.uuid)
    domain = await change(host, domain, IoLimits(disk_mib_per_second=5000))
    assert await disk_limits(host, domain) == [(5000, 0)] * 3
    domain = await change(host, domain, NO_LIMITS)
    assert await disk_limits(host, domain) == [(0, 0)] * 3
    domain = await change(host, domain, DISK_LIMITS)
    assert await disk_limits(host, domain) == [(50, 900)] * 3

    after = await host.backend.observe(domain.uuid)
    assert before is not None and after is not None
    assert (after.pid, after.state) == (before.pid, DomainState.PAUSED)
    assert (after.running_revision, after.changed) == (domain.revision, ())


@ALSO_ON_LIBVIRT_BY_DEFAULT
async def test_volume_gets_and_loses_its_own_limits_without_a_restart(host: Host):
    def with_own(limits: IoLimits, **budgets: tuple[int, int]) -> IoLimits:
        return replace(limits, volumes=tuple((n, DiskBudget(*b)) for n, b in budgets.items()))

    disks = (await volume(host), await volume(host, "log"))
    domain = await running(host, disks=disks, io_limits=with_own(NO_LIMITS, data=(5, 0)))
    before = await host.backend.observe(domain.uuid)
    assert await disk_groups(host, domain) == [(0, 0, 2), (5, 0, 1)]
    for limits, groups in (
        (DISK_LIMITS, [(50, 900, 3)]),
        (with_own(DISK_LIMITS, data=(7, 70)), [(7, 70, 1), (50, 900, 2)]),
        (with_own(DISK_LIMITS, data=(0, 30), log=(0, 30)), [(0, 30, 1), (0, 30, 1), (50, 900, 1)]),
        (with_own(IoLimits(disk_iops=80), log=(9, 0)), [(0, 80, 2), (9, 0, 1)]),
        (with_own(NO_LIMITS, data=(0, 40)), [(0, 0, 2), (0, 40, 1)]),
        (NO_LIMITS, [(0, 0, 3)]),
    ):
        domain = await change(host, domain, limits)
        assert await disk_groups(host, domain) == groups

    disks = (*domain.disks, await volume(host, "more"))
    domain = await change(host, domain, with_own(DISK_LIMITS, more=(1, 10)), disks=disks)
    assert await disk_groups(host, domain) == [(1, 10, 1), (50, 900, 3)]
    after = await host.backend.observe(domain.uuid)
    assert before is not None and after is not None
    assert (after.pid, after.running_revision, after.changed) == (before.pid, domain.revision, ())


@pytest.mark.parametrize("bus", list(DiskBus))
async def test_guest_boots_with_its_disk_limits_on_every_bus(host: Host, bus: DiskBus):
    domain = host.domain(disks=(await volume(host),), disk_bus=bus, io_limits=DISK_LIMITS)
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    assert await disk_limits(host, domain) == [(50, 900)] * 2
    domain = await change(host, domain, IoLimits(disk_iops=800))
    assert await disk_limits(host, domain) == [(0, 800)] * 2
    await host.backend.destroy(domain.uuid)
    await host.backend.start(domain.uuid)
    assert await disk_limits(host, domain) == [(0, 800)] * 2


async def test_disk_limits_outlive_a_detached_volume(host: Host):
    domain = await running(host, disks=(await volume(host),), io_limits=DISK_LIMITS)
    if isinstance(host, FakeHost):
        host.backend.faults.keeps_disks = lambda uuid: False
    domain = await change(host, domain, DISK_LIMITS, disks=())
    assert await disk_limits(host, domain) == [(50, 900)]


async def test_update_after_a_revert_replaces_the_limits_of_the_snapshot(host: Host):
    domain = await running(host, io_limits=IoLimits(disk_iops=5000))
    await host.backend.snapshot_create(domain.uuid, "old", "")
    domain = await change(host, domain, DISK_LIMITS)
    await host.backend.snapshot_revert(domain.uuid, "old", run=True)
    reverted = await host.backend.observe(domain.uuid)
    assert reverted is not None
    assert reverted.running_revision != domain.revision, "this makes the node update the guest"
    await host.backend.define(domain)
    await host.backend.update(domain)
    assert await disk_limits(host, domain) == [(50, 900)]


@pytest.mark.parametrize("pair", [LIBVIRT], indirect=True)
async def test_checkpoint_export_and_migration_ignore_the_limits_and_keep_them(pair: HostPair):
    size_mib, slowest = 64, IoLimits(disk_mib_per_second=1, disk_iops=1)
    seconds_at_the_limit = size_mib / slowest.disk_mib_per_second
    data = await volume(pair.source, size_bytes=size_mib * MIB)
    domain = await running(pair.source, disks=(data,))
    await write_as_guest(pair.source, domain, 0, 7, size_mib * MIB, path=data.path)
    domain = await change(pair.source, domain, slowest)

    mirror, began = CheckpointMirror(domain), time.monotonic()
    await mirror.sync(pair.source.backend)
    assert time.monotonic() - began < seconds_at_the_limit * 0.75
    assert mirror.disks["data.qcow2"].count(7) == size_mib * MIB
    assert await disk_limits(pair.source, domain) == [(1, 1)] * 2

    moved = replace(data, path=str(pair.target.root / "volumes" / "data.qcow2"))
    on_target, began = pair.on_target(domain, disks=(moved,)), time.monotonic()
    assert await pair.send(on_target, data=size_mib * MIB)
    assert time.monotonic() - began < seconds_at_the_limit * 0.75
    await pair.target.backend.start(domain.uuid)
    assert await disk_limits(pair.target, on_target) == [(1, 1)] * 2


async def test_network_limit_is_changed_and_removed_and_follows_a_migration(pair: HostPair):
    host = pair.source
    domain = host.domain(nics=NAT_NICS[:1], io_limits=IoLimits(network_mbit_per_second=100))
    await start_or_skip(host, domain)
    assert await network_limits(host, domain) == [100]
    domain = await change(host, domain, NO_LIMITS)
    assert await network_limits(host, domain) == [0]
    domain = await change(host, domain, IoLimits(network_mbit_per_second=2500), nics=NAT_NICS)
    assert await network_limits(host, domain) == [2500] * 2
    on_target = pair.on_target(domain)
    assert await pair.send(on_target)
    await pair.target.backend.start(domain.uuid)
    assert await network_limits(pair.target, on_target) == [2500] * 2
    on_target = await change(pair.target, on_target, IoLimits(network_mbit_per_second=1))
    assert await network_limits(pair.target, on_target) == [1] * 2


async def test_host_without_traffic_control_refuses_the_network_limit(pair: HostPair):
    host, limits = pair.source, IoLimits(network_mbit_per_second=100)
    domain = host.domain(nics=NAT_NICS[:1])
    await start_or_skip(host, domain)
    with without_traffic_control(host):
        with pytest.raises(BlixardError, match=NO_TRAFFIC_CONTROL) as at_update:
            await change(host, domain, limits)
        observed = await host.backend.observe(domain.uuid)
        assert observed is not None
        assert (observed.state, observed.running_revision) == (DomainState.RUNNING, domain.revision)
        assert await network_limits(host, domain) == [0], "no part of the limit stays behind"
        await host.backend.destroy(domain.uuid)
        with pytest.raises(BlixardError, match=NO_TRAFFIC_CONTROL) as at_start:
            await host.backend.start(domain.uuid)
    assert at_update.value.code is at_start.value.code is Code.FAILED_PRECONDITION


@pytest.mark.parametrize("pair", [LIBVIRT], indirect=True)
async def test_guest_stays_on_the_source_if_the_target_lacks_traffic_control(pair: HostPair):
    domain = pair.source.domain(nics=NAT_NICS[:1], io_limits=IoLimits(network_mbit_per_second=100))
    await start_or_skip(pair.source, domain)
    with (
        without_traffic_control(pair.target),
        pytest.raises(BlixardError, match=NO_TRAFFIC_CONTROL),
    ):
        await pair.send(pair.on_target(domain))
    assert await pair.source.backend.reclaim_guest(domain.uuid)
    assert await network_limits(pair.source, domain) == [100]


@pytest.mark.parametrize("limits", [IoLimits(network_mbit_per_second=1), IoLimits(disk_iops=-1)])
async def test_negative_limit_and_limit_on_the_user_network_are_refused(
    host: Host, limits: IoLimits
):
    with pytest.raises(BlixardError) as caught:
        await host.backend.define(host.domain(io_limits=limits))
    assert caught.value.code is Code.INVALID_ARGUMENT
    assert caught.value.field.startswith("io_limits.")
