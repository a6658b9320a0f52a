"""What every backend promises of checkpoints."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import ACTIVE_STATES, Disk, Domain
from blixard.hypervisor.contract.checkpoints import BLOCK_BYTES, CheckpointExport, Extent
from blixard.hypervisor.contract.clone_source import CloneSource
from blixard.model.errors import BlixardError, Code
from tests.hypervisor.checkpoint_reader import Keeper, blocks, scribble, stopped_disk
from tests.hypervisor.hosts import BASE_BYTES, Host
from tests.hypervisor.migration_hosts import FakeRoad, LibvirtRoad, Road, opened

B = BLOCK_BYTES
VOLUME_BYTES = 20 * B + 512
LIBVIRT = pytest.param("libvirt", marks=[pytest.mark.libvirt, pytest.mark.long])
ALWAYS = pytest.mark.parametrize(
    "host", ["fake", pytest.param("libvirt", marks=pytest.mark.libvirt)], indirect=True
)


@pytest.fixture(params=["fake", LIBVIRT])
def host(request: pytest.FixtureRequest) -> Host:
    chosen: Host = request.getfixturevalue(f"{request.param}_host")
    return chosen


@pytest.fixture(params=["fake", LIBVIRT])
async def road(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[Road]:
    if request.param == "fake":
        made: Road = FakeRoad(tmp_path)
    else:
        made = LibvirtRoad(*request.getfixturevalue("two_libvirts"), tmp_path.name)
    async with opened(made):
        yield made


async def volume(host: Host, name: str = "data", **more: Any) -> Disk:
    path = str(host.root / "volumes" / f"{name}.qcow2")
    await host.backend.create_volume(path, VOLUME_BYTES)
    return Disk(name=name, path=path, **more)


async def defined(host: Host, *, on: bool, **changes: Any) -> Domain:
    domain = host.domain(**({"disks": (await volume(host),)} | changes))
    await host.backend.define(domain)
    if on:
        await host.backend.start(domain.uuid)
    return domain


@ALWAYS
@pytest.mark.parametrize("on", [False, True], ids=["off", "on"])
async def test_a_chain_names_what_differs_and_then_what_changed(host: Host, on: bool) -> None:
    domain = await defined(host, on=on)
    data, keeper = domain.disks[0].path, Keeper(domain)
    await scribble(host, domain, 3 * B + 512, 1)
    await scribble(host, domain, 100 * B, 2, 2 * B)
    await scribble(host, domain, 20 * B, 3, path=data)
    first = await keeper.catch_up(host.backend)
    assert (first.root.incremental, blocks(first.root)) == (False, [3, 100, 101])
    assert (first.volumes[data].incremental, blocks(first.volumes[data])) == (False, [20])
    assert on or first.quiesced

    await scribble(host, domain, 0, 0, B)  # over the image's boot sector
    await scribble(host, domain, 101 * B, 4)
    second = await keeper.catch_up(host.backend)
    assert (second.root.incremental, blocks(second.root)) == (True, [0, 101])
    assert (second.volumes[data].incremental, blocks(second.volumes[data])) == (True, [])

    other = Keeper(domain, "other")
    assert blocks((await other.catch_up(host.backend)).root) == [0, 3, 100, 101]
    keeper.since = first.checkpoint  # as if the second had not been kept
    await scribble(host, domain, 7 * B, 5)
    assert blocks((await keeper.catch_up(host.backend)).root) == [0, 7, 101]
    assert await host.backend.chains(domain.uuid) == {"kept", "other"}
    await host.backend.delete_chain(domain.uuid, "other")
    assert await host.backend.chains(domain.uuid) == {"kept"}
    assert not (await other.catch_up(host.backend)).root.incremental
    keeper.since = second.checkpoint
    assert not (await keeper.catch_up(host.backend)).root.incremental

    await host.backend.destroy(domain.uuid)
    keeper.check(host, domain)
    other.check(host, domain)


@ALWAYS
async def test_a_volume_is_made_from_an_image_and_written_over(host: Host) -> None:
    data = host.root / "volumes" / "copy.qcow2"
    data.parent.mkdir(exist_ok=True)
    await host.backend.create_volume_from_image(replace(host.domain().overlay, path=str(data)))
    async with host.backend.write_disk(str(data), 2 * BASE_BYTES) as disk:
        await disk.zero(0, B)
        await disk.write(BASE_BYTES, b"beyond")
    image = host.bases[True].read_bytes()
    assert stopped_disk(host, str(data)) == bytes(B) + image[B:] + b"beyond".ljust(
        BASE_BYTES, b"\0"
    )
    assert await host.backend.volume_bytes(str(data)) == 2 * BASE_BYTES


@ALWAYS
async def test_disks_are_written_as_a_guest_would_see_them(host: Host) -> None:
    domain = host.domain()
    root, data = domain.overlay.path, str(host.root / "volumes" / "new.qcow2")
    async with host.backend.write_disk(root, BASE_BYTES, base=domain.overlay) as disk:
        await disk.write(B + 1, b"root")
    expected = bytearray(host.bases[True].read_bytes())
    expected[B + 1 : B + 5] = b"root"
    assert stopped_disk(host, root) == expected
    async with host.backend.write_disk(root, 2 * BASE_BYTES, base=domain.overlay) as disk:
        await disk.zero(0, B)
        await disk.write(BASE_BYTES, memoryview(b"\1" * BASE_BYTES))
        with pytest.raises(BlixardError) as beyond:
            await disk.write(2 * BASE_BYTES - 1, b"xx")
    assert beyond.value.code is Code.INVALID_ARGUMENT
    assert stopped_disk(host, root) == bytes(B) + expected[B:] + b"\1" * BASE_BYTES
    async with host.backend.write_disk(data, VOLUME_BYTES) as disk:
        await disk.write(VOLUME_BYTES - 3, b"end")
    assert stopped_disk(host, data) == b"end".rjust(VOLUME_BYTES, b"\0")

    domain = replace(domain, disks=(Disk(name="new", path=data),))
    await host.backend.define(domain)
    keeper = Keeper(domain)
    await keeper.catch_up(host.backend)
    async with host.backend.write_disk(data, VOLUME_BYTES) as disk:
        await disk.write(B, b"later")
    await keeper.catch_up(host.backend)
    keeper.check(host, domain)


@pytest.mark.parametrize("on", [False, True], ids=["off", "on"])
async def test_a_reading_stays_at_its_moment_and_gives_way(host: Host, on: bool) -> None:
    domain = await defined(host, on=on)
    turns = host.backend.turns  # type: ignore[attr-defined]
    await scribble(host, domain, B, 1, 32 * B)
    async with asyncio.TaskGroup() as group:  # noqa: SIM117
        async with host.backend.checkpoint(domain.uuid, chain="slow") as slow:
            if on:
                await scribble(host, domain, B, 0, 32 * B)
            assert await slow.root.read(B - 1, 3) == b"\0\1\1"
            if not on:
                await host.backend.shutdown(domain.uuid)
            await host.backend.define(domain)
            await host.backend.update(domain)
            await host.backend.grow_disk(domain.uuid, domain.overlay.size_bytes)
            assert not slow.stop_requested.is_set(), "what changes nothing ends nothing"
            turns.time_slice_seconds = turns.grace_seconds = 0
            waiting = group.create_task(Keeper(domain).catch_up(host.backend))
            await slow.stop_requested.wait()
            await waiting
            await ended(slow)
    assert waiting.result().root.extents == [Extent(B, 32 * B, zero=on)]


async def ended(reading: CheckpointExport) -> None:
    await reading.stop_requested.wait()
    with pytest.raises(BlixardError) as refused:
        await reading.root.read(0, 512)
    assert refused.value.code is Code.CONFLICT


async def test_a_chain_outlasts_what_ends_its_readings(host: Host) -> None:
    domain = await defined(host, on=False)
    backend, uuid, data, keeper = host.backend, domain.uuid, domain.disks[0].path, Keeper(domain)
    await keeper.catch_up(backend)
    longer = replace(domain.overlay, size_bytes=3 * BASE_BYTES)
    more = replace(domain, overlay=longer, disks=(*domain.disks, await volume(host, "more")))

    async def plug() -> None:
        await backend.define(more)
        await backend.update(more)

    async def power_off() -> None:
        await host.booted(domain)
        await backend.shutdown(uuid)
        async for _ in backend.events():
            if (seen := await backend.observe(uuid)) and seen.state not in ACTIVE_STATES:
                return

    changes: list[Callable[[], Awaitable[object]]] = [
        lambda: backend.snapshot_create(uuid, "off", ""),
        lambda: backend.grow_disk(uuid, 3 * BASE_BYTES),
        lambda: backend.start(uuid),
        plug,
        lambda: backend.grow_disk(uuid, 4 * BASE_BYTES),
        lambda: backend.grow_volume(data, 2 * VOLUME_BYTES, uuid),
        lambda: backend.snapshot_create(uuid, "on", ""),
        power_off,
        lambda: backend.start(uuid),
        lambda: backend.destroy(uuid),
    ]
    for number, change in enumerate(changes, 1):
        await scribble(host, domain, number * B, number)
        await scribble(host, domain, (number + 1) * B, number, path=data)
        async with backend.checkpoint(uuid, chain="kept", since=keeper.since) as reading:
            await change()
            await ended(reading)
        reading = await keeper.catch_up(backend)
        named = [(disk.incremental, blocks(disk)) for disk in (reading.root, reading.volumes[data])]
        assert named == [(True, [number]), (True, [number + 1])], number
    await backend.rename(uuid, f"{domain.name}-b")
    await host.reopen()
    assert (await keeper.catch_up(host.backend)).root.incremental
    keeper.check(host, more)


async def test_a_hard_end_and_a_revert_begin_a_new_chain(host: Host) -> None:
    domain = await defined(host, on=False)
    backend, uuid, data, keeper = host.backend, domain.uuid, domain.disks[0].path, Keeper(domain)

    async def begins_anew() -> None:
        reading = await keeper.catch_up(backend)
        assert not (reading.root.incremental or reading.volumes[data].incremental)

    await backend.snapshot_create(uuid, "off", "")
    await keeper.catch_up(backend)
    await backend.start(uuid)
    await backend.snapshot_create(uuid, "on", "")
    for snapshot in ("on", "off"):
        await scribble(host, domain, B, 1)
        await scribble(host, domain, B, 1, path=data)
        await keeper.catch_up(backend)
        async with backend.checkpoint(uuid, chain="kept", since=keeper.since) as reading:
            await backend.snapshot_revert(uuid, snapshot)
            await ended(reading)
        assert await backend.chains(uuid) == set()
        await begins_anew()
    keeper.check(host, domain)

    await backend.start(uuid)
    await scribble(host, domain, 2 * B, 2)
    async with backend.checkpoint(uuid, chain="other") as reading:
        await host.crash(uuid)
        await ended(reading)
    async for _ in backend.events():
        if (seen := await backend.observe(uuid)) and seen.state not in ACTIVE_STATES:
            break
    await backend.start(uuid)
    await backend.grow_disk(uuid, 3 * BASE_BYTES)
    await begins_anew()
    await backend.destroy(uuid)
    keeper.check(host, domain)
    assert not list(Path(domain.directory).glob("*.partial"))


async def test_a_volume_that_is_only_read_is_read_once(host: Host) -> None:
    disk = await volume(host, "fixed", read_only=True)
    async with host.backend.write_disk(disk.path, VOLUME_BYTES) as writer:
        await writer.write(B, b"fixed")
    domain = await defined(host, on=True, disks=(disk,))
    keeper = Keeper(domain)
    assert blocks((await keeper.catch_up(host.backend)).volumes[disk.path]) == [1]
    again = (await keeper.catch_up(host.backend)).volumes[disk.path]
    assert (again.incremental, blocks(again)) == (True, [])
    await host.backend.destroy(domain.uuid)
    await scribble(host, domain, 0, 1, path=disk.path)
    await keeper.catch_up(host.backend)
    keeper.check(host, domain)


@pytest.mark.parametrize("on", [False, True], ids=["off", "on"])
async def test_a_clone_takes_its_turn_and_has_no_chains(host: Host, on: bool) -> None:
    domain = await defined(host, on=on)
    backend, keeper = host.backend, Keeper(domain)
    backend.turns.time_slice_seconds = 0  # type: ignore[attr-defined]
    await scribble(host, domain, B, 1)
    await keeper.catch_up(backend)
    copy = Disk(name="data", path=str(host.root / "volumes" / "copy.qcow2"))
    clone = host.domain(disks=(copy,))
    original = CloneSource(uuid=domain.uuid, volumes={domain.disks[0].path: copy.path})

    async def go_on(done: int, total: int) -> bool:
        return True

    async with (
        asyncio.TaskGroup() as group,
        backend.checkpoint(domain.uuid, chain="kept", since=keeper.since) as reading,
    ):
        cloning = group.create_task(backend.clone_disks(clone, original, go_on))
        await reading.stop_requested.wait()
    assert cloning.result()
    await backend.define(clone)
    assert await backend.chains(clone.uuid) == set()
    assert stopped_disk(host, clone.overlay.path) == keeper.disks[""]
    assert (await keeper.catch_up(backend)).root.incremental


@pytest.mark.parametrize("live", [False, True], ids=["off", "live"])
async def test_a_chain_moves_with_its_domain(road: Road, live: bool) -> None:
    domain = await defined(road.source, on=live)
    data, keeper = domain.disks[0], Keeper(domain)
    await keeper.catch_up(road.source.backend)
    await scribble(road.source, domain, B, 1)
    await scribble(road.source, domain, 2 * B, 2, path=data.path)
    other = replace(data, path=str(road.target.root / "volumes" / "data.qcow2"))
    there = road.there(domain, disks=(other,))
    async with road.source.backend.checkpoint(domain.uuid, chain="other") as reading:
        assert await road.send(there, live=live, data=VOLUME_BYTES)
        await ended(reading)
    await road.target.backend.start(domain.uuid)
    await scribble(road.target, there, 3 * B, 3)
    reading = await keeper.catch_up(road.target.backend)
    named = [(one.incremental, blocks(one)) for one in (reading.root, reading.volumes[other.path])]
    assert named == [(True, [1, 3]), (True, [2])]
    await road.target.backend.destroy(domain.uuid)
    assert (await keeper.catch_up(road.target.backend)).root.incremental
    keeper.check(road.target, there)
