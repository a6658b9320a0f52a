"""Sends mutated gRPC client traffic. The server must respond or close the connection."""

from __future__ import annotations

import random
from contextlib import suppress
from functools import cache

from h2.errors import ErrorCodes
from hpack import Encoder
from hyperframe.frame import (
    ContinuationFrame,
    DataFrame,
    Frame,
    GoAwayFrame,
    HeadersFrame,
    PingFrame,
    PriorityFrame,
    RstStreamFrame,
    SettingsFrame,
    WindowUpdateFrame,
)

from blixard.schema.methods import METHODS
from blixard.transport.grpc.frame_quota import FRAMES_SHARED
from blixard.transport.grpc.http2.faults import ConnectionFault
from blixard.transport.grpc.http2.frame_buffer import FrameBuffer
from blixard.transport.grpc.http2.session import Session
from blixard.transport.grpc.http2.stream import Headers, Stream
from blixard.transport.grpc.messages import CallRejected, MessageAssembler, frame_message
from blixard.transport.grpc.status import OK_TRAILERS, RESPONSE_HEADERS, parse_timeout
from blixard.transport.limits import MIB
from blixard.transport.memory_budget import MemoryBudget
from tests.system.fuzz.mutations import bytes_mutated

_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
_MESSAGE_BYTES_MAX = 1000
_STREAMS = (1, 3, 5)


def http2(rng: random.Random) -> bool:
    """Feed reordered and corrupted frames in pieces of any size, and respond to some calls."""
    frames = [*_frames(rng.randrange(6))]
    for _ in range(rng.randrange(4)):
        frames.insert(rng.randrange(len(frames)), rng.choice(_frames(rng.randrange(6))))
    data = b"".join(frames)
    if rng.random() < 0.7:
        data = bytes_mutated(rng, data, b"".join(_frames(rng.randrange(6))))
    size = rng.choice((7, 60, 999))
    server = _Server(rng)
    try:
        server.arrive(_PREFACE)
        for at in range(0, len(data), size):
            server.arrive(data[at : at + size])
            server.answer()
    except ConnectionFault as fault:
        server.session.close(fault.reason)
        return False
    finally:
        server.session.output(MIB)
    return True


class _Server:
    """A connection without a socket. Implements http2.session.Calls."""

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng
        self._frame_buffer = FrameBuffer()
        self._open: dict[Stream, MessageAssembler] = {}
        self.session = Session(self, MemoryBudget(MIB))

    def arrive(self, data: bytes) -> None:
        self._frame_buffer.add(data)
        self.session.receive(self._frame_buffer.take_frames(FRAMES_SHARED))
        while self._frame_buffer.has_more:
            self.session.receive(self._frame_buffer.take_frames(FRAMES_SHARED))

    def answer(self) -> None:
        """Perform random handler actions on the open streams."""
        for stream in tuple(self._open):
            draw = self._rng.random()
            if draw < 0.3:
                self.session.send_headers(stream, RESPONSE_HEADERS)
                self.session.send(stream, frame_message(b"reply"))
                self.session.send_trailers(stream, OK_TRAILERS)
                del self._open[stream]
            elif draw < 0.4:
                self.session.reset(stream, ErrorCodes.CANCEL)
                del self._open[stream]
            elif draw < 0.5:
                self.session.grow_window(stream, 10)
                self.session.credit(stream, stream.window)
        self._rng.choice((self.session.reset_stalled_streams, self.session.ping, lambda: None))()
        self.session.output(MIB)

    def on_stream_opened(self, stream: Stream, headers: Headers) -> None:
        parse_timeout(str(dict(headers).get(b"grpc-timeout", b""), "latin-1"))
        self._open[stream] = MessageAssembler(_MESSAGE_BYTES_MAX, "gzip")

    def on_data(self, stream: Stream, data: bytes) -> None:
        if (messages := self._open.get(stream)) is not None:
            with suppress(CallRejected):
                messages.add(data)

    def on_reset(self, stream: Stream) -> None:
        self._open.pop(stream, None)

    def on_drained(self, stream: Stream) -> None:
        """No handler waits for a stream to drain."""


@cache
def _frames(number: int) -> tuple[bytes, ...]:
    """Return the frames of three calls. `number` selects the method and the variant."""
    encoder = Encoder()
    frames: list[Frame] = [SettingsFrame(settings={4: 100 * number, 5: 16_384})]
    for stream in _STREAMS:
        block = encoder.encode(
            [
                (":method", "POST"),
                (":path", f"/{METHODS[number].key}"),
                ("content-type", "application/grpc"),
                ("grpc-timeout", f"{stream}S"),
            ]
        )
        frames += [
            HeadersFrame(stream, data=block[:9]),
            ContinuationFrame(stream, data=block[9:], flags=["END_HEADERS"]),
            DataFrame(stream, data=frame_message(b"request"), pad_length=number, flags=["PADDED"]),
            WindowUpdateFrame(stream, window_increment=9),
            DataFrame(stream, flags=["END_STREAM"]),
        ]
    frames += [
        PingFrame(opaque_data=b"12345678"),
        PriorityFrame(5, depends_on=1, stream_weight=number),
        RstStreamFrame(_STREAMS[number % 3], error_code=number),
        WindowUpdateFrame(0, window_increment=1000),
        GoAwayFrame(last_stream_id=0),
    ]
    return tuple(frame.serialize() for frame in frames)
