"""Migrations and drains end even if a participating node is lost or hangs."""

from __future__ import annotations

import asyncio
import gc
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import pytest
from structlog.testing import capture_logs

from blixard.hypervisor.contract.backend import DomainState
from blixard.hypervisor.contract.migration import (
    MigrationProgress,
    MigrationStage,
    unresponsive_error,
)
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import OperationState
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import Power, VmState
from blixard.reconcile.drain import deadline_loop
from blixard.reconcile.migration import deadlines
from blixard.reconcile.migration import loop as migration_loop
from blixard.reconcile.migration import source as migration_source
from tests.support.clusters.in_process_hosts import Host, Hosts

S = OperationState


@pytest.fixture
async def hosts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Hosts]:
    monkeypatch.setattr(deadline_loop, "CHECK_SECONDS", 0.01)
    monkeypatch.setattr(deadlines, "UNREACHABLE_SECONDS", 0.0)
    monkeypatch.setattr(migration_source, "ABORT_SECONDS", 0.05)
    monkeypatch.setattr(migration_source, "REPORT_SECONDS", 0.01)
    monkeypatch.setattr(migration_loop, "RETRY_SECONDS", (0.01,))
    hosts = Hosts(tmp_path)
    await hosts.start()
    yield hosts
    await hosts.stop()


async def lose_node(hosts: Hosts, node: str) -> None:
    """Stop a node's migration loop, and mark the node as unreachable."""
    await hosts[node].migration_loop.close()
    hosts.commit(c.NoteSilence(node=node, silent=True))


def hang_transfers(host: Host, monkeypatch: pytest.MonkeyPatch) -> asyncio.Event:
    """Make transfers send nothing and ignore aborts. The event is set when a transfer starts."""
    started = asyncio.Event()

    async def send(
        *arguments: object, on_progress: Callable[[MigrationProgress], None], **options: object
    ) -> None:
        on_progress(MigrationProgress(stage=MigrationStage.MEMORY, bytes_total=9))
        started.set()
        await asyncio.Event().wait()

    monkeypatch.setattr(host.backend, "send", send)
    return started


async def force_stop(hosts: Hosts, vm: VmRecord) -> None:
    """Request a forced stop, and wait until the VM is reported as stopped."""
    revision = hosts.state.vms[vm.uuid].revision
    off: dict[str, Any] = {"power": Power.STOPPED, "stop_force": True}
    hosts.commit(c.ChangeVm(uuid=vm.uuid, expect_revision=revision, spec=vm.spec, **off))
    await hosts.until(lambda: hosts.state.vms[vm.uuid].state is VmState.STOPPED)


async def test_drain_picks_another_node_when_its_target_is_lost(hosts: Hosts) -> None:
    vm = await hosts.vm()
    for node in ("n2", "n3"):
        await hosts[node].migration_loop.close()
    drain = hosts.drain("n1")
    await hosts.until(lambda: bool(hosts.state.vms[vm.uuid].moving))
    first = hosts.state.operations[hosts.state.vms[vm.uuid].moving or ""]
    (other,) = {"n2", "n3"} - {first.target}
    await hosts[other].stop()
    await hosts[other].start()
    await lose_node(hosts, first.target)
    assert (await hosts.wait_finished(drain)).state is S.COMPLETED
    assert await hosts.running(vm.uuid) == [other]
    failed = hosts.state.operations[first.id]
    assert (failed.state, f"node {first.target} has been unreachable" in failed.message) == (
        S.FAILED,
        True,
    )


async def test_transfer_that_fails_at_once_leaves_no_unawaited_coroutines(
    hosts: Hosts, monkeypatch: pytest.MonkeyPatch, recwarn: pytest.WarningsRecorder
) -> None:
    async def send(*arguments: object, **options: object) -> None:
        raise BlixardError(Code.FAILED_PRECONDITION, "the guest cannot be migrated")

    await hosts.vm()
    monkeypatch.setattr(hosts["n1"].backend, "send", send)
    assert (await hosts.wait_finished(hosts.migrate("web1", "n2"))).state is S.FAILED
    gc.collect()
    assert not [warning for warning in recwarn if "MigrationSource" in str(warning.message)]


async def test_transfer_without_progress_is_reported_and_fails(
    hosts: Hosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(migration_source, "STALLED_SECONDS", 0.0)
    vm = await hosts.vm()
    hang_transfers(hosts["n1"], monkeypatch)
    key = hosts.migrate("web1", "n2")
    await hosts.until(lambda: "no data was sent to n2" in hosts.state.operations[key].message)
    monkeypatch.setitem(deadlines.PROGRESS_SECONDS, S.TRANSFERRING, 0.0)
    monkeypatch.setattr(deadlines, "START_SECONDS", 0.0)
    ended = await hosts.wait_finished(key)
    assert (ended.state, "no data was transferred from n1 to n2" in ended.message) == (
        S.FAILED,
        True,
    )
    assert await hosts.domain_states(vm.uuid) == {"n1": DomainState.RUNNING}


async def test_a_cancel_ends_a_transfer_that_ignores_the_abort(
    hosts: Hosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    vm = await hosts.vm()
    started = hang_transfers(hosts["n1"], monkeypatch)
    key = hosts.migrate("web1", "n2")
    await started.wait()
    hosts.commit(c.CancelOperation(id=key))
    assert (await hosts.wait_finished(key)).state is S.CANCELLED
    assert await hosts.domain_states(vm.uuid) == {"n1": DomainState.RUNNING}


async def test_an_error_that_a_cancel_causes_is_not_a_warning(
    hosts: Hosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def send(*arguments: object, **options: object) -> None:
        hosts.commit(c.CancelOperation(id=key))
        raise BlixardError(Code.INTERNAL, "client socket is closed")

    await hosts.vm()
    monkeypatch.setattr(hosts["n1"].backend, "send", send)
    with capture_logs() as logs:
        key = hosts.migrate("web1", "n2")
        assert (await hosts.wait_finished(key)).state is S.CANCELLED
    assert not [entry for entry in logs if entry["log_level"] == "warning"]


async def test_a_forced_stop_kills_a_guest_that_hangs_at_the_switchover(
    hosts: Hosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    vm, source = await hosts.vm(), hosts["n1"]
    started = hang_transfers(source, monkeypatch)
    key = hosts.migrate("web1", "n2")
    await started.wait()

    async def reclaim_guest(uuid: str) -> bool:
        if await source.domain_state(uuid) is not DomainState.STOPPED:
            raise unresponsive_error("its QEMU process does not respond")
        return True

    monkeypatch.setattr(source.backend, "reclaim_guest", reclaim_guest)
    hosts.commit(c.CancelOperation(id=key))
    await hosts.until(lambda: "stop the VM with --force" in hosts.state.operations[key].message)
    await force_stop(hosts, vm)
    assert (await hosts.wait_finished(key)).state is S.CANCELLED
    assert await hosts.domain_states(vm.uuid) == {"n1": DomainState.STOPPED}


async def test_a_forced_stop_does_not_wait_for_the_shutdown_of_an_offline_migration(
    hosts: Hosts,
) -> None:
    vm = await hosts.vm()
    hosts["n1"].faults.ignores_power_button = lambda uuid: True
    key = hosts.migrate("web1", "n2", offline=True)
    await hosts.until(lambda: "shutting down the guest" in hosts.state.operations[key].message)
    await force_stop(hosts, vm)
    assert (await hosts.wait_finished(key)).state is S.CANCELLED


async def test_a_forced_stop_ends_a_migration_whose_target_cannot_resume(hosts: Hosts) -> None:
    vm = await hosts.vm()
    no_memory = BlixardError(Code.RESOURCE_EXHAUSTED, "cannot allocate memory")
    hosts["n2"].faults.failure = lambda call, uuid: no_memory if call == "start" else None
    key = hosts.migrate("web1", "n2")
    await hosts.until(lambda: "cannot allocate memory" in hosts.state.operations[key].message)
    await force_stop(hosts, vm)
    assert (await hosts.wait_finished(key)).state is S.COMPLETED
    assert await hosts.domain_states(vm.uuid) == {"n2": DomainState.STOPPED}


async def test_a_target_that_keeps_failing_to_prepare_gives_up(hosts: Hosts) -> None:
    await hosts.vm()
    down = BlixardError(Code.UNAVAILABLE, "libvirt is not connected")
    hosts["n2"].faults.failure = lambda call, uuid: down if call == "receive" else None
    ended = await hosts.wait_finished(hosts.migrate("web1", "n2"))
    assert (ended.state, ended.message) == (S.FAILED, down.message)


async def test_a_guest_that_powers_off_during_its_migration_is_named_as_the_cause(
    hosts: Hosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    await hosts.vm()
    backend = hosts["n1"].backend

    async def send(uuid: str, *arguments: object, **options: object) -> None:
        await backend.destroy(uuid)
        raise BlixardError(Code.UNAVAILABLE, "Unable to read from monitor")

    monkeypatch.setattr(backend, "send", send)
    ended = await hosts.wait_finished(hosts.migrate("web1", "n2"))
    assert (ended.state, ended.message) == (S.FAILED, "the guest shut down during the migration")
