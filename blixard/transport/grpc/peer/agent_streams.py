"""Streams committed entries from a Raft member to an agent node, and serves read indexes."""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing

import msgspec

from blixard.consensus.raft.ports import Inbox
from blixard.model.errors import BlixardError
from blixard.transport.peer_streams import FOLLOW, READ_INDEX, PeerStreams

_encoder = msgspec.msgpack.Encoder()
_index_decoder = msgspec.msgpack.Decoder(int)


async def follow(streams: PeerStreams, to: int, after: int) -> AsyncGenerator[bytes, None]:
    """As Network.follow."""
    line = streams.open(to, FOLLOW)
    try:
        await line.wait_accepted()
        await line.write(_encoder.encode(after))
        while True:
            yield await line.read()
    except BlixardError:
        streams.reset_backoff(to, FOLLOW)
        raise
    finally:
        line.close()


async def serve_follow(
    inbox: Inbox, agent: int, frames: AsyncIterator[bytes]
) -> AsyncGenerator[bytes, None]:
    """Yield the frames for an agent node that follows this member."""
    first = await anext(frames, None)
    if first is None:
        return  # the agent node has disconnected
    async with aclosing(inbox.stream_updates(agent, _index_decoder.decode(first))) as news:
        async for frame in news:
            yield frame


async def read_index(streams: PeerStreams, to: int) -> int:
    """As Network.read_index."""
    line = streams.open(to, READ_INDEX)
    try:
        await line.wait_accepted()
        return _index_decoder.decode(await line.read())
    finally:
        line.close()


async def serve_read_index(inbox: Inbox) -> AsyncGenerator[bytes, None]:
    """Yield the read index for an agent node."""
    yield _encoder.encode(await inbox.read_index())
