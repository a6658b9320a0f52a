"""Batches linearizable reads: reads that arrive during a ReadIndex round share the next round."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterable

from blixard.consensus.core.errors import ProposalDropped
from blixard.consensus.core.messages import ReadState
from blixard.model.errors import BlixardError, Code

Waiters = list[tuple[float, asyncio.Future[int]]]


class PendingReads:
    """The pending linearizable reads of one node.

    :param first_round: the initial round number. Must be random, so that a response to a request
        from before a restart is not mistaken for a current response.
    """

    def __init__(self, first_round: int) -> None:
        self._now = asyncio.get_running_loop().time
        self._round = first_round
        self._queued: Waiters = []
        self._in_flight: Waiters = []
        self._started_at = 0.0
        # The reads of rounds that were retried, by the round's context.
        self._retried: dict[bytes, Waiters] = {}
        # Rounds that the leader has confirmed, each with the index that must be applied first.
        self._confirmed: deque[tuple[int, Waiters]] = deque()

    def join(self) -> asyncio.Future[int]:
        """Join the next round. The future resolves to the read index once that is applied."""
        result: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self._queued.append((self._now(), result))
        return result

    @property
    def has_pending(self) -> bool:
        """Whether any read is waiting."""
        return bool(self._queued or self._in_flight or self._confirmed)

    def start_round(self, request_index: Callable[[bytes], None]) -> None:
        """Request a read index if reads are waiting and no round is in progress.

        :param request_index: a function that behaves like `RawNode.read_index`.
        """
        if not self._queued or self._in_flight:
            return
        self._round += 1
        try:
            request_index(self._context())
        except ProposalDropped:
            return  # no leader yet
        self._in_flight, self._queued = self._queued, []
        self._started_at = self._now()

    def retry_round(self, before: float = float("inf")) -> None:
        """Retry the current round, because its request may have been lost.

        Only a round that began earlier than the time ``before`` is retried.
        """
        if self._in_flight and self._started_at < before:
            # Remember this round's reads, so that a late response still confirms them. If late
            # responses were ignored, no read would complete while the round trip is longer than the
            # retry interval. A late response does not confirm the reads that arrived after this
            # round began.
            self._retried = {
                context: waiting
                for context, waiting in self._retried.items()
                if not all(result.done() for _, result in waiting)
            }
            self._retried[self._context()] = self._in_flight
            self._queued[:0], self._in_flight = self._in_flight, []

    def confirm(self, states: Iterable[ReadState]) -> None:
        """Record the leader's responses."""
        for state in states:
            if self._in_flight and state.context == self._context():
                self._confirmed.append((state.index, self._in_flight))
                self._in_flight = []
                self._retried.clear()
            elif waiting := self._retried.pop(state.context, None):
                self._confirmed.append((state.index, waiting))
                confirmed = set(waiting)
                self._queued = [read for read in self._queued if read not in confirmed]
                self._in_flight = [read for read in self._in_flight if read not in confirmed]

    def mark_applied(self, index: int) -> None:
        """Complete the reads whose read index has been applied."""
        while self._confirmed and self._confirmed[0][0] <= index:
            for _, result in self._confirmed.popleft()[1]:
                if not result.done():
                    result.set_result(index)

    def expire(self, before: float) -> None:
        """Fail unconfirmed reads that were submitted at or before the time ``before``."""
        self._queued = _expire_waiters(self._queued, before)
        self._in_flight = _expire_waiters(self._in_flight, before)

    def expire_confirmed(self, before: float) -> None:
        """Fail confirmed reads that were submitted at or before the time ``before``.

        Called while there is no leader, because their read index may then never be applied.
        """
        remaining = [
            (index, _expire_waiters(waiting, before)) for index, waiting in self._confirmed
        ]
        self._confirmed = deque((index, waiting) for index, waiting in remaining if waiting)

    def fail_all(self, error: BlixardError) -> None:
        """Fail all pending reads with ``error``."""
        all_reads = [*self._queued, *self._in_flight]
        for _, waiting in self._confirmed:
            all_reads += waiting
        self._queued, self._in_flight = [], []
        self._confirmed.clear()
        for _, result in all_reads:
            _fail(result, error)

    def _context(self) -> bytes:
        return self._round.to_bytes(8, "big")


def _expire_waiters(waiters: Waiters, before: float) -> Waiters:
    if not waiters or waiters[0][0] > before:
        return waiters
    error = BlixardError(
        Code.UNAVAILABLE,
        "this node cannot reach a leader: it is partitioned from the other nodes, or the cluster "
        "has lost quorum. Use another node, or try again",
        retry_after=1.0,
    )
    for since, result in waiters:
        if since <= before:
            _fail(result, error)
    return [read for read in waiters if read[0] > before]


def _fail(result: asyncio.Future[int], error: BlixardError) -> None:
    if not result.done():
        result.set_exception(BlixardError(error.code, error.message, retry_after=error.retry_after))
