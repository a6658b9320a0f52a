"""Backend contract: checkpoints and checkpoint chains."""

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
from tests.hypervisor.checkpoint_reader import (
    CheckpointMirror,
    blocks,
    stopped_disk,
    write_as_guest,
)
from tests.hypervisor.hosts import BASE_BYTES, Host
from tests.hypervisor.migration_hosts import FakeHostPair, HostPair, LibvirtHostPair, open_pair

BLOCK = BLOCK_BYTES
VOLUME_BYTES = 20 * BLOCK + 512
LIBVIRT = pytest.param("libvirt", marks=[pytest.mark.libvirt, pytest.mark.long])
ALSO_ON_LIBVIRT_BY_DEFAULT = pytest.mark.parametrize(
    "host", ["fake", pytest.param("libvirt", marks=pytest.mark.libvirt)], indirect=True
)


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


async def volume(host: Host, name: str = "data", **options: Any) -> Disk:
    path = str(host.root / "volumes" / f"{name}.qcow2")
    await host.backend.create_volume(path, VOLUME_BYTES)
    return Disk(name=name, path=path, **options)


async def defined(host: Host, *, running: bool, **changes: Any) -> Domain:
    domain = host.domain(**({"disks": (await volume(host),)} | changes))
    await host.backend.define(domain)
    if running:
        await host.backend.start(domain.uuid)
    return domain


@ALSO_ON_LIBVIRT_BY_DEFAULT
async def test_disks_are_unchanged_until_any_of_them_is_written(host: Host) -> None:
    domain, backend = await defined(host, running=True), host.backend
    data, mirror = domain.disks[0].path, CheckpointMirror(domain)
    assert await backend.find_unchanged(domain.uuid, "unknown") is None
    for path in (domain.overlay.path, data):
        taken = await mirror.sync(backend)
        found = await backend.find_unchanged(domain.uuid, taken.checkpoint)
        assert found == (taken.root.size_bytes, {data: VOLUME_BYTES}, taken.boot_state)
        await write_as_guest(host, domain, 3 * BLOCK, 1, path=path)
        assert await backend.find_unchanged(domain.uuid, taken.checkpoint) is None
    await backend.pause(domain.uuid)  # as in a handover
    taken = await mirror.sync(backend)
    assert (taken.volumes[data].incremental, blocks(taken.volumes[data])) == (True, [3])
    await backend.destroy(domain.uuid)
    assert await backend.find_unchanged(domain.uuid, taken.checkpoint) is None


@ALSO_ON_LIBVIRT_BY_DEFAULT
@pytest.mark.parametrize("running", [False, True], ids=["stopped", "running"])
async def test_first_checkpoint_is_full_and_later_ones_are_incremental(
    host: Host, running: bool
) -> None:
    domain = await defined(host, running=running)
    data, mirror = domain.disks[0].path, CheckpointMirror(domain)
    await write_as_guest(host, domain, 3 * BLOCK + 512, 1)
    await write_as_guest(host, domain, 100 * BLOCK, 2, 2 * BLOCK)
    await write_as_guest(host, domain, 20 * BLOCK, 3, path=data)
    first = await mirror.sync(host.backend)
    assert (first.root.incremental, blocks(first.root)) == (False, [3, 100, 101])
    assert (first.volumes[data].incremental, blocks(first.volumes[data])) == (False, [20])
    assert running or first.quiesced

    await write_as_guest(host, domain, 0, 0, BLOCK)  # overwrite the image's boot sector
    await write_as_guest(host, domain, 101 * BLOCK, 4)
    second = await mirror.sync(host.backend)
    assert (second.root.incremental, blocks(second.root)) == (True, [0, 101])
    assert (second.volumes[data].incremental, blocks(second.volumes[data])) == (True, [])

    other = CheckpointMirror(domain, "other")
    assert blocks((await other.sync(host.backend)).root) == [0, 3, 100, 101]
    mirror.since = first.checkpoint  # as if the second checkpoint had been lost
    await write_as_guest(host, domain, 7 * BLOCK, 5)
    assert blocks((await mirror.sync(host.backend)).root) == [0, 7, 101]
    assert await host.backend.chains(domain.uuid) == {"kept", "other"}
    await host.backend.delete_chain(domain.uuid, "other")
    assert await host.backend.chains(domain.uuid) == {"kept"}
    assert not (await other.sync(host.backend)).root.incremental
    mirror.since = second.checkpoint
    assert not (await mirror.sync(host.backend)).root.incremental

    await host.backend.destroy(domain.uuid)
    mirror.check(host, domain)
    other.check(host, domain)


@ALSO_ON_LIBVIRT_BY_DEFAULT
async def test_volume_created_from_an_image_can_be_overwritten_and_grown(host: Host) -> None:
    data = host.root / "volumes" / "copy.qcow2"
    data.parent.mkdir(exist_ok=True)
    await host.backend.create_volume_from_image(replace(host.domain().overlay, path=str(data)))
    async with host.backend.write_disk(str(data), 2 * BASE_BYTES) as disk:
        await disk.zero(0, BLOCK)
        await disk.write(BASE_BYTES, b"beyond")
    image = host.bases[True].read_bytes()
    assert stopped_disk(host, str(data)) == bytes(BLOCK) + image[BLOCK:] + b"beyond".ljust(
        BASE_BYTES, b"\0"
    )
    assert await host.backend.volume_bytes(str(data)) == 2 * BASE_BYTES


@ALSO_ON_LIBVIRT_BY_DEFAULT
async def test_write_disk_changes_what_the_guest_sees(host: Host) -> None:
    domain = host.domain()
    root, data = domain.overlay.path, str(host.root / "volumes" / "new.qcow2")
    async with host.backend.write_disk(root, BASE_BYTES, base=domain.overlay) as disk:
        await disk.write(BLOCK + 1, b"root")
    expected = bytearray(host.bases[True].read_bytes())
    expected[BLOCK + 1 : BLOCK + 5] = b"root"
    assert stopped_disk(host, root) == expected
    async with host.backend.write_disk(root, 2 * BASE_BYTES, base=domain.overlay) as disk:
        await disk.zero(0, BLOCK)
        await disk.write(BASE_BYTES, memoryview(b"\1" * BASE_BYTES))
        with pytest.raises(BlixardError) as beyond:
            await disk.write(2 * BASE_BYTES - 1, b"xx")
    assert beyond.value.code is Code.INVALID_ARGUMENT
    assert stopped_disk(host, root) == bytes(BLOCK) + expected[BLOCK:] + b"\1" * BASE_BYTES
    async with host.backend.write_disk(data, VOLUME_BYTES) as disk:
        await disk.write(VOLUME_BYTES - 3, b"end")
    assert stopped_disk(host, data) == b"end".rjust(VOLUME_BYTES, b"\0")

    domain = replace(domain, disks=(Disk(name="new", path=data),))
    await host.backend.define(domain)
    mirror = CheckpointMirror(domain)
    await mirror.sync(host.backend)
    async with host.backend.write_disk(data, VOLUME_BYTES) as disk:
        await disk.write(BLOCK, b"later")
    await mirror.sync(host.backend)
    mirror.check(host, domain)


@pytest.mark.parametrize("running", [False, True], ids=["stopped", "running"])
async def test_export_is_a_point_in_time_and_yields_to_a_waiting_reader(
    host: Host, running: bool
) -> None:
    domain = await defined(host, running=running)
    reader_lock = host.backend.reader_lock  # type: ignore[attr-defined]
    await write_as_guest(host, domain, BLOCK, 1, 32 * BLOCK)
    async with asyncio.TaskGroup() as group:  # noqa: SIM117
        async with host.backend.checkpoint(domain.uuid, chain="slow") as slow:
            if running:
                await write_as_guest(host, domain, BLOCK, 0, 32 * BLOCK)
            assert await slow.root.read(BLOCK - 1, 3) == b"\0\1\1"
            if not running:
                await host.backend.shutdown(domain.uuid)
            await host.backend.define(domain)
            await host.backend.update(domain)
            await host.backend.grow_disk(domain.uuid, domain.overlay.size_bytes)
            assert not slow.stop_requested.is_set(), (
                "calls that change nothing do not end the export"
            )
            reader_lock.time_slice_seconds = reader_lock.grace_seconds = 0
            waiting = group.create_task(CheckpointMirror(domain).sync(host.backend))
            await slow.stop_requested.wait()
            await waiting
            await assert_export_ended(slow)
    assert waiting.result().root.extents == [Extent(BLOCK, 32 * BLOCK, zero=running)]


async def test_guest_survives_pauses_during_an_export(host: Host) -> None:
    """QEMU can abort here if the disk has an I/O thread. See docs/design/storage.md#io-threads."""
    domain = await defined(host, running=True)
    await host.wait_booted(domain)
    await write_as_guest(host, domain, BLOCK, 1, BLOCK)
    async with host.backend.checkpoint(domain.uuid, chain="kept") as export:
        for _ in range(50):
            for change in (host.backend.pause, host.backend.resume):
                data, _ = await asyncio.gather(export.root.read(BLOCK, BLOCK), change(domain.uuid))
                assert data == b"\1" * BLOCK


async def assert_export_ended(export: CheckpointExport) -> None:
    await export.stop_requested.wait()
    with pytest.raises(BlixardError) as refused:
        await export.root.read(0, 512)
    assert refused.value.code is Code.CONFLICT


async def test_chain_survives_operations_that_end_its_export(host: Host) -> None:
    domain = await defined(host, running=False)
    backend, uuid, data, mirror = (
        host.backend,
        domain.uuid,
        domain.disks[0].path,
        CheckpointMirror(domain),
    )
    await mirror.sync(backend)
    longer = replace(domain.overlay, size_bytes=3 * BASE_BYTES)
    extended = replace(domain, overlay=longer, disks=(*domain.disks, await volume(host, "more")))

    async def attach_volume() -> None:
        await backend.define(extended)
        await backend.update(extended)

    async def power_off() -> None:
        await host.wait_booted(domain)
        await backend.shutdown(uuid)
        async for _ in backend.events():
            if (
                observation := await backend.observe(uuid)
            ) and observation.state not in ACTIVE_STATES:
                return

    changes: list[Callable[[], Awaitable[object]]] = [
        lambda: backend.snapshot_create(uuid, "off", ""),
        lambda: backend.grow_disk(uuid, 3 * BASE_BYTES),
        lambda: backend.start(uuid),
        attach_volume,
        lambda: backend.grow_disk(uuid, 4 * BASE_BYTES),
        lambda: backend.grow_volume(data, 2 * VOLUME_BYTES, uuid),
        lambda: backend.snapshot_create(uuid, "on", ""),
        power_off,
        lambda: backend.start(uuid),
        lambda: backend.destroy(uuid),
    ]
    for number, change in enumerate(changes, 1):
        await write_as_guest(host, domain, number * BLOCK, number)
        await write_as_guest(host, domain, (number + 1) * BLOCK, number, path=data)
        async with backend.checkpoint(uuid, chain="kept", since=mirror.since) as export:
            await change()
            await assert_export_ended(export)
        export = await mirror.sync(backend)
        listed = [(disk.incremental, blocks(disk)) for disk in (export.root, export.volumes[data])]
        assert listed == [(True, [number]), (True, [number + 1])], number
    await backend.rename(uuid, f"{domain.name}-b")
    await host.reopen()
    assert (await mirror.sync(host.backend)).root.incremental
    mirror.check(host, extended)


async def test_crash_and_revert_start_a_new_chain(host: Host) -> None:
    domain = await defined(host, running=False)
    backend, uuid, data, mirror = (
        host.backend,
        domain.uuid,
        domain.disks[0].path,
        CheckpointMirror(domain),
    )

    async def assert_new_chain() -> None:
        export = await mirror.sync(backend)
        assert not (export.root.incremental or export.volumes[data].incremental)

    await backend.snapshot_create(uuid, "off", "")
    await mirror.sync(backend)
    await backend.start(uuid)
    await backend.snapshot_create(uuid, "on", "")
    for snapshot in ("on", "off"):
        await write_as_guest(host, domain, BLOCK, 1)
        await write_as_guest(host, domain, BLOCK, 1, path=data)
        await mirror.sync(backend)
        async with backend.checkpoint(uuid, chain="kept", since=mirror.since) as export:
            await backend.snapshot_revert(uuid, snapshot)
            await assert_export_ended(export)
        assert await backend.chains(uuid) == set()
        await assert_new_chain()
    mirror.check(host, domain)

    await backend.start(uuid)
    await write_as_guest(host, domain, 2 * BLOCK, 2)
    async with backend.checkpoint(uuid, chain="other") as export:
        await host.crash(uuid)
        await assert_export_ended(export)
    async for _ in backend.events():
        if (observation := await backend.observe(uuid)) and observation.state not in ACTIVE_STATES:
            break
    await backend.start(uuid)
    await backend.grow_disk(uuid, 3 * BASE_BYTES)
    await assert_new_chain()
    await backend.destroy(uuid)
    mirror.check(host, domain)
    assert not list(Path(domain.directory).glob("*.partial"))


async def test_read_only_volume_is_read_once(host: Host) -> None:
    disk = await volume(host, "fixed", read_only=True)
    async with host.backend.write_disk(disk.path, VOLUME_BYTES) as writer:
        await writer.write(BLOCK, b"fixed")
    domain = await defined(host, running=True, disks=(disk,))
    mirror = CheckpointMirror(domain)
    assert blocks((await mirror.sync(host.backend)).volumes[disk.path]) == [1]
    again = (await mirror.sync(host.backend)).volumes[disk.path]
    assert (again.incremental, blocks(again)) == (True, [])
    await host.backend.destroy(domain.uuid)
    await write_as_guest(host, domain, 0, 1, path=disk.path)
    await mirror.sync(host.backend)
    mirror.check(host, domain)


@pytest.mark.parametrize("running", [False, True], ids=["stopped", "running"])
async def test_clone_preempts_an_export_and_inherits_no_chains(host: Host, running: bool) -> None:
    domain = await defined(host, running=running)
    backend, mirror = host.backend, CheckpointMirror(domain)
    backend.reader_lock.time_slice_seconds = 0  # type: ignore[attr-defined]
    await write_as_guest(host, domain, BLOCK, 1)
    await mirror.sync(backend)
    copy = Disk(name="data", path=str(host.root / "volumes" / "copy.qcow2"))
    clone = host.domain(disks=(copy,))
    original = CloneSource(uuid=domain.uuid, volumes={domain.disks[0].path: copy.path})

    async def keep_going(done: int, total: int) -> bool:
        return True

    async with (
        asyncio.TaskGroup() as group,
        backend.checkpoint(domain.uuid, chain="kept", since=mirror.since) as export,
    ):
        cloning = group.create_task(backend.clone_disks(clone, original, keep_going))
        await export.stop_requested.wait()
    assert cloning.result()
    await backend.define(clone)
    assert await backend.chains(clone.uuid) == set()
    assert stopped_disk(host, clone.overlay.path) == mirror.disks[""]
    assert (await mirror.sync(backend)).root.incremental


@pytest.mark.parametrize("live", [False, True], ids=["offline", "live"])
async def test_chain_migrates_with_its_domain(pair: HostPair, live: bool) -> None:
    domain = await defined(pair.source, running=live)
    data, mirror = domain.disks[0], CheckpointMirror(domain)
    await mirror.sync(pair.source.backend)
    await write_as_guest(pair.source, domain, BLOCK, 1)
    await write_as_guest(pair.source, domain, 2 * BLOCK, 2, path=data.path)
    other = replace(data, path=str(pair.target.root / "volumes" / "data.qcow2"))
    on_target = pair.on_target(domain, disks=(other,))
    async with pair.source.backend.checkpoint(domain.uuid, chain="other") as export:
        assert await pair.send(on_target, live=live, data=VOLUME_BYTES)
        await assert_export_ended(export)
    await pair.target.backend.start(domain.uuid)
    await write_as_guest(pair.target, on_target, 3 * BLOCK, 3)
    export = await mirror.sync(pair.target.backend)
    listed = [
        (disk.incremental, blocks(disk)) for disk in (export.root, export.volumes[other.path])
    ]
    assert listed == [(True, [1, 3]), (True, [2])]
    await pair.target.backend.destroy(domain.uuid)
    assert (await mirror.sync(pair.target.backend)).root.incremental
    mirror.check(pair.target, on_target)
