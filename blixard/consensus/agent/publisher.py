"""Streams committed entries from a Raft member to the agent nodes that follow it.

An agent node copies the log without being a Raft member. For each agent, the member keeps only a
log position and the frames (pieces of encoded updates) in flight, but no queue of entries. New
entries are collected and sent to all agents together, in rounds. The interval between rounds grows
with the number of agents, so that serving agents takes a bounded share of the member's time.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing, suppress

import structlog

from blixard.aiokit.tasks import cancel_and_wait_all, spawn
from blixard.aiokit.watermark import Watermark
from blixard.consensus.agent.batches import BatchCache
from blixard.consensus.agent.updates import Update, encode_frames
from blixard.consensus.core.errors import Compacted
from blixard.consensus.core.messages import Message, MessageKind
from blixard.consensus.raft.ports import Network
from blixard.consensus.raft.retention import LogRetention
from blixard.consensus.raft.runtime import Store
from blixard.consensus.storage.raft.snapshot_file import SnapshotFile
from blixard.model.errors import BlixardError, Code

HEARTBEAT_SECONDS = 1.0
"""Maximum time between two frames to an agent (the heartbeat interval)."""
DELAY_PER_AGENT_SECONDS = 0.001
"""The time that each connected agent adds to the interval between two rounds.

Sending one frame to an agent takes about a tenth of this time.
"""
SNAPSHOTS_MAX = 4
"""Maximum number of concurrent snapshot transfers to agents. Further transfers wait."""

_log = structlog.get_logger(__name__)


class UpdatePublisher:
    """Serves the agents that follow one member.

    :param applied: the member's applied index.
    :param changes: advances when the leader changes.
    :param head: returns the current leader, term and commit index, in an `Update` with no entries.
    """

    def __init__(
        self,
        store: Store,
        network: Network,
        *,
        applied: Watermark,
        changes: Watermark,
        head: Callable[[], Update],
        retention: LogRetention,
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._store = store
        self._network = network
        self._applied, self._changes = applied, changes
        self._head = head
        self._retention = retention
        self._on_failure = on_failure
        self._batches = BatchCache(store, head)
        self._agent_count = 0
        self._closed = False
        self._wakeup = Watermark()
        self._tasks: list[asyncio.Task[None]] = []
        self._snapshot_slots = asyncio.Semaphore(SNAPSHOTS_MAX)

    async def stream_updates(self, agent: int, after: int) -> AsyncGenerator[bytes, None]:
        """Yield update frames for an agent node that has applied up to index ``after``."""
        self._add_agent()
        _log.info("agent_follows", agent=agent, after=after)
        last_sent: Update | None = None
        try:
            while not self._closed:
                generation, head = self._wakeup.value, self._head()
                if after < self._batches.end:
                    try:
                        batch = await self._batches.batch_after(after)
                    except Compacted:
                        newest = self._store.newest_snapshot
                        assert newest is not None, "compacted entries are covered by a snapshot"
                        self._retention.hold(agent, newest.meta.index)
                        async with aclosing(self._transfer_snapshot(agent, newest)) as heartbeats:
                            async for frame in heartbeats:
                                yield frame
                        after = newest.meta.index
                        continue
                    for frame in batch.frames:
                        yield frame
                    after, last_sent = batch.last, None
                    self._retention.advance(agent, after)
                elif last_sent is None or (head.leader, head.term) != (
                    last_sent.leader,
                    last_sent.term,
                ):
                    last_sent = head
                    for frame in encode_frames(head):
                        yield frame
                else:
                    with suppress(TimeoutError):
                        async with asyncio.timeout(HEARTBEAT_SECONDS):
                            await self._wakeup.wait_for(generation + 1)
                            continue
                    last_sent = None
            raise BlixardError(Code.UNAVAILABLE, "this member is stopping", retry_after=0.1)
        finally:
            self._retention.release(agent)
            self._remove_agent()

    async def close(self) -> None:
        """End all streams, so that the agents switch to other members."""
        self._closed = True
        self._wakeup.close()
        await self._stop_tasks()

    def _add_agent(self) -> None:
        self._agent_count += 1
        if self._agent_count == 1:
            self._batches.reset(self._applied.value)
            for work in (self._batch_entries(), self._watch_leader()):
                self._tasks.append(spawn(work, name="agents", on_failure=self._on_failure))

    def _remove_agent(self) -> None:
        self._agent_count -= 1
        if not self._agent_count:
            for task in self._tasks:
                task.cancel()
            self._tasks.clear()
            self._batches.reset(0)

    async def _stop_tasks(self) -> None:
        tasks, self._tasks = self._tasks, []
        await cancel_and_wait_all(tasks)

    async def _batch_entries(self) -> None:
        async for _ in self._applied.watch():
            while self._batches.end < self._applied.value:
                self._batches.add_batch(self._applied.value)
                self._wake()
                await asyncio.sleep(0)
            await asyncio.sleep(self._agent_count * DELAY_PER_AGENT_SECONDS)

    async def _watch_leader(self) -> None:
        async for _ in self._changes.watch():
            self._wake()

    def _wake(self) -> None:
        self._wakeup.advance(self._wakeup.value + 1)

    async def _transfer_snapshot(
        self, agent: int, newest: SnapshotFile
    ) -> AsyncGenerator[bytes, None]:
        """Send a snapshot to an agent and yield heartbeat frames during the transfer."""
        sending = spawn(
            self._send_snapshot(agent, newest), name="snapshot to agent", on_failure=_ignore_error
        )
        try:
            while not sending.done():
                for frame in encode_frames(self._head()):
                    yield frame
                await asyncio.wait({sending}, timeout=HEARTBEAT_SECONDS)
            sending.result()
        finally:
            sending.cancel()

    async def _send_snapshot(self, agent: int, newest: SnapshotFile) -> None:
        own_id, snapshot = self._store.identity.node_id, newest.descriptor
        message = Message(MessageKind.SNAP, to=agent, sender=own_id, snapshot=snapshot)
        async with self._snapshot_slots:
            await self._network.send_snapshot(agent, message, newest)
        _log.info("snapshot_sent_to_agent", agent=agent, index=newest.meta.index)


def _ignore_error(error: BaseException) -> None:
    """Ignore a snapshot task's error here, because `_transfer_snapshot` raises the same error."""
