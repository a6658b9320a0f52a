"""Tracks this node's proposals from submission until their entries are applied.

Proposals are sent in batches, one batch at a time, to the appender (the elected node that writes to
the log). Each node has an offer key in etcd, which holds either the node's latest batch or a marker
that the batch has been appended. The appender writes that marker in the same transaction as the
append. Every write to the key is conditional on the key's mod revision. A batch is therefore never
appended twice, even if any node repeats a step.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from blixard.consensus.etcd.layout import CommandBatch, unpack
from blixard.consensus.etcd.messages import Item
from blixard.consensus.etcd.options import BATCH_BYTES_MAX, Options
from blixard.consensus.ports import OutcomeUnknown
from blixard.model.errors import BlixardError, Code, invalid

_RETRY_AFTER_SECONDS = 0.1


class _Proposal(NamedTuple):
    payload: bytes
    result: asyncio.Future[object]  # already done if the proposer was cancelled


@dataclass(slots=True)
class _SentBatch:
    """A batch's proposals, and the revision at which the batch was appended (0 if unknown)."""

    proposals: list[_Proposal]
    revision: int = 0


class Outbox:
    """The pending proposals of this node. Must be used from a single event loop.

    `revision` is the last known mod revision of this node's offer key. `offered` is true while the
    current batch is stored in that key.

    :param wake: called when there may be something to send.
    """

    def __init__(self, origin: str, options: Options, wake: Callable[[], None]) -> None:
        self.origin = origin
        self._wake = wake
        self.revision = 0
        self.offered = False
        self.drained = asyncio.Event()
        self.drained.set()
        self._options = options
        self._queue: deque[_Proposal] = deque()
        self._queued_bytes = 0
        self._sent: dict[int, _SentBatch] = {}  # batches awaiting results, by batch number
        self._number = 0
        self._current: CommandBatch | None = None
        self._applied_revision = 0

    def put(self, payload: bytes) -> asyncio.Future[object]:
        """Queue a command and return a future for its result.

        :raises BlixardError: INVALID_ARGUMENT for an empty or oversized payload, UNAVAILABLE if the
            queue is full.
        """
        if not payload:
            raise invalid("payload", "a command must not be empty")
        if len(payload) > BATCH_BYTES_MAX:
            raise invalid(
                "payload",
                f"a command of {len(payload)} bytes is too large: at most {BATCH_BYTES_MAX} with "
                "the etcd engine",
            )
        if (
            len(self._queue) >= self._options.queue_entries
            or self._queued_bytes + len(payload) > self._options.queue_bytes
        ):
            raise BlixardError(
                Code.UNAVAILABLE,
                f"{len(self._queue)} commands ({self._queued_bytes} bytes) are already waiting "
                "for etcd: try again",
                retry_after=_RETRY_AFTER_SECONDS,
            )
        proposal = _Proposal(payload, asyncio.get_running_loop().create_future())
        self._queue.append(proposal)
        self._queued_bytes += len(payload)
        self.drained.clear()
        self._wake()
        return proposal.result

    def current_batch(self) -> CommandBatch | None:
        """Return the batch to append next. It stays the same until it is appended or rejected."""
        if self._current is None and self._queue:
            batch = self._take_batch()
            self._number += 1
            self._sent[self._number] = _SentBatch(batch)
            payloads = tuple(proposal.payload for proposal in batch)
            self._current = CommandBatch(self.origin, self._number, payloads)
        return self._current

    def update_from_offer_key(self, items: Sequence[Item]) -> None:
        """Update the state from a read of this node's offer key."""
        if not items:
            self.revision, self.offered = 0, False
            return
        (item,) = items
        if item.revision < self.revision:
            return  # stale read: a later revision of the offer key is already known
        stored = unpack(item, CommandBatch)
        if stored.origin == self.origin and not stored.payloads:
            self.mark_appended(stored.number, item.revision)
            return
        self.revision = item.revision
        self.offered = stored.origin == self.origin

    def mark_offered(self, revision: int) -> None:
        """Record that the current batch was offered at `revision`. Ignores an old revision."""
        if revision > self.revision:
            self.revision, self.offered = revision, True

    def mark_appended(self, number: int, revision: int) -> None:
        """Record that the transaction at `revision` appended a batch and wrote its marker."""
        if revision > self.revision:
            self.revision, self.offered = revision, False
        if self._current is not None and self._current.number == number:
            self._current = None
            self._wake()  # the next batch can be sent
        if number in self._sent:
            self._sent[number].revision = revision
            self._fail_lost()

    def resolve(self, number: int, results: Sequence[object], revision: int) -> None:
        """Pass the results of a batch's applied entries to their proposers."""
        if (sent := self._sent.pop(number, None)) is not None:
            for proposal, result in zip(sent.proposals, results, strict=True):
                if not proposal.result.done():
                    proposal.result.set_result(result)
        self.mark_appended(number, revision)
        self._check_drained()

    def mark_applied(self, revision: int) -> None:
        """Record that the local state includes the entire log as of `revision`."""
        self._applied_revision = revision
        self._fail_lost()

    def fail_queued(self, error: Callable[[], BlixardError]) -> None:
        """Fail the proposals that have not been sent and so are definitely not in the log."""
        _fail_all(self._queue, error)
        self._queue.clear()
        self._queued_bytes = 0
        self._check_drained()

    def fail_current(self, error: Callable[[], BlixardError]) -> None:
        """Fail the current batch. It must be certain that the batch will never be in the log."""
        assert self._current is not None
        _fail_all(self._sent.pop(self._current.number).proposals, error)
        self._current = None
        self._check_drained()

    def fail_sent(self, error: Callable[[], BlixardError]) -> None:
        """Fail the proposals that have been sent and whose outcome is unknown."""
        for sent in self._sent.values():
            _fail_all(sent.proposals, error)
        self._sent.clear()
        self._current = None
        self._check_drained()

    def _fail_lost(self) -> None:
        """Fail the batches whose entries this node skipped by restoring a snapshot.

        This node never applied those entries, so their results are unknown.
        """
        lost = [n for n, sent in self._sent.items() if 0 < sent.revision <= self._applied_revision]
        for number in lost:
            _fail_all(self._sent.pop(number).proposals, _result_lost_error)
        if lost:
            self._check_drained()

    def _take_batch(self) -> list[_Proposal]:
        batch: list[_Proposal] = []
        size = 0
        while self._queue and len(batch) < self._options.batch_entries:
            size += len(self._queue[0].payload)
            if size > BATCH_BYTES_MAX:
                break
            batch.append(self._queue.popleft())
            self._queued_bytes -= len(batch[-1].payload)
        return batch

    def _check_drained(self) -> None:
        if not self._queue and not self._sent:
            self.drained.set()


def _result_lost_error() -> BlixardError:
    return OutcomeUnknown(
        "the command is in the log, but this node was too far behind to see its result"
    )


def _fail_all(proposals: Iterable[_Proposal], error: Callable[[], BlixardError]) -> None:
    for proposal in proposals:
        if not proposal.result.done():
            # Create a separate exception per proposal, because raising it adds a traceback.
            proposal.result.set_exception(error())
