"""Registers this node in etcd under a lease and runs the election of the appender.

The appender is the one node that writes to the log. The other nodes offer their batches of commands
to the appender through etcd keys.

If the lease is not renewed in time, etcd deletes this node's leased keys and another node can
become the appender. The old appender is then fenced: an append succeeds only while the appender's
election key exists. Safety does not depend on any node's clock.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from contextlib import aclosing
from dataclasses import dataclass, field

import structlog

from blixard.aiokit.tasks import run_as_task
from blixard.aiokit.watermark import Watermark
from blixard.consensus.etcd import messages as m
from blixard.consensus.etcd.client import EtcdClient
from blixard.consensus.etcd.errors import EtcdError, LeaseLost
from blixard.consensus.etcd.layout import (
    CommandBatch,
    Layout,
    Registration,
    decode_json,
    encode_json,
    unpack,
)
from blixard.model.errors import BlixardError, Code

_log = structlog.get_logger(__name__)


@dataclass(slots=True)
class AppenderTerm:
    """The state that this node keeps while it is the appender.

    `elected` is the etcd revision of this node's election.
    `head` is the index of the last entry and the revision of its append, or None until it is read.
    `offers` maps other nodes' offer keys to the mod revision and the batch of each. `ended` is
    true once etcd has shown that this node is no longer the appender.
    """

    elected: int
    head: tuple[int, int] | None = None
    offers: dict[bytes, tuple[int, CommandBatch]] = field(default_factory=dict)
    ended: bool = False
    _seen: dict[bytes, int] = field(default_factory=dict)

    def mark_appended(self, key: bytes, revision: int) -> None:
        """Record that a key's batch was appended at `revision`, keeping any newer offer."""
        if revision > self._seen.get(key, 0):
            self._seen[key] = revision
            self.offers.pop(key, None)

    def record_offer(self, item: m.Item) -> None:
        """Record the content of an offer key, unless a newer revision of the key is known."""
        if item.revision < self._seen.get(item.key, 0):
            return
        self._seen[item.key] = item.revision
        batch = unpack(item, CommandBatch)
        if batch.payloads:
            self.offers[item.key] = (item.revision, batch)
        else:
            self.offers.pop(item.key, None)


class LeaseSession:
    """Maintains this node's registration and tracks the appender election.

    `term` is set while this node is the appender. `leader` is the appender's node ID, or 0, and
    `elected` is the revision of its election. `node_ids` holds the IDs of the registered nodes.
    `changes` advances whenever any of these may have changed, and on `notify_change`.

    :param can_lead: returns whether this node is currently eligible to be the appender.
    :param on_change: called when `term` changes or a new batch is offered.
    """

    def __init__(
        self,
        client: EtcdClient,
        layout: Layout,
        *,
        name: str,
        registration: Registration,
        lease_seconds: int,
        can_lead: Callable[[], bool],
        on_change: Callable[[], None],
    ) -> None:
        self.term: AppenderTerm | None = None
        self.node_id = registration.number
        self.leader = self.elected = 0
        self.node_ids: frozenset[int] = frozenset()
        self.changes = Watermark()
        self._client = client
        self._layout = layout
        self._name = name
        self._registration = registration
        self._lease_seconds = lease_seconds
        self._can_lead = can_lead
        self._on_change = on_change
        self._lease = 0
        self._offers_task: asyncio.Task[None] | None = None

    async def register(self) -> None:
        """Register this node's name under a new lease.

        :raises BlixardError: FAILED_PRECONDITION if another node is running under that name.
        """
        self._lease = await self._client.retry_forever(
            lambda: self._client.grant_lease(self._lease_seconds)
        )
        key, value = self._layout.node_key(self._name), encode_json(self._registration)
        while True:
            outcome = await self._client.retry_forever(
                lambda: self._client.commit(
                    [m.modified_at(key, 0)], [m.put(key, value, lease=self._lease)], [m.get(key)]
                )
            )
            if outcome.succeeded:
                return
            for existing in outcome.reads[0].items:
                if existing.lease == self._lease:  # an earlier attempt whose response was lost
                    return
                await self._supersede(existing)

    async def run(self) -> None:
        """Renew the lease, campaign and collect offers until cancelled.

        Registers again whenever the lease is lost.
        """
        while True:
            try:
                await run_as_task(self._hold_lease(), name="etcd-session")
            except* LeaseLost:
                _log.warning("lost the etcd lease", node=self._name)
            finally:
                self.term = None
            await self.register()

    def notify_change(self) -> None:
        """Advance `changes` because of an external change, such as newly applied entries."""
        self.changes.advance(self.changes.value + 1)

    async def deregister(self) -> None:
        """Revoke the lease, which releases the name and the appender role immediately.

        If etcd does not respond, the lease is left to expire.
        """
        if self._lease:
            try:
                await self._client.revoke_lease(self._lease)
            except EtcdError as error:
                _log.warning(
                    "failed to revoke the etcd lease; leaving it to expire", reason=str(error)
                )

    async def _supersede(self, existing: m.Item) -> None:
        """Clear the key `existing`, an older registration under this node's name.

        If an earlier run of this node wrote the key, revoke that run's lease. Otherwise wait for
        the lease to expire.
        """
        other = decode_json(existing, Registration)
        if (other.number, other.host) == (self._registration.number, self._registration.host):
            await self._client.retry_forever(lambda: self._client.revoke_lease(existing.lease))
            return
        try:
            async with asyncio.timeout(2 * self._lease_seconds + 1):
                async with aclosing(self._client.watch_prefix(existing.key)) as views:
                    async for view in views:
                        if existing.key not in view:
                            return
        except TimeoutError:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"a node named {self._name} is already running on {other.host} (pid {other.pid}): "
                "give each node a unique name",
            ) from None

    async def _hold_lease(self) -> None:
        """Take part in the election until the current lease is lost."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._keep_alive(), name="etcd-lease")
            group.create_task(self._watch_election(group), name="etcd-presence")
            group.create_task(self._campaign(), name="etcd-election")

    async def _keep_alive(self) -> None:
        while True:
            await asyncio.sleep(self._lease_seconds / 3)
            await self._client.retry_forever(lambda: self._client.renew_lease(self._lease))

    async def _campaign(self) -> None:
        """Campaign when there is no appender, and resign when this node is no longer eligible."""
        async for _ in self.changes.watch():
            if not self.leader and self._can_lead():
                await self._try_acquire()
            elif self.term is not None and not self._can_lead():
                await self._resign(self.term)

    async def _watch_election(self, group: asyncio.TaskGroup) -> None:
        async with aclosing(self._client.watch_prefix(self._layout.live)) as views:
            async for view in views:
                appender = view.get(self._layout.appender)
                self._update_view(view, appender)
                if appender is None or appender.lease != self._lease:
                    self._end_term()
                elif self.term is None or self.term.elected != appender.created:
                    self._end_term()
                    self._begin_term(AppenderTerm(appender.created), group)

    def _update_view(self, view: Mapping[bytes, m.Item], appender: m.Item | None) -> None:
        nodes = [item for key, item in view.items() if key.startswith(self._layout.nodes)]
        self.node_ids = frozenset(decode_json(item, Registration).number for item in nodes)
        self.leader = 0 if appender is None else decode_json(appender, Registration).number
        self.elected = self.elected if appender is None else appender.created
        self.notify_change()

    async def _try_acquire(self) -> None:
        """Try to become the appender. The watch on the election key reports the winner."""
        key, value = self._layout.appender, encode_json(self._registration)
        await self._client.retry_forever(
            lambda: self._client.commit(
                [m.modified_at(key, 0)], [m.put(key, value, lease=self._lease)]
            )
        )

    async def _resign(self, term: AppenderTerm) -> None:
        key = self._layout.appender
        await self._client.retry_forever(
            lambda: self._client.commit(
                [m.created_at(key, term.elected)], [m.delete(key, key + b"\0")]
            )
        )

    def _begin_term(self, term: AppenderTerm, group: asyncio.TaskGroup) -> None:
        _log.info("elected as the etcd log appender", node=self._name)
        self.term = term
        self._offers_task = group.create_task(self._watch_offers(term), name="etcd-offers")
        self._on_change()

    def _end_term(self) -> None:
        if self._offers_task is not None:
            self._offers_task.cancel()
            self._offers_task = None
        if self.term is not None:
            self.term = None
            self._on_change()

    async def _watch_offers(self, term: AppenderTerm) -> None:
        """Keep `term.offers` up to date with the offers of the other nodes."""
        own_key = self._layout.offer_key(self._name)
        async with aclosing(self._client.watch_prefix(self._layout.offers)) as views:
            async for view in views:
                for key, item in view.items():
                    if key != own_key:
                        term.record_offer(item)
                if term.offers:
                    self._on_change()
