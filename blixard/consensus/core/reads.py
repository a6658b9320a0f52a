"""Queues reads on the leader until a quorum confirms its leadership (thesis, 6.4)."""

from __future__ import annotations

from collections import deque
from typing import NamedTuple

from blixard.consensus.core.tracker import Tracker


class WaitingRead(NamedTuple):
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

    __slots__ = ("_answered", "_waiting", "before_commit", "round")

    def __init__(self) -> None:
        self.round = 0
        self._answered: dict[int, int] = {}
        self._waiting: deque[WaitingRead] = deque()
        # (requester, context) of reads that arrived before the leader committed in its own term.
        self.before_commit: list[tuple[int, bytes]] = []

    def add(self, index: int, requester: int, context: bytes) -> None:
        """Queue a read that arrived at commit index ``index``, and start a new round."""
        self.round += 1
        self._waiting.append(WaitingRead(self.round, index, requester, context))

    @property
    def heartbeat_context(self) -> bytes:
        """The latest pending round, which a heartbeat carries and its response echoes."""
        return self.round.to_bytes(8, "big") if self._waiting else b""

    def answered(self, node: int, number: int, tracker: Tracker) -> list[WaitingRead]:
        """Record that ``node`` acknowledged a round, and return the confirmed reads in order."""
        if number > self._answered.get(node, 0):
            self._answered[node] = number
        agreed = tracker.agreed(self._answered)
        passed: list[WaitingRead] = []
        while self._waiting and self._waiting[0].number <= agreed:
            passed.append(self._waiting.popleft())
        return passed

    @property
    def waiting(self) -> bool:
        """Whether a round is in progress."""
        return bool(self._waiting)
