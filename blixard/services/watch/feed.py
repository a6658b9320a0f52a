"""Updates the rows (API views of resources) that Watch streams share, as the state changes."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import NamedTuple

from blixard.aiokit.pacing import paced
from blixard.aiokit.tasks import cancel_and_wait, spawn
from blixard.aiokit.turn_queue import Work
from blixard.aiokit.watermark import Watermark
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.services.base.node_context import NodeContext
from blixard.services.cluster.service import leader_name
from blixard.services.watch import cursor
from blixard.services.watch.snapshot import Snapshot, messages
from blixard.services.watch.tracker import Tracker

UPDATE_INTERVAL_SECONDS = 0.5
"""The changes within this time are combined into one update."""
IDLE_SECONDS = 4.0
"""How long an idle feed waits before it sends a heartbeat, on top of the update interval."""
QUORUM_TIMEOUT_SECONDS = 8.0
"""How long to wait for a quorum.

This time is long enough for a leader election, and shorter than a client's timeout of 15 s.
"""
_PAUSE_SECONDS = 0.001
"""The pause between two time slices of a long update.

During the pause, other calls can run for several event loop iterations. `sleep(0)` would allow only
one iteration.
"""


class Update(NamedTuple):
    """A snapshot of the rows, and the messages that describe its changes since the previous one."""

    snapshot: Snapshot
    cursor: str
    messages: tuple[r.WatchReply, ...]


class Feed:
    """The newest rows for one set of tenants and kinds. Must be closed.

    Only the newest update is kept, so a slow stream cannot make a queue grow.

    :param node_ctx: the context whose state is scoped to `tenants`.
    """

    def __init__(
        self, node_ctx: NodeContext, tenants: tuple[str, ...], kinds: tuple[r.WatchKind, ...]
    ) -> None:
        self.stream_count = 0
        self.error: BaseException | None = None
        self._node_ctx, self._tenants, self._kinds = node_ctx, tenants, kinds
        self._update: Update | None = None
        self._sequence = Watermark()
        self._task = spawn(self._run_paced(), name="watch feed", on_failure=self._fail)

    async def update_after(self, sequence: int) -> Update:
        """Wait for a snapshot with a higher sequence number, and return the newest update.

        :raises BlixardError: UNAVAILABLE if the node has lost the quorum or is stopping.
        """
        await self._sequence.wait_for(sequence + 1)
        if self.error is not None:
            raise self.error
        assert self._update is not None
        return self._update

    async def close(self) -> None:
        """Stop tracking the state."""
        await cancel_and_wait(self._task)

    def _fail(self, error: BaseException) -> None:
        self.error = error
        self._sequence.close()

    async def _run_paced(self) -> None:
        await paced(self._run(), Work("watch feeds", "Watch"))

    async def _run(self) -> None:
        node_ctx, tracker = self._node_ctx, Tracker(self._kinds)
        while True:
            index = applied_index(node_ctx)
            for snapshot in tracker.update(node_ctx.state, index, leader_name(node_ctx)):
                self._publish(snapshot)
                await asyncio.sleep(
                    UPDATE_INTERVAL_SECONDS if snapshot.complete else _PAUSE_SECONDS
                )
            if not tracker.has_backlog:
                await self._wait_for_change(index)

    def _publish(self, snapshot: Snapshot) -> None:
        position = ""
        if snapshot.complete:
            position = cursor.encode(snapshot.log_index, snapshot.state, self._tenants, self._kinds)
        now_ms = self._node_ctx.now_ms()
        shared = tuple(messages(snapshot, snapshot.changes, cursor=position, now_ms=now_ms))
        self._update = Update(snapshot, position, shared)
        self._sequence.advance(snapshot.sequence)

    async def _wait_for_change(self, index: int) -> None:
        """Wait until the log grows beyond `index`, or a heartbeat is due.

        A heartbeat tells the clients that their rows are current. But the log also stops growing on
        a node that is partitioned from the quorum, so check for a quorum before each heartbeat. A
        partitioned node's rows may be stale, and it would not learn that a client's token was
        revoked.
        """
        consensus = self._node_ctx.consensus
        with suppress(TimeoutError):
            async with asyncio.timeout(IDLE_SECONDS):
                await consensus.wait_applied(index + 1)
                return
        try:
            async with asyncio.timeout(QUORUM_TIMEOUT_SECONDS):
                await consensus.read_index()
        except TimeoutError:
            raise BlixardError(
                Code.UNAVAILABLE,
                f"node {self._node_ctx.node} cannot reach a quorum, so its view of the cluster may "
                "be stale: resume the stream on another node, or try again later",
                retry_after=1.0,
            ) from None


def applied_index(node_ctx: NodeContext) -> int:
    """Return the log index of the newest state.

    The consensus engine and the state machine each keep an applied index, and either can be behind.
    The state machine never sees the engine's internal entries. The engine may update its index only
    after the state machine has applied an entry.
    """
    return max(node_ctx.consensus.applied_index, node_ctx.state_machine.applied_index)
