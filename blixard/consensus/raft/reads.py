"""Batches linearizable reads: reads that arrive during a ReadIndex round share the next round."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterable

from blixard.consensus.core.errors import ProposalDropped
from blixard.consensus.core.messages import ReadState
from blixard.model.errors import BlixardError, Code

Waiting = list[tuple[float, asyncio.Future[int]]]


class Reads:
    """The pending linearizable reads of one node.

    :param first: the initial round number. Must be random, so that a response to a request from
        before a restart is not mistaken for a current response.
    """

    def __init__(self, first: int) -> None:
        self._now = asyncio.get_running_loop().time
        self._round = first
        self._next: Waiting = []
        self._under_way: Waiting = []
        self._began = 0.0
        # Rounds that the leader has confirmed, each with the index that must be applied first.
        self._agreed: deque[tuple[int, Waiting]] = deque()

    def join(self) -> asyncio.Future[int]:
        """Join the next round. The future resolves to the read index once that is applied."""
        result: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self._next.append((self._now(), result))
        return result

    @property
    def pending(self) -> bool:
        """Whether any read is waiting."""
        return bool(self._next or self._under_way or self._agreed)

    def begin(self, ask: Callable[[bytes], None]) -> None:
        """Request a read index if reads are waiting and no round is in progress.

        :param ask: a function that behaves like `RawNode.read_index`.
        """
        if not self._next or self._under_way:
            return
        self._round += 1
        try:
            ask(self._context())
        except ProposalDropped:
            return  # no leader yet
        self._under_way, self._next = self._next, []
        self._began = self._now()

    def repeat(self, before: float = float("inf")) -> None:
        """Retry the current round if it began before ``before``; its request may have been lost."""
        if self._under_way and self._began < before:
            # The new round has a new context, so a late response to the old round is ignored.
            self._next[:0], self._under_way = self._under_way, []

    def agreed(self, states: Iterable[ReadState]) -> None:
        """Record the leader's responses."""
        for state in states:
            if self._under_way and state.context == self._context():
                self._agreed.append((state.index, self._under_way))
                self._under_way = []

    def applied(self, index: int) -> None:
        """Complete the reads whose read index has been applied."""
        while self._agreed and self._agreed[0][0] <= index:
            for _, result in self._agreed.popleft()[1]:
                if not result.done():
                    result.set_result(index)

    def expire(self, before: float) -> None:
        """Fail unconfirmed reads that were submitted up to ``before``."""
        self._next = _without_old(self._next, before)
        self._under_way = _without_old(self._under_way, before)

    def expire_agreed(self, before: float) -> None:
        """Fail old confirmed reads. Without a leader, their read index may never be applied."""
        agreed = [(index, _without_old(waiting, before)) for index, waiting in self._agreed]
        self._agreed = deque((index, waiting) for index, waiting in agreed if waiting)

    def refuse(self, error: BlixardError) -> None:
        """Fail all pending reads with ``error``."""
        all_reads = [*self._next, *self._under_way]
        for _, waiting in self._agreed:
            all_reads += waiting
        self._next, self._under_way = [], []
        self._agreed.clear()
        for _, result in all_reads:
            _fail(result, error)

    def _context(self) -> bytes:
        return self._round.to_bytes(8, "big")


def _without_old(waiting: Waiting, before: float) -> Waiting:
    if not waiting or waiting[0][0] > before:
        return waiting
    error = BlixardError(
        Code.UNAVAILABLE,
        "this node cannot reach a leader: it is partitioned from the other nodes, or the cluster "
        "has lost quorum. Use another node, or try again",
        retry_after=1.0,
    )
    for since, result in waiting:
        if since <= before:
            _fail(result, error)
    return [read for read in waiting if read[0] > before]


def _fail(result: asyncio.Future[int], error: BlixardError) -> None:
    if not result.done():
        result.set_exception(BlixardError(error.code, error.message, retry_after=error.retry_after))
