"""Backend contract: snapshots."""

from __future__ import annotations

import time
from pathlib import Path
from typing import Any

import msgspec
import pytest

from blixard.hypervisor.contract.backend import Domain, DomainState, Observation
from blixard.hypervisor.host.layout import VmFiles
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import Firmware, Power
from tests.hypervisor.hosts import Host

REAL = pytest.param("libvirt", marks=[pytest.mark.libvirt, pytest.mark.slow])
UNKNOWN_UUID = "00000000-0000-4000-8000-000000000000"


@pytest.fixture(params=["fake", REAL])
def host(request: pytest.FixtureRequest) -> Host:
    chosen: Host = request.getfixturevalue(f"{request.param}_host")
    return chosen


async def observed(host: Host, domain: Domain) -> Observation:
    found = await host.backend.observe(domain.uuid)
    assert found is not None
    return found


async def defined(host: Host, **changes: Any) -> Domain:
    domain = host.domain(**changes)
    await host.backend.define(domain)
    return domain


async def running(host: Host, **changes: Any) -> Domain:
    domain = await defined(host, **changes)
    await host.backend.start(domain.uuid)
    await host.wait_booted(domain)
    return domain


async def names(host: Host, domain: Domain) -> list[str]:
    return [snapshot.name for snapshot in await host.backend.snapshots(domain.uuid)]


async def test_snapshot_of_a_stopped_guest_is_listed(host: Host):
    domain = await defined(host)
    assert await host.backend.snapshots(domain.uuid) == ()
    before = time.time()
    await host.backend.snapshot_create(domain.uuid, "clean", "as installed <&> ü \ufffe")
    (found,) = await host.backend.snapshots(domain.uuid)
    assert (found.name, found.power) == ("clean", Power.STOPPED)
    assert abs(found.created_at_ms / 1000 - before) < 120
    await host.backend.snapshot_create(domain.uuid, "a", "")
    assert await names(host, domain) == ["a", "clean"]
    assert (await observed(host, domain)).state is DomainState.STOPPED


async def test_revert_discards_later_writes(host: Host):
    domain = await defined(host)
    host.write_disk(domain, b"old")
    await host.backend.snapshot_create(domain.uuid, "clean", "")
    host.write_disk(domain, b"new")
    assert host.read_disk(domain, 3) == b"new"
    await host.backend.snapshot_revert(domain.uuid, "clean")
    assert host.read_disk(domain, 3) == b"old"
    host.write_disk(domain, b"NEW")
    await host.backend.snapshot_revert(domain.uuid, "clean")
    assert host.read_disk(domain, 3) == b"old", "a snapshot can be reverted to again"
    assert await names(host, domain) == ["clean"]


async def test_revert_resumes_the_guest_from_saved_memory(host: Host):
    domain = await running(host)
    first = await observed(host, domain)
    await host.backend.snapshot_create(domain.uuid, "on", "")
    assert (await observed(host, domain)).state is DomainState.RUNNING
    assert (await observed(host, domain)).pid == first.pid, "taking a snapshot keeps the process"
    (found,) = await host.backend.snapshots(domain.uuid)
    assert found.power is Power.RUNNING
    await host.backend.snapshot_revert(domain.uuid, "on")
    now = await observed(host, domain)
    assert now.state is DomainState.RUNNING
    assert now.pid not in {None, first.pid}
    await host.wait_booted(domain, times=1)
    await host.backend.destroy(domain.uuid)
    await host.backend.snapshot_revert(domain.uuid, "on")
    assert (await observed(host, domain)).state is DomainState.RUNNING
    await host.wait_booted(domain, times=1)


async def test_guest_with_a_hotplugged_vcpu_resumes_from_saved_memory(host: Host):
    domain = await running(host, max_vcpus=3)
    two_vcpus = msgspec.structs.replace(domain, vcpus=2, revision=domain.revision + 1)
    await host.backend.define(two_vcpus)
    await host.backend.update(two_vcpus)
    assert (await observed(host, domain)).vcpus == 2
    await host.backend.snapshot_create(domain.uuid, "on", "")
    for _ in range(2):
        await host.backend.snapshot_revert(domain.uuid, "on")
        found = await observed(host, domain)
        assert (found.state, found.vcpus) == (DomainState.RUNNING, 2)
        await host.wait_booted(domain, times=1)
    three_vcpus = msgspec.structs.replace(two_vcpus, vcpus=3, revision=two_vcpus.revision + 1)
    await host.backend.define(three_vcpus)
    await host.backend.update(three_vcpus)
    assert (await observed(host, domain)).vcpus == 3


@pytest.mark.parametrize(
    ("saved_state", "run", "expected"),
    [
        ("paused", None, DomainState.PAUSED),
        ("paused", True, DomainState.RUNNING),
        ("running", False, DomainState.PAUSED),
    ],
)
async def test_revert_runs_or_pauses_the_guest_as_requested(
    host: Host, saved_state: str, run: bool | None, expected: DomainState
):
    domain = await running(host)
    if saved_state == "paused":
        await host.backend.pause(domain.uuid)
    await host.backend.snapshot_create(domain.uuid, "s1", "")
    assert (await observed(host, domain)).state.value == saved_state
    assert (await host.backend.snapshots(domain.uuid))[0].power.value == saved_state
    await host.backend.snapshot_revert(domain.uuid, "s1", run=run)
    assert (await observed(host, domain)).state is expected


async def test_revert_to_a_snapshot_without_memory_stops_the_guest(host: Host):
    domain = await defined(host)
    await host.backend.snapshot_create(domain.uuid, "off", "")
    await host.backend.start(domain.uuid)
    await host.wait_booted(domain)
    await host.backend.snapshot_revert(domain.uuid, "off")
    found = await observed(host, domain)
    assert (found.state, found.pid, found.addresses) == (DomainState.STOPPED, None, ())
    await host.backend.start(domain.uuid)
    await host.wait_booted(domain, times=2)


async def test_revert_restores_the_definition_and_it_can_be_redefined(host: Host):
    domain = await running(host, revision=3)
    await host.backend.snapshot_create(domain.uuid, "on", "")
    newer = msgspec.structs.replace(domain, vcpus=2, memory_mib=48, revision=4)
    await host.backend.define(newer)
    assert (await observed(host, domain)).revision == 4
    await host.backend.snapshot_revert(domain.uuid, "on")
    found = await observed(host, domain)
    assert (found.revision, found.running_revision) == (3, 3)
    await host.backend.define(newer)
    found = await observed(host, domain)
    assert (found.revision, found.running_revision) == (4, 3)
    assert found.state is DomainState.RUNNING
    assert await names(host, domain) == ["on"]


async def test_revert_restores_the_disk_size_and_the_disk_can_grow_again(host: Host):
    domain = await defined(host)
    small = domain.overlay.size_bytes
    await host.backend.snapshot_create(domain.uuid, "off", "")
    await host.backend.grow_disk(domain.uuid, 2 * small)
    await host.backend.start(domain.uuid)
    await host.wait_booted(domain)
    await host.backend.snapshot_create(domain.uuid, "on", "")
    await host.backend.grow_disk(domain.uuid, 4 * small)
    assert (await observed(host, domain)).disk_bytes == 4 * small
    for name, size in (("on", 2 * small), ("off", small)):
        await host.backend.snapshot_revert(domain.uuid, name)
        assert (await observed(host, domain)).disk_bytes == size
        await host.backend.grow_disk(domain.uuid, 4 * small)
        assert (await observed(host, domain)).disk_bytes == 4 * small


async def test_deleting_a_snapshot_keeps_the_others(host: Host):
    domain = await defined(host)
    host.write_disk(domain, b"one")
    await host.backend.snapshot_create(domain.uuid, "s1", "")
    host.write_disk(domain, b"two")
    await host.backend.snapshot_create(domain.uuid, "s2", "")
    await host.backend.start(domain.uuid)
    await host.wait_booted(domain)
    await host.backend.snapshot_create(domain.uuid, "s3", "")
    await host.backend.snapshot_delete(domain.uuid, "s1")
    await host.backend.snapshot_delete(domain.uuid, "s3")
    assert await names(host, domain) == ["s2"]
    assert (await observed(host, domain)).state is DomainState.RUNNING
    await host.backend.snapshot_revert(domain.uuid, "s2")
    assert host.read_disk(domain, 3) == b"two"


@pytest.mark.parametrize("memory", [False, True])
async def test_revert_to_a_name_that_is_the_id_of_another_snapshot(host: Host, memory: bool):
    domain = await defined(host)
    for name, data in (("2", b"one"), ("1", b"two")):  # QEMU's IDs are 1 and 2
        host.write_disk(domain, data)
        if memory:
            await host.backend.start(domain.uuid)
        await host.backend.snapshot_create(domain.uuid, name, "")
        await host.backend.destroy(domain.uuid)
    await host.backend.start(domain.uuid)
    for name, data in (("1", b"two"), ("2", b"one")):
        await host.backend.snapshot_revert(domain.uuid, name)
        await host.backend.destroy(domain.uuid)
        assert host.read_disk(domain, 3) == data


async def test_revert_restores_the_uefi_variables(host: Host):
    domain = await defined(host, firmware=Firmware.UEFI)
    files = VmFiles(Path(domain.directory))
    await host.backend.snapshot_create(domain.uuid, "unused", "")
    files.nvram.write_bytes(b"old")
    host.write_disk(domain, b"old")
    await host.backend.snapshot_create(domain.uuid, "used", "")
    files.nvram.write_bytes(b"new")
    host.write_disk(domain, b"new")
    await host.backend.snapshot_revert(domain.uuid, "used")
    assert (files.nvram.read_bytes(), host.read_disk(domain, 3)) == (b"old", b"old")
    await host.backend.snapshot_revert(domain.uuid, "unused")
    assert not files.nvram.exists(), "the next boot starts with the firmware's defaults"
    for name in ("used", "unused"):
        await host.backend.snapshot_delete(domain.uuid, name)
    assert (await names(host, domain), files.snapshot_states()) == ([], [])


async def test_running_uefi_guest_is_snapshotted_and_reverted(host: Host):
    domain = await defined(host, firmware=Firmware.UEFI, memory_mib=128)
    await host.backend.start(domain.uuid)
    await host.backend.snapshot_create(domain.uuid, "on", "")
    assert (await observed(host, domain)).state is DomainState.RUNNING
    for run, state in ((False, DomainState.PAUSED), (None, DomainState.RUNNING)):
        await host.backend.record_revert(domain.uuid, 7)
        await host.backend.snapshot_revert(domain.uuid, "on", run=run)
        found = await observed(host, domain)
        assert (found.state, found.reverting, found.revision, found.changed) == (state, 0, 1, ())
    await host.backend.snapshot_delete(domain.uuid, "on")
    assert await names(host, domain) == []


async def test_create_and_delete_are_idempotent(host: Host):
    domain = await defined(host)
    host.write_disk(domain, b"old")
    await host.backend.snapshot_create(domain.uuid, "s1", "")
    (first,) = await host.backend.snapshots(domain.uuid)
    host.write_disk(domain, b"new")
    await host.backend.snapshot_create(domain.uuid, "s1", "again")
    assert await host.backend.snapshots(domain.uuid) == (first,)
    await host.backend.snapshot_revert(domain.uuid, "s1")
    assert host.read_disk(domain, 3) == b"old", "the snapshot was not retaken"
    for _ in range(2):
        await host.backend.snapshot_delete(domain.uuid, "s1")
    assert await names(host, domain) == []


async def test_unknown_snapshots_and_domains_and_invalid_names_are_refused(host: Host):
    domain = await running(host)
    before = await observed(host, domain)
    with pytest.raises(BlixardError) as caught:
        await host.backend.snapshot_revert(domain.uuid, "s1")
    assert (caught.value.code, caught.value.field) == (Code.NOT_FOUND, "snapshot")
    assert await observed(host, domain) == before
    backend = host.backend
    for call in (
        backend.snapshots(UNKNOWN_UUID),
        backend.snapshot_create(UNKNOWN_UUID, "s1", ""),
        backend.snapshot_delete(UNKNOWN_UUID, "s1"),
        backend.snapshot_revert(UNKNOWN_UUID, "s1"),
        backend.record_revert(UNKNOWN_UUID, 1),
    ):
        with pytest.raises(BlixardError) as caught:
            await call
        assert caught.value.code is Code.NOT_FOUND
    for name in ("", "../s1", "a/b", "a" * 64, "-s"):
        with pytest.raises(BlixardError) as caught:
            await backend.snapshot_create(domain.uuid, name, "")
        assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, "snapshot")


async def test_revert_marker_persists_until_the_revert_or_a_define(host: Host):
    domain = await running(host)
    await host.backend.snapshot_create(domain.uuid, "s1", "")
    assert (await observed(host, domain)).reverting == 0
    for _ in range(2):
        await host.backend.record_revert(domain.uuid, 7)
    await host.reopen()
    found = await observed(host, domain)
    assert (found.reverting, found.state, found.revision) == (7, DomainState.RUNNING, 1)
    await host.backend.snapshot_revert(domain.uuid, "s1")
    assert (await observed(host, domain)).reverting == 0
    await host.backend.record_revert(domain.uuid, 8)
    await host.backend.define(domain)
    assert (await observed(host, domain)).reverting == 0


async def test_snapshots_survive_a_backend_restart_and_are_removed_with_the_domain(host: Host):
    domain = await running(host)
    await host.backend.snapshot_create(domain.uuid, "s1", "")
    await host.reopen()
    assert await names(host, domain) == ["s1"]
    await host.backend.undefine(domain.uuid, domain.directory)
    assert not Path(domain.directory).exists()
    await host.backend.define(domain)
    assert await names(host, domain) == []
