"""A stop or restart of a guest that does not shut down in time, on an in-process node."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Reason
from blixard.model.vm import DesiredState, Power, VmState, WaitCondition
from tests.support.clusters.in_process_node import InProcessNode

W = WaitCondition


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[InProcessNode]:
    """A node whose running guest web1 ignores the power button, and has 1 s to shut down."""
    node = InProcessNode(tmp_path)
    node.settings = replace(node.settings, vm=replace(node.settings.vm, stop_timeout_seconds=1))
    node.deaf = True
    await node.start()
    await node.upload(b"x" * 4096)
    await node.apply(image="tiny", state=DesiredState.STARTED)
    await node.wait("web1", W.RUNNING)
    yield node
    await node.stop()


async def fail_to_reach(node: InProcessNode, state: DesiredState) -> str:
    assert (await node.apply(state=state)).changed
    with pytest.raises(BlixardError) as caught:
        await node.wait("web1", W.STOPPED if state is DesiredState.STOPPED else W.RUNNING)
    assert caught.value.reason == Reason.SHUTDOWN_TIMED_OUT
    vm = node.vm("web1")
    assert (vm.state, vm.power, node.calls["destroy"]) == (VmState.RUNNING, Power.RUNNING, 0)
    return caught.value.message


async def shut_down_late(node: InProcessNode) -> None:
    await node.backend.force_off_externally(node.vm("web1").uuid)


async def test_stop_fails_each_time_until_it_may_cut_the_power(node: InProcessNode) -> None:
    for _ in range(2):
        message = await fail_to_reach(node, DesiredState.STOPPED)
        assert "within 1 s" in message and "'blixard vm stop web1' (add --force" in message
    await node.wait("web1", W.RUNNING)
    await node.call("VmService/StopVm", r.StopVmRequest(name="web1"))
    await node.call("VmService/StopVm", r.StopVmRequest(name="web1", timeout_seconds=1))
    await node.wait("web1", W.STOPPED)
    assert node.calls["destroy"] == 1


async def test_late_shutdown_completes_the_stop(node: InProcessNode) -> None:
    await fail_to_reach(node, DesiredState.STOPPED)
    await shut_down_late(node)
    await node.until(lambda: node.vm("web1").state is VmState.STOPPED)
    assert not (await node.apply(state=DesiredState.STOPPED)).changed


async def test_late_shutdown_completes_the_restart_once(node: InProcessNode) -> None:
    await fail_to_reach(node, DesiredState.RESTARTED)
    await shut_down_late(node)
    await node.until(lambda: not node.vm("web1").has_overdue_shutdown)
    await node.wait("web1", W.RUNNING)
    await shut_down_late(node)
    await node.wait("web1", W.STOPPED)
    assert node.calls["start"] == 2


async def test_start_cancels_a_failed_restart(node: InProcessNode) -> None:
    await fail_to_reach(node, DesiredState.RESTARTED)
    await node.call("VmService/StartVm", r.StartVmRequest(name="web1"))
    await node.wait("web1", W.RUNNING)
    await shut_down_late(node)
    await node.wait("web1", W.STOPPED)
    assert node.calls["start"] == 1


async def test_deletion_ends_without_help(node: InProcessNode) -> None:
    await node.apply(state=DesiredState.ABSENT)
    await node.wait("web1", W.ABSENT)


async def test_power_is_cut_until_the_upgrade_is_finished(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.services.vm.service.upgrade_is_finished", lambda state: False)
    await node.apply(state=DesiredState.STOPPED)
    assert node.vm("web1").stop_timeout_seconds == 1
