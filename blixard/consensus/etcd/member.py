"""Assembles the components of a running etcd engine and runs its three tasks.

- `blixard.consensus.etcd.session` renews this node's lease and campaigns to be the appender, the
  one node that writes to the log.
- `blixard.consensus.etcd.sender` appends this node's proposals, or offers them to the appender.
- `blixard.consensus.etcd.follower` applies the log and passes results to the proposers. Despite its
  name, this task runs on every node, including the appender.

Snapshots are taken in separate tasks.
"""

from __future__ import annotations

import asyncio
import os
import secrets
import socket
from collections.abc import Callable
from functools import partial

import structlog

from blixard.aiokit.tasks import spawn
from blixard.aiokit.watermark import Watermark
from blixard.consensus.core.messages import ConfState
from blixard.consensus.etcd.client import EtcdClient
from blixard.consensus.etcd.errors import EtcdError
from blixard.consensus.etcd.follower import Follower
from blixard.consensus.etcd.head import HeadReader
from blixard.consensus.etcd.layout import Layout, Registration
from blixard.consensus.etcd.membership import EtcdMembership
from blixard.consensus.etcd.options import Options
from blixard.consensus.etcd.outbox import Outbox
from blixard.consensus.etcd.sender import Sender
from blixard.consensus.etcd.session import LeaseSession
from blixard.consensus.etcd.snapshots import Snapshotter
from blixard.consensus.ports import OutcomeUnknown, StateMachine
from blixard.consensus.storage.raft.identity import Identity
from blixard.model.errors import BlixardError, Code

_log = structlog.get_logger(__name__)


class Member:
    """A running node. Call `recover`, `start`, `finish` and `stop` in this order.

    See `EtcdEngine` for the parameters.
    """

    def __init__(
        self,
        client: EtcdClient,
        layout: Layout,
        machine: StateMachine,
        *,
        name: str,
        identity: Identity,
        configuration: Callable[[int], ConfState],
        applied: Watermark,
        options: Options,
        before_snapshot: Callable[[int], None],
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self.identity = identity
        self._client = client
        self._options = options
        self._on_failure = on_failure
        self._work = asyncio.Event()
        self._tasks: list[asyncio.Task[None]] = []
        configured = partial(configuration, identity.node_id)
        self.head = HeadReader(client, layout)
        self.outbox = Outbox(f"{name}/{secrets.token_hex(8)}", options, self._work.set)
        self._sender = Sender(client, layout, self.outbox, name=name, options=options)
        self._session = LeaseSession(
            client,
            layout,
            name=name,
            registration=Registration(identity.node_id, socket.gethostname(), os.getpid()),
            lease_seconds=options.lease_seconds,
            can_lead=lambda: identity.node_id in configured().voters,
            on_change=self._work.set,
        )
        self.membership = EtcdMembership(self._session, applied, configured)
        self.snapshots = Snapshotter(
            client,
            layout,
            machine,
            applied=applied,
            options=options,
            before_snapshot=before_snapshot,
            on_failure=on_failure,
        )
        self._follower = Follower(
            client,
            layout,
            machine,
            name=name,
            outbox=self.outbox,
            applied=applied,
            on_applied=self._on_applied,
        )

    async def recover(self) -> None:
        """Register this node's name in etcd and catch up with the end of the log."""
        await self._session.register()
        await self._follower.load()

    def start(self) -> None:
        """Start the background tasks."""
        coroutines = {
            "presence": self._session.run(),
            "following": self._follower.run(),
            "sending": self._send_loop(),
        }
        self._tasks = [
            spawn(work, name=f"etcd-{name}", on_failure=self._on_failure)
            for name, work in coroutines.items()
        ]

    async def finish(self) -> None:
        """Wait up to `Options.stop_seconds` for the outcome of the accepted proposals."""
        try:
            async with asyncio.timeout(self._options.stop_seconds):
                await self.outbox.drained.wait()
        except TimeoutError:
            _log.error("timed out waiting for etcd to confirm the outcome of the last commands")

    def halt(self) -> None:
        """Cancel the background tasks. `stop` must still be called."""
        for task in self._tasks:
            task.cancel()

    async def stop(self) -> None:
        """Stop the tasks, and give up this node's registration in etcd and the appender role."""
        self.halt()
        if self._tasks:
            await asyncio.wait(self._tasks)
        await self.snapshots.stop()
        await self._session.deregister()

    def fail_pending(self, error: Callable[[], BlixardError]) -> None:
        """Fail all pending proposals."""
        self.outbox.fail_queued(error)
        halted = error().code is Code.INTERNAL
        reason = "the engine stopped before etcd confirmed the outcome of the command"
        self.outbox.fail_sent(error if halted else lambda: OutcomeUnknown(reason))

    async def _send_loop(self) -> None:
        """Send queued proposals to the log, one step at a time."""
        while True:
            # Clear before checking for work, so that work arriving meanwhile sets the event again.
            self._work.clear()
            try:
                if not await self._sender.step(self._session.term):
                    await self._work.wait()
            except EtcdError as error:
                if self._client.outage:
                    self.outbox.fail_queued(self._client.outage_error)
                await self._client.back_off(error)

    def _on_applied(self, entries: int, size: int) -> None:
        self._session.notify_change()
        self.snapshots.count_applied(entries, size)
        if self.snapshots.is_due and self._session.term is not None:
            self.snapshots.start()
