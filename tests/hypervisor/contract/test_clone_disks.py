"""Backend contract: cloning running guests, snapshots and volumes."""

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


async def keep_going(_done: int, _total: int) -> bool:
    return True


def volume(host: Host, name: str, *, read_only: bool = False) -> Disk:
    return Disk(name=name, path=str(host.root / "volumes" / f"{name}.qcow2"), read_only=read_only)


def per_disk(domain: Domain) -> list[Domain]:
    """Return a copy of the domain per disk, with that disk as root, for `read_disk` and
    `write_disk`.
    """
    paths = (domain.overlay.path, *(disk.path for disk in domain.disks))
    return [replace(domain, overlay=replace(domain.overlay, path=path)) for path in paths]


def disk_contents(host: Host, domain: Domain) -> list[bytes]:
    return [host.read_disk(disk_view, 2) for disk_view in per_disk(domain)]


async def source_and_clone(host: Host, snapshot: str = "") -> tuple[Domain, Domain, CloneSource]:
    """Return a stopped domain with a1, b1 and c1 on its three disks, and the planned clone."""
    source = host.domain(disks=(volume(host, "data"), volume(host, "docs", read_only=True)))
    clone = host.domain(disks=(volume(host, "data2"), volume(host, "docs2", read_only=True)))
    for disk in source.disks:
        await host.backend.create_volume(disk.path, 4 << 20)
    await host.backend.define(source)
    for disk_view, text in zip(per_disk(source), (b"a1", b"b1", b"c1"), strict=True):
        host.write_disk(disk_view, text)
    volumes = {old.path: new.path for old, new in zip(source.disks, clone.disks, strict=True)}
    return source, clone, CloneSource(uuid=source.uuid, snapshot=snapshot, volumes=volumes)


async def start(host: Host, domain: Domain, times: int = 1) -> None:
    await host.backend.start(domain.uuid)
    await host.wait_booted(domain, times)


async def state(host: Host, domain: Domain) -> DomainState:
    observation = await host.backend.observe(domain.uuid)
    assert observation is not None
    return observation.state


async def assert_valid_clone(host: Host, clone: Domain) -> None:
    assert disk_contents(host, clone) == [b"a1", b"b1", b"c1"]
    assert [path.name for path in Path(clone.directory).iterdir()] == ["root.qcow2"]
    assert not list(host.root.glob("volumes/*.partial"))
    for disk_view in per_disk(clone):
        assert Path(disk_view.overlay.path).stat().st_mode & 0o777 == 0o600
        if isinstance(host, LibvirtHost):
            assert Path(disk_view.overlay.path).read_bytes()[60:64] == bytes(4), (
                "the clone has no snapshots"
            )
    if isinstance(host, LibvirtHost):
        output = qemu_io(clone.overlay.path, "alloc 0 512")
        assert output.startswith("0/512 bytes allocated"), "the base image's data is not copied"
    await host.backend.define(clone)
    await start(host, clone)


def left_no_files(host: Host, clone: Domain) -> bool:
    left = {path.name for path in (host.root / "volumes").iterdir()}
    return not Path(clone.directory).exists() and left == {"data.qcow2", "docs.qcow2"}


@pytest.mark.parametrize("power", [DomainState.STOPPED, DomainState.RUNNING, DomainState.PAUSED])
async def test_all_disks_are_copied_and_the_power_state_is_unchanged(
    host: Host, power: DomainState
) -> None:
    source, clone, clone_source = await source_and_clone(host)
    await host.backend.snapshot_create(source.uuid, "left-out", "")
    if power is not DomainState.STOPPED:
        await start(host, source)
    if power is DomainState.PAUSED:
        await host.backend.pause(source.uuid)
    assert await host.backend.clone_disks(clone, clone_source, keep_going)
    assert await state(host, source) is power
    await host.backend.undefine(source.uuid, source.directory)
    assert await host.backend.clone_disks(clone, clone_source, keep_going), (
        "existing disks are not copied again"
    )
    await assert_valid_clone(host, clone)


@pytest.mark.parametrize("memory", [False, True], ids=["off", "with memory"])
async def test_a_snapshot_is_copied_while_its_guest_runs(host: Host, memory: bool) -> None:
    source, clone, clone_source = await source_and_clone(host, "before")
    if memory:
        await start(host, source)
    await host.backend.snapshot_create(source.uuid, "before", "")
    await host.backend.destroy(source.uuid)
    for disk_view in per_disk(source)[:2]:
        host.write_disk(disk_view, b"xx")
    await start(host, source, 1 + memory)
    assert await host.backend.clone_disks(clone, clone_source, keep_going)
    assert await state(host, source) is DomainState.RUNNING
    await assert_valid_clone(host, clone)
    await host.backend.destroy(source.uuid)
    assert disk_contents(host, source) == [b"xx", b"xx", b"c1"]


async def test_clone_cancelled_at_any_step_leaves_nothing(host: Host) -> None:
    source, clone, clone_source = await source_and_clone(host)
    await start(host, source)
    allowed = 0
    while True:
        answers = iter([True] * allowed)

        async def proceed(done: int, total: int, answers: object = answers) -> bool:
            assert 0 <= done <= total
            return next(answers, False)  # type: ignore[call-overload,no-any-return]

        if await host.backend.clone_disks(clone, clone_source, proceed):
            break
        assert left_no_files(host, clone)
        allowed += 1
    assert allowed >= 3
    await host.backend.snapshot_create(source.uuid, "no-job-is-left", "")
    await assert_valid_clone(host, clone)


async def test_volumes_left_by_an_interrupted_clone_are_copied_again(host: Host) -> None:
    _, clone, clone_source = await source_and_clone(host)
    await host.backend.create_volume(clone.disks[0].path, 4 << 20)
    Path(clone.directory).mkdir()
    Path(clone.directory, "copy.qcow2.partial").write_bytes(b"of a daemon that was killed")
    assert await host.backend.clone_disks(clone, clone_source, keep_going)
    await assert_valid_clone(host, clone)


async def test_concurrent_clones_of_one_guest_both_succeed(host: Host) -> None:
    source, clone, clone_source = await source_and_clone(host)
    await start(host, source)
    other = host.domain()
    both = (
        host.backend.clone_disks(clone, clone_source, keep_going),
        host.backend.clone_disks(other, CloneSource(uuid=source.uuid), keep_going),
    )
    assert await asyncio.gather(*both) == [True, True]
    assert disk_contents(host, other) + disk_contents(host, clone) == [b"a1", b"a1", b"b1", b"c1"]


async def test_refusals_leave_nothing(host: Host) -> None:
    source, clone, clone_source = await source_and_clone(host)
    await start(host, source)
    lost = {str(host.root / "volumes" / "lost.qcow2"): clone.disks[0].path}
    for wrong, code, expected in (
        (replace(clone_source, snapshot="none"), Code.FAILED_PRECONDITION, "no snapshot 'none'"),
        (replace(clone_source, uuid=clone.uuid), Code.FAILED_PRECONDITION, "does not exist"),
        (replace(clone_source, volumes=lost), Code.FAILED_PRECONDITION, "lost.qcow2, is missing"),
        (replace(clone_source, spare_bytes=1 << 60), Code.RESOURCE_EXHAUSTED, "must remain free"),
        (replace(clone_source, volumes={"a": "b"}), Code.INVALID_ARGUMENT, ""),
    ):
        with pytest.raises(BlixardError, match=expected or None) as caught:
            await host.backend.clone_disks(clone, wrong, keep_going)
        assert caught.value.code is code
        assert left_no_files(host, clone)


@pytest.mark.libvirt
@pytest.mark.long
async def test_new_backend_cancels_an_abandoned_backup_job(libvirt_host: LibvirtHost) -> None:
    from blixard.hypervisor.libvirt.checkpoints import backup_job
    from blixard.hypervisor.libvirt.connection.dedicated import call_on_new_connection

    host = libvirt_host
    source, _, clone_source = await source_and_clone(host)
    await start(host, source)
    find = partial(
        backup_job.domains_needing_cleanup, owner=host.owner, directory=Path("/var/lib/libvirt")
    )

    def begin(connect: object) -> list[str]:
        boot = backup_job.inspect_source(
            connect, clone_source=clone_source, owner=host.owner
        ).domain_id
        assert boot is not None
        per_disk = {"vda": str(host.root / "copy.qcow2.partial")}
        backup_job.begin(
            connect, uuid=source.uuid, owner=host.owner, domain_id=boot, files=per_disk
        )
        return find(connect)

    assert await asyncio.to_thread(call_on_new_connection, host.uri, begin) == [source.uuid]
    await host.reopen()
    while await asyncio.to_thread(call_on_new_connection, host.uri, find):
        await asyncio.sleep(0.1)
    await host.backend.snapshot_create(source.uuid, "no-job-is-left", "")


@pytest.mark.libvirt
@pytest.mark.long
async def test_guest_can_be_stopped_during_a_clone(libvirt_host: LibvirtHost) -> None:
    host = libvirt_host
    source, clone, clone_source = await source_and_clone(host)
    await start(host, source)
    from blixard.hypervisor.libvirt.checkpoints import backup_job

    real = backup_job.progress

    def stopped_first(connect: object, /, **guest: Any) -> tuple[int, int] | None:
        asyncio.run_coroutine_threadsafe(host.backend.destroy(source.uuid), loop).result()
        return real(connect, **guest)

    loop = asyncio.get_running_loop()
    with patch.object(backup_job, "progress", stopped_first), pytest.raises(BlixardError) as caught:
        await host.backend.clone_disks(clone, clone_source, keep_going)
    assert caught.value.code is Code.CONFLICT
    assert left_no_files(host, clone)
    assert await host.backend.clone_disks(clone, clone_source, keep_going)
    await assert_valid_clone(host, clone)
