"""Forwards proposals to the leader. While one batch is in flight, the next batch accumulates."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from blixard.aiokit.tasks import cancel_and_wait_all, spawn
from blixard.consensus.ports import OutcomeUnknown
from blixard.consensus.raft.ports import Network
from blixard.consensus.raft.proposals import Proposal, Proposals
from blixard.model.errors import BlixardError


class ProposalForwarder:
    """Sends queued proposals to the leader. After a rejection, pauses until `resume` is called."""

    def __init__(
        self,
        network: Network,
        proposals: Proposals,
        *,
        wake: Callable[[], None],
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._network = network
        self._proposals = proposals
        self._wake = wake
        self._on_failure = on_failure
        self._paused = False
        # Keyed by leader, so that an unresponsive leader does not delay batches for its successor.
        self._in_flight: dict[int, asyncio.Task[None]] = {}

    def forward(self, leader: int) -> None:
        """Send the queued proposals, unless a batch sent to this leader is still unanswered."""
        if self._paused or leader in self._in_flight or not self._proposals.has_queued:
            return
        self._proposals.begin_forward()
        self._in_flight[leader] = spawn(
            self._send_batch(leader, self._proposals.take_batch()),
            name=f"consensus-propose-{leader}",
            on_failure=self._on_failure,
        )

    def resume(self) -> None:
        """End the pause that follows a rejection. Called on each tick and leader change."""
        self._paused = False

    async def close(self) -> None:
        """Cancel all requests in flight."""
        tasks = list(self._in_flight.values())
        await cancel_and_wait_all(tasks)

    async def _send_batch(self, leader: int, batch: list[Proposal]) -> None:
        proposals = self._proposals
        try:
            position = await self._network.propose(leader, [proposal.payload for proposal in batch])
        except BlixardError as error:
            if error.retry_after is None:
                _fail_batch(batch, f"lost the connection to the leader: {error}")
            else:
                self._paused = True
                proposals.requeue(batch)
        except BaseException:  # cancellation or a bug
            _fail_batch(batch, "this node is stopping")
            raise
        else:
            proposals.mark_appended(position, batch)
        finally:
            proposals.end_forward()
            del self._in_flight[leader]
            self._wake()


def _fail_batch(batch: list[Proposal], reason: str) -> None:
    for proposal in batch:
        proposal.fail(OutcomeUnknown(f"{reason}; the command may have been applied"))
