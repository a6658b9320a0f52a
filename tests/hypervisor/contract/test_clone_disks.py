"""Clones of guests that run, of snapshots, and with volumes, on every backend."""

from __future__ import annotations

import asyncio
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import Disk, Domain, DomainState
from blixard.hypervisor.contract.clone_source import CloneSource
from blixard.model.errors import BlixardError, Code
from tests.hypervisor.hosts import Host, LibvirtHost, qemu_io

LIBVIRT = pytest.param("libvirt", marks=[pytest.mark.libvirt, pytest.mark.long])


@pytest.fixture(params=["fake", LIBVIRT])
def host(request: pytest.FixtureRequest) -> Host:
    chosen: Host = request.getfixturevalue(f"{request.param}_host")
    return chosen


async def on(_done: int, _total: int) -> bool:
    return True


def volume(host: Host, name: str, *, read_only: bool = False) -> Disk:
    return Disk(name=name, path=str(host.root / "volumes" / f"{name}.qcow2"), read_only=read_only)


def files(domain: Domain) -> list[Domain]:
    """The domain once for each of its disks, which a host writes and reads as root disks."""
    paths = (domain.overlay.path, *(disk.path for disk in domain.disks))
    return [replace(domain, overlay=replace(domain.overlay, path=path)) for path in paths]


def held(host: Host, domain: Domain) -> list[bytes]:
    return [host.read_disk(one, 2) for one in files(domain)]


async def pair(host: Host, snapshot: str = "") -> tuple[Domain, Domain, CloneSource]:
    """A domain that is off with a1, b1 and c1 on its three disks, and a clone that is to be."""
    source = host.domain(disks=(volume(host, "data"), volume(host, "docs", read_only=True)))
    clone = host.domain(disks=(volume(host, "data2"), volume(host, "docs2", read_only=True)))
    for disk in source.disks:
        await host.backend.create_volume(disk.path, 4 << 20)
    await host.backend.define(source)
    for one, text in zip(files(source), (b"a1", b"b1", b"c1"), strict=True):
        host.write_disk(one, text)
    volumes = {old.path: new.path for old, new in zip(source.disks, clone.disks, strict=True)}
    return source, clone, CloneSource(uuid=source.uuid, snapshot=snapshot, volumes=volumes)


async def start(host: Host, domain: Domain, times: int = 1) -> None:
    await host.backend.start(domain.uuid)
    await host.booted(domain, times)


async def state(host: Host, domain: Domain) -> DomainState:
    seen = await host.backend.observe(domain.uuid)
    assert seen is not None
    return seen.state


async def is_a_clone(host: Host, clone: Domain) -> None:
    assert held(host, clone) == [b"a1", b"b1", b"c1"]
    assert [path.name for path in Path(clone.directory).iterdir()] == ["root.qcow2"]
    assert not list(host.root.glob("volumes/*.partial"))
    for one in files(clone):
        assert Path(one.overlay.path).stat().st_mode & 0o777 == 0o600
        if isinstance(host, LibvirtHost):
            assert Path(one.overlay.path).read_bytes()[60:64] == bytes(4), "it has no snapshots"
    if isinstance(host, LibvirtHost):
        told = qemu_io(clone.overlay.path, "alloc 0 512")
        assert told.startswith("0/512 bytes allocated"), "what the base has is not in it"
    await host.backend.define(clone)
    await start(host, clone)


def is_nothing(host: Host, clone: Domain) -> bool:
    left = {path.name for path in (host.root / "volumes").iterdir()}
    return not Path(clone.directory).exists() and left == {"data.qcow2", "docs.qcow2"}


@pytest.mark.parametrize("power", [DomainState.STOPPED, DomainState.RUNNING, DomainState.PAUSED])
async def test_all_disks_are_copied_and_the_guest_is_as_it_was(
    host: Host, power: DomainState
) -> None:
    source, clone, original = await pair(host)
    await host.backend.snapshot_create(source.uuid, "left-out", "")
    if power is not DomainState.STOPPED:
        await start(host, source)
    if power is DomainState.PAUSED:
        await host.backend.pause(source.uuid)
    assert await host.backend.clone_disks(clone, original, on)
    assert await state(host, source) is power
    await host.backend.undefine(source.uuid, source.directory)
    assert await host.backend.clone_disks(clone, original, on), "what is there is not made again"
    await is_a_clone(host, clone)


@pytest.mark.parametrize("memory", [False, True], ids=["off", "with memory"])
async def test_a_snapshot_is_copied_while_its_guest_runs(host: Host, memory: bool) -> None:
    source, clone, original = await pair(host, "before")
    if memory:
        await start(host, source)
    await host.backend.snapshot_create(source.uuid, "before", "")
    await host.backend.destroy(source.uuid)
    for one in files(source)[:2]:
        host.write_disk(one, b"xx")
    await start(host, source, 1 + memory)
    assert await host.backend.clone_disks(clone, original, on)
    assert await state(host, source) is DomainState.RUNNING
    await is_a_clone(host, clone)
    await host.backend.destroy(source.uuid)
    assert held(host, source) == [b"xx", b"xx", b"c1"]


async def test_a_copy_that_is_ended_at_any_step_leaves_nothing(host: Host) -> None:
    source, clone, original = await pair(host)
    await start(host, source)
    allowed = 0
    while True:
        answers = iter([True] * allowed)

        async def proceed(done: int, total: int, answers: object = answers) -> bool:
            assert 0 <= done <= total
            return next(answers, False)  # type: ignore[call-overload,no-any-return]

        if await host.backend.clone_disks(clone, original, proceed):
            break
        assert is_nothing(host, clone)
        allowed += 1
    assert allowed >= 3
    await host.backend.snapshot_create(source.uuid, "no-job-is-left", "")
    await is_a_clone(host, clone)


async def test_volumes_without_the_root_disk_are_of_another_moment(host: Host) -> None:
    _, clone, original = await pair(host)
    await host.backend.create_volume(clone.disks[0].path, 4 << 20)
    Path(clone.directory).mkdir()
    Path(clone.directory, "copy.qcow2.partial").write_bytes(b"of a daemon that was killed")
    assert await host.backend.clone_disks(clone, original, on)
    await is_a_clone(host, clone)


async def test_two_clones_of_one_guest_take_turns(host: Host) -> None:
    source, clone, original = await pair(host)
    await start(host, source)
    other = host.domain()
    both = (
        host.backend.clone_disks(clone, original, on),
        host.backend.clone_disks(other, CloneSource(uuid=source.uuid), on),
    )
    assert await asyncio.gather(*both) == [True, True]
    assert held(host, other) + held(host, clone) == [b"a1", b"a1", b"b1", b"c1"]


async def test_refusals_leave_nothing(host: Host) -> None:
    source, clone, original = await pair(host)
    await start(host, source)
    lost = {str(host.root / "volumes" / "lost.qcow2"): clone.disks[0].path}
    for wrong, code, says in (
        (replace(original, snapshot="none"), Code.FAILED_PRECONDITION, "no snapshot 'none'"),
        (replace(original, uuid=clone.uuid), Code.FAILED_PRECONDITION, "does not exist"),
        (replace(original, volumes=lost), Code.FAILED_PRECONDITION, "lost.qcow2, is missing"),
        (replace(original, spare_bytes=1 << 60), Code.RESOURCE_EXHAUSTED, "must remain free"),
        (replace(original, volumes={"a": "b"}), Code.INVALID_ARGUMENT, ""),
    ):
        with pytest.raises(BlixardError, match=says or None) as caught:
            await host.backend.clone_disks(clone, wrong, on)
        assert caught.value.code is code
        assert is_nothing(host, clone)


@pytest.mark.libvirt
@pytest.mark.long
async def test_the_next_backend_ends_a_job_that_nobody_waits_for(libvirt_host: LibvirtHost) -> None:
    from blixard.hypervisor.libvirt.checkpoints import backup_job
    from blixard.hypervisor.libvirt.connection.dedicated import call_on_new_connection

    host = libvirt_host
    source, _, original = await pair(host)
    await start(host, source)
    find = partial(
        backup_job.domains_needing_cleanup, owner=host.owner, directory=Path("/var/lib/libvirt")
    )

    def begin(connect: object) -> list[str]:
        boot = backup_job.inspect_source(connect, clone_source=original, owner=host.owner).domain_id
        assert boot is not None
        files = {"vda": str(host.root / "copy.qcow2.partial")}
        backup_job.begin(connect, uuid=source.uuid, owner=host.owner, domain_id=boot, files=files)
        return find(connect)

    assert await asyncio.to_thread(call_on_new_connection, host.uri, begin) == [source.uuid]
    await host.reopen()
    while await asyncio.to_thread(call_on_new_connection, host.uri, find):
        await asyncio.sleep(0.1)
    await host.backend.snapshot_create(source.uuid, "no-job-is-left", "")


@pytest.mark.libvirt
@pytest.mark.long
async def test_a_guest_can_be_stopped_amid_its_copy(libvirt_host: LibvirtHost) -> None:
    host = libvirt_host
    source, clone, original = await pair(host)
    await start(host, source)
    from blixard.hypervisor.libvirt.checkpoints import backup_job

    real = backup_job.progress

    def stopped_first(connect: object, /, **guest: Any) -> tuple[int, int] | None:
        asyncio.run_coroutine_threadsafe(host.backend.destroy(source.uuid), loop).result()
        return real(connect, **guest)

    loop = asyncio.get_running_loop()
    with patch.object(backup_job, "progress", stopped_first), pytest.raises(BlixardError) as caught:
        await host.backend.clone_disks(clone, original, on)
    assert caught.value.code is Code.CONFLICT
    assert is_nothing(host, clone)
    assert await host.backend.clone_disks(clone, original, on)
    await is_a_clone(host, clone)
