"""Buffers a client's input and passes it to h2 in limited batches of complete frames.

h2 processes all its input at once, at 10 to 100 microseconds per frame, and a read of 256 KiB can
hold 28,000 frames. This module therefore counts the frames and limits how many reach h2 at a time.
Only the frame header is inspected (RFC 9113, section 4.1); h2 interprets the frames.
"""

from __future__ import annotations

from h2.errors import ErrorCodes

from blixard.transport.grpc.http2.faults import ConnectionFault

PAYLOAD_BYTES_MAX = 32_768
"""Maximum frame size.

Each frame has a fixed processing cost, so uploads benefit from large frames. A client that never
completes a frame makes the server buffer this much.
"""

HEADER_BLOCK_BYTES_MAX = 64 * 1024
"""Maximum size of one call's compressed headers, across all their frames."""

EMPTY_FRAMES_MAX = 10_000
"""Maximum number of frames without payload between two calls of `FrameBuffer.reset_counters`.

Payload here means a call's headers or data, so pings and stream resets count toward this limit.
"""

_PREFACE_BYTES = 24
_FRAME_HEADER_BYTES = 9
_DATA, _HEADERS, _GOAWAY, _WINDOW_UPDATE, _CONTINUATION = 0, 1, 7, 8, 9
_END_STREAM = 1


class FrameBuffer:
    """Buffers bytes (`add`) and returns complete frames (`take_frames`).

    `has_more` is true if `take_frames` stopped at its limit while input remained.
    """

    def __init__(self) -> None:
        self._data = b""
        self._preface_remaining = _PREFACE_BYTES
        self._header_block_bytes = 0
        self._empty_frames = 0
        self.has_more = False
        self.goaway_received = False
        """Whether the client has sent GOAWAY and so will start no more calls."""

    @property
    def has_preface(self) -> bool:
        """Whether the client has sent the HTTP/2 connection preface."""
        return not self._preface_remaining

    def add(self, data: bytes) -> None:
        """Buffer bytes from the client."""
        self._data = self._data + data if self._data else data

    def reset_counters(self) -> None:
        """Reset the count of frames without payload. Called periodically."""
        self._empty_frames = 0

    def take_frames(self, max_frames: int) -> bytes:
        """Return at most `max_frames` complete frames for h2.

        :raises ConnectionFault: if a frame is too long, or too many frames have no payload.
        """
        data, parts = self._data, []
        size = len(data)
        at = begin = 0
        if self._preface_remaining:
            at = min(self._preface_remaining, size)
            self._preface_remaining -= at
        frames_left = max_frames
        while frames_left and size - at >= _FRAME_HEADER_BYTES:
            length = data[at] << 16 | data[at + 1] << 8 | data[at + 2]
            if length > PAYLOAD_BYTES_MAX:
                raise ConnectionFault(
                    ErrorCodes.FRAME_SIZE_ERROR, f"frame too large: {length} bytes"
                )
            end = at + _FRAME_HEADER_BYTES + length
            if end > size:
                break
            kind = data[at + 3]
            self._check_frame(kind, data[at + 4], length)
            if kind == _GOAWAY:
                # Do not pass the GOAWAY frame to h2, because h2 would end the calls in progress.
                self.goaway_received = True
                parts.append(data[begin:at])
                begin = end
            at = end
            frames_left -= 1
        self.has_more = not frames_left and at < size
        self._data = data[at:]
        return b"".join((*parts, data[begin:at])) if parts else data[begin:at]

    def _check_frame(self, kind: int, flags: int, length: int) -> None:
        if kind == _HEADERS:
            self._header_block_bytes = length
        elif kind == _CONTINUATION:
            self._header_block_bytes += length
            if self._header_block_bytes > HEADER_BLOCK_BYTES_MAX:
                raise ConnectionFault(ErrorCodes.ENHANCE_YOUR_CALM, "the headers are too long")
        elif (kind != _DATA or not (length or flags & _END_STREAM)) and kind != _WINDOW_UPDATE:
            self._empty_frames += 1
            if self._empty_frames > EMPTY_FRAMES_MAX:
                raise ConnectionFault(
                    ErrorCodes.ENHANCE_YOUR_CALM, "too many frames without payload"
                )
