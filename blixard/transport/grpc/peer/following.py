"""Streams committed entries from a Raft member to an agent node, and serves read indexes."""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing

import msgspec

from blixard.consensus.raft.ports import Inbox
from blixard.model.errors import BlixardError
from blixard.transport.lines import FOLLOW, READ_INDEX, Lines

_encoder = msgspec.msgpack.Encoder()
_index = msgspec.msgpack.Decoder(int)


async def follow(lines: Lines, to: int, after: int) -> AsyncGenerator[bytes, None]:
    """As Network.follow."""
    line = lines.open(to, FOLLOW)
    try:
        await line.accepted()
        await line.write(_encoder.encode(after))
        while True:
            yield await line.read()
    except BlixardError:
        lines.revive(to, FOLLOW)
        raise
    finally:
        line.close()


async def feed(
    inbox: Inbox, agent: int, frames: AsyncIterator[bytes]
) -> AsyncGenerator[bytes, None]:
    """Yield the frames for an agent node that follows this member."""
    first = await anext(frames, None)
    if first is None:
        return  # the agent node has disconnected
    async with aclosing(inbox.feed(agent, _index.decode(first))) as news:
        async for frame in news:
            yield frame


async def read_index(lines: Lines, to: int) -> int:
    """As Network.read_index."""
    line = lines.open(to, READ_INDEX)
    try:
        await line.accepted()
        return _index.decode(await line.read())
    finally:
        line.close()


async def answer_index(inbox: Inbox) -> AsyncGenerator[bytes, None]:
    """Yield the read index for an agent node."""
    yield _encoder.encode(await inbox.read_index())
