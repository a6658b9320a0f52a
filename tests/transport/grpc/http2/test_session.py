"""The state of one HTTP/2 connection, without a socket: queues, timeouts and fairness."""

from __future__ import annotations

import pytest
from h2 import events
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.settings import SettingCodes
from hyperframe.frame import GoAwayFrame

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
    """An h2 client connected in memory to a server session. Implements session.Calls."""

    def __init__(self, window: int) -> None:
        self.opened: list[Stream] = []
        self.reset_streams: list[Stream] = []
        self.client = H2Connection(H2Configuration(client_side=True))
        self.client.initiate_connection()
        self.client.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: window})
        self.server = Session(self, MemoryBudget(MIB))
        self.exchange()

    def exchange(self) -> list[events.Event]:
        """Deliver the pending output of both sides, and return the client's events."""
        received = []
        while data := self.client.data_to_send():
            self.server.receive(data)
            received += self.client.receive_data(self.server.output(MIB))
        return received + self.client.receive_data(self.server.output(MIB))

    def call(self) -> Stream:
        self.client.send_headers(
            self.client.get_next_available_stream_id(), REQUEST, end_stream=True
        )
        self.exchange()
        return self.opened[-1]

    def on_stream_opened(self, stream: Stream, headers: Headers) -> None:
        self.opened.append(stream)

    def on_data(self, stream: Stream, data: bytes) -> None:
        """Discard the data."""

    def on_reset(self, stream: Stream) -> None:
        self.reset_streams.append(stream)

    def on_drained(self, stream: Stream) -> None:
        """Do nothing, because no writer waits."""


def test_stalled_stream_is_reset_only_after_a_full_check_interval() -> None:
    pair = Pair(window=0)
    stream = pair.call()
    pair.server.send_headers(stream, RESPONSE_HEADERS)
    pair.server.send(stream, b"0123456789")
    pair.exchange()
    for _ in range(3):
        pair.server.reset_stalled_streams()
        assert pair.reset_streams == []
        pair.client.increment_flow_control_window(1, stream.id)
        pair.exchange()
    pair.server.reset_stalled_streams()
    pair.server.reset_stalled_streams()
    assert pair.reset_streams == [stream]


def test_responses_are_sent_round_robin() -> None:
    pair = Pair(window=MIB)
    pair.client.increment_flow_control_window(MIB)
    streams = [pair.call() for _ in range(3)]
    for stream in streams:
        pair.server.send_headers(stream, RESPONSE_HEADERS)
        pair.server.send(stream, bytes(3 * PART_BYTES))
        pair.server.send_trailers(stream, OK_TRAILERS)
    received = [event for event in pair.exchange() if isinstance(event, events.DataReceived)]
    assert [event.stream_id for event in received] == [stream.id for stream in streams] * 3


def test_large_frame_may_arrive_together_with_the_settings_ack() -> None:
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


def test_window_updates_are_batched() -> None:
    pair = Pair(window=MIB)
    number = pair.client.get_next_available_stream_id()
    pair.client.send_headers(number, REQUEST)
    pair.exchange()
    stream, updates = pair.opened[-1], 0
    pair.server.grow_window(stream, 4 * MIB)
    for _ in range(16 * MIB // PAYLOAD_BYTES_MAX):
        pair.client.send_data(number, bytes(PAYLOAD_BYTES_MAX))
        pair.server.credit(stream, PAYLOAD_BYTES_MAX)
        received = [event for event in pair.exchange() if isinstance(event, events.WindowUpdated)]
        updates += sum(event.stream_id == number for event in received)
    assert 8 <= updates <= 16


def test_unsent_response_data_is_limited() -> None:
    pair = Pair(window=0)
    stream = pair.call()
    pair.server.send(stream, bytes(MIB))
    with pytest.raises(BlixardError, match="1 MiB"):
        pair.server.send(stream, b"x")
    pair.client.reset_stream(stream.id)
    pair.exchange()
    pair.server.send(pair.call(), b"x")


def test_received_frames_are_processed_in_batches() -> None:
    client = H2Connection(H2Configuration(client_side=True))
    client.initiate_connection()
    for _ in range(2 * FRAMES):
        client.ping(b"12345678")
    buffer, data = FrameBuffer(), client.data_to_send()
    buffer.add(data)
    batches = [buffer.take_frames(FRAMES)]
    while buffer.has_more:
        batches.append(buffer.take_frames(FRAMES))
    assert b"".join(batches) == data
    assert len(batches) == 3


def test_client_gets_a_larger_frame_quota_while_no_other_client_is_busy() -> None:
    quota = FrameQuota()
    first, second = object(), object()
    assert quota.frames_for(first, 1.0) == FRAMES_SHARED
    assert quota.frames_for(first, 2.0) == FRAMES_EXCLUSIVE
    assert quota.frames_for(second, 2.0) == FRAMES_SHARED
    assert quota.frames_for(first, 2.0) == FRAMES_SHARED
    assert quota.frames_for(first, 3.0) == FRAMES_EXCLUSIVE


def test_keepalive_does_not_revoke_the_acknowledgement_of_goaway() -> None:
    pair = Pair(MIB)
    pair.server.drain()
    pair.server.ping()
    # The client of h2 closes on GOAWAY, so it gets only the two pings that follow that frame.
    output = pair.server.output(MIB)
    pair.client.receive_data(output[len(GoAwayFrame().serialize()) :])
    pair.server.receive(pair.client.data_to_send())
    assert pair.server.goaway_acked
