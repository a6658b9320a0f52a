"""Frames Raft messages: batches short messages, and splits long batches into several frames.

A batch is a msgpack array of messages. A frame starts with a type byte, which says whether the rest
is a complete batch, a piece of a batch, or the last piece of a batch. Complete batches may be sent
between the pieces of another batch.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import IntEnum
from typing import Any

import msgspec
from msgspec.structs import replace

from blixard.consensus.core.messages import Entry, Message
from blixard.model.errors import BlixardError, Code

FRAME_BYTES = 256 * 1024
"""The maximum content size of a frame.

A longer batch is split, so that heartbeats can be sent between its pieces.

Sending one frame of this size takes 20 ms at 100 Mbit/s.
"""


class _FrameKind(IntEnum):
    BATCH = 0
    PIECE = 1
    LAST_PIECE = 2


_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(tuple[Message, ...])


class MessageEncoder:
    """Encodes Raft messages.

    Several messages often carry the same log entries, so encoded entries are cached until
    `clear_cache` is called.
    """

    def __init__(self) -> None:
        self._entry_cache: dict[int, tuple[tuple[Entry, ...], msgspec.Raw]] = {}

    def encode(self, message: Message) -> bytes:
        """Encode one message for `encode_batch`."""
        if not message.entries:
            return _encoder.encode(message)
        raw: Any = self._encode_entries(message.entries)
        return _encoder.encode(replace(message, entries=raw))

    def clear_cache(self) -> None:
        """Clear the cache of encoded entries."""
        self._entry_cache.clear()

    def _encode_entries(self, entries: tuple[Entry, ...]) -> msgspec.Raw:
        # The cache is keyed by object identity, because comparing entries costs as much as encoding
        # them.
        cached = self._entry_cache.get(id(entries))
        if cached is None:
            cached = entries, msgspec.Raw(_encoder.encode(entries))
            self._entry_cache[id(entries)] = cached
        return cached[1]


def encode_batch(messages: Sequence[bytes]) -> bytes:
    """Combine messages from `MessageEncoder.encode` into a batch."""
    return _encoder.encode([msgspec.Raw(message) for message in messages])


def split_into_frames(content: bytes) -> list[bytes]:
    """Return the frames that carry a batch, in order."""
    if len(content) <= FRAME_BYTES:
        return [_frame(_FrameKind.BATCH, content)]
    pieces = [content[at : at + FRAME_BYTES] for at in range(0, len(content), FRAME_BYTES)]
    return [
        *(_frame(_FrameKind.PIECE, piece) for piece in pieces[:-1]),
        _frame(_FrameKind.LAST_PIECE, pieces[-1]),
    ]


def _frame(kind: _FrameKind, content: bytes) -> bytes:
    return bytes((kind,)) + content


class BatchAssembler:
    """Reassembles the batches of one stream."""

    def __init__(self) -> None:
        self._pieces: list[bytes] = []

    def add(self, frame: bytes) -> tuple[Message, ...]:
        """Return the messages that this frame completes.

        :raises BlixardError: INVALID_ARGUMENT for an invalid frame.
        """
        kind, content = frame[:1], frame[1:]
        if kind == bytes((_FrameKind.PIECE,)):
            self._pieces.append(content)
            return ()
        if kind == bytes((_FrameKind.LAST_PIECE,)):
            content = b"".join((*self._pieces, content))
            self._pieces.clear()
        elif kind != bytes((_FrameKind.BATCH,)):
            raise BlixardError(
                Code.INVALID_ARGUMENT, f"unknown type {kind!r} of a Raft message frame"
            )
        try:
            return _decoder.decode(content)
        except (msgspec.MsgspecError, ValueError) as error:
            raise BlixardError(
                Code.INVALID_ARGUMENT,
                f"failed to decode {len(content)} bytes as Raft messages: {error}",
            ) from error
