"""Migration between hosts with fake hypervisors: no VM runs twice, and no VM is lost."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec import UNSET

from blixard.hypervisor.contract.backend import DomainState
from blixard.hypervisor.contract.migration import MigrationLimits
from blixard.hypervisor.host import migration_sockets
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import MigrationWay, OperationState
from blixard.model.replicated.commands import ChangeVm
from blixard.reconcile.migration import source_lost
from blixard.reconcile.migration.ports import TargetOffer, decode
from tests.support.clusters.in_process_hosts import Hosts


@pytest.fixture
async def hosts(tmp_path: Path) -> AsyncIterator[Hosts]:
    hosts = Hosts(tmp_path)
    await hosts.start()
    yield hosts
    await hosts.stop()


async def test_live_migration_leaves_nothing_on_the_source(hosts: Hosts) -> None:
    vm = await hosts.vm()
    operation = await hosts.wait_finished(hosts.migrate("web1", "n2"))
    assert operation.state is OperationState.COMPLETED, operation
    migrated = hosts.state.vms[vm.uuid]
    assert (migrated.node, migrated.epoch) == ("n2", 1)
    assert await hosts.running(vm.uuid) == ["n2"]
    assert (hosts["n1"].permits.epochs, hosts["n2"].permits.epochs) == ({}, {vm.uuid: 1})
    assert [permit.name for permit in (hosts["n2"].root / "permits").iterdir()] == [vm.uuid]
    assert not hosts["n1"].layout.vm(vm.uuid).directory.exists()
    assert await hosts["n1"].domain_state(vm.uuid) is None
    assert await hosts["n2"].domain_state(vm.uuid) is DomainState.RUNNING


async def test_migration_succeeds_when_a_renamed_vm_uses_the_domain_name_on_the_target(
    hosts: Hosts,
) -> None:
    renamed = await hosts.vm("web1", node="n2")
    hosts.commit(
        ChangeVm(
            uuid=renamed.uuid, expect_revision=renamed.revision, spec=renamed.spec, new_name="old"
        )
    )
    vm = await hosts.vm("new")
    hosts.commit(ChangeVm(uuid=vm.uuid, expect_revision=vm.revision, spec=vm.spec, new_name="web1"))
    operation = await hosts.wait_finished(hosts.migrate("web1", "n2"))
    assert operation.state is OperationState.COMPLETED, operation
    names = {seen.name for seen in await hosts["n2"].backend.observe_all()}
    assert names == {"web1", f"web1.{vm.uuid[:8]}"}


async def test_last_attempt_waits_until_the_connection_to_the_target_has_recovered(
    hosts: Hosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    seconds, failures = 0.5, 0
    monkeypatch.setattr("blixard.reconcile.migration.source.RECONNECT_SECONDS", seconds)
    target = hosts["n2"].migration_loop
    admit = target.admit

    async def fail(*_: object) -> bytes:
        nonlocal failures
        failures += 1
        if failures == 2:
            asyncio.get_running_loop().call_later(seconds, setattr, target, "admit", admit)
        raise BlixardError(Code.UNAVAILABLE, "cannot reach n2")

    monkeypatch.setattr(target, "admit", fail)
    await hosts.vm()
    operation = await hosts.wait_finished(hosts.migrate("web1", "n2"))
    assert (operation.state, failures) == (OperationState.COMPLETED, 2)


async def test_both_tunnel_ends_start_while_the_target_prepares(hosts: Hosts) -> None:
    await hosts.vm()
    await hosts.wait_finished(hosts.migrate("web1", "n2"))
    assert [hosts[name].tunnels.ready for name in ("n1", "n2", "n3")] == [1, 1, 0]


async def test_sockets_left_by_a_killed_daemon_are_removed(
    hosts: Hosts, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(migration_sockets, "ROOT", tmp_path)
    await hosts.vm()
    key = hosts.migrate("web1", "n2")
    leftover = Path(migration_sockets.socket_paths("web1", key).control)
    leftover.parent.mkdir()
    leftover.touch()
    await hosts.wait_finished(key)
    assert not leftover.parent.exists()


async def test_stopped_vm_is_migrated_offline(hosts: Hosts) -> None:
    vm = await hosts.vm(on=False)
    operation = await hosts.wait_finished(hosts.migrate("web1", "n3"))
    assert (operation.state, operation.way) == (OperationState.COMPLETED, MigrationWay.OFFLINE), (
        operation
    )
    assert hosts.state.vms[vm.uuid].node == "n3"
    assert await hosts.domain_states(vm.uuid) == {"n3": DomainState.STOPPED}


async def test_offline_migration_restarts_a_running_guest_on_the_target(hosts: Hosts) -> None:
    vm = await hosts.vm()
    operation = await hosts.wait_finished(hosts.migrate("web1", "n2", offline=True))
    assert (operation.state, operation.way) == (OperationState.COMPLETED, MigrationWay.RESTART), (
        operation
    )
    assert await hosts.domain_states(vm.uuid) == {"n2": DomainState.RUNNING}


async def test_offline_migration_fails_when_the_guest_does_not_shut_down(hosts: Hosts) -> None:
    await hosts["n1"].stop()
    hosts["n1"].timeout_seconds = 0
    await hosts["n1"].start()
    vm = await hosts.vm()
    hosts["n1"].faults.ignores_power_button = lambda uuid: True
    operation = await hosts.wait_finished(hosts.migrate("web1", "n2", offline=True))
    assert operation.state is OperationState.FAILED
    assert "did not shut down within 0 s" in operation.message
    assert await hosts.domain_states(vm.uuid) == {"n1": DomainState.RUNNING}


async def test_cluster_concurrency_limit_is_respected(hosts: Hosts) -> None:
    for host in hosts.by_name.values():
        await host.stop()
        host.cluster_concurrency = 1
        await host.start()
    vms = [await hosts.vm(f"web{number}") for number in range(4)]
    keys = [hosts.migrate(vm.name, "n2" if number % 2 else "n3") for number, vm in enumerate(vms)]
    peak = 0

    def active_count() -> int:
        waiting = OperationState.PREPARING
        return sum(
            not operation.ended and operation.state is not waiting
            for operation in hosts.state.operations.values()
        )

    async for _ in hosts.log.applied.watch():
        peak = max(peak, active_count())
        if all(hosts.state.operations[key].ended for key in keys):
            break
    assert {hosts.state.operations[key].state for key in keys} == {OperationState.COMPLETED}
    assert peak == 1


async def test_failure_to_resume_on_the_target_is_reported_and_retried(
    hosts: Hosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.reconcile.migration.loop.RETRY_SECONDS", (0.0,))
    vm = await hosts.vm()
    no_memory = BlixardError(Code.RESOURCE_EXHAUSTED, "cannot allocate memory")
    hosts["n2"].faults.failure = lambda call, uuid: no_memory if call == "start" else None
    key = hosts.migrate("web1", "n2")
    await hosts.until(lambda: "cannot allocate memory" in hosts.state.operations[key].message)
    assert hosts.state.operations[key].state is OperationState.COMPLETING
    assert hosts["n1"].layout.vm(vm.uuid).directory.exists()
    hosts["n2"].faults.failure = lambda call, uuid: None
    assert (await hosts.wait_finished(key)).state is OperationState.COMPLETED
    assert await hosts.domain_states(vm.uuid) == {"n2": DomainState.RUNNING}


@pytest.mark.parametrize(
    ("source_has_newer_writes", "clock_is_slow"), [(False, False), (True, False), (True, True)]
)
async def test_source_that_lost_power_keeps_the_vm_only_if_its_disk_is_newer(
    hosts: Hosts,
    monkeypatch: pytest.MonkeyPatch,
    *,
    source_has_newer_writes: bool,
    clock_is_slow: bool,
) -> None:
    """The target received the complete guest, but the source never got the confirmation."""
    vm = await hosts.vm()
    source = hosts["n1"]
    await source.migration_loop.close()
    key = hosts.migrate("web1", "n2")
    await hosts.until(lambda: hosts.state.operations[key].state is OperationState.TRANSFERRING)
    offer = decode(await hosts["n2"].migration_loop.admit(hosts.state.operations[key]), TargetOffer)
    lost = BlixardError(Code.UNAVAILABLE, "no power")
    source.faults.failure = lambda call, _: lost if call == "send:answered" else None
    source.faults.state_after_failed_migration = lambda _: DomainState.FAILED
    with pytest.raises(BlixardError, match="no power"):
        await source.backend.send(
            vm.uuid,
            offer.berth,
            offer.sockets,
            limits=MigrationLimits(),
            on_progress=lambda _: None,
        )
    source.faults.failure = lambda call, _: None
    hosts["n2"].migration_loop.on_domain_event(vm.uuid)
    await hosts.until(lambda: hosts.state.operations[key].arrived is True)
    if not source_has_newer_writes:  # the state's clock is close to the epoch
        os.utime(source.layout.vm(vm.uuid).disk, (0, 0))
    if clock_is_slow:
        source_now = hosts.state.clock_ms // 1000 - 60
        monkeypatch.setattr(source_lost, "time", SimpleNamespace(time=lambda: source_now))
        os.utime(source.layout.vm(vm.uuid).disk, (source_now + 1, source_now + 1))
    await source.stop()
    await source.start()
    operation = await hosts.wait_finished(key)
    wanted = (
        (OperationState.FAILED, "n1")
        if source_has_newer_writes
        else (OperationState.COMPLETED, "n2")
    )
    assert (operation.state, *await hosts.running(vm.uuid)) == wanted


async def test_guest_resumes_before_the_source_has_finished_its_teardown(
    hosts: Hosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    vm = await hosts.vm()
    backend, send = hosts["n1"].backend, hosts["n1"].backend.send

    async def send_and_linger(*arguments: Any, **options: Any) -> bool:
        sent = await send(*arguments, **options)
        await hosts.until(lambda: hosts.state.operations[key].ended)
        return sent

    monkeypatch.setattr(backend, "send", send_and_linger)
    key = hosts.migrate("web1", "n2")
    assert (await hosts.wait_finished(key)).state is OperationState.COMPLETED
    assert await hosts.domain_states(vm.uuid) == {"n2": DomainState.RUNNING}


async def test_failure_in_the_teardown_does_not_restart_the_guest_on_the_source(
    hosts: Hosts,
) -> None:
    vm = await hosts.vm()
    lost = BlixardError(Code.UNAVAILABLE, "libvirtd has exited")
    hosts["n1"].faults.failure = lambda call, _: lost if call == "send:teardown" else None
    operation = await hosts.wait_finished(hosts.migrate("web1", "n2"))
    assert (operation.state, operation.attempts) == (OperationState.COMPLETED, UNSET)
    assert await hosts.domain_states(vm.uuid) == {"n2": DomainState.RUNNING}
