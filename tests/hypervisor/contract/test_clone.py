"""Backend contract: copying a root disk and renaming a domain."""

from __future__ import annotations

import asyncio
import errno
import os
import shutil
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard import syscalls
from blixard.hypervisor.contract.backend import Domain, DomainState, Nic
from blixard.hypervisor.disks import copy as copying
from blixard.model.errors import BlixardError, Code
from tests.hypervisor.hosts import Host
from tests.support.tasks import start_task


async def keep_going(_done: int, _total: int) -> bool:
    return True


def disk(domain: Domain) -> Path:
    return Path(domain.overlay.path)


def files(domain: Domain) -> set[str]:
    directory = Path(domain.directory)
    return {entry.name for entry in directory.iterdir()} if directory.exists() else set()


async def expect_error(call: Awaitable[object]) -> BlixardError:
    with pytest.raises(BlixardError) as caught:
        await call
    return caught.value


async def test_copy_is_an_independent_disk(host: Host) -> None:
    source, clone = host.domain(), host.domain()
    await host.backend.define(source)
    await host.backend.start(source.uuid)
    await host.wait_booted(source)
    await host.backend.destroy(source.uuid)
    content = disk(source).read_bytes()
    assert await host.backend.copy_disk(clone, source.uuid, keep_going)
    assert disk(clone).read_bytes() == content == disk(source).read_bytes()
    assert not disk(clone).samefile(disk(source))
    assert disk(clone).stat().st_mode & 0o777 == 0o600
    assert files(clone) == {"root.qcow2"}
    assert await host.backend.observe(clone.uuid) is None, "copying does not define the domain"
    await host.backend.define(clone)
    assert disk(clone).read_bytes() == content, "define keeps the copied disk"
    await host.backend.undefine(source.uuid, source.directory)
    await host.backend.start(clone.uuid)
    await host.wait_booted(clone)


async def test_existing_copy_is_not_copied_again(host: Host) -> None:
    source, clone = host.domain(), host.domain()
    await host.backend.define(source)
    assert await host.backend.copy_disk(clone, source.uuid, keep_going)
    await host.backend.undefine(source.uuid, source.directory)
    await host.backend.define(clone)
    before = disk(clone).stat()
    other = host.domain()
    await host.backend.define(other)
    assert await host.backend.copy_disk(clone, other.uuid, keep_going)
    assert disk(clone).stat().st_ino == before.st_ino


async def test_a_clone_can_be_on_a_bridge(host: Host) -> None:
    source, clone = host.domain(), host.domain()
    await host.backend.define(source)
    nic = Nic(mac=clone.nics[0].mac, network="bridged")
    assert await host.backend.copy_disk(replace(clone, nics=(nic,)), source.uuid, keep_going)


async def test_partial_file_of_a_killed_copy_is_replaced(host: Host) -> None:
    source, clone = host.domain(), host.domain()
    await host.backend.define(source)
    Path(clone.directory).mkdir()
    partial = Path(clone.directory) / "root.qcow2.partial"
    partial.write_bytes(b"half of an older copy" * 100_000)
    assert await host.backend.copy_disk(clone, source.uuid, keep_going)
    assert disk(clone).read_bytes() == disk(source).read_bytes()
    assert files(clone) == {"root.qcow2"}


async def test_running_guest_is_not_copied(host: Host) -> None:
    source, clone = host.domain(), host.domain()
    await host.backend.define(source)
    await host.backend.start(source.uuid)
    error = await expect_error(host.backend.copy_disk(clone, source.uuid, keep_going))
    assert error.code is Code.FAILED_PRECONDITION
    assert "is running" in error.message
    assert not Path(clone.directory).exists()


async def test_missing_source_is_reported(host: Host) -> None:
    source, clone = host.domain(), host.domain()
    error = await expect_error(host.backend.copy_disk(clone, source.uuid, keep_going))
    assert error.code is Code.FAILED_PRECONDITION
    assert source.uuid in error.message
    await host.backend.define(source)
    disk(source).unlink()
    error = await expect_error(host.backend.copy_disk(clone, source.uuid, keep_going))
    assert error.code is Code.FAILED_PRECONDITION
    assert "missing" in error.message
    assert not Path(clone.directory).exists()


async def test_source_with_another_base_or_larger_size_is_refused(host: Host) -> None:
    source, other = host.domain(), host.domain(obeys_shutdown=False)
    await host.backend.define(source)
    error = await expect_error(host.backend.copy_disk(other, source.uuid, keep_going))
    assert (error.code, error.field) == (Code.FAILED_PRECONDITION, "overlay.base_path")
    clone = host.domain()
    await host.backend.grow_disk(source.uuid, 2 * clone.overlay.size_bytes)
    error = await expect_error(host.backend.copy_disk(clone, source.uuid, keep_going))
    assert (error.code, error.field) == (Code.FAILED_PRECONDITION, "overlay.size_bytes")
    assert not Path(clone.directory).exists()
    longer = replace(clone.overlay, size_bytes=4 * clone.overlay.size_bytes)
    assert await host.backend.copy_disk(replace(clone, overlay=longer), source.uuid, keep_going)


async def test_cancelled_copy_leaves_nothing(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(copying, "SLICE_BYTES", 4096)
    source, clone = host.domain(), host.domain()
    await host.backend.define(source)
    with disk(source).open("ab") as file:
        file.write(b"x" * 65536)
    progress: list[tuple[int, int]] = []

    async def two_slices(done: int, total: int) -> bool:
        progress.append((done, total))
        return len(progress) < 2

    assert not await host.backend.copy_disk(clone, source.uuid, two_slices)
    assert progress[0][0] < progress[1][0] <= progress[1][1] == progress[0][1]
    assert not Path(clone.directory).exists()


async def test_copy_fails_if_the_source_is_modified_meanwhile(
    host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(copying, "SLICE_BYTES", 4096)
    source, clone = host.domain(), host.domain()
    await host.backend.define(source)
    with disk(source).open("ab") as file:
        file.write(b"x" * 65536)

    async def disturb(_done: int, _total: int) -> bool:
        with disk(source).open("ab") as file:
            file.write(b"y")
        return True

    error = await expect_error(host.backend.copy_disk(clone, source.uuid, disturb))
    assert error.code is Code.CONFLICT
    assert not Path(clone.directory).exists()


async def test_a_start_waits_for_the_copy(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(copying, "SLICE_BYTES", 4096)
    source, clone = host.domain(), host.domain()
    await host.backend.define(source)
    with disk(source).open("ab") as file:
        file.write(b"x" * 65536)
    starting: list[asyncio.Task[None]] = []
    states: list[DomainState] = []

    async def start_source(_done: int, _total: int) -> bool:
        if not starting:
            starting.append(start_task(host.backend.start(source.uuid)))
            await asyncio.sleep(0)
        observation = await host.backend.observe(source.uuid)
        assert observation is not None
        states.append(observation.state)
        return True

    assert await host.backend.copy_disk(clone, source.uuid, start_source)
    assert set(states) == {DomainState.STOPPED}
    await starting[0]
    observation = await host.backend.observe(source.uuid)
    assert observation is not None
    assert observation.state is DomainState.RUNNING


async def test_stopped_domain_can_be_renamed(host: Host) -> None:
    domain, other = host.domain(), host.domain()
    await host.backend.define(domain)
    await host.backend.define(other)
    name = domain.name + "-b"
    for _ in range(2):
        await host.backend.rename(domain.uuid, name)
        observation = await host.backend.observe(domain.uuid)
        assert observation is not None
        assert (observation.name, observation.state, observation.revision) == (
            name,
            DomainState.STOPPED,
            1,
        )
    await host.backend.rename(other.uuid, domain.name)
    await host.reopen()
    names = {observation.uuid: observation.name for observation in await host.backend.observe_all()}
    assert names == {domain.uuid: name, other.uuid: domain.name}
    await host.backend.start(domain.uuid)
    observation = await host.backend.observe(domain.uuid)
    assert observation is not None
    assert observation.pid is not None, "the process is found under the new name"


async def test_rename_of_a_running_domain_is_deferred_until_it_stops(host: Host) -> None:
    domain = host.domain()
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    renamed = replace(domain, name=domain.name + "-b", revision=2)
    await host.backend.rename(domain.uuid, renamed.name)
    await host.backend.define(renamed)
    observation = await host.backend.observe(domain.uuid)
    assert observation is not None
    assert (observation.name, observation.state, observation.revision) == (
        domain.name,
        DomainState.RUNNING,
        2,
    )
    await host.backend.destroy(domain.uuid)
    await host.backend.rename(domain.uuid, renamed.name)
    observation = await host.backend.observe(domain.uuid)
    assert observation is not None
    assert (observation.name, observation.revision) == (renamed.name, 2)


async def test_duplicate_or_invalid_name_is_refused(host: Host) -> None:
    domain, other = host.domain(), host.domain()
    await host.backend.define(domain)
    await host.backend.define(other)
    error = await expect_error(host.backend.rename(domain.uuid, other.name))
    assert (error.code, error.field) == (Code.ALREADY_EXISTS, "name")
    for bad in ("a" * 10_000, "", "../x", "a\nb"):
        error = await expect_error(host.backend.rename(domain.uuid, bad))
        assert (error.code, error.field) == (Code.INVALID_ARGUMENT, "name")
        assert len(error.message) < 400
    observation = await host.backend.observe(domain.uuid)
    assert observation is not None
    assert observation.name == domain.name


def sparse(path: Path, chunks: dict[int, bytes], size: int) -> None:
    with path.open("wb") as file:
        file.truncate(size)
        for at, data in chunks.items():
            file.seek(at)
            file.write(data)


def copy(source: Path, target: Path) -> copying.FileCopier:
    copier = copying.FileCopier(source, target)
    try:
        while copier.step():
            pass
        copier.finish()
    finally:
        copier.discard()
    return copier


@pytest.fixture(params=["copy_file_range", "read and write"])
def copy_method(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param == "read and write":

        def refuse(*_: object) -> int:
            raise OSError(18, "Invalid cross-device link")

        monkeypatch.setattr(syscalls, "copy_file_range", refuse)


@pytest.mark.usefixtures("copy_method")
@pytest.mark.parametrize("size", [0, 1, 4096, (3 << 20) + 17, 512 << 20])
def test_copy_preserves_holes(tmp_path: Path, size: int) -> None:
    source, target = tmp_path / "a", tmp_path / "b"
    chunks = {at: os.urandom(5000) for at in (0, size // 2) if at + 5000 <= size}
    sparse(source, chunks, size)
    copier = copy(source, target)
    assert target.stat().st_size == size
    assert copier.done_bytes <= size
    with target.open("rb") as file:
        for at, data in chunks.items():
            file.seek(at)
            assert file.read(5000) == data
    if size < 10 << 20:
        assert target.read_bytes() == source.read_bytes()
    assert target.stat().st_blocks <= source.stat().st_blocks + 64
    assert {path.name for path in tmp_path.iterdir()} == {"a", "b"}


def test_lack_of_space_is_reported_before_copying(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    source = tmp_path / "a"
    source.write_bytes(b"x" * 100_000)
    real = os.fstatvfs

    class Full:
        f_bavail, f_frsize = 3, 4096

    monkeypatch.setattr(os, "fstatvfs", lambda fd: (real(fd), Full())[1])
    with pytest.raises(BlixardError) as caught:
        copying.FileCopier(source, tmp_path / "b")
    assert caught.value.code is Code.RESOURCE_EXHAUSTED
    assert "12288" in caught.value.message
    assert {path.name for path in tmp_path.iterdir()} == {"a"}


@pytest.mark.parametrize("number", [errno.ENOSPC, errno.EDQUOT])
async def test_full_disk_during_a_copy_is_reported_and_leaves_nothing(
    host: Host, monkeypatch: pytest.MonkeyPatch, number: int
) -> None:
    monkeypatch.setattr(copying, "SLICE_BYTES", 4096)
    source, clone = host.domain(), host.domain()
    await host.backend.define(source)
    with disk(source).open("ab") as file:
        file.write(b"x" * 65536)
    copied: list[int] = []

    def fills_up(_from: int, _to: int, count: int, *_: int) -> int:
        copied.append(count)
        if len(copied) == 3:
            raise OSError(number, os.strerror(number))
        return os.pwrite(_to, os.pread(_from, count, _[0]), _[0])

    monkeypatch.setattr(syscalls, "copy_file_range", fills_up)
    error = await expect_error(host.backend.copy_disk(clone, source.uuid, keep_going))
    assert error.code is Code.RESOURCE_EXHAUSTED
    assert not Path(clone.directory).exists()
    copied.clear()
    monkeypatch.undo()
    assert await host.backend.copy_disk(clone, source.uuid, keep_going)


SourceChange = Callable[[Path], None]


@pytest.mark.parametrize(
    "change_source",
    [Path.unlink, lambda path: shutil.copy(path, str(path) + "2")],
    ids=["gone", "same"],
)
def test_copy_fails_only_if_the_source_disappears(
    tmp_path: Path, change_source: SourceChange
) -> None:
    source = tmp_path / "a"
    source.write_bytes(b"x" * 100)
    copier = copying.FileCopier(source, tmp_path / "b")
    try:
        while copier.step():
            pass
        change_source(source)
        if source.exists():
            copier.finish()
        else:
            with pytest.raises(FileNotFoundError):
                copier.finish()
    finally:
        copier.discard()
    assert (tmp_path / "b").exists() is source.exists()
    assert not (tmp_path / "b.partial").exists()
