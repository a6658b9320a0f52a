"""The memory that one caller's requests and replies can occupy on a node is limited."""

from __future__ import annotations

import asyncio

import pytest

from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.schema import convert
from blixard.schema.methods import method
from blixard.services.base.call import Call
from blixard.transport.limits import MIB, Limits
from blixard.transport.quic import framing
from blixard.transport.quic.framing import FrameParser, Head
from blixard.transport.quic.ports import Connection, PeerAddress
from tests.support.security.member_certificates import authority
from tests.support.transport.scripted_dispatcher import TOKEN, ScriptedDispatcher
from tests.transport.quic.engine.harness import RecordingReader, open_stream
from tests.transport.quic.harness import HOST, INCARNATION, SERVER, calling, client, serving

TIMEOUT_SECONDS = 60.0
LIST = method("VmService", "ListVms")
WAIT = method("VmService", "WaitVm")
BUDGET = 8 * MIB
STREAMS = 40
HALF_REQUEST = framing.encode_opening(Head(LIST.key, incarnation=INCARNATION), bytes(MIB))[
    : MIB // 2
]


async def connected(engine, port: int) -> Connection:  # type: ignore[no-untyped-def]
    address = PeerAddress(HOST, port)
    return await engine.connect(address, alpn="blixard/vm/1", server_name=SERVER.host)


def error_in(reader: RecordingReader) -> BlixardError:
    frames = FrameParser()
    frames.feed(bytes(reader.data))
    frame = frames.next_frame()
    assert frame is not None
    return framing.decode_error(frame[1])


async def test_incomplete_requests_count_against_the_budget() -> None:
    """The caller sends half a request on each of many streams, over several connections."""
    limits = Limits(max_caller_memory_bytes=BUDGET)
    async with serving(ScriptedDispatcher(), limits=limits) as node, calling() as greedy:
        readers = []
        for _ in range(4):
            connection = await connected(greedy, node.port)
            for _ in range(STREAMS // 4):
                readers.append(open_stream(connection))
                readers[-1].stream.write(HALF_REQUEST)
        refused = STREAMS - BUDGET // (MIB // 2) - 1  # the last request that fits may overshoot
        async with asyncio.timeout(TIMEOUT_SECONDS):
            while sum(reader.ended for reader in readers) < refused:
                await asyncio.sleep(0.01)
        for reader in readers:
            if reader.ended:
                error = error_in(reader)
                assert (error.code, "8 MiB on this node" in error.message) == (
                    Code.RESOURCE_EXHAUSTED,
                    True,
                )

        async with calling(authority().issue_client("modest")) as modest:
            other = client(modest, node.port, token=TOKEN)
            assert await other.unary(LIST, r.ListVmsRequest()) is not None


async def test_unread_replies_count_against_the_budget(monkeypatch: pytest.MonkeyPatch) -> None:
    # All replies must be made before a write timeout frees any of the budget.
    monkeypatch.setattr("blixard.aiokit.pacing.SLICE_SECONDS", TIMEOUT_SECONDS)
    dispatcher, limits = (
        ScriptedDispatcher(),
        Limits(max_caller_memory_bytes=BUDGET, write_seconds=0.5),
    )

    async def long(call: Call) -> Value:
        return r.WaitVmReply(console_line="x" * (6 * MIB))

    dispatcher.on_unary(WAIT, long)
    head = Head(WAIT.key, incarnation=INCARNATION)
    call = framing.encode_opening(head, convert.encode(r.WaitVmRequest()))
    async with serving(dispatcher, limits=limits) as node, calling() as greedy:
        connection = await connected(greedy, node.port)
        readers = [open_stream(connection, RecordingReader(consume=False)) for _ in range(STREAMS)]
        for reader in readers:
            reader.stream.write(call, end=True)
        async with asyncio.timeout(TIMEOUT_SECONDS):
            while not all(reader.ended or reader.code is not None for reader in readers):
                await asyncio.sleep(0.01)
        reset = [reader for reader in readers if reader.code is not None]
        assert len(reset) == 2, "the others were refused"
        assert await client(greedy, node.port).unary(LIST, r.ListVmsRequest()) is not None
