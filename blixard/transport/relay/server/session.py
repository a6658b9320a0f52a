"""Serves the WebSocket of one authenticated client."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable
from typing import NoReturn

from aiohttp import web

from blixard.transport.relay import frames
from blixard.transport.relay.frames import FrameError, FrameType, Status
from blixard.transport.relay.server.limits import RateLimit, RelayLimits
from blixard.transport.relay.server.metrics import RelayMetrics
from blixard.transport.relay.websocket import Outbox, abort, read_frame

_THROTTLE_NOTICE_SECONDS = 1.0
_THROTTLE_MEMORY_SECONDS = 10.0
"""How long a client is still reported as rate limited after the relay last throttled it."""


class Session:
    """One connection of a client.

    :param token: the token that the client presented, or ''.
    """

    def __init__(
        self,
        websocket: web.WebSocketResponse,
        transport: asyncio.Transport,
        *,
        peer_id: str,
        token: str,
        limits: RelayLimits,
        metrics: RelayMetrics,
    ) -> None:
        self.peer_id = peer_id
        self.raw_id = bytes.fromhex(peer_id)
        self.token = token
        self.outbox = Outbox(limits.queue_bytes, metrics.dropped_frames.labels("queue_full").inc)
        self.close_reason = ""
        self._websocket = websocket
        self._transport = transport
        self._limits = limits
        self._metrics = metrics
        self._loop = asyncio.get_running_loop()
        self._unanswered_ping: bytes | None = None
        self._is_superseded = False
        self._throttled_at: float | None = None

    async def run(self, rate: RateLimit, forward: Callable[[Session, bytes], None]) -> None:
        """Exchange frames until the connection ends, and set `close_reason`.

        :param forward: called with each datagram frame.
        """
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self.outbox.write_to(self._websocket))
                tasks.create_task(self._send_pings())
                await self._read_frames(rate, forward)
        except* FrameError:
            self.close("protocol_error")
        except* TimeoutError:
            self.close("ping_timeout")
        except* OSError:
            self.close("disconnected")

    def close(self, reason: str) -> None:
        """Drop the connection without waiting for a client that may never read."""
        self.close_reason = self.close_reason or reason
        abort(self._transport)

    def set_superseded(self, superseded: bool) -> None:
        """Tell the client whether a newer connection receives the datagrams for its peer ID."""
        self._is_superseded = superseded
        self._send_status()

    async def _read_frames(
        self, rate: RateLimit, forward: Callable[[Session, bytes], None]
    ) -> NoReturn:
        while True:
            frame = await read_frame(self._websocket)
            if frame[0] in frames.SEND_TYPES:
                forward(self, frame)
            elif frame[0] == FrameType.PING:
                self.outbox.put_control(frames.pong_for(frame))
            elif frames.body_of(frame, FrameType.PONG, frames.PING_BYTES) == self._unanswered_ping:
                self._unanswered_ping = None
            if pause := rate.charge(len(frame), self._loop.time()):
                await self._throttle(pause)

    async def _throttle(self, seconds: float) -> None:
        """Stop reading for a while, so that TCP slows the client down."""
        now = self._loop.time()
        if self._throttled_at is None or now - self._throttled_at >= _THROTTLE_NOTICE_SECONDS:
            # The relay cannot answer the client's pings in time, because they are queued behind the
            # client's unread datagrams. Repeat the "rate limited" status, so that the client does
            # not consider the relay frozen.
            self._throttled_at = now
            self._send_status()
        self._metrics.throttled_seconds.inc(seconds)
        await asyncio.sleep(seconds)

    async def _send_pings(self) -> NoReturn:
        """Detect a client that has vanished or never reads.

        Such a client cannot echo the random payload of a ping.
        """
        while True:
            await asyncio.sleep(self._limits.ping_seconds)
            if self._throttled_at is not None and (
                self._loop.time() - self._throttled_at > _THROTTLE_MEMORY_SECONDS
            ):
                self._throttled_at = None
                self._send_status()
            if self._unanswered_ping is not None:
                if self._throttled_at is not None:
                    continue  # the answer may wait behind frames that the relay has not read yet
                raise TimeoutError
            self._unanswered_ping = os.urandom(frames.PING_BYTES)
            self.outbox.put_control(frames.encode(FrameType.PING, self._unanswered_ping))

    def _send_status(self) -> None:
        if self._is_superseded:
            status = Status.DUPLICATE_ID
        else:
            status = Status.HEALTHY if self._throttled_at is None else Status.RATE_LIMITED
        self.outbox.put_control(frames.status(self._websocket.ws_protocol or "", status))
