"""What the calls of one caller may hold of a node's memory, in whichever way they do."""

from __future__ import annotations

import asyncio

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
from tests.transport.quic.engine.harness import Heard, opened
from tests.transport.quic.harness import HOST, INCARNATION, SERVER, calling, client, serving

PATIENCE = 60.0
LIST = method("VmService", "ListVms")
WAIT = method("VmService", "WaitVm")
HELD = 8 * MIB
STREAMS = 40
HALF = framing.encode_opening(Head(LIST.key, incarnation=INCARNATION), bytes(MIB))[: MIB // 2]


async def connected(engine, port: int) -> Connection:  # type: ignore[no-untyped-def]
    there = PeerAddress(HOST, port)
    return await engine.connect(there, alpn="blixard/vm/1", server_name=SERVER.host)


def error_in(heard: Heard) -> BlixardError:
    frames = FrameParser()
    frames.feed(bytes(heard.data))
    frame = frames.next_frame()
    assert frame is not None
    return framing.decode_error(frame[1])


async def test_requests_that_never_end() -> None:
    """On several connections, half a request on each of many streams."""
    limits = Limits(max_caller_memory_bytes=HELD)
    async with serving(ScriptedDispatcher(), limits=limits) as node, calling() as greedy:
        heard = []
        for _ in range(4):
            connection = await connected(greedy, node.port)
            for _ in range(STREAMS // 4):
                heard.append(opened(connection))
                heard[-1].stream.write(HALF)
        refused = STREAMS - HELD // (MIB // 2) - 1  # the last that fits may be longer
        async with asyncio.timeout(PATIENCE):
            while sum(one.ended for one in heard) < refused:
                await asyncio.sleep(0.01)
        for one in heard:
            if one.ended:
                error = error_in(one)
                assert (error.code, "hold 8 MiB" in error.message) == (
                    Code.RESOURCE_EXHAUSTED,
                    True,
                )

        async with calling(authority().issue_client("modest")) as modest:
            other = client(modest, node.port, token=TOKEN)
            assert await other.unary(LIST, r.ListVmsRequest()) is not None


async def test_replies_that_nobody_reads() -> None:
    dispatcher, limits = (
        ScriptedDispatcher(),
        Limits(max_caller_memory_bytes=HELD, write_seconds=0.5),
    )

    async def long(call: Call) -> Value:
        return r.WaitVmReply(console_line="x" * (6 * MIB))

    dispatcher.on_unary(WAIT, long)
    head = Head(WAIT.key, incarnation=INCARNATION)
    call = framing.encode_opening(head, convert.encode(r.WaitVmRequest()))
    async with serving(dispatcher, limits=limits) as node, calling() as greedy:
        connection = await connected(greedy, node.port)
        heard = [opened(connection, Heard(consume=False)) for _ in range(STREAMS)]
        for one in heard:
            one.stream.write(call, end=True)
        async with asyncio.timeout(PATIENCE):
            while not all(one.ended or one.code is not None for one in heard):
                await asyncio.sleep(0.01)
        cut = [one for one in heard if one.code is not None]
        assert len(cut) == 2, "the others were refused"
        assert await client(greedy, node.port).unary(LIST, r.ListVmsRequest()) is not None
