"""Offers pieces by their checksums, and sends only the blocks that the replica node lacks.

`blixard.replication.bases` is the receiving side.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Collection, Sequence
from functools import partial

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.contract.checkpoints import BLOCK_BYTES, Extent
from blixard.hypervisor.disks import extents
from blixard.replication.checksums import checksum
from blixard.replication.pieces import Piece, build_piece
from blixard.replication.protocol import (
    ConnectionLostError,
    Has,
    Missing,
    Offer,
    Plan,
    ReplicationConnection,
    Stored,
)

_OFFERS_MAX = 8
"""The number of unanswered offers. More than one hides the round trip, but each holds its data."""


def disks_to_offer(replica_state: Has, plan: Plan) -> Collection[str]:
    """Return the keys of the disks that have a base, and whose full transfer begins or resumes."""
    complete = set() if replica_state.whole is None else replica_state.whole.files
    newest = {} if replica_state.newest is None else replica_state.newest.disks
    resumed = {key for key, disk in newest.items() if disk.file not in complete}
    return (plan.new | resumed) & replica_state.bases


class Offers:
    """The offers of one connection. `receive_replies` must run while pieces are offered."""

    def __init__(self, connection: ReplicationConnection, timeout_seconds: float) -> None:
        self._connection = connection
        self._timeout_seconds = timeout_seconds
        self._unanswered: deque[tuple[Piece, bytes]] = deque()
        self._answers: asyncio.Queue[Missing] = asyncio.Queue()

    async def receive_replies(self) -> Stored:
        """Collect the answers to offers, and return the replica node's last message."""
        while True:
            message, _ = await self._connection.receive(timeout_seconds=None)
            if isinstance(message, Stored):
                return message
            if not isinstance(message, Missing) or self._answers.qsize() >= len(self._unanswered):
                raise self._connection.protocol_error()
            self._answers.put_nowait(message)

    async def offer(self, piece: Piece, data: bytes) -> None:
        """Offer a piece. Its missing blocks are sent by a later call, or by `flush`."""
        self._unanswered.append((piece, data))
        offer = await in_thread(partial(_build_offer, piece, data))
        await self._connection.send(offer, timeout_seconds=self._timeout_seconds)
        if len(self._unanswered) >= _OFFERS_MAX:
            await self._send_missing()

    async def flush(self) -> None:
        """Send the missing blocks of all offered pieces."""
        while self._unanswered:
            await self._send_missing()

    async def _send_missing(self) -> None:
        connection, seconds = self._connection, self._timeout_seconds
        try:
            async with asyncio.timeout(seconds):
                answer = await self._answers.get()
        except TimeoutError:
            why = f"{connection.peer} has not responded for {seconds:g} seconds"
            raise ConnectionLostError(why) from None
        piece, data = self._unanswered.popleft()
        if answer.extents:
            missing = await in_thread(partial(_select, piece, data, answer.extents))
            await connection.send(*missing, timeout_seconds=seconds)


def _build_offer(piece: Piece, data: bytes) -> Offer:
    checksums = {
        extent.offset + at: checksum(part[at : at + BLOCK_BYTES])
        for extent, part in piece.parts(data)
        for at in range(0, len(part), BLOCK_BYTES)
    }
    return Offer(piece.disk, piece.extents, checksums)


def _select(piece: Piece, data: bytes, wanted: Sequence[Extent]) -> tuple[Piece, bytes]:
    selected = (
        (found, bytes(part[found.offset - extent.offset :][: found.length]))
        for extent, part in piece.parts(data)
        for found in extents.intersect([extent], wanted)
    )
    return build_piece(piece.disk, selected)
