"""Transfers Raft snapshots between nodes in pieces, resuming an interrupted transfer."""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator

import msgspec

from blixard.aiokit.blocking import in_thread
from blixard.consensus.core.messages import Message
from blixard.consensus.raft.ports import Inbox
from blixard.consensus.storage.raft.snapshot_file import SnapshotFile
from blixard.consensus.storage.raft.snapshot_receiver import SnapshotOffer
from blixard.model.errors import BlixardError, Code
from blixard.transport.peer_streams import SNAPSHOT, PeerStreams


class _Header(msgspec.Struct, frozen=True, array_like=True):
    message: Message
    offer: SnapshotOffer


_END = b""
_encoder = msgspec.msgpack.Encoder()
_header_decoder = msgspec.msgpack.Decoder(_Header)
_offset_decoder = msgspec.msgpack.Decoder(int)


async def send(streams: PeerStreams, to: int, message: Message, snapshot: SnapshotFile) -> None:
    """Send a snapshot and its Raft message (SNAP) to a node, resuming an interrupted transfer.

    Holds one piece in memory at a time, plus socket buffers.
    """
    streams.reset_backoff(to, SNAPSHOT)
    stream = streams.open(to, SNAPSHOT)
    try:
        await stream.wait_accepted()
        offer = SnapshotOffer(meta=snapshot.meta, ref=snapshot.ref)
        await stream.write(_encoder.encode(_Header(message, offer)))
        pieces = snapshot.read_raw(_offset_decoder.decode(await stream.read()))
        while piece := await in_thread(lambda: next(pieces, _END)):
            await stream.write(piece)
        await stream.write(_END)
        await stream.read()
        await stream.finish()
    except OSError as error:
        raise BlixardError(
            Code.UNAVAILABLE, f"cannot read the snapshot {snapshot.path}: {error}"
        ) from error
    finally:
        stream.close()


async def receive(
    inbox: Inbox, sender: int, frames: AsyncIterator[bytes]
) -> AsyncGenerator[bytes, None]:
    """Receive a snapshot. Yield the offset at which to resume, then an acknowledgement."""
    first = await anext(frames, None)
    if first is None:
        return  # the sender has disconnected
    header = _header_decoder.decode(first)
    inbound = await inbox.open_snapshot(sender, header.message, header.offer)
    try:
        offset = inbound.offset
        yield _encoder.encode(offset)
        async for piece in frames:
            if piece == _END:
                await inbound.finish()
                yield _END
                return
            await inbound.write(offset, piece)
            offset += len(piece)
    finally:
        await inbound.close()
