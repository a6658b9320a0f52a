"""Migration onto a replica, with the real loops in one process and fake hypervisors."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from msgspec import UNSET

from blixard.hypervisor.contract.backend import DomainState
from blixard.hypervisor.disks import extents
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import OperationRecord, OperationState, ReplicaPlanRecord
from blixard.model.replicated import commands as c
from blixard.model.standby import DAMAGED, Protect
from blixard.model.vm import Power, VmState
from blixard.model.volume import MIB
from blixard.reconcile.migration import loop
from blixard.reconcile.vm import worker
from tests.replication.test_failover import (
    fail_over,
    restart_source,
    stop_source,
    wait_running,
    with_volume,
)
from tests.replication.test_replication import Guest, guest

__all__ = ["guest"]


@pytest.fixture(autouse=True)
def _short_retries(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(loop, "RETRY_SECONDS", (0.01,))
    monkeypatch.setattr(worker, "RETRY_SECONDS", (0.01,))


async def migrate(guest: Guest, **options: Any) -> OperationRecord:
    hosts = guest.hosts
    return await hosts.wait_finished(hosts.migrate("web1", guest.replica.node, **options))


def plan_of(operation: OperationRecord) -> ReplicaPlanRecord:
    assert operation.replica is not UNSET, operation
    return operation.replica


def fail_at(guest: Guest, node: str, point: str, code: Code, *, times: int = 1) -> list[str]:
    """Make a backend call fail. The returned list has an entry for each remaining failure."""
    remaining = [point] * times

    def failure(operation: str, _: str) -> BlixardError | None:
        return BlixardError(code, remaining.pop()) if operation in remaining else None

    guest.hosts[node].faults.failure = failure
    return remaining


def has_migration_files(guest: Guest) -> bool:
    hosts = guest.hosts.by_name.values()
    return any(host.layout.vm(guest.uuid).has_migration_files() for host in hosts)


@pytest.mark.parametrize("offline", [False, True])
async def test_only_changes_are_sent_and_the_replication_is_reversed(
    guest: Guest, offline: bool
) -> None:
    await with_volume(guest)
    for number in (1, 2):  # there and back
        source, target = guest.vm.node, guest.replica.node
        guest.write(number * 8 * MIB, b"b" * MIB)
        disks = guest.disks()
        key = guest.hosts.migrate("web1", target, offline=offline)
        async for _ in guest.hosts.log.applied.watch():
            assert guest.vm.has_copy, "the VM always has a complete replica"
            if guest.hosts.state.operations[key].ended:
                break
        operation = await guest.hosts.wait_finished(key)
        assert (operation.state, plan_of(operation).changed_bytes) == ("completed", MIB)
        assert (guest.vm.node, guest.replica.node, guest.disks()) == (target, source, disks)
        await guest.wait_replicated()
        assert max(count for count, _ in guest.sent[-1:]) < 1024, "no full transfer follows"
        assert await guest.promoted_disks() == disks
        assert not has_migration_files(guest)


async def test_a_stopped_vm_migrates_onto_its_replica(guest: Guest) -> None:
    guest.change(power=Power.STOPPED, stop_timeout_seconds=60)
    await guest.until(lambda: guest.vm.state is VmState.STOPPED)
    disks, operation = guest.disks(), await migrate(guest)
    assert plan_of(operation).since
    assert (guest.disks(), guest.replica.node, await guest.promoted_disks()) == (disks, "n1", disks)


async def test_a_disk_that_has_grown_without_a_write_migrates_onto_its_replica(
    guest: Guest,
) -> None:
    replicas = guest.hosts[guest.replica.node].replicas
    async with replicas.open_replica(guest.uuid) as replica:
        await replicas.load(replica)
        await replica.merge()
    guest.change(spec={"disk_mib": 128}, disk_bytes=128 * MIB)
    await guest.hosts["n1"].backend.grow_disk(guest.uuid, 128 * MIB)
    await guest.replicate()
    disks, operation = guest.disks(), await migrate(guest)
    assert (operation.state, bool(plan_of(operation).since)) == ("completed", True)
    assert guest.disks() == disks


async def test_other_chains_stay_incremental(guest: Guest) -> None:
    guest.change(spec={"protect": Protect(copies=2, every_seconds=3600)})
    await guest.wait_replicated(2)
    async with guest.hosts["n1"].backend.checkpoint(guest.uuid, chain="backup") as export:
        since = export.checkpoint
    guest.write(8 * MIB, b"b" * MIB)
    await guest.replicate()
    await migrate(guest)
    await guest.wait_replicated(2)
    assert max(count for count, _ in guest.sent) < 1024
    backend = guest.hosts[guest.vm.node].backend
    async with backend.checkpoint(guest.uuid, chain="backup", since=since) as export:
        assert (export.root.incremental, extents.total_bytes(export.root.extents)) == (True, MIB)


@pytest.mark.parametrize(
    ("side", "point"),
    [
        ("target", "use_replica"),
        ("source", "split_changes:done"),
        ("source", "send:disks"),
        ("source", "send:answered"),
        ("target", "keep_replica"),
    ],
)
async def test_a_retry_uses_the_replica_again(guest: Guest, side: str, point: str) -> None:
    guest.write(8 * MIB, b"b" * MIB)
    disks = guest.disks()
    remaining = fail_at(
        guest, "n1" if side == "source" else guest.replica.node, point, Code.UNAVAILABLE
    )
    operation = await migrate(guest)
    assert (operation.state, plan_of(operation).changed_bytes, remaining) == ("completed", MIB, [])
    await guest.wait_replicated()
    assert guest.disks() == disks == await guest.promoted_disks()


async def test_a_failed_migration_leaves_disks_and_replica_as_they_were(guest: Guest) -> None:
    replicated, replica = guest.disks(), guest.replica
    guest.write(0, b"b" * MIB)
    disks = guest.disks()
    guest.hosts[replica.node].replica_transport.admit = None  # No update follows the migration.
    fail_at(guest, "n1", "send:answered", Code.INTERNAL)
    assert (await migrate(guest)).state is OperationState.FAILED
    assert (guest.disks(), guest.replica.checkpoint) == (disks, replica.checkpoint)
    assert await guest.promoted_disks() == replicated
    assert not has_migration_files(guest)
    assert not await guest.hosts["n1"].replicas.uuids()


async def test_a_cancellation_interrupts_the_split(
    guest: Guest, monkeypatch: pytest.MonkeyPatch
) -> None:
    backend = guest.hosts["n1"].backend
    split = backend.split_changes

    async def split_and_hang(*arguments: str) -> None:
        await split(*arguments)
        guest.hosts.commit(c.CancelOperation(id=guest.vm.moving or ""))
        await asyncio.Event().wait()

    monkeypatch.setattr(backend, "split_changes", split_and_hang)
    assert (await migrate(guest)).state is OperationState.CANCELLED
    assert not has_migration_files(guest)


async def test_the_lent_replica_serves_a_failover(
    guest: Guest, monkeypatch: pytest.MonkeyPatch
) -> None:
    replicated, target = guest.disks(), guest.replica.node
    guest.write(0, b"b" * MIB)
    # The target receives all changes, but the source never learns that.
    fail_at(guest, "n1", "send:answered", Code.UNAVAILABLE)
    stopped = asyncio.Event()

    async def hang(uuid: str) -> bool:
        if guest.hosts[target].layout.vm(uuid).disk.read_bytes().endswith(b"b" * MIB):
            stopped.set()
            await asyncio.Event().wait()
        return True

    monkeypatch.setattr(guest.hosts["n1"].backend, "reclaim_guest", hang)
    guest.hosts.migrate("web1", target)
    await stopped.wait()
    await stop_source(guest, monkeypatch)
    fail_over(guest)
    await wait_running(guest)
    assert (guest.vm.node, guest.disks()) == (target, replicated)
    await restart_source(guest)


async def test_a_guest_that_crashes_during_the_merge_is_restarted(
    guest: Guest, monkeypatch: pytest.MonkeyPatch
) -> None:
    backend = guest.hosts["n1"].backend
    merge = backend.merge_changes
    guest.hosts["n1"].faults.state_after_failed_migration = lambda _: DomainState.FAILED
    fail_at(guest, "n1", "send:disks", Code.INTERNAL)

    async def fail_once(uuid: str, directory: str) -> None:
        monkeypatch.setattr(backend, "merge_changes", merge)
        raise BlixardError(Code.FAILED_PRECONDITION, "the domain is not running")

    monkeypatch.setattr(backend, "merge_changes", fail_once)
    assert "was restarted" in (await migrate(guest)).message
    assert not has_migration_files(guest)


async def test_the_worker_merges_the_disks_if_the_migration_could_not(guest: Guest) -> None:
    failures = [("send:disks", Code.INTERNAL), *[("merge_changes", Code.RESOURCE_EXHAUSTED)] * 2]

    def failure(operation: str, _: str) -> BlixardError | None:
        is_due = failures and failures[0][0] == operation
        return BlixardError(failures.pop(0)[1], "injected") if is_due else None

    guest.hosts["n1"].faults.failure = failure
    assert (await migrate(guest)).state is OperationState.FAILED
    await guest.until(lambda: not failures and not has_migration_files(guest))
    await guest.until(lambda: not guest.vm.report.message)


@pytest.mark.parametrize("problem", ["bitmap", "split", "damage"])
async def test_the_disks_are_copied_if_the_replica_cannot_be_used(
    guest: Guest, problem: str
) -> None:
    target = guest.hosts[guest.replica.node]
    if problem == "bitmap":
        guest.hosts["n1"].faults.loses_checkpoints = lambda _: True
    elif problem == "split":
        fail_at(guest, "n1", "split_changes:done", Code.RESOURCE_EXHAUSTED)
    else:
        next(target.layout.replicas.glob("*/disk-*")).write_bytes(b"")
    guest.write(8 * MIB, b"b" * MIB)
    disks, operation = guest.disks(), await migrate(guest)
    expected = {"bitmap": "are unknown", "split": "split_changes:done", "damage": DAMAGED}[problem]
    assert expected in plan_of(operation).reason
    assert (operation.state, operation.attempts, guest.disks()) == ("completed", UNSET, disks)
    await guest.wait_replicated()
    assert await guest.promoted_disks() == disks


async def test_the_plan_measures_from_a_checkpoint_that_is_not_reported_yet(guest: Guest) -> None:
    reported = guest.replica
    for _ in range(2):  # The source keeps only the last two checkpoints.
        await guest.replicate()
    guest.write(8 * MIB, b"b" * MIB)
    use = await guest.hosts["n1"].migration_loop.replica_use(guest.vm, reported)
    assert (use.used, use.changed_bytes) == (True, MIB)


async def test_a_drain_prefers_the_node_with_the_replica(guest: Guest) -> None:
    target = guest.replica.node
    await guest.hosts.vm("large", node=target)  # Without the replica, the other node would win.
    await guest.hosts.wait_finished(guest.hosts.drain("n1"))
    assert (guest.vm.node, guest.replica.node) == (target, "n1")
