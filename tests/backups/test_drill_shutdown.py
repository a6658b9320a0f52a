"""A host shutdown says nothing about a backup."""

from __future__ import annotations

from unittest.mock import AsyncMock

import pytest

from blixard.daemon.host_shutdown import HostShutdown
from blixard.model.operation import OperationState
from blixard.reconcile.host.shutdown import ShutdownPlan
from tests.backups.test_drills import start_endless_drill
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.vm.backup_operations import client_of
from tests.support.vm.backups import back_up


async def test_a_shutdown_cancels_the_drill_even_without_an_announcement(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    await back_up(node)
    vm = await start_endless_drill(node, client_of(node))
    assert vm.drill
    key = vm.drill.operation
    monkeypatch.setattr(node.runtime.shutdown_report_loop, "report", AsyncMock())
    await HostShutdown(node.runtime, ShutdownPlan(300)).run()
    await node.until(lambda: node.state.backup_operations[key].ended)
    assert node.state.backup_operations[key].state is OperationState.CANCELLED
    assert not node.state.drills
