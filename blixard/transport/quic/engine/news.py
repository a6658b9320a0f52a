"""Collects a connection's pending events, grouped by kind."""

from __future__ import annotations

from dataclasses import dataclass, field

from aioquic.quic import events

from blixard.transport.quic.engine.core import Core


@dataclass(slots=True)
class News:
    """The events of one burst.

    :param arrived: the received data by stream, in order.
    :param ended: streams that the peer has finished.
    :param broken: streams that the peer has aborted, with the error code.
    :param issued: new connection IDs.
    :param retired: retired connection IDs.
    :param gone: the connection has terminated completely.
    """

    arrived: dict[int, list[bytes]] = field(default_factory=dict)
    ended: set[int] = field(default_factory=set)
    broken: list[tuple[int, int]] = field(default_factory=list)
    issued: list[bytes] = field(default_factory=list)
    retired: list[bytes] = field(default_factory=list)
    gone: bool = False


def take(core: Core) -> News:
    """Remove and return the connection's pending events."""
    news = News()
    while (event := core.next_event()) is not None:
        if isinstance(event, events.StreamDataReceived):
            news.arrived.setdefault(event.stream_id, []).append(event.data)
            if event.end_stream:
                news.ended.add(event.stream_id)
        elif isinstance(event, events.StreamReset | events.StopSendingReceived):
            news.broken.append((event.stream_id, event.error_code))
        elif isinstance(event, events.ConnectionIdIssued):
            news.issued.append(event.connection_id)
        elif isinstance(event, events.ConnectionIdRetired):
            news.retired.append(event.connection_id)
        elif isinstance(event, events.ConnectionTerminated):
            news.gone = True
    return news
