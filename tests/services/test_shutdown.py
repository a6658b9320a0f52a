"""Node shutdown ends calls that wait, and lets other calls finish."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable

import pytest

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import WaitCondition
from blixard.services.shutdown import ShutdownSignal
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.tasks import start_task


async def refusal(call: Awaitable[object]) -> BlixardError:
    with pytest.raises(BlixardError) as caught:
        async with asyncio.timeout(60):
            await call
    return caught.value


async def follow(node: InProcessNode) -> None:
    request = r.ReadVmConsoleRequest(name="web1", follow=True)
    async for _ in node.stream("VmService/ReadVmConsole", request):
        pass


async def test_shutdown_ends_current_and_later_waits(node: InProcessNode) -> None:
    await node.apply(image="tiny")
    await node.wait("web1", WaitCondition.DEFINED)
    calls = [
        start_task(refusal(node.wait("web1", WaitCondition.RUNNING, seconds=3600))),
        start_task(refusal(follow(node))),
    ]
    done, _ = await asyncio.wait(calls, timeout=0.1)
    assert not done
    node.pipeline.shutdown.stop()
    calls.append(start_task(refusal(follow(node))))
    for error in await asyncio.gather(*calls):
        assert (error.code, error.message) == (Code.UNAVAILABLE, "this node is stopping")
        assert error.retry_after


async def test_calls_that_do_not_wait_finish_during_shutdown(node: InProcessNode) -> None:
    node.pipeline.shutdown.stop()
    await node.apply(image="tiny")
    reply = await node.call("VmService/ListVms", r.ListVmsRequest())
    assert [vm.spec.name for vm in reply.vms] == ["web1"]


async def test_unrelated_timeout_is_not_reported_as_a_shutdown() -> None:
    stopping = ShutdownSignal()
    with pytest.raises(TimeoutError):
        async with stopping.interruptible():
            raise TimeoutError("of something else")
    async with stopping.interruptible():
        pass
    stopping.stop()
    stopping.stop()
