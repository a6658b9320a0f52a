"""Behavior specific to calls over QUIC: connection reuse and protocol violations."""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator

import pytest

from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.schema import convert
from blixard.schema.methods import method
from blixard.services.base.call import Call
from blixard.transport.limits import Limits
from blixard.transport.quic import framing
from blixard.transport.quic.engine import QuicEngine
from blixard.transport.quic.framing import FrameKind, FrameParser, Head
from blixard.transport.quic.ports import PeerAddress
from tests.support.transport.scripted_dispatcher import ScriptedDispatcher
from tests.transport.quic.engine.harness import RecordingReader, open_stream
from tests.transport.quic.harness import HOST, INCARNATION, SERVER, Served, calling, client, serving

TIMEOUT_SECONDS = 60.0
LIST = method("VmService", "ListVms")
STATUS = method("ClusterService", "GetClusterStatus")
HEAD = Head(LIST.key, incarnation=INCARNATION)


@pytest.fixture
def dispatcher() -> ScriptedDispatcher:
    return ScriptedDispatcher()


@pytest.fixture
async def node(dispatcher: ScriptedDispatcher) -> AsyncIterator[Served]:
    async with serving(dispatcher, limits=Limits(read_seconds=0.2)) as served:
        yield served


@pytest.fixture
async def engine() -> AsyncIterator[QuicEngine]:
    async with calling() as started:
        yield started


async def error_reply_to(
    engine: QuicEngine, node: Served, data: bytes, *, end: bool
) -> BlixardError:
    """Send `data`, and return the error that the node replies with."""
    address = PeerAddress(HOST, node.port)
    connection = await engine.connect(address, alpn="blixard/vm/1", server_name=SERVER.host)
    reader = open_stream(connection)
    reader.stream.write(data, end=end)
    await reader.until(lambda state: state.ended)
    frames = FrameParser()
    frames.feed(bytes(reader.data))
    frame = frames.next_frame()
    assert frame is not None
    assert frame[0] == FrameKind.ERROR
    return framing.decode_error(frame[1])


@pytest.mark.parametrize(
    ("data", "end", "code", "expected"),
    [
        (b"\x02", False, Code.UNSUPPORTED, "unsupported call framing version 2"),
        (b"\x01\x09\0\0\0\0", False, Code.INVALID_ARGUMENT, "unknown frame kind 9"),
        (b"\x01\x01\xff\0\0\0", False, Code.RESOURCE_EXHAUSTED, "is too long"),
        (
            b"\x01" + framing.encode_message(b"x"),
            False,
            Code.INVALID_ARGUMENT,
            "expected a head frame",
        ),
        (b"", True, Code.INVALID_ARGUMENT, "expected a head frame"),
        (
            framing.encode_opening(HEAD, b"request")[:-1],
            True,
            Code.INVALID_ARGUMENT,
            "in the middle of a frame",
        ),
        (framing.encode_opening(HEAD, b"\xff"), True, Code.INVALID_ARGUMENT, "ListVmsRequest"),
        (framing.encode_opening(HEAD, b"")[:-5], False, Code.DEADLINE_EXCEEDED, "the call stalled"),
        (
            framing.encode_opening(Head(STATUS.key, incarnation=INCARNATION), b""),
            True,
            Code.INVALID_ARGUMENT,
            "requires the ALPN protocol blixard/cluster/1",
        ),
        (
            framing.encode_opening(Head(LIST.key), b""),
            True,
            Code.PERMISSION_DENIED,
            "incarnation 0",
        ),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
async def test_protocol_violation_gets_a_specific_error(
    engine: QuicEngine, node: Served, data: bytes, end: bool, code: Code, expected: str
) -> None:
    error = await error_reply_to(engine, node, data, end=end)
    assert (error.code, expected in error.message) == (code, True), error


async def test_corrupted_calls_on_many_streams_are_harmless(
    engine: QuicEngine, node: Served, dispatcher: ScriptedDispatcher
) -> None:
    address = PeerAddress(HOST, node.port)
    connection = await engine.connect(address, alpn="blixard/vm/1", server_name=SERVER.host)
    rng = random.Random(5)
    call = framing.encode_opening(HEAD, convert.encode(r.ListVmsRequest()))
    readers: list[RecordingReader] = []
    for _ in range(500):
        data = bytearray(call)
        data[rng.randrange(len(data))] ^= 1 << rng.randrange(8)
        readers.append(open_stream(connection))
        readers[-1].stream.write(bytes(data), end=True)
    for reader in readers:
        await reader.until(lambda state: state.ended)
    assert await client(engine, node.port).unary(LIST, r.ListVmsRequest()) is not None


async def test_reply_that_cannot_be_encoded_is_an_internal_error(
    engine: QuicEngine, node: Served, dispatcher: ScriptedDispatcher
) -> None:
    async def wrong(call: Call) -> Value:
        return r.ListVmsReply(vms=("no VM",))  # type: ignore[arg-type]

    dispatcher.on_unary(LIST, wrong)
    async with asyncio.timeout(TIMEOUT_SECONDS):
        with pytest.raises(BlixardError, match="see the daemon's log") as caught:
            await client(engine, node.port).unary(LIST, r.ListVmsRequest())
    assert caught.value.code is Code.INTERNAL


async def test_calls_of_a_service_share_a_connection(engine: QuicEngine, node: Served) -> None:
    caller = client(engine, node.port)
    await asyncio.gather(*(caller.unary(LIST, r.ListVmsRequest()) for _ in range(20)))
    for _ in range(3):
        await caller.unary(LIST, r.ListVmsRequest())
        await caller.unary(STATUS, r.GetClusterStatusRequest())
    assert node.connections == ["blixard/vm/1", "blixard/cluster/1"]


async def test_cancelled_caller_does_not_abort_a_shared_connection_attempt(
    engine: QuicEngine, node: Served
) -> None:
    caller = client(engine, node.port)
    async with asyncio.timeout(TIMEOUT_SECONDS), asyncio.TaskGroup() as tasks:
        first = tasks.create_task(caller.unary(LIST, r.ListVmsRequest()))
        second = tasks.create_task(caller.unary(LIST, r.ListVmsRequest()))
        await asyncio.sleep(0)  # both calls now wait for the connection
        first.cancel()
        assert await second is not None
    assert len(node.connections) == 1


async def test_restarted_node_is_reconnected(
    engine: QuicEngine, dispatcher: ScriptedDispatcher
) -> None:
    async with serving(dispatcher) as first:
        caller = client(engine, first.port)
        await caller.unary(LIST, r.ListVmsRequest())
        (connection,) = caller._connections._by_alpn.values()
    await connection.wait_closed()  # a call sent before the close is noticed would be lost
    second = Served(dispatcher, lambda *_: None, None)
    second.port = first.port
    await second.listen()
    try:
        assert await caller.unary(LIST, r.ListVmsRequest()) is not None
    finally:
        await second.close(0)


async def test_a_removed_member_loses_its_calls_and_is_refused(
    engine: QuicEngine, node: Served, dispatcher: ScriptedDispatcher
) -> None:
    began, ended = asyncio.Event(), asyncio.Event()

    async def stuck(call: Call) -> Value:
        began.set()
        try:
            await asyncio.Event().wait()
        finally:
            ended.set()
        raise AssertionError("the event was never set")

    dispatcher.on_unary(LIST, stuck)
    caller = client(engine, node.port)
    async with asyncio.timeout(TIMEOUT_SECONDS):
        call = asyncio.get_running_loop().create_task(caller.unary(LIST, r.ListVmsRequest()))
        await began.wait()
        node.removed.add(2)
        node.authenticator.forget(2)
        with pytest.raises(BlixardError) as caught:
            await call
        assert caught.value.code is Code.UNAVAILABLE
        await ended.wait()
        with pytest.raises(BlixardError, match="not a member of this cluster") as caught:
            await caller.unary(LIST, r.ListVmsRequest())
    assert caught.value.code is Code.PERMISSION_DENIED
    assert node.refused == ["no_member"]
