"""Tracks proposals while they wait to be appended to the log and then to be applied.

Terms never decrease along a log. So once an entry of a later term is applied, every unapplied entry
of an earlier term is definitely lost. The command of a lost entry is proposed again.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Sequence

from blixard.consensus.core.messages import Entry
from blixard.consensus.ports import OutcomeUnknown
from blixard.consensus.raft.options import Options
from blixard.consensus.raft.ports import LogPosition
from blixard.consensus.storage.record import PAYLOAD_BYTES_MAX
from blixard.model.errors import BlixardError, Code, invalid

RETRY_SECONDS = 0.1
RESULTS_MAX = 65_536


class Proposal:
    """A pending proposal, with the future for its result and its submission time.

    ``payload`` is empty for a configuration change. If the entry of such a change is lost, the
    proposal fails instead of being retried.
    """

    __slots__ = ("payload", "result", "submitted_at")

    def __init__(self, payload: bytes, result: asyncio.Future[object], submitted_at: float) -> None:
        self.payload = payload
        self.result = result
        self.submitted_at = submitted_at

    def resolve(self, result: object) -> None:
        """Pass the result of `apply` to the proposer, unless the proposer was cancelled."""
        if not self.result.done():
            self.result.set_result(result)

    def fail(self, error: BlixardError) -> None:
        """Fail the proposal.

        ``error`` must not be used for another proposal, because each raise extends its traceback.
        """
        if not self.result.done():
            self.result.set_exception(error)


class Proposals:
    """The pending proposals of one node. The queue is bounded in entries and in bytes."""

    def __init__(self, options: Options) -> None:
        self._options = options
        self._now = asyncio.get_running_loop().time
        self._queue: deque[Proposal] = deque()
        self._bytes = 0
        # By term, then index.
        self._appended: dict[int, dict[int, Proposal]] = {}
        self._applied = self._term = 0
        # While a forwarded batch is unanswered, keep the results of all applied entries. The
        # leader's reply says which entries hold the batch, and may arrive after those entries have
        # been applied.
        self._forwards_in_flight = 0
        self._results: dict[int, tuple[int, object]] = {}

    @property
    def has_queued(self) -> bool:
        """Whether any proposal is waiting to be appended."""
        return bool(self._queue)

    @property
    def has_pending(self) -> bool:
        """Whether any proposal is waiting for its result."""
        return bool(self._queue or self._forwards_in_flight or any(self._appended.values()))

    def put(self, payload: bytes) -> asyncio.Future[object]:
        """Queue a command and return a future for its result.

        Raises INVALID_ARGUMENT for an empty or oversized payload, UNAVAILABLE if the queue is full.
        """
        check_payload(payload)
        options = self._options
        if (
            len(self._queue) >= options.queue_entries
            or self._bytes + len(payload) > options.queue_bytes
        ):
            raise BlixardError(
                Code.UNAVAILABLE,
                f"{len(self._queue)} commands ({self._bytes} bytes) are already waiting to be "
                "appended to the log: try again",
                retry_after=RETRY_SECONDS,
            )
        result: asyncio.Future[object] = asyncio.get_running_loop().create_future()
        self._queue.append(Proposal(payload, result, self._now()))
        self._bytes += len(payload)
        return result

    def take_batch(self) -> list[Proposal]:
        """Dequeue the next batch. The batch has at least one proposal unless the queue is empty."""
        queue, options = self._queue, self._options
        batch: list[Proposal] = []
        size = 0
        while queue and len(batch) < options.batch_entries:
            size += len(queue[0].payload)
            if batch and size > options.batch_bytes:
                break
            batch.append(queue.popleft())
            self._bytes -= len(batch[-1].payload)
        return batch

    def requeue(self, batch: Sequence[Proposal]) -> None:
        """Put proposals that were not appended back at the front of the queue."""
        self._queue.extendleft(reversed(batch))
        self._bytes += sum([len(proposal.payload) for proposal in batch])

    # Proposals in the log.

    def mark_appended(self, position: LogPosition, batch: Sequence[Proposal]) -> None:
        """Record that ``batch`` is in a leader's log, starting at ``position``."""
        term = position.term
        by_index = self._appended.setdefault(term, {})
        for index, proposal in enumerate(batch, position.index):
            if index > self._applied and term >= self._term:
                by_index[index] = proposal
            elif (applied := self._results.get(index)) is None:
                # Either a later term has begun, so the entry is lost, or this node skipped the
                # entry by restoring a snapshot, so its result is unknown.
                self._resolve_without_result(proposal, lost=index > self._applied)
            elif applied[0] == term:
                proposal.resolve(applied[1])
            else:
                self._retry(proposal)

    def mark_applied(self, entry: Entry, result: object) -> None:
        """Record that ``entry`` has been applied. Must be called for every entry, in order."""
        term, index = entry.term, entry.index
        if term != self._term:
            self._term = term
            self._retry_earlier_terms(term)
        self._applied = index
        if self._forwards_in_flight:
            self._results[index] = (term, result)
            if len(self._results) > RESULTS_MAX:
                del self._results[next(iter(self._results))]
        by_index = self._appended.get(term)
        if by_index and (proposal := by_index.pop(index, None)) is not None:
            proposal.resolve(result)

    def mark_restored(self, index: int, term: int) -> None:
        """Record that a snapshot ending at this index and term has replaced the state."""
        self._applied, self._term = index, max(term, self._term)
        self._results.clear()
        for entry_term in [entry_term for entry_term in self._appended if entry_term <= term]:
            by_index = self._appended[entry_term]
            for entry_index in [
                entry_index for entry_index in by_index if entry_index <= index or entry_term < term
            ]:
                self._resolve_without_result(by_index.pop(entry_index), lost=entry_index > index)

    def _retry_earlier_terms(self, term: int) -> None:
        for old in [old for old in self._appended if old < term]:
            for proposal in self._appended.pop(old).values():
                self._retry(proposal)

    def _resolve_without_result(self, proposal: Proposal, *, lost: bool) -> None:
        if lost:
            self._retry(proposal)
        else:
            proposal.fail(
                OutcomeUnknown(
                    "this node caught up from a snapshot, so the command may have been applied"
                )
            )

    def _retry(self, proposal: Proposal) -> None:
        """Requeue a proposal that is definitely not in the log, unless it has timed out."""
        if proposal.result.done():
            return
        if not proposal.payload:
            proposal.fail(_no_leader_error("the leader changed before the change was committed"))
        elif self._now() - proposal.submitted_at > self._options.leader_wait_seconds:
            proposal.fail(
                _no_leader_error("the leader changed repeatedly before the command was committed")
            )
        else:
            self.requeue((proposal,))

    # Forwarding to the leader.

    def begin_forward(self) -> None:
        """Record that a batch is being forwarded to the leader."""
        self._forwards_in_flight += 1

    def end_forward(self) -> None:
        """Record that a forwarded batch has been answered or has failed."""
        self._forwards_in_flight -= 1
        if not self._forwards_in_flight:
            self._results.clear()

    # Waiting, timeouts and failures.

    def await_entry(self, position: LogPosition) -> asyncio.Future[object]:
        """Return a future for the result of a configuration change, which bypasses the queue."""
        result: asyncio.Future[object] = asyncio.get_running_loop().create_future()
        self.mark_appended(position, (Proposal(b"", result, self._now()),))
        return result

    def expire(self, before: float) -> None:
        """Fail the proposals that were submitted at or before the time ``before``.

        Called when there has been no leader for a long time.
        """
        while self._queue and self._queue[0].submitted_at <= before:
            proposal = self._queue.popleft()
            self._bytes -= len(proposal.payload)
            proposal.fail(
                _no_leader_error(
                    "this node cannot reach a leader: it is partitioned from the other nodes, or "
                    "the cluster has lost quorum"
                )
            )
        for by_index in self._appended.values():
            for index in [
                entry_index
                for entry_index, proposal in by_index.items()
                if proposal.submitted_at <= before
            ]:
                by_index.pop(index).fail(
                    OutcomeUnknown(
                        "the command is in the log of some members, but no quorum is responding: "
                        "it may still be applied"
                    )
                )

    def fail_withdrawn(self, after: int, error: BlixardError) -> None:
        """Fail the proposals above index ``after``, whose entries the leader failed to store."""
        for by_index in self._appended.values():
            for index in [entry_index for entry_index in by_index if entry_index > after]:
                by_index.pop(index).fail(copy_error(error))

    def fail_all(self, error: BlixardError, unknown_outcome_message: str) -> None:
        """Fail all proposals with ``error``.

        If ``error`` is UNAVAILABLE, proposals that are already in a log get `OutcomeUnknown` with
        ``unknown_outcome_message`` instead, because they may still be committed.
        """
        while batch := self.take_batch():
            for proposal in batch:
                proposal.fail(copy_error(error))
        appended, self._appended = self._appended, {}
        for by_index in appended.values():
            for proposal in by_index.values():
                proposal.fail(
                    OutcomeUnknown(unknown_outcome_message)
                    if error.code is Code.UNAVAILABLE
                    else copy_error(error)
                )


def check_payload(payload: bytes) -> None:
    """Raise INVALID_ARGUMENT if the payload is empty or too large for the log."""
    if not payload:
        raise invalid("payload", "a command must not be empty")
    if len(payload) > PAYLOAD_BYTES_MAX:
        raise invalid(
            "payload",
            f"a command of {len(payload)} bytes is too large: at most {PAYLOAD_BYTES_MAX}",
        )


def copy_error(error: BlixardError) -> BlixardError:
    """Copy an error for one waiter, because a raised exception accumulates a traceback."""
    return BlixardError(error.code, error.message, field=error.field, retry_after=error.retry_after)


def _no_leader_error(reason: str) -> BlixardError:
    return BlixardError(
        Code.UNAVAILABLE, f"{reason}; nothing was changed, try again", retry_after=1.0
    )
