"""The runs of an off-site copy as operations. The tests decide when and how each run ends."""

from __future__ import annotations

import asyncio

import pytest

from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.offsite import (
    OffsiteCopyRecord,
    OffsiteCopySpec,
    OffsiteResult,
    OffsiteState,
    PutOffsiteCopy,
)
from blixard.model.operation import OperationKind, OperationState
from blixard.model.problem import ProblemKind
from blixard.reconcile.backup import offsite_loop
from blixard.services.backup.schedule_authorization import SchedulePolicies
from blixard.state.backup import operations as rules
from tests.services.backup.test_schedules import audit_lines
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.tasks import start_task
from tests.support.vm.backup_operations import client_of
from tests.support.vm.backups import back_up, expect_error

Ends = asyncio.Queue[OffsiteResult | Exception]


@pytest.fixture
async def ends(node: InProcessNode, monkeypatch: pytest.MonkeyPatch) -> Ends:
    """Create a copy, and wait for its first run. Each run ends with the next item of the queue."""
    queue, has_begun = Ends(), asyncio.Event()

    async def run(*_: object) -> OffsiteResult:
        has_begun.set()
        if isinstance(end := await queue.get(), Exception):
            raise end
        return end

    monkeypatch.setattr(offsite_loop, "run_offsite_copy", run)
    await node.propose(PutOffsiteCopy(OffsiteCopySpec("far", "nas", "n1", every_seconds=3600)))
    await has_begun.wait()
    return queue


async def until_idle(node: InProcessNode) -> None:
    await node.until(lambda: not node.state.offsite_copies["far"].run.is_running)


async def test_only_an_admin_cancels_a_run_and_the_next_run_waits(
    node: InProcessNode, ends: Ends
) -> None:
    admin = client_of(node)
    (operation,), (copy,) = await admin.operations(with_offsite=True), await admin.offsite_copies()
    assert (operation.kind, operation.id) == (OperationKind.OFFSITE_COPY, copy.operation)
    assert not await admin.operations(with_backups=True), "clients of 0.16.0 do not know the kind"
    assert not await client_of(node, Role.OPERATOR, ("default",)).operations(with_offsite=True)
    denial = await expect_error(client_of(node, Role.OPERATOR).cancel_operation(operation.id))
    assert denial.code is Code.PERMISSION_DENIED
    await admin.cancel_operation(operation.id)
    assert (await admin.wait_operation(operation.id)).state is OperationState.CANCELLED
    await until_idle(node)
    (copy,) = await admin.offsite_copies()
    assert (copy.state, copy.run.number, copy.operation) == (OffsiteState.WAITING, 1, "")
    assert any(f"offsite-copy/far operation={operation.id}" in x for x in await audit_lines(node))


async def test_a_requested_run_also_reports_the_run_that_it_waited_for(
    node: InProcessNode, ends: Ends, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(rules, "OFFSITE_RUNS_RETAINED", 2)
    client = client_of(node)
    await back_up(node)
    waiting = start_task(client.run_offsite_copy("far"))
    await node.until(lambda: bool(node.state.offsite_copies["far"].requested_ms))
    for result in (OffsiteResult(2, 2, 10), OffsiteResult(3, 1), OffsiteResult(3)):
        ends.put_nowait(result)
    assert (await waiting).run.result == OffsiteResult(3, copied_backups=3, deleted_backups=10)
    assert (await client.run_offsite_copy("far")).run.result == OffsiteResult(3)
    assert len(await client.operations(with_offsite=True)) == 2
    assert len(await client.operations(with_backups=True)) == 1


@pytest.mark.parametrize("error", [BlixardError(Code.UNAVAILABLE, "no route"), KeyError()])
async def test_a_failed_run_is_one_problem(
    node: InProcessNode, ends: Ends, error: Exception
) -> None:
    ends.put_nowait(error)
    await until_idle(node)
    (operation,) = await client_of(node).operations(with_offsite=True)
    assert operation.state is OperationState.FAILED
    problems = (await client_of(node).problems()).problems
    kinds = [problem.kind for problem in problems if problem.detail == operation.message]
    assert kinds == [ProblemKind.OFFSITE_COPY_FAILING]


async def test_a_run_fails_with_its_daemon(node: InProcessNode, ends: Ends) -> None:
    await node.stop()
    await node.start()
    await until_idle(node)
    (operation,) = await client_of(node).operations(with_offsite=True)
    assert "was stopped" in (await client_of(node).wait_operation(operation.id)).message
    assert node.state.offsite_copies["far"].run.failures == 1


async def test_a_policy_reserves_releases_for_admins(node: InProcessNode) -> None:
    first, second = await back_up(node), await back_up(node)
    admin, operator = client_of(node), client_of(node, Role.OPERATOR, ("default",))
    text = 'forbid (principal, action == Action::"OffsiteCopyService/SetOffsiteCopy", resource)'
    await admin.set_policy("locks", text + ' when { principal.role != "admin" };')
    denial = await expect_error(operator.delete_vm_backups([first.id], release=True))
    assert denial.code is Code.PERMISSION_DENIED
    assert (await admin.delete_vm_backups([first.id], release=True)).deleted
    await admin.set_policy("locks", text + ' when { resource.tenant == "acme" };')
    assert (await operator.delete_vm_backups([second.id], release=True)).deleted


async def test_a_hold_applies_to_a_copy_without_an_author(node: InProcessNode) -> None:
    backup, copy = await back_up(node), OffsiteCopyRecord(OffsiteCopySpec("far"))
    policies = SchedulePolicies(node.runtime.node_ctx, node.runtime.pipeline.authorizer)
    hold = 'forbid (principal, action == Action::"VmService/DeleteVmBackups", resource)'
    for tenant, protected in (("acme", []), ("default", [backup.id])):
        await client_of(node).set_policy(
            "hold", f'{hold} when {{ resource.tenant == "{tenant}" }};'
        )
        assert list(await policies.protected_ids(copy, [backup])) == protected
