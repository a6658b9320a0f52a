"""Backend contract: the lifecycle of a domain."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import msgspec
import pytest

from blixard.hypervisor.contract.backend import Accelerator, Domain, DomainState, Nic, Observation
from blixard.model.errors import BlixardError, Code
from tests.hypervisor.hosts import Host, Watcher


def is_in(state: DomainState):
    return lambda observed: observed is not None and observed.state is state


def changed(value: Any, **changes) -> Any:
    return msgspec.structs.replace(value, **changes)


def files(directory: str) -> set[str]:
    path = Path(directory)
    return {entry.name for entry in path.iterdir()} if path.exists() else set()


async def observed(host: Host, domain: Domain) -> Observation:
    observation = await host.backend.observe(domain.uuid)
    assert observation is not None
    return observation


async def test_facts_describe_this_host(host: Host):
    facts = await host.backend.facts()
    assert facts.cpus >= 1
    assert facts.memory_mib >= 256
    assert facts.accelerator is Accelerator.TCG
    assert facts.hypervisor
    assert facts.library


async def test_define_makes_files_and_a_stopped_domain(host: Host):
    domain = host.domain(revision=7)
    assert await host.backend.observe(domain.uuid) is None
    await host.backend.define(domain)
    assert files(domain.directory) == {"root.qcow2", "seed.iso", "ignition.json"}
    observation = await observed(host, domain)
    assert (observation.uuid, observation.name) == (domain.uuid, domain.name)
    assert (observation.state, observation.revision) == (DomainState.STOPPED, 7)
    assert (observation.pid, observation.addresses) == (None, ())


async def test_files_are_private_and_the_directory_can_be_traversed(host: Host):
    domain = host.domain()
    await host.backend.define(domain)
    modes = {
        path.name: path.stat().st_mode & 0o777
        for path in (Path(domain.directory), *Path(domain.directory).iterdir())
    }
    assert modes == {
        domain.uuid: 0o711,
        "root.qcow2": 0o600,
        "seed.iso": 0o600,
        "ignition.json": 0o600,
    }


async def test_start_is_idempotent_and_each_boot_has_a_new_pid(host: Host):
    domain = host.domain()
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    first = await observed(host, domain)
    assert first.state is DomainState.RUNNING
    assert first.addresses == ("10.0.2.15",)
    await host.backend.start(domain.uuid)
    assert (await observed(host, domain)).pid == first.pid is not None
    await host.backend.destroy(domain.uuid)
    await host.backend.start(domain.uuid)
    assert (await observed(host, domain)).pid not in (None, first.pid)


async def test_guest_without_nics_has_no_address(host: Host):
    domain = host.domain(nics=())
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    assert (await observed(host, domain)).addresses == ()


async def test_shutdown_is_seen_through_events(host: Host, watcher: Watcher):
    domain = host.domain()
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    await host.wait_booted(domain)
    await host.backend.shutdown(domain.uuid)
    observation = await watcher.until(domain.uuid, is_in(DomainState.STOPPED))
    assert observation is not None
    assert observation.reason == "shut down"


async def test_a_guest_that_ignores_its_power_button_is_destroyed(host: Host, watcher: Watcher):
    domain = host.domain(obeys_shutdown=False)
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    await host.wait_booted(domain)
    await host.backend.shutdown(domain.uuid)
    assert (await observed(host, domain)).state is DomainState.RUNNING
    await host.backend.destroy(domain.uuid)
    observation = await watcher.until(domain.uuid, is_in(DomainState.STOPPED))
    assert observation is not None
    assert observation.reason == "powered off"
    assert observation.addresses == ()


async def test_stopping_a_stopped_domain_is_not_an_error(host: Host):
    domain = host.domain()
    await host.backend.define(domain)
    await host.backend.shutdown(domain.uuid)
    await host.backend.destroy(domain.uuid)
    assert (await observed(host, domain)).state is DomainState.STOPPED


async def test_pause_and_resume_keep_the_same_process(host: Host, watcher: Watcher):
    domain = host.domain()
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    await host.wait_booted(domain)
    before = await observed(host, domain)
    await host.backend.pause(domain.uuid)
    paused = await observed(host, domain)
    assert (paused.state, paused.reason) == (DomainState.PAUSED, "paused on request")
    assert paused.pid == before.pid
    await host.backend.pause(domain.uuid)
    await host.backend.resume(domain.uuid)
    await host.backend.resume(domain.uuid)
    assert await observed(host, domain) == before
    await host.backend.shutdown(domain.uuid)
    assert await watcher.until(domain.uuid, is_in(DomainState.STOPPED)), (
        "the guest still handles the power button"
    )


@pytest.mark.parametrize("method", ["pause", "resume"])
async def test_pause_and_resume_emit_events(host: Host, watcher: Watcher, method: str):
    domain = host.domain()
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    if method == "resume":
        await host.backend.pause(domain.uuid)
    wanted = {"pause": DomainState.PAUSED, "resume": DomainState.RUNNING}[method]
    async with asyncio.TaskGroup() as group:
        group.create_task(watcher.until(domain.uuid, is_in(wanted)))
        await asyncio.sleep(0)
        await getattr(host.backend, method)(domain.uuid)


async def test_start_resumes_a_paused_guest(host: Host):
    domain = host.domain()
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    before = await observed(host, domain)
    await host.backend.pause(domain.uuid)
    await host.backend.start(domain.uuid)
    assert await observed(host, domain) == before


async def test_paused_guest_can_be_shut_down(host: Host, watcher: Watcher):
    domain = host.domain()
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    await host.wait_booted(domain)
    await host.backend.pause(domain.uuid)
    await host.backend.shutdown(domain.uuid)
    observation = await watcher.until(domain.uuid, is_in(DomainState.STOPPED))
    assert observation is not None
    assert observation.reason == "shut down"


@pytest.mark.parametrize("paused", [False, True])
async def test_reset_reboots_the_guest_in_the_same_process(host: Host, paused: bool):
    domain = host.domain()
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    await host.wait_booted(domain)
    before = await observed(host, domain)
    await host.backend.define(changed(domain, revision=2, nics=()))
    if paused:
        await host.backend.pause(domain.uuid)
    await host.backend.reset(domain.uuid)
    await host.wait_booted(domain, times=2)
    after = await observed(host, domain)
    # The revision and the layout describe the persistent definition.
    expected = changed(before, revision=2, layout=after.layout)
    assert after == expected, "a reset does not apply the new definition"


@pytest.mark.parametrize("method", ["pause", "resume", "reset"])
async def test_pause_resume_and_reset_ignore_a_stopped_domain(host: Host, method: str):
    domain = host.domain()
    await host.backend.define(domain)
    await getattr(host.backend, method)(domain.uuid)
    assert (await observed(host, domain)).state is DomainState.STOPPED


@pytest.mark.parametrize("state", [DomainState.STOPPED, DomainState.RUNNING, DomainState.PAUSED])
async def test_a_disk_grows_in_place_and_never_shrinks(host: Host, state: DomainState):
    domain = host.domain()
    await host.backend.define(domain)
    if state is not DomainState.STOPPED:
        await host.backend.start(domain.uuid)
    if state is DomainState.PAUSED:
        await host.backend.pause(domain.uuid)
    before = await observed(host, domain)
    assert (before.state, before.disk_bytes) == (state, domain.overlay.size_bytes)
    size = 3 * domain.overlay.size_bytes
    await host.backend.grow_disk(domain.uuid, size)
    assert await observed(host, domain) == changed(before, disk_bytes=size)
    for smaller in (size, size - 512, 512):
        await host.backend.grow_disk(domain.uuid, smaller)
        assert (await observed(host, domain)).disk_bytes == size
    if state is DomainState.STOPPED:
        await host.backend.start(domain.uuid)
        assert (await observed(host, domain)).disk_bytes == size
    await host.reopen()
    assert (await observed(host, domain)).disk_bytes == size


async def test_define_with_a_larger_size_does_not_grow_the_disk(host: Host):
    domain = host.domain()
    await host.backend.define(domain)
    size = domain.overlay.size_bytes
    larger = changed(domain, overlay=changed(domain.overlay, size_bytes=2 * size), revision=2)
    await host.backend.define(larger)
    observation = await observed(host, domain)
    assert (observation.disk_bytes, observation.revision) == (size, 2)
    await host.backend.grow_disk(domain.uuid, 2 * size)
    await host.backend.define(larger)
    with pytest.raises(BlixardError) as caught:
        await host.backend.define(domain)
    assert (caught.value.code, caught.value.field) == (
        Code.FAILED_PRECONDITION,
        "overlay.size_bytes",
    )
    assert (await observed(host, domain)).disk_bytes == 2 * size


@pytest.mark.parametrize("size", [0, -512, 513])
async def test_disk_size_must_be_a_positive_multiple_of_the_sector_size(host: Host, size: int):
    domain = host.domain()
    await host.backend.define(domain)
    with pytest.raises(BlixardError) as caught:
        await host.backend.grow_disk(domain.uuid, size)
    assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, "size_bytes")


async def test_the_disk_of_an_unknown_domain_is_not_found(host: Host):
    with pytest.raises(BlixardError) as caught:
        await host.backend.grow_disk(host.domain().uuid, 512)
    assert caught.value.code is Code.NOT_FOUND


@pytest.mark.parametrize("method", ["start", "shutdown", "destroy", "pause", "resume", "reset"])
async def test_an_unknown_domain_is_not_found(host: Host, method: str):
    domain = host.domain()
    with pytest.raises(BlixardError) as caught:
        await getattr(host.backend, method)(domain.uuid)
    assert caught.value.code is Code.NOT_FOUND


async def test_defining_again_changes_nothing(host: Host):
    domain = host.domain()
    await host.backend.define(domain)
    before = {
        path.name: (path.stat().st_ino, path.read_bytes())
        for path in Path(domain.directory).iterdir()
    }
    await host.backend.define(domain)
    after = {
        path.name: (path.stat().st_ino, path.read_bytes())
        for path in Path(domain.directory).iterdir()
    }
    assert after == before
    assert len(await host.backend.observe_all()) == 1


async def test_redefining_a_running_guest_applies_at_its_next_boot(host: Host):
    domain = host.domain()
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    before = await observed(host, domain)
    await host.backend.define(changed(domain, revision=2, memory_mib=48, nics=()))
    during = await observed(host, domain)
    assert (during.state, during.pid) == (DomainState.RUNNING, before.pid)
    assert during.revision == 2
    assert during.addresses == before.addresses
    await host.backend.destroy(domain.uuid)
    await host.backend.start(domain.uuid)
    assert (await observed(host, domain)).addresses == ()


async def test_update_records_the_running_revision(host: Host):
    domain = host.domain(revision=1)
    await host.backend.define(domain)
    assert (await observed(host, domain)).running_revision is None
    await host.backend.start(domain.uuid)
    before = await observed(host, domain)
    assert before.running_revision == 1
    later = changed(domain, revision=2)
    await host.backend.define(later)
    during = await observed(host, domain)
    assert (during.revision, during.running_revision) == (2, 1)
    for _ in range(2):
        await host.backend.update(later)
        after = await observed(host, domain)
        assert (after.revision, after.running_revision) == (2, 2)
        assert after.pid == before.pid, "an update does not reboot the guest"
    await host.reopen()
    assert (await observed(host, domain)).running_revision == 2


async def test_update_of_a_stopped_domain_does_nothing(host: Host):
    domain = host.domain(revision=1)
    await host.backend.define(domain)
    await host.backend.update(changed(domain, revision=2))
    observation = await observed(host, domain)
    assert (observation.state, observation.revision, observation.running_revision) == (
        DomainState.STOPPED,
        1,
        None,
    )


async def test_a_changed_seed_is_written_and_the_disk_kept(host: Host):
    domain = host.domain()
    await host.backend.define(domain)
    disk = Path(domain.overlay.path).read_bytes()
    seed = Path(domain.seed.path).read_bytes()
    other = msgspec.structs.replace(domain.seed, user_data="#cloud-config\nhostname: x\n")
    await host.backend.define(changed(domain, seed=other, revision=2))
    assert b"hostname: x" in Path(domain.seed.path).read_bytes() != seed
    assert Path(domain.overlay.path).read_bytes() == disk


async def test_define_recreates_missing_files(host: Host):
    domain = host.domain()
    await host.backend.define(domain)
    Path(domain.overlay.path).unlink()
    Path(domain.seed.path).unlink()
    await host.backend.define(domain)
    assert files(domain.directory) == {"root.qcow2", "seed.iso", "ignition.json"}


async def test_undefine_removes_everything_and_may_be_repeated(host: Host, watcher: Watcher):
    domain = host.domain()
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    await host.wait_booted(domain)
    Path(domain.directory, "left-over").write_text("x")
    await host.backend.undefine(domain.uuid, domain.directory)
    assert not Path(domain.directory).exists()
    assert await watcher.until(domain.uuid, lambda observation: observation is None) is None
    assert await host.backend.observe_all() == ()
    await host.backend.undefine(domain.uuid, domain.directory)


async def test_undefine_completes_a_partial_removal(host: Host):
    domain = host.domain()
    Path(domain.directory).mkdir()
    await host.backend.undefine(domain.uuid, domain.directory)
    assert not Path(domain.directory).exists()
    await host.backend.define(domain)
    for path in Path(domain.directory).iterdir():
        path.unlink()
    Path(domain.directory).rmdir()
    await host.backend.undefine(domain.uuid, domain.directory)
    assert await host.backend.observe(domain.uuid) is None


async def test_undefine_never_removes_another_directory(host: Host):
    domain = host.domain()
    await host.backend.define(domain)
    other = host.root / "innocent"
    other.mkdir()
    with pytest.raises(BlixardError) as caught:
        await host.backend.undefine(domain.uuid, str(other))
    assert caught.value.code is Code.FAILED_PRECONDITION
    assert other.exists()
    assert await host.backend.observe(domain.uuid) is not None


async def test_undefine_does_not_follow_a_link(host: Host):
    domain = host.domain()
    target = host.root / "innocent"
    target.mkdir()
    Path(domain.directory).symlink_to(target)
    with pytest.raises(BlixardError) as caught:
        await host.backend.undefine(domain.uuid, domain.directory)
    assert caught.value.code is Code.FAILED_PRECONDITION
    Path(domain.directory).unlink()
    assert target.exists()


async def test_a_killed_guest_has_failed_and_can_start_again(host: Host, watcher: Watcher):
    domain = host.domain()
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    await host.crash(domain.uuid)
    observation = await watcher.until(domain.uuid, is_in(DomainState.FAILED))
    assert observation is not None
    assert observation.reason
    assert observation.pid is None
    await host.backend.start(domain.uuid)
    observation = await observed(host, domain)
    assert (observation.state, observation.reason) == (DomainState.RUNNING, "")


async def test_external_power_off_is_observed(host: Host, watcher: Watcher):
    domain = host.domain()
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    await host.force_off(domain.uuid)
    assert await watcher.until(domain.uuid, is_in(DomainState.STOPPED))


async def test_define_emits_an_event_for_the_domain(host: Host, watcher: Watcher):
    domain = host.domain()
    await host.backend.define(domain)
    await watcher.until(
        domain.uuid, lambda observation: any(e.uuid == domain.uuid for e in watcher.seen)
    )
    assert not any(event.resync for event in watcher.seen)


async def test_guests_outlive_the_backend(host: Host):
    running, stopped = host.domain(), host.domain(revision=5)
    await host.backend.define(running)
    await host.backend.define(stopped)
    await host.backend.start(running.uuid)
    before = await observed(host, running)
    await host.reopen()
    assert await observed(host, running) == before
    observation = await host.backend.observe_all()
    assert [entry.uuid for entry in observation] == sorted([running.uuid, stopped.uuid])
    assert (await observed(host, stopped)).revision == 5


async def test_close_ends_the_events(host: Host):
    async def follow() -> list[object]:
        return [event async for event in host.backend.events()]

    async with asyncio.TaskGroup() as group, asyncio.timeout(60):
        watch_task = group.create_task(follow())
        await asyncio.sleep(0)
        await host.backend.close()
        await watch_task
    await host.backend.open()


async def test_a_closed_backend_is_unavailable(host: Host):
    await host.backend.close()
    with pytest.raises(BlixardError) as caught:
        await host.backend.observe_all()
    assert caught.value.code is Code.UNAVAILABLE
    await host.backend.open()


async def test_concurrent_defines_create_one_domain(host: Host):
    domain = host.domain()
    async with asyncio.TaskGroup() as group:
        for revision in (1, 2, 3):
            group.create_task(host.backend.define(changed(domain, revision=revision)))
    assert files(domain.directory) == {"root.qcow2", "seed.iso", "ignition.json"}
    assert len(await host.backend.observe_all()) == 1
    assert (await observed(host, domain)).revision == 3


async def test_duplicate_name_is_refused(host: Host):
    first = host.domain()
    await host.backend.define(first)
    second = host.domain(name=first.name)
    with pytest.raises(BlixardError) as caught:
        await host.backend.define(second)
    assert (caught.value.code, caught.value.field) == (Code.ALREADY_EXISTS, "name")
    assert not Path(second.directory).exists()


async def test_only_one_of_two_concurrent_defines_gets_a_name(host: Host):
    first = host.domain()
    second = host.domain(name=first.name)
    results = await asyncio.gather(
        host.backend.define(first), host.backend.define(second), return_exceptions=True
    )
    assert sorted(isinstance(result, BlixardError) for result in results) == [False, True]
    directories = {Path(entry.directory).exists() for entry in (first, second)}
    assert directories == {True, False}


def relocated_paths(host: Host, domain: Domain) -> dict[str, Any]:
    directory = host.root / "elsewhere"
    return {
        "directory": str(directory),
        "console_log": str(directory / "console.log"),
        "overlay": changed(domain.overlay, path=str(directory / "root.qcow2")),
        "seed": changed(domain.seed, path=str(directory / "seed.iso")),
    }


async def test_redefining_keeps_the_name_and_directory(host: Host):
    domain = host.domain()
    await host.backend.define(domain)
    await host.backend.define(changed(domain, name=f"{domain.name}-new", revision=2))
    observation = await observed(host, domain)
    assert (observation.name, observation.revision) == (domain.name, 2)
    with pytest.raises(BlixardError) as caught:
        await host.backend.define(changed(domain, **relocated_paths(host, domain)))
    assert (caught.value.code, caught.value.field) == (Code.FAILED_PRECONDITION, "directory")


async def test_cancelled_define_leaves_no_partial_state(host: Host):
    domain = host.domain()
    async with asyncio.TaskGroup() as group:
        defining = group.create_task(host.backend.define(domain))
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        defining.cancel()
        await asyncio.wait([defining])
    assert defining.cancelled()
    observation = await host.backend.observe(domain.uuid)
    assert files(domain.directory) == (
        {"root.qcow2", "seed.iso", "ignition.json"} if observation else set()
    )


@pytest.mark.parametrize(
    ("field", "change"),
    [
        ("uuid", {"uuid": "../../etc"}),
        ("name", {"name": "a/b"}),
        ("vcpus", {"vcpus": 0}),
        ("memory_mib", {"memory_mib": 0}),
        ("directory", {"directory": "/"}),
        ("console_log", {"console_log": "/etc/passwd"}),
        ("nics.0.mac", {"nics": (Nic(mac="01:00:00:00:00:00"),)}),
        ("nics.0.network", {"nics": (Nic(mac="52:54:00:00:00:01", network="lan"),)}),
    ],
)
async def test_invalid_values_are_refused_before_files_are_created(host: Host, field, change):
    before = sorted(host.root.rglob("*"))
    bad = changed(host.domain(), **change)
    with pytest.raises(BlixardError) as caught:
        await host.backend.define(bad)
    assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, field)
    assert sorted(host.root.rglob("*")) == before
    assert await host.backend.observe_all() == ()


async def test_a_first_define_that_fails_leaves_nothing(host: Host):
    domain = host.domain()
    assert domain.seed is not None
    # The file name is too long to take the suffix of the partial file.
    too_long = msgspec.structs.replace(domain.seed, path=f"{domain.directory}/{'x' * 255}")
    with pytest.raises(BlixardError) as caught:
        await host.backend.define(changed(domain, seed=too_long))
    assert caught.value.code is Code.FAILED_PRECONDITION
    assert not Path(domain.directory).exists()
    assert await host.backend.observe_all() == ()


async def test_boot_revision_changes_only_at_a_boot(host: Host):
    domain = host.domain()
    await host.backend.define(domain)
    assert (await observed(host, domain)).boot_revision is None
    await host.backend.start(domain.uuid)
    newer = changed(domain, revision=2, memory_mib=48)
    for _ in range(2):
        await host.backend.define(newer)
        await host.backend.update(newer)
        during = await observed(host, domain)
        assert (during.running_revision, during.boot_revision) == (2, 1)
        assert during.changed == ()
    await host.backend.destroy(domain.uuid)
    await host.backend.start(domain.uuid)
    assert (await observed(host, domain)).boot_revision == 2
