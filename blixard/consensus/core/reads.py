"""Queues reads on the leader until a quorum confirms its leadership (thesis, 6.4)."""

from __future__ import annotations

from collections import deque
from typing import NamedTuple

from blixard.consensus.core.tracker import Tracker


class PendingRead(NamedTuple):
    """A read that is granted index ``read_at`` once a quorum acknowledges round ``number``."""

    number: int
    read_at: int
    requester: int
    context: bytes


class ReadQueue:
    """The leader's unconfirmed reads, in order of arrival.

    Rounds are numbered, and each heartbeat carries the latest number. A node that responds has
    accepted the leader after all reads up to that round arrived, so one response counts for all
    those reads. Numbering restarts with each leadership, which is safe because responses to an
    earlier leadership have an earlier term.
    """

    __slots__ = ("_acked_rounds", "_pending", "deferred", "round")

    def __init__(self) -> None:
        self.round = 0
        self._acked_rounds: dict[int, int] = {}
        self._pending: deque[PendingRead] = deque()
        # (requester, context) of reads that arrived before the leader committed in its own term.
        self.deferred: list[tuple[int, bytes]] = []

    def add(self, index: int, requester: int, context: bytes) -> None:
        """Queue a read that arrived at commit index ``index``, and start a new round."""
        self.round += 1
        self._pending.append(PendingRead(self.round, index, requester, context))

    @property
    def heartbeat_context(self) -> bytes:
        """The latest pending round, which a heartbeat carries and its response echoes."""
        return self.round.to_bytes(8, "big") if self._pending else b""

    def record_ack(self, node: int, number: int, tracker: Tracker) -> list[PendingRead]:
        """Record that ``node`` acknowledged a round, and return the confirmed reads in order."""
        if number > self._acked_rounds.get(node, 0):
            self._acked_rounds[node] = number
        agreed = tracker.quorum_value(self._acked_rounds)
        passed: list[PendingRead] = []
        while self._pending and self._pending[0].number <= agreed:
            passed.append(self._pending.popleft())
        return passed

    @property
    def has_pending(self) -> bool:
        """Whether a round is in progress."""
        return bool(self._pending)
