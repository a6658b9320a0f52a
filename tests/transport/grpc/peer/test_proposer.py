"""Proposals forwarded to the leader are appended in order and at most once."""

from __future__ import annotations

import asyncio

import pytest

from blixard.consensus.raft.ports import LogPosition
from blixard.model.errors import BlixardError, Code
from tests.support.tasks import start_task
from tests.transport.grpc.peer.harness import TIMEOUT_SECONDS, Net
from tests.transport.grpc.peer.relay import Relay


async def test_concurrent_proposals_are_appended_in_order() -> None:
    net = Net()
    proposals = [[b"%d.%d" % (at, part) for part in range(at % 3 + 1)] for at in range(500)]
    async with net.node(1) as node1, net.node(2) as node2, asyncio.timeout(TIMEOUT_SECONDS):
        tasks = [start_task(node1.wire.propose(2, payloads)) for payloads in proposals]
        positions = await asyncio.gather(*tasks)
    assert node2.engine.placed == [tuple(payloads) for payloads in proposals]
    index = 1
    for payloads, position in zip(proposals, positions, strict=True):
        assert position == LogPosition(term=3, index=index)
        index += len(payloads)


async def test_error_from_a_non_leader_keeps_its_details() -> None:
    net = Net()
    async with net.node(1) as node1, net.node(2) as node2:
        node2.engine.place_error = BlixardError(Code.UNAVAILABLE, "n3 leads", retry_after=0.5)
        with pytest.raises(BlixardError, match="n3 leads") as caught:
            await node1.wire.propose(2, [b"x"])
        assert (caught.value.code, caught.value.retry_after) == (Code.UNAVAILABLE, 0.5)
        node2.engine.place_error = None
        assert await node1.wire.propose(2, [b"x"]) == LogPosition(term=3, index=1)


async def test_proposal_to_an_unreachable_leader_is_safe_to_retry() -> None:
    net = Net()
    async with net.node(1) as node1:
        with pytest.raises(BlixardError, match="member 9 is not known") as caught:
            await node1.wire.propose(9, [b"x"])
        assert caught.value.retry_after is not None
        async with net.node(2) as node2:
            await node1.wire.propose(2, [b"x"])
        for _ in range(2):
            with pytest.raises(BlixardError) as caught:
                await node1.wire.propose(2, [b"y"])
            assert caught.value.code is Code.UNAVAILABLE
        assert caught.value.retry_after is not None
        assert node2.engine.placed == [(b"x",)]
        async with net.node(2):
            # There is no backoff: the next proposal connects immediately.
            await node1.wire.propose(2, [b"z"])


async def test_outcome_is_unknown_when_the_leader_dies() -> None:
    net = Net()
    async with net.node(1) as node1:
        async with net.node(2) as node2:
            reached = asyncio.Event()

            def stuck() -> asyncio.Event:
                reached.set()
                return asyncio.Event()

            node2.engine.before_place = stuck
            task = start_task(node1.wire.propose(2, [b"x"]))
            async with asyncio.timeout(TIMEOUT_SECONDS):
                await reached.wait()
        with pytest.raises(BlixardError) as caught:
            await task
        assert (caught.value.code, caught.value.retry_after) == (Code.UNAVAILABLE, None)


async def test_stale_proposals_are_not_appended_after_newer_ones() -> None:
    """The leader stalls during a partition, and must drop the proposals that it had received."""
    net = Net()
    async with net.node(1) as node1, net.node(2) as node2, Relay(net.ports[2]) as relay:
        net.via[2] = relay.port
        gate, reached = asyncio.Event(), asyncio.Event()

        def held() -> asyncio.Event:
            reached.set()
            return gate

        node2.engine.before_place = held
        old = [start_task(node1.wire.propose(2, [b"old %d" % at])) for at in range(3)]
        async with asyncio.timeout(TIMEOUT_SECONDS):
            await reached.wait()
        relay.cut()
        for failure in await asyncio.gather(*old, return_exceptions=True):
            assert isinstance(failure, BlixardError), failure
            assert failure.retry_after is None
        del net.via[2]
        node2.engine.before_place = lambda: None
        await node1.wire.propose(2, [b"new"])
        gate.set()
        await node1.wire.propose(2, [b"newer"])
    assert node2.engine.placed[-2:] == [(b"new",), (b"newer",)]


async def test_cancelled_proposal_does_not_block_the_others() -> None:
    net = Net()
    async with net.node(1) as node1, net.node(2) as node2:
        await node1.wire.propose(2, [b"first"])
        tasks = [start_task(node1.wire.propose(2, [b"%d" % at])) for at in range(10)]
        await asyncio.sleep(0)
        for task in tasks[::2]:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        position = await node1.wire.propose(2, [b"last"])
        assert position.index == len(node2.engine.placed)
        assert node2.engine.placed[-1] == (b"last",)


async def test_a_closed_node_leaves_no_task_of_an_open_stream() -> None:
    """grpc logs a traceback for each such task when the event loop ends."""
    net = Net()
    async with net.node(1) as node1, asyncio.timeout(TIMEOUT_SECONDS):
        async with net.node(2) as node2:
            serving: list[asyncio.Task[object] | None] = []
            node2.engine.before_place = lambda: serving.append(asyncio.current_task())
            await node1.wire.propose(2, [b"x"])
        (task,) = serving
        assert task is not None
        assert task.done()
