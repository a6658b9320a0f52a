"""Streams committed entries from a Raft member to an agent node, and serves read indexes.

An agent node copies the log without being a Raft member. For a linearizable read, the agent node
asks a member for a read index.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing, closing

import msgspec

from blixard.consensus.raft.ports import Inbox
from blixard.model.errors import BlixardError
from blixard.transport.peer_streams import FOLLOW, READ_INDEX, PeerStreams

_encoder = msgspec.msgpack.Encoder()
_index_decoder = msgspec.msgpack.Decoder(int)


async def follow(streams: PeerStreams, to: int, after: int) -> AsyncGenerator[bytes, None]:
    """Stream a member's committed log entries after index ``after``, as encoded frames."""
    stream = streams.open(to, FOLLOW)
    try:
        await stream.wait_accepted()
        await stream.write(_encoder.encode(after))
        while True:
            yield await stream.read()
    except BlixardError:
        streams.reset_backoff(to, FOLLOW)
        raise
    finally:
        stream.close()


async def serve_follow(
    inbox: Inbox, agent: int, frames: AsyncIterator[bytes]
) -> AsyncGenerator[bytes, None]:
    """Yield the frames for an agent node that copies this member's log."""
    first = await anext(frames, None)
    if first is None:
        return  # the agent node has disconnected
    async with aclosing(inbox.stream_updates(agent, _index_decoder.decode(first))) as updates:
        async for frame in updates:
            yield frame


async def read_index(streams: PeerStreams, to: int) -> int:
    """Request a read index from a member."""
    with closing(streams.open(to, READ_INDEX)) as stream:
        await stream.wait_accepted()
        return _index_decoder.decode(await stream.read())


async def serve_read_index(inbox: Inbox) -> AsyncGenerator[bytes, None]:
    """Yield the read index for an agent node."""
    yield _encoder.encode(await inbox.read_index())
