"""Fake backend features beyond the contract: fault injection and persistence."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from blixard.hypervisor.contract.backend import Accelerator, DomainState, HostFacts
from blixard.hypervisor.contract.migration import MigrationLimits, MigrationSockets
from blixard.hypervisor.fake import FakeBackend
from blixard.hypervisor.networks.table import BUILT_IN_ONLY
from blixard.model.errors import BlixardError, Code
from tests.hypervisor.hosts import FakeHost


def failing(operation: str):
    def failure(called: str, uuid: str) -> BlixardError | None:
        return BlixardError(Code.UNAVAILABLE, "planted") if called == operation else None

    return failure


@pytest.mark.parametrize(
    "operation",
    [
        "facts",
        "define",
        "start",
        "shutdown",
        "destroy",
        "pause",
        "resume",
        "reset",
        "undefine",
        "observe",
        "observe_all",
        "create_volume",
        "volume_bytes",
        "grow_volume",
        "remove_volume",
    ],
)
async def test_failure_can_be_injected_into_each_call(fake_host: FakeHost, operation: str):
    domain = fake_host.domain()
    await fake_host.backend.define(domain)
    arguments = {
        "facts": (),
        "observe_all": (),
        "define": (domain,),
        "undefine": (domain.uuid, domain.directory),
        "create_volume": ("/volumes/a.qcow2", 512),
        "volume_bytes": ("/volumes/a.qcow2",),
        "grow_volume": ("/volumes/a.qcow2", 512),
        "remove_volume": ("/volumes/a.qcow2",),
    }.get(operation, (domain.uuid,))
    fake_host.backend.faults.failure = failing(operation)
    with pytest.raises(BlixardError, match="planted"):
        await getattr(fake_host.backend, operation)(*arguments)
    fake_host.backend.faults.failure = lambda called, uuid: None
    observed = await fake_host.backend.observe(domain.uuid)
    assert observed is not None
    assert observed.state is DomainState.STOPPED


async def test_missing_root_disk_is_an_operational_error(fake_host: FakeHost, tmp_path: Path):
    domain, source, target = fake_host.domain(), fake_host.backend, FakeBackend(tmp_path / "target")
    sockets = MigrationSockets(control=str(tmp_path), disks="", memory="", files="")
    await target.open()
    layout = await target.receive(domain, {}, sockets, live=False)
    await source.define(domain)
    Path(domain.overlay.path).unlink()
    with pytest.raises(BlixardError, match="taking a snapshot: No such file"):
        await source.snapshot_create(domain.uuid, "before", "")
    with pytest.raises(BlixardError, match="sending the disks: No such file"):
        await source.send(domain.uuid, layout, sockets, limits=MigrationLimits(), on_progress=id)


async def test_failure_can_be_injected_into_open(tmp_path: Path):
    backend = FakeBackend(tmp_path)
    backend.faults.failure = failing("open")
    with pytest.raises(BlixardError, match="planted"):
        await backend.open()


@pytest.mark.parametrize(
    ("code", "keeps_directory"),
    [(Code.INTERNAL, False), (Code.RESOURCE_EXHAUSTED, False), (Code.UNAVAILABLE, True)],
)
async def test_late_define_failure_keeps_files_only_if_the_outcome_is_unknown(
    fake_host: FakeHost, code: Code, keeps_directory: bool
):
    domain = fake_host.domain()
    fake_host.backend.faults.failure = lambda called, uuid: (
        BlixardError(code, "planted") if called == "define:commit" else None
    )
    with pytest.raises(BlixardError, match="planted"):
        await fake_host.backend.define(domain)
    assert Path(domain.directory).exists() == keeps_directory
    assert await fake_host.backend.observe(domain.uuid) is None


async def test_shutdown_continues_after_a_restart(fake_host: FakeHost):
    fake_host.backend = FakeBackend(fake_host.root / "fake", shutdown_seconds=3600)
    await fake_host.backend.open()
    domain = fake_host.domain()
    await fake_host.backend.define(domain)
    await fake_host.backend.start(domain.uuid)
    await fake_host.backend.shutdown(domain.uuid)
    observed = await fake_host.backend.observe(domain.uuid)
    assert (observed.state, observed.pid) == (DomainState.STOPPING, 1)
    await fake_host.reopen()
    async with asyncio.timeout(60):
        async for event in fake_host.backend.events():
            assert event.uuid == domain.uuid
            break
    assert (await fake_host.backend.observe(domain.uuid)).state is DomainState.STOPPED


async def test_pending_shutdown_does_not_stop_a_later_boot(fake_host: FakeHost):
    fake_host.backend = FakeBackend(fake_host.root / "fake", shutdown_seconds=0.05)
    await fake_host.backend.open()
    domain = fake_host.domain()
    await fake_host.backend.define(domain)
    await fake_host.backend.start(domain.uuid)
    await fake_host.backend.shutdown(domain.uuid)
    await fake_host.backend.destroy(domain.uuid)
    await fake_host.backend.start(domain.uuid)
    await asyncio.gather(*fake_host.backend._shutdown_tasks)
    observed = await fake_host.backend.observe(domain.uuid)
    assert (observed.state, observed.pid) == (DomainState.RUNNING, 2)


async def test_fake_files_describe_what_they_simulate(fake_host: FakeHost):
    domain = fake_host.domain()
    await fake_host.backend.define(domain)
    await fake_host.backend.start(domain.uuid)
    overlay = Path(domain.overlay.path).read_text()
    assert overlay == f"fake overlay of 8388608 bytes on {domain.overlay.base_path}\n"
    assert Path(domain.console_log).read_text().splitlines() == [
        f"fake guest {domain.name} booted",
        "user-data of 14 bytes present, not executed",
    ]


async def test_records_are_private(fake_host: FakeHost):
    domain = fake_host.domain()
    await fake_host.backend.define(domain)
    record = fake_host.root / "fake" / f"{domain.uuid}.json"
    assert record.stat().st_mode & 0o777 == 0o600


async def test_damaged_record_is_reported_and_not_skipped(tmp_path: Path):
    (tmp_path / "x.json").write_text('{"domain": 1}')
    with pytest.raises(BlixardError, match=r"x\.json") as caught:
        await FakeBackend(tmp_path).open()
    assert caught.value.code is Code.INTERNAL


async def test_host_facts_can_be_configured(tmp_path: Path):
    facts = HostFacts(
        cpus=64,
        memory_mib=1 << 20,
        accelerator=Accelerator.KVM,
        hypervisor="h",
        library="l",
        nat_subnet=BUILT_IN_ONLY.nat_subnet,
    )
    backend = FakeBackend(tmp_path, facts=facts)
    await backend.open()
    assert await backend.facts() == facts
    await backend.close()


async def test_snapshot_deleted_during_listing_is_omitted(fake_host: FakeHost):
    domain = fake_host.domain()
    await fake_host.backend.define(domain)
    await fake_host.backend.snapshot_create(domain.uuid, "s1", "")
    (record,) = fake_host.root.rglob("s1.json")
    record.with_name("s0.json").symlink_to("removed")  # listed, but missing when it is read
    observed = await fake_host.backend.snapshots(domain.uuid)
    assert [snapshot.name for snapshot in observed] == ["s1"]
