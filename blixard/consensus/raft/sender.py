"""Sends the Raft core's outgoing messages and snapshots."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence

import structlog

from blixard.aiokit.tasks import cancel_and_wait_all, spawn
from blixard.consensus.core.messages import Message, MessageKind
from blixard.consensus.raft.commit_delay import HOLD_SECONDS, CommitDelay
from blixard.consensus.raft.ports import Network
from blixard.consensus.raft.retention import LogRetention
from blixard.consensus.raft.runtime import Store
from blixard.model.errors import BlixardError

_SNAP = MessageKind.SNAP

_log = structlog.get_logger(__name__)


class MessageSender:
    """Passes messages to the network, grouped by recipient.

    :param on_snapshot_sent: called after each snapshot transfer to report its outcome to the core.
    """

    def __init__(
        self,
        store: Store,
        network: Network,
        retention: LogRetention,
        *,
        on_snapshot_sent: Callable[[int, bool], None],
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._store = store
        self._network = network
        self._retention = retention
        self._on_snapshot_sent = on_snapshot_sent
        self._on_failure = on_failure
        self._snapshot_tasks: set[asyncio.Task[None]] = set()
        self._commit_delay = CommitDelay()
        self._timer: asyncio.TimerHandle | None = None
        self.mark_awaited = self._commit_delay.mark_awaited

    def send(self, messages: Sequence[Message]) -> None:
        """Send messages in order. Appends that only update the commit index may be delayed."""
        if not messages:
            return
        self._send(self._commit_delay.filter_messages(messages))
        if self._commit_delay and self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(HOLD_SECONDS, self.flush)

    def flush(self) -> None:
        """Send the delayed messages now."""
        self._stop_timer()
        self._send(self._commit_delay.take_held())

    def halt(self) -> None:
        """Discard the delayed messages."""
        self._stop_timer()
        self._commit_delay.take_held()

    def _stop_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _send(self, messages: Iterable[Message]) -> None:
        by_node: dict[int, list[Message]] = {}
        for message in messages:
            if message.kind is _SNAP:
                self._begin_snapshot(message)
            elif message.to in by_node:
                by_node[message.to].append(message)
            else:
                by_node[message.to] = [message]
        for node, batch in by_node.items():
            self._network.send(node, batch)

    async def close(self) -> None:
        """Cancel the snapshot transfers in progress."""
        tasks = list(self._snapshot_tasks)
        await cancel_and_wait_all(tasks)

    def _begin_snapshot(self, message: Message) -> None:
        task = spawn(
            self._send_snapshot(message),
            name=f"consensus-snapshot-to-{message.to}",
            on_failure=self._on_failure,
        )
        self._snapshot_tasks.add(task)
        task.add_done_callback(self._snapshot_tasks.discard)

    async def _send_snapshot(self, message: Message) -> None:
        arrived = False
        try:
            newest, snapshot = self._store.newest_snapshot, message.snapshot
            # If a newer snapshot has replaced the one in the message, report a failure. The core
            # then retries with the newer snapshot.
            if newest is not None and snapshot is not None and newest.meta == snapshot.meta:
                self._retention.hold(message.to, newest.meta.index)
                await self._network.send_snapshot(message.to, message, newest)
                arrived = True
        except (BlixardError, OSError) as error:
            _log.warning("snapshot_not_sent", to=message.to, reason=str(error))
        finally:
            if not arrived:
                self._retention.release(message.to)
            self._on_snapshot_sent(message.to, arrived)
