"""Commands that a member has the leader put into its log: in order, once, with a known fate."""

from __future__ import annotations

import asyncio

import pytest

from blixard.consensus.raft.ports import LogPosition
from blixard.model.errors import BlixardError, Code
from tests.support.tasks import start_task
from tests.transport.grpc.peer.harness import PATIENCE, Net
from tests.transport.grpc.peer.relay import Relay


async def test_many_at_once_are_placed_in_their_order() -> None:
    net = Net()
    proposals = [[b"%d.%d" % (at, part) for part in range(at % 3 + 1)] for at in range(500)]
    async with net.node(1) as one, net.node(2) as two, asyncio.timeout(PATIENCE):
        tasks = [start_task(one.wire.propose(2, payloads)) for payloads in proposals]
        placed = await asyncio.gather(*tasks)
    assert two.engine.placed == [tuple(payloads) for payloads in proposals]
    index = 1
    for payloads, place in zip(proposals, placed, strict=True):
        assert place == LogPosition(term=3, index=index)
        index += len(payloads)


async def test_the_refusal_of_who_does_not_lead_comes_back_whole() -> None:
    net = Net()
    async with net.node(1) as one, net.node(2) as two:
        two.engine.place_error = BlixardError(Code.UNAVAILABLE, "n3 leads", retry_after=0.5)
        with pytest.raises(BlixardError, match="n3 leads") as caught:
            await one.wire.propose(2, [b"x"])
        assert (caught.value.code, caught.value.retry_after) == (Code.UNAVAILABLE, 0.5)
        two.engine.place_error = None
        assert await one.wire.propose(2, [b"x"]) == LogPosition(term=3, index=1)


async def test_nobody_there_means_surely_not_in_the_log() -> None:
    net = Net()
    async with net.node(1) as one:
        with pytest.raises(BlixardError, match="member 9 is not known") as caught:
            await one.wire.propose(9, [b"x"])
        assert caught.value.retry_after is not None
        async with net.node(2) as two:
            await one.wire.propose(2, [b"x"])
        for _ in range(2):
            with pytest.raises(BlixardError) as caught:
                await one.wire.propose(2, [b"y"])
            assert caught.value.code is Code.UNAVAILABLE
        assert caught.value.retry_after is not None
        assert two.engine.placed == [(b"x",)]
        async with net.node(2):
            # Nothing has to pass first: it is tried at once.
            await one.wire.propose(2, [b"z"])


async def test_a_leader_that_dies_leaves_the_fate_unknown() -> None:
    net = Net()
    async with net.node(1) as one:
        async with net.node(2) as two:
            reached = asyncio.Event()

            def stuck() -> asyncio.Event:
                reached.set()
                return asyncio.Event()

            two.engine.before_place = stuck
            task = start_task(one.wire.propose(2, [b"x"]))
            async with asyncio.timeout(PATIENCE):
                await reached.wait()
        with pytest.raises(BlixardError) as caught:
            await task
        assert (caught.value.code, caught.value.retry_after) == (Code.UNAVAILABLE, None)


async def test_nothing_old_arrives_after_what_is_newer() -> None:
    """The leader stands still while a link is cut: what it had received is not placed later."""
    net = Net()
    async with net.node(1) as one, net.node(2) as two, Relay(net.ports[2]) as relay:
        net.via[2] = relay.port
        gate, reached = asyncio.Event(), asyncio.Event()

        def held() -> asyncio.Event:
            reached.set()
            return gate

        two.engine.before_place = held
        old = [start_task(one.wire.propose(2, [b"old %d" % at])) for at in range(3)]
        async with asyncio.timeout(PATIENCE):
            await reached.wait()
        relay.cut()
        for failure in await asyncio.gather(*old, return_exceptions=True):
            assert isinstance(failure, BlixardError), failure
            assert failure.retry_after is None
        del net.via[2]
        two.engine.before_place = lambda: None
        await one.wire.propose(2, [b"new"])
        gate.set()
        await one.wire.propose(2, [b"newer"])
    assert two.engine.placed[-2:] == [(b"new",), (b"newer",)]


async def test_a_caller_that_goes_away_holds_up_nobody() -> None:
    net = Net()
    async with net.node(1) as one, net.node(2) as two:
        await one.wire.propose(2, [b"first"])
        tasks = [start_task(one.wire.propose(2, [b"%d" % at])) for at in range(10)]
        await asyncio.sleep(0)
        for task in tasks[::2]:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        placed = await one.wire.propose(2, [b"last"])
        assert placed.index == len(two.engine.placed)
        assert two.engine.placed[-1] == (b"last",)
