"""Backups and restores are operations: they can be followed, cancelled and left alone."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from msgspec.structs import replace

from blixard.client.aio import AsyncClient
from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import Code
from blixard.model.operation import OperationKind, OperationState
from blixard.model.replicated import commands as c
from blixard.model.replicated.backup_operations import (
    AdvanceBackupOperation,
    BeginBackupOperation,
)
from blixard.reconcile.backup.backup_operation import backup_record
from blixard.reconcile.backup.operation_loop import ABANDON_AFTER_MS, abandoned
from blixard.services.backup.restore_files import RestoreWriter
from blixard.state import codec
from tests.backups.test_create import Stuck
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.tasks import start_task
from tests.support.vm.backup_operations import client_of, problems
from tests.support.vm.backups import KNOWN_ID, back_up, disks, expect_error, list_backups, restore

_S = OperationState


class PausedRestore:
    """Pauses restores after they have written the disks, until `resume` is set."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.reached, self.resume = asyncio.Event(), asyncio.Event()
        write_disks = RestoreWriter.write_disks

        async def write_and_wait(*arguments: Any) -> None:
            await write_disks(*arguments)
            self.reached.set()
            await self.resume.wait()

        monkeypatch.setattr(RestoreWriter, "write_disks", write_and_wait)


@pytest.fixture
def client(node: InProcessNode) -> AsyncClient:
    return client_of(node)


async def test_operations_are_listed_only_on_request_and_only_for_their_tenant(
    node: InProcessNode, client: AsyncClient
) -> None:
    backup = await back_up(node)
    await restore(node, new_name="copy")
    await client.restore_vm_disk("web1", "rescue")
    assert not await client.operations()
    listed = await client.operations(vm="web1", with_backups=True)
    assert {(found.kind, found.name, found.volume) for found in listed} == {
        (OperationKind.BACKUP_VM, "web1", ""),
        (OperationKind.RESTORE_VM, "copy", ""),
        (OperationKind.RESTORE_DISK, "web1", "rescue"),
    }
    for found in listed:
        assert (found.state, found.source, found.backup) == (_S.COMPLETED, "n1", backup.id)
        assert 0 < found.progress.bytes_done <= found.progress.bytes_total
    stranger = client_of(node, tenants=("acme",))
    assert not await stranger.operations(with_backups=True)
    assert (await expect_error(stranger.operation(listed[0].id))).code is Code.NOT_FOUND
    assert await client_of(node, tenants=("default",)).operation(listed[0].id) == listed[0]
    assert codec.decode(codec.encode(node.state)).backup_operations == node.state.backup_operations


async def test_a_refused_request_and_a_dry_run_leave_no_operation(
    node: InProcessNode, client: AsyncClient
) -> None:
    await back_up(node)
    before = node.state.backup_operations
    await restore(node, new_name="copy", dry_run=True)
    error = await expect_error(client.start_backup_operation(r.RestoreVmRequest("web1")))
    assert error.code is Code.ALREADY_EXISTS
    assert node.state.backup_operations == before


async def test_a_detached_backup_outlives_its_call(
    node: InProcessNode, client: AsyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    stuck = Stuck(monkeypatch)
    operation = await client.start_backup_operation(r.BackupVmRequest("web1"))
    await stuck.reached.wait()
    stuck.free.set()
    assert (await client.wait_operation(operation.id)).state is _S.COMPLETED
    assert [backup.id for backup in (await list_backups(node)).backups] == [operation.backup]


async def test_a_backup_without_detach_ends_with_its_call(
    node: InProcessNode, client: AsyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    stuck = Stuck(monkeypatch)
    call = start_task(back_up(node))
    await stuck.reached.wait()
    (operation,) = await client.operations(with_backups=True)
    call.cancel()
    (run,) = node.runtime.node_ctx.backup_ports.operations.runs.values()
    while not run.is_stopping:
        await asyncio.sleep(0)
    stuck.free.set()
    assert (await client.wait_operation(operation.id)).state is _S.CANCELLED
    assert not (await list_backups(node)).backups
    assert not await problems(node)


async def test_a_cancelled_backup_fails_its_call_and_the_next_backup_is_complete(
    node: InProcessNode, client: AsyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    stuck = Stuck(monkeypatch)
    call = start_task(expect_error(back_up(node)))
    await stuck.reached.wait()
    (operation,) = await client.operations(with_backups=True)
    denial = await expect_error(client_of(node, Role.VIEWER).cancel_operation(operation.id))
    assert denial.code is Code.PERMISSION_DENIED
    (run,) = node.runtime.node_ctx.backup_ports.operations.runs.values()
    assert (await client.cancel_operation(operation.id)).id == operation.id
    while not run.is_stopping:
        await asyncio.sleep(0)
    stuck.free.set()
    assert (await call).message == f"operation {operation.id} was cancelled"
    assert (await client.wait_operation(operation.id)).state is _S.CANCELLED
    assert not (await list_backups(node)).backups
    await back_up(node)
    await restore(node, new_name="copy")
    assert disks(node, "copy") == disks(node)


async def test_a_restore_shows_its_progress_and_leaves_nothing_when_cancelled(
    node: InProcessNode, client: AsyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    await back_up(node)
    monkeypatch.setattr("blixard.reconcile.backup.operations.REPORT_SECONDS", 0.01)
    paused, files = PausedRestore(monkeypatch), set((node.root / "vms").iterdir())
    operation = await client.start_backup_operation(r.RestoreVmRequest("web1", new_name="copy"))
    await paused.reached.wait()
    await node.until(lambda: node.state.backup_operations[operation.id].progress.bytes_done > 0)
    assert (await client.operation(operation.id)).state is _S.TRANSFERRING
    await client.cancel_operation(operation.id)
    assert (await client.wait_operation(operation.id)).state is _S.CANCELLED
    assert node.state.vm("copy") is None
    assert set((node.root / "vms").iterdir()) == files
    assert "too late" in (await expect_error(client.cancel_operation(operation.id))).message


async def test_a_stopping_daemon_fails_its_operations(
    node: InProcessNode, client: AsyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    await back_up(node)
    paused = PausedRestore(monkeypatch)
    operation = await client.start_backup_operation(r.RestoreVmRequest("web1", new_name="copy"))
    await paused.reached.wait()
    await node.stop()
    await node.start()
    ended = await client_of(node).operation(operation.id)
    assert (ended.state, ended.message) == (
        _S.FAILED,
        "blixardd on n1 was stopped during the operation",
    )
    assert await problems(node) == {("operation_failed", f"operation/{operation.id}")}


async def test_a_restore_that_was_committed_before_a_crash_counts_as_completed(
    node: InProcessNode, client: AsyncClient
) -> None:
    await back_up(node)
    request_id = node.new_id()
    await restore(node, new_name="copy", request_id=request_id)
    record = replace(backup_record(node.vm("web1"), "nas", KNOWN_ID), state=_S.COMPLETING)
    for operation_id, committed_under in (("0000000a", request_id), ("0000000b", node.new_id())):
        orphan = replace(record, id=operation_id, request_id=committed_under)
        await node.propose(BeginBackupOperation(orphan))
    assert (await client.wait_operation("0000000a")).state is _S.COMPLETED
    assert (await client.wait_operation("0000000b")).state is _S.FAILED


async def test_the_operations_of_a_dead_node_end(node: InProcessNode, client: AsyncClient) -> None:
    await node.join(2)
    await node.propose(c.PutNode(node=replace(node.state.nodes["n1"], name="n2")), "n2")
    record = replace(backup_record(node.vm("web1"), "nas", KNOWN_ID), id="0000000a")
    await node.propose(BeginBackupOperation(record), "n2")
    forged = await node.propose(AdvanceBackupOperation(record.id, _S.COMPLETED))
    assert forged.code is Code.PERMISSION_DENIED
    await node.propose(c.NoteSilence(node="n2", silent=True))
    state = node.state
    assert not list(abandoned(state, state.clock_ms))
    assert list(abandoned(state, state.clock_ms + ABANDON_AFTER_MS))
    await client.cancel_operation(record.id)  # a cancellation does not wait for the node
    ended = await client.wait_operation(record.id)
    assert ended.state is _S.CANCELLED
    assert "node n2 has been unreachable" in ended.message
