"""Sends Raft messages to one node over a peer stream, and reconnects when the stream fails.

A peer stream is a long-lived, bidirectional stream of frames between two nodes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable

import structlog

from blixard.aiokit.tasks import cancel_and_wait, spawn
from blixard.aiokit.wakeup import wait_for_event
from blixard.consensus.core.messages import Message, MessageKind
from blixard.model.errors import BlixardError
from blixard.transport.grpc.peer.outbox import Outbox
from blixard.transport.peer_streams import MESSAGES, PeerStreams

BACKOFF_MIN_SECONDS = 0.05
BACKOFF_MAX_SECONDS = 0.5

_log = structlog.get_logger(__name__)


class Sender:
    """Queues and sends the Raft messages for one node.

    :param encode: encodes a message.
    :param on_lost: called on the event loop when recent messages may have been lost.
    :param on_reached: called with the node and the ``HOST:PORT`` at which the node was reached.
    :param on_unreachable: called with the node and the address at which the node was not reached.
    :param on_failure: called with an unexpected exception.
    """

    def __init__(
        self,
        member: int,
        streams: PeerStreams,
        *,
        encode: Callable[[Message], bytes],
        on_lost: Callable[[int], None],
        on_reached: Callable[[int, str], None],
        on_unreachable: Callable[[int, str], None],
        on_failure: Callable[[BaseException], None],
        has_recent_join: Callable[[], bool] = lambda: False,
    ) -> None:
        self._member = member
        self._has_recent_join = has_recent_join
        self._was_reached = False
        self._streams = streams
        self._encode = encode
        self._on_lost = on_lost
        self._on_reached = on_reached
        self._on_unreachable = on_unreachable
        self._outbox = Outbox()
        self._work = asyncio.Event()
        self._retry_now = asyncio.Event()
        self._backoff = BACKOFF_MIN_SECONDS
        self._connected = False
        self._last_logged_error = self._target = ""
        self._task = spawn(self._run(), name=f"send to member {member}", on_failure=on_failure)

    def send(self, messages: Iterable[Message]) -> None:
        """Queue messages without blocking."""
        all_queued = True
        for message in messages:
            if message.kind is MessageKind.HEARTBEAT:
                self._outbox.put_heartbeat(self._encode(message))
            else:
                all_queued &= self._outbox.put(self._encode(message))
        if not all_queued:
            # Report the loss in a later loop iteration. The Raft driver is calling this method and
            # must not be re-entered.
            asyncio.get_running_loop().call_soon(self._on_lost, self._member)
        self._work.set()

    def wake(self) -> None:
        """Connect now, skipping any backoff. Call this method when the node is known to be up."""
        self._retry_now.set()
        self._work.set()

    async def close(self) -> None:
        """Stop sending."""
        await cancel_and_wait(self._task)

    async def _run(self) -> None:
        while True:
            await self._work.wait()
            self._retry_now.clear()
            try:
                await self._run_stream()
            except BlixardError as error:
                self._on_stream_failure(error)
                await wait_for_event(self._retry_now, self._backoff)
                self._backoff = min(2 * self._backoff, BACKOFF_MAX_SECONDS)

    async def _run_stream(self) -> None:
        """Open a stream and send messages on it.

        Return once the stream's connection has been superseded, for example after an address
        change. The caller then opens a stream on the new connection.

        :raises BlixardError: if the stream fails.
        """
        stream = self._streams.open(self._member, MESSAGES, on_end=self._work.set)
        self._target = stream.target
        try:
            await stream.wait_accepted()
            _log.info("connected to a member", member=self._member, address=stream.target)
            self._connected, self._last_logged_error, self._backoff = True, "", BACKOFF_MIN_SECONDS
            self._was_reached = True
            self._on_reached(self._member, stream.target)
            while self._outbox.is_mid_batch or not stream.is_superseded:
                if self._outbox:
                    await stream.write(self._outbox.next_frame())
                else:
                    stream.check()
                    self._work.clear()
                    await self._work.wait()
            await stream.finish()
        finally:
            stream.close()

    def _on_stream_failure(self, error: BlixardError) -> None:
        """Drop the queue, which would be stale after a reconnect, and let Raft resend."""
        if not self._was_reached and self._has_recent_join():
            # A host is admitted before it has restarted with its new certificate.
            _log.debug("a member is not reachable yet", member=self._member, error=str(error))
        elif str(error) != self._last_logged_error:
            _log.warning(
                "failed to send Raft messages to a member", member=self._member, error=str(error)
            )
            self._last_logged_error = str(error)
        if not self._connected:
            self._on_unreachable(self._member, self._target)
        self._streams.reset_backoff(self._member, MESSAGES)
        if self._outbox.clear() or self._connected:
            self._on_lost(self._member)
        self._connected = False
        if not self._retry_now.is_set():
            self._work.clear()
