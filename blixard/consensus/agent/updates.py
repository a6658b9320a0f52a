"""Encodes a Raft member's updates for agent nodes, which copy the log without being members.

An update is split into frames, which are the same for all agents. A frame starts with one byte that
indicates whether more frames of the same update follow. The remaining bytes are data. Frames have a
maximum size, so even a large entry puts only a limited number of bytes in flight to an agent.
"""

from __future__ import annotations

import msgspec

from blixard.consensus.core.messages import NO_NODE, Entry
from blixard.model.errors import BlixardError, Code

FRAME_BYTES = 256 * 1024

_LAST, _MORE = b"\0", b"\1"


class Update(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Committed entries, together with the sending member's leader, term and commit index."""

    leader: int = NO_NODE
    term: int = 0
    commit: int = 0
    entries: tuple[Entry, ...] = ()


_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(Update)


def encode_frames(update: Update) -> tuple[bytes, ...]:
    """Encode an update as a sequence of frames."""
    content = _encoder.encode(update)
    pieces = [content[at : at + FRAME_BYTES] for at in range(0, len(content), FRAME_BYTES)]
    return (*(_MORE + piece for piece in pieces[:-1]), _LAST + pieces[-1])


class UpdateAssembler:
    """Reassembles updates from the frames of one member."""

    def __init__(self) -> None:
        self._pieces: list[bytes] = []

    def add(self, frame: bytes) -> Update | None:
        """Add a frame. Return the update if the frame completes it, else None.

        :raises BlixardError: INVALID_ARGUMENT if the data cannot be decoded.
        """
        self._pieces.append(frame[1:])
        if frame[:1] == _MORE:
            return None
        content = b"".join(self._pieces)
        self._pieces.clear()
        try:
            return _decoder.decode(content)
        except (msgspec.MsgspecError, ValueError) as error:
            raise BlixardError(
                Code.INVALID_ARGUMENT,
                f"failed to decode an update of {len(content)} bytes from a member: {error}",
            ) from error
