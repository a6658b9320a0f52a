"""One of two transports dies, in each phase of each kind of call: what the caller sees of it, and
how often the call was carried out."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing, suppress
from dataclasses import dataclass
from typing import cast

import pytest

from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.model.transport import CircuitState, ServiceGroup, TransportKind
from blixard.schema.methods import Method, method
from blixard.services.base.call import Call
from blixard.transport.endpoint import Endpoint
from blixard.transport.strategy.link import ProbeTimeouts
from blixard.transport.unreachable import Unreachable
from tests.support.samples import sample
from tests.support.tasks import start_task
from tests.transport.strategy.harness import GRPC, IROH, OTHER, PATIENCE, WIRE, Node, node

READ = method("VmService", "ListVms")
CHANGE = method("VmService", "StartVm")
LOCAL = method("MemberService", "TransferLeadership")
FOLLOW = method("VmService", "ReadVmConsole")
UPLOAD = method("VmImageService", "UploadVmImage")
COPY = method("VmService", "CopyToVm")
TALK = method("VmService", "OpenVmConsole")
HEALTH = method("ClusterService", "HealthCheck")
BOTH = pytest.mark.parametrize("preferred", TransportKind)
ID = "0197d7a0-0000-7000-8000-000000000001"


def name(value: object) -> str:
    return value.name if isinstance(value, Method) else str(value) or "without id"


async def two() -> AsyncIterator[bytes]:
    yield b"one"
    yield b"two"


async def silence() -> AsyncIterator[Value]:
    await asyncio.Event().wait()
    yield r.ConsoleInput()


async def ask(to: Endpoint, row: Method, *, request_id: str = ID) -> None:
    """Any kind of call, to its end or its first item."""
    if row is UPLOAD or row is COPY:
        await to.unary(row, sample(row.request), request_id=request_id, body=two())
    elif row is FOLLOW or row is TALK:
        inputs = silence() if row is TALK else None
        async with aclosing(to.stream(row, sample(row.request), inputs=inputs)) as items:
            await anext(items)
    else:
        await to.unary(row, sample(row.request), request_id=request_id)


@dataclass
class Held:
    """A handler that stands still in the middle, once; the next call is answered."""

    begun: asyncio.Event
    wires: list[str]


def hold(one: Node, row: Method, *, first: bytes = b"") -> Held:
    """Have a method's first call wait for ever, after one item where there is `first`."""
    held = Held(asyncio.Event(), [])

    async def unary(call: Call) -> Value:
        held.wires.append(call.transport)
        if len(held.wires) == 1:
            if call.body is not None:
                await anext(call.body)
            held.begun.set()
            await asyncio.Event().wait()
        return sample(row.reply)

    async def stream(call: Call) -> AsyncIterator[Value]:
        held.wires.append(call.transport)
        if len(held.wires) == 1:
            if first:
                yield r.ConsoleChunk(data=first)
            held.begun.set()
            await asyncio.Event().wait()
        yield r.ConsoleChunk(data=b"again")

    one.dispatcher.on_unary(row, unary)
    one.dispatcher.on_stream(row, stream)
    return held


@BOTH
async def test_a_call_takes_the_preferred_transport(preferred: TransportKind) -> None:
    async with node(preferred) as one, asyncio.timeout(PATIENCE):
        for row in (READ, CHANGE, LOCAL, FOLLOW, UPLOAD, COPY, TALK):
            await ask(one.endpoint, row)
        assert one.wires() == [WIRE[preferred]] * 7
        assert one.figure("calls_total", preferred, ServiceGroup.VM_OPS) == 5
        assert one.figure("answer_seconds_count", preferred, ServiceGroup.VM_OPS) == 3
        assert one.figure("fallbacks_total", preferred, ServiceGroup.VM_OPS) == 0


@BOTH
@pytest.mark.parametrize("known", [False, True], ids=["never used", "in use"])
@pytest.mark.parametrize("row", [READ, CHANGE, LOCAL, FOLLOW, UPLOAD, COPY, TALK], ids=name)
async def test_killed_before_the_call(preferred: TransportKind, known: bool, row: Method) -> None:
    async with node(preferred) as one, asyncio.timeout(PATIENCE):
        if known:
            await ask(one.endpoint, READ)
            one.dispatcher.calls.clear()
        await one.kill(preferred)
        await ask(one.endpoint, row)
        assert one.wires() == [WIRE[OTHER[preferred]]]
        assert one.links[preferred].circuit.state is not CircuitState.CLOSED
        assert one.links[preferred].error


@BOTH
@pytest.mark.parametrize("row", [READ, CHANGE], ids=name)
async def test_killed_in_mid_call(preferred: TransportKind, row: Method) -> None:
    async with node(preferred) as one, asyncio.timeout(PATIENCE):
        held = hold(one, row)
        call = start_task(ask(one.endpoint, row))
        await held.begun.wait()
        await one.kill(preferred)
        await call
        assert held.wires == [WIRE[preferred], WIRE[OTHER[preferred]]]
        assert {call.request_id for call in one.dispatcher.calls if call.method is row} == {ID}
        group = ServiceGroup.VM_OPS
        assert one.figure("errors_total", preferred, group) == 1
        assert one.figure("fallbacks_total", OTHER[preferred], group) == 1


@BOTH
@pytest.mark.parametrize(
    ("row", "request_id"),
    [(LOCAL, ""), (CHANGE, ""), (COPY, ""), (UPLOAD, ID), (TALK, "")],
    ids=name,
)
async def test_killed_in_the_middle_of_what_may_not_be_sent_twice(
    preferred: TransportKind, row: Method, request_id: str
) -> None:
    async with node(preferred) as one, asyncio.timeout(PATIENCE):
        held = hold(one, row)
        call = start_task(ask(one.endpoint, row, request_id=request_id))
        await held.begun.wait()
        await one.kill(preferred)
        with pytest.raises(BlixardError) as caught:
            await call
        assert caught.value.code is Code.UNAVAILABLE
        assert held.wires == [WIRE[preferred]]
        # Whoever knows that it may be done again finds the other way open.
        await ask(one.endpoint, row, request_id=request_id)
        assert held.wires == [WIRE[preferred], WIRE[OTHER[preferred]]]


@BOTH
async def test_killed_before_a_streams_first_item(preferred: TransportKind) -> None:
    async with node(preferred) as one, asyncio.timeout(PATIENCE):
        held = hold(one, FOLLOW)
        call = start_task(ask(one.endpoint, FOLLOW))
        await held.begun.wait()
        await one.kill(preferred)
        await call
        assert held.wires == [WIRE[preferred], WIRE[OTHER[preferred]]]


@BOTH
async def test_killed_in_mid_stream(preferred: TransportKind) -> None:
    async with node(preferred) as one, asyncio.timeout(PATIENCE):
        held = hold(one, FOLLOW, first=b"login:")
        items = one.endpoint.stream(FOLLOW, r.ReadVmConsoleRequest(name="web1"))
        async with aclosing(items):
            assert await anext(items) == r.ConsoleChunk(data=b"login:")
            await one.kill(preferred)
            with pytest.raises(BlixardError) as caught:
                await anext(items)
        assert caught.value.code is Code.UNAVAILABLE
        assert held.wires == [WIRE[preferred]]
        await ask(one.endpoint, FOLLOW)
        assert held.wires == [WIRE[preferred], WIRE[OTHER[preferred]]]


@BOTH
async def test_it_is_used_again_when_it_is_back(preferred: TransportKind) -> None:
    async with node(preferred) as one, asyncio.timeout(PATIENCE):
        await one.kill(preferred)
        await ask(one.endpoint, READ)
        await one.revive(preferred)
        while one.wires()[-1] != WIRE[preferred]:
            await ask(one.endpoint, READ)
            await asyncio.sleep(0.01)
        assert one.links[preferred].error == ""
        gauge = one.metrics.registry.get_sample_value
        for kind in TransportKind:
            assert gauge("blixard_transport_connections", {"transport": kind.value}) == 1


@BOTH
async def test_with_both_dead_the_caller_hears_of_it(preferred: TransportKind) -> None:
    async with node(preferred) as one, asyncio.timeout(PATIENCE):
        for kind in TransportKind:
            await one.kill(kind)
        for row in (READ, LOCAL, TALK):
            for _ in range(3):
                with pytest.raises(Unreachable):
                    await ask(one.endpoint, row)
        await one.revive(OTHER[preferred])
        while not one.wires():
            with suppress(Unreachable):
                await ask(one.endpoint, READ)
            await asyncio.sleep(0.01)


async def test_what_the_node_itself_says_is_an_answer() -> None:
    async def busy(call: Call) -> Value:
        raise BlixardError(Code.UNAVAILABLE, "no leader is known", retry_after=1.0)

    async with node(IROH) as one, asyncio.timeout(PATIENCE):
        one.dispatcher.on_unary(READ, busy)
        with pytest.raises(BlixardError, match="no leader") as caught:
            await ask(one.endpoint, READ)
        assert caught.value.retry_after == 1.0
        assert one.wires() == [WIRE[IROH]]
        assert one.links[IROH].circuit.state is CircuitState.CLOSED


async def test_silence_is_waited_for_once_and_by_one_probe() -> None:
    """A transport that takes calls and answers none: as where a network loses every datagram."""
    stuck, go = asyncio.Event(), asyncio.Event()

    async def deaf(call: Call) -> Value:
        if call.transport == WIRE[IROH]:
            stuck.set()
            await go.wait()
        return sample(HEALTH.reply)

    patience = ProbeTimeouts(wait_seconds=0.2, probe_seconds=PATIENCE)
    async with node(IROH, patience) as one, asyncio.timeout(PATIENCE):
        one.dispatcher.on_unary(HEALTH, deaf)
        await asyncio.gather(*(ask(one.endpoint, READ) for _ in range(20)))
        await stuck.wait()
        assert one.links[IROH].circuit.state is CircuitState.HALF_OPEN
        await ask(one.endpoint, LOCAL)
        assert set(one.wires()) == {WIRE[GRPC]}
        assert one.wires(HEALTH.key).count(WIRE[IROH]) == 1
        go.set()
        while one.wires()[-1] != WIRE[IROH]:
            await ask(one.endpoint, READ)
            await asyncio.sleep(0.01)


async def test_a_call_leaves_a_transport_that_falls_silent_meanwhile() -> None:
    """The node had just answered, so the call was sent; then nothing comes back any more."""
    patience = ProbeTimeouts(wait_seconds=0.2, probe_seconds=PATIENCE)
    silent = False

    async def deaf(call: Call) -> Value:
        if silent and call.transport == WIRE[IROH]:
            await asyncio.Event().wait()
        return sample(call.method.reply)

    async with node(IROH, patience) as one, asyncio.timeout(PATIENCE):
        for row in (HEALTH, READ, CHANGE):
            one.dispatcher.on_unary(row, deaf)
        while one.links[IROH].circuit.last_reply_at is None:  # a slow machine may not do it at once
            await ask(one.endpoint, READ)
        silent = True
        await ask(one.endpoint, CHANGE)
        assert one.wires(CHANGE.key)[-1] == WIRE[GRPC]
        assert {call.request_id for call in one.dispatcher.calls if call.method is CHANGE} == {ID}


async def test_a_call_that_waits_stays_while_the_node_is_there() -> None:
    patience = ProbeTimeouts(probe_after_seconds=0.01, fresh_seconds=0.01, wait_seconds=PATIENCE)
    asked, go = 0, asyncio.Event()

    async def health(call: Call) -> Value:
        nonlocal asked
        asked += 1
        if asked > 3:
            go.set()
        return sample(HEALTH.reply)

    async def wait(call: Call) -> Value:
        await go.wait()
        return sample(READ.reply)

    async with node(IROH, patience) as one, asyncio.timeout(PATIENCE):
        one.dispatcher.on_unary(HEALTH, health)
        one.dispatcher.on_unary(READ, wait)
        await ask(one.endpoint, READ)
        assert asked > 3


async def test_a_caller_in_a_hurry_tells_nothing_of_a_transport() -> None:
    asked, go = asyncio.Event(), asyncio.Event()

    async def slow(call: Call) -> Value:
        asked.set()
        await go.wait()
        return sample(HEALTH.reply)

    async with node(IROH) as one, asyncio.timeout(PATIENCE):
        one.dispatcher.on_unary(HEALTH, slow)
        with suppress(BlixardError):
            await one.endpoint.unary(READ, r.ListVmsRequest(), timeout=0.01)
        await asked.wait()
        assert one.links[IROH].circuit.state is CircuitState.CLOSED
        go.set()


async def test_a_deadline_holds_for_all_attempts_together() -> None:
    async with node(IROH) as one, asyncio.timeout(PATIENCE):
        held = hold(one, READ)
        call = start_task(one.endpoint.unary(READ, r.ListVmsRequest(), timeout=PATIENCE / 2))
        await held.begun.wait()
        await one.kill(IROH)
        await call
        deadlines = [call.deadline for call in one.dispatcher.calls if call.method is READ]
        first, second = deadlines
        assert first is not None
        assert second is not None
        assert second - first < 1.0  # both end at the same moment, but for what a wire rounds


async def test_a_probe_that_fails_on_a_defect_is_made_again() -> None:
    """Its circuit must not stay half open, where calls avoid it and nobody tries it."""
    async with node(IROH) as one:
        link = one.links[IROH]
        sound = one.endpoints[IROH]
        one.endpoints[IROH] = cast("Endpoint", None)
        assert not await link.is_usable(max_age=0.0)
        assert link.circuit.state is CircuitState.OPEN
        one.endpoints[IROH] = sound
        async with asyncio.timeout(PATIENCE):
            while link.circuit.state is not CircuitState.CLOSED:
                await ask(one.endpoint, READ)
