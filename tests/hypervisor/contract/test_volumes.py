"""Backend contract: volumes and CD-ROM images."""

from __future__ import annotations

import errno
from pathlib import Path
from typing import Any

import msgspec
import pytest

from blixard.hypervisor.contract.backend import Cdrom, Disk, Domain, DomainState, Observation
from blixard.model.errors import BlixardError, Code
from tests.hypervisor.hosts import Host, LibvirtHost

MIB = 2**20


def changed(value: Any, **changes) -> Any:
    return msgspec.structs.replace(value, **changes)


def path_of(host: Host, name: str) -> str:
    return str(host.root / "volumes" / f"{name}.qcow2")


async def create_volumes(host: Host, *names: str) -> tuple[Disk, ...]:
    for name in names:
        await host.backend.create_volume(path_of(host, name), 8 * MIB)
    return tuple(Disk(name=name, path=path_of(host, name)) for name in names)


async def running(host: Host, **changes) -> Domain:
    domain = host.domain(**changes)
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    await host.wait_booted(domain)
    return domain


async def observed(host: Host, domain: Domain) -> Observation:
    observation = await host.backend.observe(domain.uuid)
    assert observation is not None
    return observation


async def redefined(host: Host, domain: Domain, **changes) -> Domain:
    """Define the next revision and apply it to the running guest."""
    later = changed(domain, revision=domain.revision + 1, **changes)
    await host.backend.define(later)
    await host.backend.update(later)
    return later


def disc(host: Host, name: str) -> Cdrom:
    image = host.root / name
    image.write_bytes(name.encode().ljust(64 * 1024, b"\0"))
    image.chmod(0o444)
    return Cdrom(path=str(image))


async def test_volume_create_grow_and_remove_are_idempotent(host: Host):
    path = path_of(host, "data")
    assert await host.backend.volume_bytes(path) is None
    await host.backend.create_volume(path, 8 * MIB)
    assert await host.backend.volume_bytes(path) == 8 * MIB
    assert Path(path).stat().st_mode & 0o777 == 0o600
    assert Path(path).parent.stat().st_mode & 0o777 == 0o711
    await host.backend.create_volume(path, 4 * MIB)
    assert await host.backend.volume_bytes(path) == 8 * MIB, "an existing volume is unchanged"
    for _ in range(2):
        await host.backend.grow_volume(path, 16 * MIB)
        assert await host.backend.volume_bytes(path) == 16 * MIB
    await host.backend.grow_volume(path, 12 * MIB)
    assert await host.backend.volume_bytes(path) == 16 * MIB, "a volume never shrinks"
    for _ in range(2):
        await host.backend.remove_volume(path)
        assert await host.backend.volume_bytes(path) is None
    assert [*Path(path).parent.iterdir()] == []


async def test_partial_file_of_an_interrupted_creation_is_replaced_and_removed(host: Host):
    path = Path(path_of(host, "data"))
    path.parent.mkdir()
    partial = path.with_name(path.name + ".partial")
    partial.write_bytes(b"half")
    await host.backend.create_volume(str(path), 8 * MIB)
    assert [*path.parent.iterdir()] == [path]
    partial.write_bytes(b"half")
    await host.backend.remove_volume(str(path))
    assert [*path.parent.iterdir()] == []


async def test_invalid_volume_file_is_reported(host: Host):
    path = Path(path_of(host, "data"))
    path.parent.mkdir()
    path.write_bytes(b"nothing of ours")
    for call in (
        host.backend.volume_bytes(str(path)),
        host.backend.grow_volume(str(path), 8 * MIB),
    ):
        with pytest.raises(BlixardError, match="data") as caught:
            await call
        assert caught.value.code is Code.FAILED_PRECONDITION
    assert path.read_bytes() == b"nothing of ours"


async def test_a_missing_volume_does_not_grow(host: Host):
    with pytest.raises(BlixardError, match="missing") as caught:
        await host.backend.grow_volume(path_of(host, "none"), 8 * MIB)
    assert caught.value.code is Code.FAILED_PRECONDITION


@pytest.mark.parametrize("path", ["relative", "/a/../b", "/a\nb"])
async def test_invalid_path_is_refused(host: Host, path: str):
    for call in (
        host.backend.create_volume(path, MIB),
        host.backend.volume_bytes(path),
        host.backend.grow_volume(path, MIB),
        host.backend.remove_volume(path),
    ):
        with pytest.raises(BlixardError) as caught:
            await call
        assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, "path")


async def test_a_guest_starts_with_its_volumes_and_its_disc(host: Host):
    disks = await create_volumes(host, "data", "log")
    domain = await running(host, disks=disks, cdrom=disc(host, "a.iso"))
    assert await host.live_disks(domain) == [disk.path for disk in disks]
    assert await host.live_cdrom(domain) == str(host.root / "a.iso")


async def test_volume_and_cdrom_are_hotplugged(host: Host):
    domain = await running(host)
    before = await observed(host, domain)
    disks = await create_volumes(host, "data", "log")
    domain = await redefined(host, domain, disks=disks, cdrom=disc(host, "a.iso"))
    assert await host.live_disks(domain) == [disk.path for disk in disks]
    assert await host.live_cdrom(domain) == str(host.root / "a.iso")
    await host.backend.update(domain)
    after = await observed(host, domain)
    assert (after.running_revision, after.pid) == (domain.revision, before.pid)
    assert (before.volumes, after.volumes) == (set(), {"data", "log"})
    assert len(await host.live_disks(domain)) == 2, "a repeated update adds nothing"
    domain = await redefined(host, domain, cdrom=disc(host, "b.iso"))
    assert await host.live_cdrom(domain) == str(host.root / "b.iso")
    domain = await redefined(host, domain, cdrom=None)
    assert await host.live_cdrom(domain) == ""


async def test_volume_that_the_guest_does_not_release_is_reported_and_stays_attached(host: Host):
    """These guests have no operating system to acknowledge an unplug request."""
    disks = await create_volumes(host, "data", "log")
    domain = await running(host, disks=disks)
    later = changed(domain, revision=2, disks=disks[1:])
    await host.backend.define(later)
    refused = False
    for _ in range(2):
        try:
            await host.backend.update(later)
        except BlixardError as error:
            refused = True
            assert (error.code, "data" in error.message) == (Code.UNAVAILABLE, True)
            assert "log" not in error.message
    # QEMU removes a device immediately if the firmware has not powered its slot.
    assert refused or isinstance(host, LibvirtHost)
    remaining = disks if refused else disks[1:]
    assert sorted(await host.live_disks(domain)) == sorted(disk.path for disk in remaining)
    observation = await observed(host, domain)
    assert (observation.revision, observation.running_revision) == (2, 1 if refused else 2)
    assert observation.volumes == {disk.name for disk in remaining}
    await host.backend.destroy(domain.uuid)
    assert (await observed(host, domain)).volumes == {"log"}
    await host.backend.start(domain.uuid)
    assert await host.live_disks(domain) == [disks[1].path]
    assert (await observed(host, domain)).running_revision == 2
    assert await host.backend.volume_bytes(disks[0].path) == 8 * MIB, (
        "the detached volume keeps its data"
    )


async def test_a_volume_grows_under_a_running_guest(host: Host):
    (disk,) = await create_volumes(host, "data")
    domain = await running(host, disks=(disk,))
    for _ in range(2):
        await host.backend.grow_volume(disk.path, 16 * MIB, domain.uuid)
        assert await host.live_size(domain, disk) == 16 * MIB
    assert await host.backend.volume_bytes(disk.path) == 16 * MIB


async def test_volume_grows_if_its_domain_is_stopped_or_does_not_use_it(host: Host):
    detached, attached = await create_volumes(host, "free", "held")
    off = host.domain(disks=(attached,))
    await host.backend.define(off)
    await host.backend.grow_volume(attached.path, 16 * MIB, off.uuid)
    on = await running(host)
    await host.backend.grow_volume(detached.path, 16 * MIB, on.uuid)
    unknown = host.domain()
    await host.backend.grow_volume(detached.path, 24 * MIB, unknown.uuid)
    assert await host.backend.volume_bytes(attached.path) == 16 * MIB
    assert await host.backend.volume_bytes(detached.path) == 24 * MIB


@pytest.mark.parametrize("damage", ["missing", "overwritten"])
async def test_start_fails_if_a_volume_is_missing_or_damaged(host: Host, damage: str):
    (disk,) = await create_volumes(host, "data")
    domain = host.domain(disks=(disk,))
    await host.backend.define(domain)
    if damage == "missing":
        Path(disk.path).unlink()
    else:
        Path(disk.path).write_bytes(b"\0" * 4096)
    with pytest.raises(BlixardError, match=r"data\.qcow2") as caught:
        await host.backend.start(domain.uuid)
    assert caught.value.code is Code.FAILED_PRECONDITION
    assert (await observed(host, domain)).state is DomainState.STOPPED


async def test_undefining_keeps_the_volumes(host: Host):
    (disk,) = await create_volumes(host, "data")
    domain = await running(host, disks=(disk,))
    await host.backend.undefine(domain.uuid, domain.directory)
    assert await host.backend.volume_bytes(disk.path) == 8 * MIB


@pytest.mark.parametrize(
    ("field", "change"),
    [
        ("disks.0.name", {"disks": (Disk(name="a/b", path="/v/a"),)}),
        ("disks.0.path", {"disks": (Disk(name="a", path="v/a"),)}),
        ("disks", {"disks": tuple(Disk(name=f"a{n}", path=f"/v/{n}") for n in range(17))}),
        ("disks", {"disks": (Disk(name="a", path="/v/a"), Disk(name="b", path="/v/a"))}),
        ("disks", {"disks": (Disk(name="a", path="/v/a"), Disk(name="a", path="/v/b"))}),
        ("cdrom.path", {"cdrom": Cdrom(path="a.iso")}),
    ],
)
async def test_bad_values_are_refused(host: Host, field: str, change: dict[str, Any]):
    with pytest.raises(BlixardError) as caught:
        await host.backend.define(changed(host.domain(), **change))
    assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, field)
    assert await host.backend.observe_all() == ()


async def test_a_disk_in_the_domains_own_directory_is_refused(host: Host):
    """undefine() removes that directory with all its contents."""
    domain = host.domain()
    inside = Disk(name="data", path=f"{domain.directory}/data.qcow2")
    with pytest.raises(BlixardError) as caught:
        await host.backend.define(changed(domain, disks=(inside,)))
    assert caught.value.field == "disks.0.path"


async def test_lack_of_space_for_a_volume_is_reported_and_leaves_nothing(host: Host, monkeypatch):
    def full(*_: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr("blixard.hypervisor.host.files.fsync_path", full)
    with pytest.raises(BlixardError) as caught:
        await host.backend.create_volume(path_of(host, "data"), 8 * MIB)
    assert caught.value.code is Code.RESOURCE_EXHAUSTED
    monkeypatch.undo()
    assert await host.backend.volume_bytes(path_of(host, "data")) is None
