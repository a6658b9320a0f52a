"""Collects a connection's pending events, grouped by kind."""

from __future__ import annotations

from dataclasses import dataclass, field

from aioquic.quic import events

from blixard.transport.quic.engine.core import CoreConnection


@dataclass(slots=True)
class EventBatch:
    """The events from one burst of received datagrams.

    :param received: the received data by stream, in order.
    :param finished: streams that the peer has finished.
    :param resets: streams that the peer has aborted, with the error code.
    :param issued_ids: new connection IDs.
    :param retired_ids: retired connection IDs.
    :param terminated: the connection has terminated completely.
    """

    received: dict[int, list[bytes]] = field(default_factory=dict)
    finished: set[int] = field(default_factory=set)
    resets: list[tuple[int, int]] = field(default_factory=list)
    issued_ids: list[bytes] = field(default_factory=list)
    retired_ids: list[bytes] = field(default_factory=list)
    terminated: bool = False


def collect_events(core: CoreConnection) -> EventBatch:
    """Remove and return the connection's pending events."""
    batch = EventBatch()
    while (event := core.next_event()) is not None:
        if isinstance(event, events.StreamDataReceived):
            batch.received.setdefault(event.stream_id, []).append(event.data)
            if event.end_stream:
                batch.finished.add(event.stream_id)
        elif isinstance(event, events.StreamReset | events.StopSendingReceived):
            batch.resets.append((event.stream_id, event.error_code))
        elif isinstance(event, events.ConnectionIdIssued):
            batch.issued_ids.append(event.connection_id)
        elif isinstance(event, events.ConnectionIdRetired):
            batch.retired_ids.append(event.connection_id)
        elif isinstance(event, events.ConnectionTerminated):
            batch.terminated = True
    return batch
