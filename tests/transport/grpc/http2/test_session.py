"""One connection's state without a socket: what waits, how long, and whose turn it is."""

from __future__ import annotations

import pytest
from h2 import events
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.settings import SettingCodes

from blixard.model.errors import BlixardError
from blixard.transport.grpc.frame_quota import FRAMES_EXCLUSIVE, FRAMES_SHARED, FrameQuota
from blixard.transport.grpc.http2.frame_buffer import PAYLOAD_BYTES_MAX, FrameBuffer
from blixard.transport.grpc.http2.session import PART_BYTES, Session
from blixard.transport.grpc.http2.stream import Headers, Stream
from blixard.transport.grpc.status import OK_TRAILERS, RESPONSE_HEADERS
from blixard.transport.limits import MIB
from blixard.transport.memory_budget import MemoryBudget

FRAMES = 10
REQUEST = [(":method", "POST"), (":scheme", "http"), (":path", "/s/m"), (":authority", "x")]


class Pair:
    """A client of h2's and a server, with nothing between them. Implements session.Calls."""

    def __init__(self, window: int) -> None:
        self.opened: list[Stream] = []
        self.broken_off: list[Stream] = []
        self.client = H2Connection(H2Configuration(client_side=True))
        self.client.initiate_connection()
        self.client.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: window})
        self.server = Session(self, MemoryBudget(MIB))
        self.exchange()

    def exchange(self) -> list[events.Event]:
        """Bring each side what the other has to say. Returns what the client heard."""
        heard = []
        while said := self.client.data_to_send():
            self.server.receive(said)
            heard += self.client.receive_data(self.server.output(MIB))
        return heard + self.client.receive_data(self.server.output(MIB))

    def call(self) -> Stream:
        self.client.send_headers(
            self.client.get_next_available_stream_id(), REQUEST, end_stream=True
        )
        self.exchange()
        return self.opened[-1]

    def on_stream_opened(self, stream: Stream, headers: Headers) -> None:
        self.opened.append(stream)

    def on_data(self, stream: Stream, data: bytes) -> None:
        """Nobody reads."""

    def on_reset(self, stream: Stream) -> None:
        self.broken_off.append(stream)

    def on_drained(self, stream: Stream) -> None:
        """Nobody waits."""


def test_who_has_just_begun_to_take_nothing_has_until_the_next_look() -> None:
    pair = Pair(window=0)
    stream = pair.call()
    pair.server.send_headers(stream, RESPONSE_HEADERS)
    pair.server.send(stream, b"0123456789")
    pair.exchange()
    for _ in range(3):
        pair.server.reset_stalled_streams()
        assert pair.broken_off == []
        pair.client.increment_flow_control_window(1, stream.id)
        pair.exchange()
    pair.server.reset_stalled_streams()
    pair.server.reset_stalled_streams()
    assert pair.broken_off == [stream]


def test_answers_go_out_in_turns() -> None:
    pair = Pair(window=MIB)
    pair.client.increment_flow_control_window(MIB)
    streams = [pair.call() for _ in range(3)]
    for stream in streams:
        pair.server.send_headers(stream, RESPONSE_HEADERS)
        pair.server.send(stream, bytes(3 * PART_BYTES))
        pair.server.send_trailers(stream, OK_TRAILERS)
    heard = [event for event in pair.exchange() if isinstance(event, events.DataReceived)]
    assert [event.stream_id for event in heard] == [stream.id for stream in streams] * 3


def test_a_long_frame_may_come_together_with_the_consent_to_it() -> None:
    pair = Pair(window=MIB)
    client, server = (
        H2Connection(H2Configuration(client_side=True)),
        Session(pair, MemoryBudget(MIB)),
    )
    client.initiate_connection()
    server.receive(client.data_to_send())
    client.receive_data(server.output(MIB))
    client.send_headers(1, REQUEST)
    client.send_data(1, bytes(PAYLOAD_BYTES_MAX), end_stream=True)
    server.receive(client.data_to_send())
    assert pair.opened[-1].ended


def test_a_client_with_much_to_send_is_seldom_told_to_go_on() -> None:
    pair = Pair(window=MIB)
    number = pair.client.get_next_available_stream_id()
    pair.client.send_headers(number, REQUEST)
    pair.exchange()
    stream, told = pair.opened[-1], 0
    pair.server.grow_window(stream, 4 * MIB)
    for _ in range(16 * MIB // PAYLOAD_BYTES_MAX):
        pair.client.send_data(number, bytes(PAYLOAD_BYTES_MAX))
        pair.server.credit(stream, PAYLOAD_BYTES_MAX)
        heard = [event for event in pair.exchange() if isinstance(event, events.WindowUpdated)]
        told += sum(event.stream_id == number for event in heard)
    assert 8 <= told <= 16


def test_answers_that_nobody_takes_have_a_limit() -> None:
    pair = Pair(window=0)
    stream = pair.call()
    pair.server.send(stream, bytes(MIB))
    with pytest.raises(BlixardError, match="1 MiB"):
        pair.server.send(stream, b"x")
    pair.client.reset_stream(stream.id)
    pair.exchange()
    pair.server.send(pair.call(), b"x")


def test_frames_are_given_out_in_turns() -> None:
    client = H2Connection(H2Configuration(client_side=True))
    client.initiate_connection()
    for _ in range(2 * FRAMES):
        client.ping(b"12345678")
    intake, said = FrameBuffer(), client.data_to_send()
    intake.add(said)
    turns = [intake.take_frames(FRAMES)]
    while intake.has_more:
        turns.append(intake.take_frames(FRAMES))
    assert b"".join(turns) == said
    assert len(turns) == 3


def test_a_client_has_longer_turns_while_no_other_is_busy() -> None:
    turns = FrameQuota()
    one, other = object(), object()
    assert turns.frames_for(one, 1.0) == FRAMES_SHARED
    assert turns.frames_for(one, 2.0) == FRAMES_EXCLUSIVE
    assert turns.frames_for(other, 2.0) == FRAMES_SHARED
    assert turns.frames_for(one, 2.0) == FRAMES_SHARED
    assert turns.frames_for(one, 3.0) == FRAMES_EXCLUSIVE
