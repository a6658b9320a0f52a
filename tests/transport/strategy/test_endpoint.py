"""One of two transports fails, in each phase of each kind of call.

The tests check what the caller sees, and how many times the call is executed.
"""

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
from tests.transport.strategy.harness import (
    GRPC,
    IROH,
    OTHER,
    TIMEOUT_SECONDS,
    TRANSPORT_NAME,
    Node,
    node,
)

READ = method("VmService", "ListVms")
CHANGE = method("VmService", "StartVm")
LOCAL = method("MemberService", "TransferLeadership")
FOLLOW = method("VmService", "ReadVmConsole")
UPLOAD = method("VmImageService", "UploadVmImage")
COPY = method("VmService", "CopyToVm")
DUPLEX = method("VmService", "OpenVmConsole")
HEALTH = method("ClusterService", "HealthCheck")
BOTH = pytest.mark.parametrize("preferred", TransportKind)
ID = "0197d7a0-0000-7000-8000-000000000001"


def name(value: object) -> str:
    return value.name if isinstance(value, Method) else str(value) or "without id"


async def two_chunks() -> AsyncIterator[bytes]:
    yield b"one"
    yield b"two"


async def idle_inputs() -> AsyncIterator[Value]:
    await asyncio.Event().wait()
    yield r.ConsoleInput()


async def invoke(to: Endpoint, row: Method, *, request_id: str = ID) -> None:
    """Make a call of any kind, and wait for its reply or its first item."""
    if row is UPLOAD or row is COPY:
        await to.unary(row, sample(row.request), request_id=request_id, body=two_chunks())
    elif row is FOLLOW or row is DUPLEX:
        inputs = idle_inputs() if row is DUPLEX else None
        async with aclosing(to.stream(row, sample(row.request), inputs=inputs)) as items:
            await anext(items)
    else:
        await to.unary(row, sample(row.request), request_id=request_id)


@dataclass
class BlockedCall:
    """The state of a handler that blocks in its first call and answers later calls."""

    begun: asyncio.Event
    transports_used: list[str]


def block_first_call(target: Node, row: Method, *, first: bytes = b"") -> BlockedCall:
    """Make the first call of a method block forever, after streaming `first` if it is set."""
    blocked = BlockedCall(asyncio.Event(), [])

    async def unary(call: Call) -> Value:
        blocked.transports_used.append(call.transport)
        if len(blocked.transports_used) == 1:
            if call.body is not None:
                await anext(call.body)
            blocked.begun.set()
            await asyncio.Event().wait()
        return sample(row.reply)

    async def stream(call: Call) -> AsyncIterator[Value]:
        blocked.transports_used.append(call.transport)
        if len(blocked.transports_used) == 1:
            if first:
                yield r.ConsoleChunk(data=first)
            blocked.begun.set()
            await asyncio.Event().wait()
        yield r.ConsoleChunk(data=b"again")

    target.dispatcher.on_unary(row, unary)
    target.dispatcher.on_stream(row, stream)
    return blocked


@BOTH
async def test_call_uses_the_preferred_transport(preferred: TransportKind) -> None:
    async with node(preferred) as target, asyncio.timeout(TIMEOUT_SECONDS):
        for row in (READ, CHANGE, LOCAL, FOLLOW, UPLOAD, COPY, DUPLEX):
            await invoke(target.endpoint, row)
        assert target.transports_used() == [TRANSPORT_NAME[preferred]] * 7
        assert target.metric("calls_total", preferred, ServiceGroup.VM_OPS) == 5
        assert target.metric("answer_seconds_count", preferred, ServiceGroup.VM_OPS) == 3
        assert target.metric("fallbacks_total", preferred, ServiceGroup.VM_OPS) == 0


@BOTH
@pytest.mark.parametrize("known", [False, True], ids=["never used", "in use"])
@pytest.mark.parametrize("row", [READ, CHANGE, LOCAL, FOLLOW, UPLOAD, COPY, DUPLEX], ids=name)
async def test_call_falls_back_when_the_transport_failed_before_it(
    preferred: TransportKind, known: bool, row: Method
) -> None:
    async with node(preferred) as target, asyncio.timeout(TIMEOUT_SECONDS):
        if known:
            await invoke(target.endpoint, READ)
            target.dispatcher.calls.clear()
        await target.kill(preferred)
        await invoke(target.endpoint, row)
        assert target.transports_used() == [TRANSPORT_NAME[OTHER[preferred]]]
        assert target.links[preferred].circuit.state is not CircuitState.CLOSED
        assert target.links[preferred].error


@BOTH
@pytest.mark.parametrize("row", [READ, CHANGE], ids=name)
async def test_retryable_call_falls_back_when_the_transport_fails_midway(
    preferred: TransportKind, row: Method
) -> None:
    async with node(preferred) as target, asyncio.timeout(TIMEOUT_SECONDS):
        blocked = block_first_call(target, row)
        call = start_task(invoke(target.endpoint, row))
        await blocked.begun.wait()
        await target.kill(preferred)
        await call
        assert blocked.transports_used == [
            TRANSPORT_NAME[preferred],
            TRANSPORT_NAME[OTHER[preferred]],
        ]
        assert {call.request_id for call in target.dispatcher.calls if call.method is row} == {ID}
        group = ServiceGroup.VM_OPS
        assert target.metric("errors_total", preferred, group) == 1
        assert target.metric("fallbacks_total", OTHER[preferred], group) == 1


@BOTH
@pytest.mark.parametrize(
    ("row", "request_id"),
    [(LOCAL, ""), (CHANGE, ""), (COPY, ""), (UPLOAD, ID), (DUPLEX, "")],
    ids=name,
)
async def test_non_retryable_call_fails_when_the_transport_fails_midway(
    preferred: TransportKind, row: Method, request_id: str
) -> None:
    async with node(preferred) as target, asyncio.timeout(TIMEOUT_SECONDS):
        blocked = block_first_call(target, row)
        call = start_task(invoke(target.endpoint, row, request_id=request_id))
        await blocked.begun.wait()
        await target.kill(preferred)
        with pytest.raises(BlixardError) as caught:
            await call
        assert caught.value.code is Code.UNAVAILABLE
        assert blocked.transports_used == [TRANSPORT_NAME[preferred]]
        # A caller that knows a retry is safe gets the other transport.
        await invoke(target.endpoint, row, request_id=request_id)
        assert blocked.transports_used == [
            TRANSPORT_NAME[preferred],
            TRANSPORT_NAME[OTHER[preferred]],
        ]


@BOTH
async def test_stream_falls_back_before_its_first_item(preferred: TransportKind) -> None:
    async with node(preferred) as target, asyncio.timeout(TIMEOUT_SECONDS):
        blocked = block_first_call(target, FOLLOW)
        call = start_task(invoke(target.endpoint, FOLLOW))
        await blocked.begun.wait()
        await target.kill(preferred)
        await call
        assert blocked.transports_used == [
            TRANSPORT_NAME[preferred],
            TRANSPORT_NAME[OTHER[preferred]],
        ]


@BOTH
async def test_stream_fails_without_fallback_after_its_first_item(preferred: TransportKind) -> None:
    async with node(preferred) as target, asyncio.timeout(TIMEOUT_SECONDS):
        blocked = block_first_call(target, FOLLOW, first=b"login:")
        items = target.endpoint.stream(FOLLOW, r.ReadVmConsoleRequest(name="web1"))
        async with aclosing(items):
            assert await anext(items) == r.ConsoleChunk(data=b"login:")
            await target.kill(preferred)
            with pytest.raises(BlixardError) as caught:
                await anext(items)
        assert caught.value.code is Code.UNAVAILABLE
        assert blocked.transports_used == [TRANSPORT_NAME[preferred]]
        await invoke(target.endpoint, FOLLOW)
        assert blocked.transports_used == [
            TRANSPORT_NAME[preferred],
            TRANSPORT_NAME[OTHER[preferred]],
        ]


@BOTH
async def test_preferred_transport_is_used_again_after_it_recovers(
    preferred: TransportKind,
) -> None:
    async with node(preferred) as target, asyncio.timeout(TIMEOUT_SECONDS):
        await target.kill(preferred)
        await invoke(target.endpoint, READ)
        await target.revive(preferred)
        while target.transports_used()[-1] != TRANSPORT_NAME[preferred]:
            await invoke(target.endpoint, READ)
            await asyncio.sleep(0.01)
        assert target.links[preferred].error == ""
        gauge = target.metrics.registry.get_sample_value
        for kind in TransportKind:
            assert gauge("blixard_transport_connections", {"transport": kind.value}) == 1


@BOTH
async def test_call_is_unreachable_when_both_transports_fail(preferred: TransportKind) -> None:
    async with node(preferred) as target, asyncio.timeout(TIMEOUT_SECONDS):
        for kind in TransportKind:
            await target.kill(kind)
        for row in (READ, LOCAL, DUPLEX):
            for _ in range(3):
                with pytest.raises(Unreachable):
                    await invoke(target.endpoint, row)
        await target.revive(OTHER[preferred])
        while not target.transports_used():
            with suppress(Unreachable):
                await invoke(target.endpoint, READ)
            await asyncio.sleep(0.01)


async def test_error_from_the_node_is_not_a_transport_failure() -> None:
    async def busy(call: Call) -> Value:
        raise BlixardError(Code.UNAVAILABLE, "no leader is known", retry_after=1.0)

    async with node(IROH) as target, asyncio.timeout(TIMEOUT_SECONDS):
        target.dispatcher.on_unary(READ, busy)
        with pytest.raises(BlixardError, match="no leader") as caught:
            await invoke(target.endpoint, READ)
        assert caught.value.retry_after == 1.0
        assert target.transports_used() == [TRANSPORT_NAME[IROH]]
        assert target.links[IROH].circuit.state is CircuitState.CLOSED


async def test_unresponsive_transport_gets_a_single_probe() -> None:
    """The transport accepts calls and never replies, as on a network that drops all datagrams."""
    stuck, release = asyncio.Event(), asyncio.Event()

    async def unresponsive(call: Call) -> Value:
        if call.transport == TRANSPORT_NAME[IROH]:
            stuck.set()
            await release.wait()
        return sample(HEALTH.reply)

    timeouts = ProbeTimeouts(wait_seconds=0.2, probe_seconds=TIMEOUT_SECONDS)
    async with node(IROH, timeouts) as target, asyncio.timeout(TIMEOUT_SECONDS):
        target.dispatcher.on_unary(HEALTH, unresponsive)
        await asyncio.gather(*(invoke(target.endpoint, READ) for _ in range(20)))
        await stuck.wait()
        assert target.links[IROH].circuit.state is CircuitState.HALF_OPEN
        await invoke(target.endpoint, LOCAL)
        assert set(target.transports_used()) == {TRANSPORT_NAME[GRPC]}
        assert target.transports_used(HEALTH.key).count(TRANSPORT_NAME[IROH]) == 1
        release.set()
        while target.transports_used()[-1] != TRANSPORT_NAME[IROH]:
            await invoke(target.endpoint, READ)
            await asyncio.sleep(0.01)


async def test_call_falls_back_when_its_transport_stops_responding() -> None:
    """The node replied recently, so the call is sent without a probe, and then gets no reply."""
    timeouts = ProbeTimeouts(wait_seconds=0.2, probe_seconds=TIMEOUT_SECONDS)
    silent = False

    async def unresponsive(call: Call) -> Value:
        if silent and call.transport == TRANSPORT_NAME[IROH]:
            await asyncio.Event().wait()
        return sample(call.method.reply)

    async with node(IROH, timeouts) as target, asyncio.timeout(TIMEOUT_SECONDS):
        for row in (HEALTH, READ, CHANGE):
            target.dispatcher.on_unary(row, unresponsive)
        while target.links[IROH].circuit.last_reply_at is None:  # may take several calls
            await invoke(target.endpoint, READ)
        silent = True
        await invoke(target.endpoint, CHANGE)
        assert target.transports_used(CHANGE.key)[-1] == TRANSPORT_NAME[GRPC]
        assert {call.request_id for call in target.dispatcher.calls if call.method is CHANGE} == {
            ID
        }


async def test_slow_call_keeps_its_transport_while_probes_succeed() -> None:
    timeouts = ProbeTimeouts(
        probe_after_seconds=0.01, fresh_seconds=0.01, wait_seconds=TIMEOUT_SECONDS
    )
    asked, release = 0, asyncio.Event()

    async def health(call: Call) -> Value:
        nonlocal asked
        asked += 1
        if asked > 3:
            release.set()
        return sample(HEALTH.reply)

    async def wait(call: Call) -> Value:
        await release.wait()
        return sample(READ.reply)

    async with node(IROH, timeouts) as target, asyncio.timeout(TIMEOUT_SECONDS):
        target.dispatcher.on_unary(HEALTH, health)
        target.dispatcher.on_unary(READ, wait)
        await invoke(target.endpoint, READ)
        assert asked > 3


async def test_short_caller_deadline_does_not_open_the_circuit() -> None:
    asked, release = asyncio.Event(), asyncio.Event()

    async def slow(call: Call) -> Value:
        asked.set()
        await release.wait()
        return sample(HEALTH.reply)

    async with node(IROH) as target, asyncio.timeout(TIMEOUT_SECONDS):
        target.dispatcher.on_unary(HEALTH, slow)
        with suppress(BlixardError):
            await target.endpoint.unary(READ, r.ListVmsRequest(), timeout=0.01)
        await asked.wait()
        assert target.links[IROH].circuit.state is CircuitState.CLOSED
        release.set()


async def test_deadline_covers_all_attempts() -> None:
    async with node(IROH) as target, asyncio.timeout(TIMEOUT_SECONDS):
        blocked = block_first_call(target, READ)
        call = start_task(
            target.endpoint.unary(READ, r.ListVmsRequest(), timeout=TIMEOUT_SECONDS / 2)
        )
        await blocked.begun.wait()
        await target.kill(IROH)
        await call
        deadlines = [call.deadline for call in target.dispatcher.calls if call.method is READ]
        first, second = deadlines
        assert first is not None
        assert second is not None
        assert second - first < 1.0  # the deadlines differ only by the transports' rounding


async def test_probe_is_retried_after_an_internal_error() -> None:
    """The circuit must not stay half-open, where calls avoid it and no probe is started."""
    async with node(IROH) as target:
        link = target.links[IROH]
        working = target.endpoints[IROH]
        target.endpoints[IROH] = cast("Endpoint", None)
        assert not await link.is_usable(max_age=0.0)
        assert link.circuit.state is CircuitState.OPEN
        target.endpoints[IROH] = working
        async with asyncio.timeout(TIMEOUT_SECONDS):
            while link.circuit.state is not CircuitState.CLOSED:
                await invoke(target.endpoint, READ)
