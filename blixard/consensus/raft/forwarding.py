"""Forwards proposals to the leader, one batch at a time while the next batch accumulates."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from blixard.aiokit.tasks import spawn
from blixard.consensus.ports import OutcomeUnknown
from blixard.consensus.raft.ports import Network
from blixard.consensus.raft.proposals import Proposal, Proposals
from blixard.model.errors import BlixardError


class Forwarding:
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
        self._resting = False
        # Keyed by leader, so that an unresponsive leader does not delay batches for its successor.
        self._asking: dict[int, asyncio.Task[None]] = {}

    def forward(self, leader: int) -> None:
        """Send the queued proposals, unless a batch sent to this leader is still unanswered."""
        if self._resting or leader in self._asking or not self._proposals.queued:
            return
        self._proposals.ask()
        self._asking[leader] = spawn(
            self._ask(leader, self._proposals.take()),
            name=f"consensus-propose-{leader}",
            on_failure=self._on_failure,
        )

    def resume(self) -> None:
        """Allow forwarding again, after a tick or a leader change."""
        self._resting = False

    async def close(self) -> None:
        """Cancel all requests in flight."""
        tasks = list(self._asking.values())
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks)

    async def _ask(self, leader: int, batch: list[Proposal]) -> None:
        proposals = self._proposals
        try:
            place = await self._network.propose(leader, [proposal.payload for proposal in batch])
        except BlixardError as error:
            if error.retry_after is None:
                _fail(batch, f"lost the connection to the leader: {error}")
            else:
                self._resting = True
                proposals.put_back(batch)
        except BaseException:  # cancellation or a bug
            _fail(batch, "this node is stopping")
            raise
        else:
            proposals.place(place, batch)
        finally:
            proposals.asked()
            del self._asking[leader]
            self._wake()


def _fail(batch: list[Proposal], why: str) -> None:
    for proposal in batch:
        proposal.fail(OutcomeUnknown(f"{why}; the command may have been applied"))
