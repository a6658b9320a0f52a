"""Registers this node in etcd under a lease and runs the election of the appender.

If the lease is not renewed in time, etcd deletes this node's leased keys and another node can
become the appender. The old appender is fenced because every append is conditional on the election
key. Safety does not depend on any node's clock.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from contextlib import aclosing
from dataclasses import dataclass, field

import structlog

from blixard.aiokit.watermark import Watermark
from blixard.consensus.etcd import messages as m
from blixard.consensus.etcd.client import EtcdClient
from blixard.consensus.etcd.errors import EtcdError, LeaseLost
from blixard.consensus.etcd.layout import Layout, Parcel, Presence, read, unpack, write
from blixard.model.errors import BlixardError, Code

_log = structlog.get_logger(__name__)


@dataclass(slots=True)
class Office:
    """The state of this node's term as the appender, which began at revision `elected`.

    `head` is the index of the last entry and the revision of its append, or None until it is read.
    `offers` maps other nodes' offer keys to the mod revision and the parcel of each. `over` is true
    once etcd has shown that this node is no longer the appender.
    """

    elected: int
    head: tuple[int, int] | None = None
    offers: dict[bytes, tuple[int, Parcel]] = field(default_factory=dict)
    over: bool = False
    _seen: dict[bytes, int] = field(default_factory=dict)

    def note_taken(self, key: bytes, revision: int) -> None:
        """Record that a key's parcel was appended at `revision`, keeping any newer offer."""
        if revision > self._seen.get(key, 0):
            self._seen[key] = revision
            self.offers.pop(key, None)

    def see(self, item: m.Item) -> None:
        """Record the content of an offer key, unless a newer revision of the key is known."""
        if item.revision < self._seen.get(item.key, 0):
            return
        self._seen[item.key] = item.revision
        parcel = unpack(item, Parcel)
        if parcel.payloads:
            self.offers[item.key] = (item.revision, parcel)
        else:
            self.offers.pop(item.key, None)


class Attendance:
    """Maintains this node's registration and tracks the appender election.

    `office` is set while this node is the appender. `leader` is the appender's node ID, or 0, and
    `elected` is the revision of its election. `numbers` holds the IDs of the registered nodes.
    `moments` advances whenever any of these may have changed, and on `touch`.

    :param may_lead: returns whether this node is currently eligible to be the appender.
    :param on_change: called when `office` changes or a new parcel is offered.
    """

    def __init__(
        self,
        client: EtcdClient,
        layout: Layout,
        *,
        name: str,
        presence: Presence,
        lease_seconds: int,
        may_lead: Callable[[], bool],
        on_change: Callable[[], None],
    ) -> None:
        self.office: Office | None = None
        self.number = presence.number
        self.leader = self.elected = 0
        self.numbers: frozenset[int] = frozenset()
        self.moments = Watermark()
        self._client = client
        self._layout = layout
        self._name = name
        self._presence = presence
        self._lease_seconds = lease_seconds
        self._may_lead = may_lead
        self._on_change = on_change
        self._lease = 0
        self._collecting: asyncio.Task[None] | None = None

    async def register(self) -> None:
        """Register this node's name under a new lease.

        :raises BlixardError: FAILED_PRECONDITION if another node is running under that name.
        """
        self._lease = await self._client.persist(lambda: self._client.grant(self._lease_seconds))
        key, mark = self._layout.node(self._name), write(self._presence)
        while True:
            outcome = await self._client.persist(
                lambda: self._client.commit(
                    [m.unchanged(key, 0)], [m.put(key, mark, lease=self._lease)], [m.get(key)]
                )
            )
            if outcome.held:
                return
            for holder in outcome.reads[0].items:
                if holder.lease == self._lease:  # an earlier attempt whose response was lost
                    return
                await self._supersede(holder)

    async def run(self) -> None:
        """Renew the lease, campaign and collect offers until cancelled.

        Registers again whenever the lease is lost.
        """
        while True:
            try:
                async with asyncio.TaskGroup() as group:
                    group.create_task(self._keep(), name="etcd-lease")
                    group.create_task(self._follow(group), name="etcd-presence")
                    group.create_task(self._campaign(), name="etcd-election")
            except* LeaseLost:
                _log.warning("lost the etcd lease", node=self._name)
            finally:
                self.office = None
            await self.register()

    def touch(self) -> None:
        """Advance `moments` because of an external change, such as newly applied entries."""
        self.moments.advance(self.moments.value + 1)

    async def leave(self) -> None:
        """Revoke the lease, if etcd responds, to release the name and the appender role now."""
        if self._lease:
            try:
                await self._client.revoke(self._lease)
            except EtcdError as error:
                _log.warning(
                    "failed to revoke the etcd lease; leaving it to expire", reason=str(error)
                )

    async def _supersede(self, holder: m.Item) -> None:
        """Revoke the lease of an earlier run of this node, or wait for another holder to expire."""
        other = read(holder, Presence)
        if (other.number, other.host) == (self._presence.number, self._presence.host):
            await self._client.persist(lambda: self._client.revoke(holder.lease))
            return
        try:
            async with asyncio.timeout(2 * self._lease_seconds + 1):
                async with aclosing(self._client.views(holder.key)) as views:
                    async for view in views:
                        if holder.key not in view:
                            return
        except TimeoutError:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"a node named {self._name} is already running on {other.host} (pid {other.pid}): "
                "give each node a unique name",
            ) from None

    async def _keep(self) -> None:
        while True:
            await asyncio.sleep(self._lease_seconds / 3)
            await self._client.persist(lambda: self._client.renew(self._lease))

    async def _campaign(self) -> None:
        """Campaign when there is no appender, and resign when this node is no longer eligible."""
        async for _ in self.moments.watch():
            if not self.leader and self._may_lead():
                await self._stand()
            elif self.office is not None and not self._may_lead():
                await self._resign(self.office)

    async def _follow(self, group: asyncio.TaskGroup) -> None:
        async with aclosing(self._client.views(self._layout.live)) as views:
            async for view in views:
                holder = view.get(self._layout.appender)
                self._look(view, holder)
                if holder is None or holder.lease != self._lease:
                    self._leave_office()
                elif self.office is None or self.office.elected != holder.created:
                    self._leave_office()
                    self._enter_office(Office(holder.created), group)

    def _look(self, view: Mapping[bytes, m.Item], holder: m.Item | None) -> None:
        nodes = [item for key, item in view.items() if key.startswith(self._layout.nodes)]
        self.numbers = frozenset(read(item, Presence).number for item in nodes)
        self.leader = 0 if holder is None else read(holder, Presence).number
        self.elected = self.elected if holder is None else holder.created
        self.touch()

    async def _stand(self) -> None:
        """Try to become the appender. The watch on the election key reports the winner."""
        key, mark = self._layout.appender, write(self._presence)
        await self._client.persist(
            lambda: self._client.commit(
                [m.unchanged(key, 0)], [m.put(key, mark, lease=self._lease)]
            )
        )

    async def _resign(self, office: Office) -> None:
        key = self._layout.appender
        await self._client.persist(
            lambda: self._client.commit(
                [m.still(key, office.elected)], [m.delete(key, key + b"\0")]
            )
        )

    def _enter_office(self, office: Office, group: asyncio.TaskGroup) -> None:
        _log.info("elected as the etcd log appender", node=self._name)
        self.office = office
        self._collecting = group.create_task(self._collect(office), name="etcd-offers")
        self._on_change()

    def _leave_office(self) -> None:
        if self._collecting is not None:
            self._collecting.cancel()
            self._collecting = None
        if self.office is not None:
            self.office = None
            self._on_change()

    async def _collect(self, office: Office) -> None:
        """Keep `office.offers` up to date with the offers of the other nodes."""
        own = self._layout.offer(self._name)
        async with aclosing(self._client.views(self._layout.offers)) as views:
            async for view in views:
                for key, item in view.items():
                    if key != own:
                        office.see(item)
                if office.offers:
                    self._on_change()
