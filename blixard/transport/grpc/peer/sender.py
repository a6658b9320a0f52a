"""Sends Raft messages to one node over a peer stream, and reconnects when the stream fails."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from contextlib import suppress

import structlog

from blixard.aiokit.tasks import cancel_and_wait, spawn
from blixard.consensus.core.messages import Message, MessageKind
from blixard.model.errors import BlixardError
from blixard.transport.grpc.peer.outbox import Outbox
from blixard.transport.lines import MESSAGES, Lines

PAUSE_MIN_SECONDS = 0.05
PAUSE_MAX_SECONDS = 0.5

_log = structlog.get_logger(__name__)


class Sender:
    """Queues and sends the Raft messages for one node.

    :param encode: encodes a message.
    :param lost: called on the event loop when recent messages may have been lost.
    :param met: called with the node and the ``HOST:PORT`` at which the node was reached.
    :param absent: called with the node and the address at which the node was not reached.
    :param on_failure: called with an unexpected exception.
    """

    def __init__(
        self,
        member: int,
        lines: Lines,
        *,
        encode: Callable[[Message], bytes],
        lost: Callable[[int], None],
        met: Callable[[int, str], None],
        absent: Callable[[int, str], None],
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._member = member
        self._lines = lines
        self._encode = encode
        self._lost = lost
        self._met = met
        self._absent = absent
        self._outbox = Outbox()
        self._work = asyncio.Event()
        self._awake = asyncio.Event()
        self._pause = PAUSE_MIN_SECONDS
        self._connected = False
        self._said = self._target = ""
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
            # Deferred, to avoid re-entering the Raft code that is calling.
            asyncio.get_running_loop().call_soon(self._lost, self._member)
        self._work.set()

    def wake(self) -> None:
        """Connect now unless already connected, because the node is known to be up."""
        self._awake.set()
        self._work.set()

    async def close(self) -> None:
        """Stop sending."""
        await cancel_and_wait(self._task)

    async def _run(self) -> None:
        while True:
            await self._work.wait()
            self._awake.clear()
            try:
                await self._converse()
            except BlixardError as error:
                self._broken(error)
                with suppress(TimeoutError):
                    async with asyncio.timeout(self._pause):
                        await self._awake.wait()
                self._pause = min(2 * self._pause, PAUSE_MAX_SECONDS)

    async def _converse(self) -> None:
        """Send until a better connection exists.
        :raises BlixardError: if the stream fails.
        """
        line = self._lines.open(self._member, MESSAGES, on_end=self._work.set)
        self._target = line.target
        try:
            await line.accepted()
            _log.info("connected to a member", member=self._member, address=line.target)
            self._connected, self._said, self._pause = True, "", PAUSE_MIN_SECONDS
            self._met(self._member, line.target)
            while self._outbox.amid or not line.old:
                if self._outbox:
                    await line.write(self._outbox.take())
                else:
                    line.check()
                    self._work.clear()
                    await self._work.wait()
            await line.finish()
        finally:
            line.close()

    def _broken(self, error: BlixardError) -> None:
        """Drop the queue, which would be stale after a reconnect, and let Raft resend."""
        if str(error) != self._said:
            _log.warning(
                "failed to send Raft messages to a member", member=self._member, error=str(error)
            )
        self._said = str(error)
        if not self._connected:
            self._absent(self._member, self._target)
        self._lines.revive(self._member, MESSAGES)
        if self._outbox.clear() or self._connected:
            self._lost(self._member)
        self._connected = False
        if not self._awake.is_set():
            self._work.clear()
