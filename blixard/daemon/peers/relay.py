"""Connects this node to other members through NAT, with the help of relays.

A pair of nodes is *relayed* if either node has a relay. The QUIC traffic of such a pair uses the
*path layer* (`blixard.transport.paths`), which sends packets directly if possible and through a
relay otherwise. The path layer starts only when the first such pair exists, so a cluster without
relays does not import that package.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

import structlog
from msgspec import UNSET
from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.aiokit.tasks import cancel_and_wait, spawn
from blixard.daemon.node import Node
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.members import MemberPaths, MemberRecord
from blixard.model.requests import MemberAddress
from blixard.model.transport import PeerPath, RelayConnection
from blixard.security.peer_id import PeerKey, id_of
from blixard.security.pki import NodeCredentials
from blixard.services.base.call import Call
from blixard.services.views.members import address_view
from blixard.transport.endpoint import Endpoint
from blixard.transport.peer_streams import PeerStream

if TYPE_CHECKING:
    from blixard.daemon.peers.paths import MemberPathLayer
    from blixard.daemon.peers.quic import QuicListener
    from blixard.transport.paths.udp_port import SharedUdpPort

_log = structlog.get_logger(__name__)


class RelayTransport:
    """Implements `blixard.transport.strategy.peers.RelayedTransport` and `PeerStreams`.

    This object owns the node's UDP port (`udp`), which must outlive the QUIC listener because a
    stopping leader still needs the port to transfer leadership. `tcp_unreachable` holds the IDs of
    the members that answer only over QUIC. `started` is set once the path layer runs.

    :param initial_members: the members that a newly joined node contacts until it has received the
        cluster state.
    :param address: this node's advertised ``HOST:PORT``.
    :param address_of: returns a member's ``HOST:PORT``.
    """

    def __init__(
        self,
        node: Node,
        credentials: NodeCredentials,
        key: PeerKey,
        initial_members: Sequence[MemberAddress],
        *,
        address: str,
        address_of: Callable[[int], str],
    ) -> None:
        self.peer_id = id_of(key)
        self.udp: SharedUdpPort | None = None
        self.started = asyncio.Event()
        self._node = node
        self._identity, self._incarnation = node.identity, node.engine.identity.incarnation
        self._settings = node.settings.transport.iroh
        self._own_relays = self._settings.relays
        self._credentials = credentials
        self._key = key
        self._initial_members = initial_members
        self._address = address
        self._address_of = address_of
        own = node.state.member_by_id(self._identity.number)
        self.tcp_unreachable = set(
            own.paths.tcp_unreachable if own is not None and own.paths is not UNSET else ()
        )
        node.metrics.paths.tcp_unreachable.set_function(lambda: len(self.tcp_unreachable))
        self._table: object = None
        self._members: dict[int, MemberAddress] = {}
        self._layer: MemberPathLayer | None = None
        self._task: asyncio.Task[None] | None = None

    async def start(self, new_listener: Callable[[], QuicListener]) -> None:
        """Open the UDP port and start the path layer, if needed. Does not wait for a relay.

        :raises BlixardError: FAILED_PRECONDITION if a file in the relay settings cannot be read, or
            if `transport.mode` includes QUIC and the port cannot be bound.
        """
        if self._node.settings.transport.serves_quic:
            await self._bind()
        if self._settings.enabled:
            await self._update(new_listener)
            work = self._watch_members(new_listener)
            self._task = spawn(work, name="relayed members", on_failure=self._node.on_failure)

    def members(self) -> dict[int, MemberAddress]:
        """Return the members that form a relayed pair with this node, by ID."""
        table = self._node.state.members
        if table is not self._table:
            self._table, self._members = table, self._relayed(tuple(table.values()))
        return self._members

    def is_relayed(self, member: int) -> bool:
        """Return whether this node or the given member has a relay."""
        return member in self.members()

    def own_paths(self) -> MemberPaths:
        """Return the peer ID, relays and TCP reachability to store in this node's member record."""
        unreachable = sorted(self.tcp_unreachable & self.members().keys())
        return MemberPaths(self.peer_id, self._own_relays, tuple(unreachable))

    def endpoint(self, to: int, call: Call | None) -> Endpoint:
        """Return an endpoint for sending requests to the member `to`.

        :param call: the incoming call on whose behalf the requests are sent. The requests carry
            that caller's identity, or this node's identity if `call` is None.
        """
        return self._require_layer().quic.endpoint(to, call)

    def open(
        self, member: int, purpose: str, *, on_end: Callable[[], None] = lambda: None
    ) -> PeerStream:
        """Open a peer stream to a member. `on_end` is called when either side ends it."""
        return self._require_layer().quic.open(member, purpose, on_end=on_end)

    def reset_backoff(self, member: int, purpose: str) -> None:
        """Do nothing, because QUIC connections have no reconnect backoff."""

    def relay_status(self) -> tuple[RelayConnection, ...]:
        """Return the state of the connections to relays."""
        return () if self._layer is None else self._layer.paths.relays.status()

    def path_status(self) -> tuple[PeerPath, ...]:
        """Return the path to each relayed member, sorted by name."""
        paths = {} if self._layer is None else self._layer.status()
        statuses = (
            replace(path, tcp_unreachable=member in self.tcp_unreachable)
            for member, path in paths.items()
        )
        return tuple(sorted(statuses, key=lambda path: path.node))

    def update_credentials(self, credentials: NodeCredentials) -> None:
        """Use a new certificate on new connections."""
        self._credentials = credentials
        if self._layer is not None:
            self._layer.update_credentials(credentials)

    def advertise(self, address: str) -> None:
        """Advertise a new peer address for this node."""
        self._address = address
        if self._layer is not None:
            self._layer.quic.advertise(address)

    def disconnect_member(self, member: int) -> None:
        """End the calls to and from a member that was removed."""
        if self._layer is not None:
            self._layer.disconnect_member(member)

    @asynccontextmanager
    async def disconnected(self) -> AsyncIterator[None]:
        """Disconnect from the relays while this node joins a cluster.

        The join opens its own relay connections, which identify the node by the same key.
        """
        if self._layer is None:
            yield
            return
        async with self._layer.paths.relays.paused():
            yield

    async def close(self) -> None:
        """End all calls, and close the UDP port."""
        await cancel_and_wait(self._task)
        if self._layer is not None:
            await self._layer.close()
        if self.udp is not None:
            self.udp.close()

    def _relayed(self, records: Sequence[MemberRecord]) -> dict[int, MemberAddress]:
        # On a joining node, the members table is incomplete until the log contains the node's own
        # admission. Until then, also use the members from the join reply.
        has_own = any(record.id == self._identity.number for record in records)
        members = (*(() if has_own else self._initial_members), *map(address_view, records))
        return {
            member.id: member
            for member in members
            if self._settings.enabled
            and member.id != self._identity.number
            and member.peer_id
            and (member.relays or self._own_relays)
        }

    async def _watch_members(self, new_listener: Callable[[], QuicListener]) -> None:
        async for _ in self._node.consensus.watch(lambda: (self._node.state.members,)):
            await self._update(new_listener)

    async def _update(self, new_listener: Callable[[], QuicListener]) -> None:
        if self._layer is None and (self._own_relays or self.members()):
            self._layer = await self._start_layer(new_listener())
            self.started.set()
        if self._layer is not None:
            self._layer.set_members(self.members())

    async def _start_layer(self, listener: QuicListener) -> MemberPathLayer:
        from blixard.daemon.peers.paths import MemberPathLayer  # noqa: PLC0415 - slow import
        from blixard.transport.paths.relays import read_access  # noqa: PLC0415

        access = await in_thread(lambda: read_access(self._settings))
        if self.udp is None:
            try:
                await self._bind()
            except BlixardError as error:
                _log.warning("direct QUIC paths are not available", error=error.message)
        return MemberPathLayer(
            self._identity,
            self._credentials,
            self._key,
            access=access,
            udp=self.udp,
            listener=listener,
            incarnation=self._incarnation,
            address=self._address,
            address_of=self._address_of,
            metrics=self._node.metrics.paths,
            on_failure=self._node.on_failure,
        )

    async def _bind(self) -> None:
        from blixard.transport.paths.udp_port import SharedUdpPort  # noqa: PLC0415 - slow import

        self.udp = await SharedUdpPort.bind(self._node.settings.cluster.bind_address)

    def _require_layer(self) -> MemberPathLayer:
        if self._layer is None:
            raise BlixardError(Code.UNAVAILABLE, "NAT traversal is not running on this node")
        self._layer.set_members(self.members())
        return self._layer
