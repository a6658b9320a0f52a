"""A node without a lease announces the shutdown of its host, and gets no VMs until it returns."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

import pytest
from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.host_shutdown import ReportHostShutdown
from blixard.reconcile.host import shutdown_report_loop
from blixard.scheduler.migration.plan import MigrationRequest, plan_migration
from blixard.state import codec
from tests.state.migration.test_operations import told
from tests.state.placement.test_cordons import cluster, record
from tests.support.waiting import until

TO_N2 = MigrationRequest(vm="a", target="n2")


class Node:
    def __init__(self) -> None:
        self.state = replace(cluster(record("a")), level=c.FEATURE_LEVEL)
        self.fault = ""
        self.loop = shutdown_report_loop.ShutdownReportLoop(
            "n2", state=lambda: self.state, propose=self.propose, on_failure=pytest.fail
        )

    async def propose(self, body: c.Body) -> None:
        fault, self.fault = self.fault, ""
        if fault == "hang":
            await asyncio.Event().wait()
        if fault:
            raise BlixardError(Code.UNAVAILABLE, fault)
        self.state = told(self.state, body, proposer="n2")


@pytest.fixture
async def node(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Node]:
    monkeypatch.setattr(shutdown_report_loop, "POLL_SECONDS", 0.01)
    monkeypatch.setattr(shutdown_report_loop, "WAIT_SECONDS", 0.01)
    node = Node()
    yield node
    await node.loop.close()


async def test_node_is_no_target_between_its_announcement_and_its_return(node: Node) -> None:
    await node.loop.report(is_shutting_down=True)
    assert not node.state.leases
    assert set(codec.decode(codec.encode(node.state)).host_shutdowns) == {"n2"}
    assert plan_migration(node.state, MigrationRequest(vm="a")).operation.target == "n3"
    with pytest.raises(BlixardError, match="host of node n2 is shutting down"):
        plan_migration(node.state, TO_N2)
    await node.loop.report(is_shutting_down=False)
    assert plan_migration(node.state, TO_N2).operation.target == "n2"


@pytest.mark.parametrize("fault", ["hang", "no quorum"])
async def test_failed_announcement_returns_and_is_repeated(node: Node, fault: str) -> None:
    node.fault = fault
    await node.loop.report(is_shutting_down=True)
    await until(lambda: "n2" in node.state.host_shutdowns)


async def test_announcement_that_is_committed_after_the_boot_is_withdrawn(node: Node) -> None:
    await node.loop.report(is_shutting_down=False)
    await node.propose(ReportHostShutdown(is_shutting_down=True))
    await until(lambda: not node.state.host_shutdowns)


async def test_removal_of_the_node_forgets_its_announcement(node: Node) -> None:
    await node.loop.report(is_shutting_down=True)
    assert not told(node.state, c.RemoveMember(name="n2", id=0)).host_shutdowns
