"""Queues reads on the leader until a quorum confirms its leadership (thesis, 6.4)."""

from __future__ import annotations

from collections import deque
from typing import NamedTuple

from blixard.consensus.core.tracker import Tracker


class PendingRead(NamedTuple):
    """A read that waits for a quorum to acknowledge round ``number``.

    ``read_at`` is the read index that is then granted.
    """

    number: int
    read_at: int
    requester: int
    context: bytes


class ReadQueue:
    """The leader's unconfirmed reads, in order of arrival.

    Each read starts a numbered round, and each heartbeat carries the latest number. The heartbeat
    with number N is therefore sent after the reads of rounds 1 to N have arrived. A response to
    that heartbeat proves that the responding node still accepted this leader after those reads
    arrived, so one response counts for all of them. Numbering restarts each time the node becomes
    leader. That is safe because responses to older heartbeats carry an earlier term and are
    ignored.
    """

    __slots__ = ("_acked_rounds", "_pending", "deferred", "round")

    def __init__(self) -> None:
        self.round = 0
        self._acked_rounds: dict[int, int] = {}
        self._pending: deque[PendingRead] = deque()
        # Reads that arrived before the leader had committed an entry of its own term, each as
        # (requester, context).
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
        quorum_round = tracker.quorum_value(self._acked_rounds)
        confirmed: list[PendingRead] = []
        while self._pending and self._pending[0].number <= quorum_round:
            confirmed.append(self._pending.popleft())
        return confirmed

    @property
    def has_pending(self) -> bool:
        """Whether a round is in progress."""
        return bool(self._pending)
