"""Connects this node to the other nodes, for Raft traffic and forwarded API calls.

A peer stream is a long-lived, bidirectional stream of frames between two nodes. A relay is a server
that forwards packets between nodes behind NAT.
"""

from __future__ import annotations

import asyncio
import gc
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from functools import partial

import structlog

from blixard.consensus.core.messages import Message
from blixard.consensus.raft.ports import Inbox, LogPosition
from blixard.consensus.storage.raft.snapshot_file import SnapshotFile
from blixard.model.errors import BlixardError, Code
from blixard.security.node_identity import NodeIdentity
from blixard.security.pki import NodeCredentials
from blixard.services.base.call import Dispatcher
from blixard.transport.address_book import AddressBook
from blixard.transport.calls import Observer, null_observer
from blixard.transport.grpc.client import GrpcClient
from blixard.transport.grpc.handlers import MethodHandlers
from blixard.transport.grpc.peer import agent_streams, snapshots
from blixard.transport.grpc.peer.channels import Channels
from blixard.transport.grpc.peer.forwarding import Forwarder, forwarded_origin
from blixard.transport.grpc.peer.frames import MessageEncoder
from blixard.transport.grpc.peer.guard import MembershipGuard
from blixard.transport.grpc.peer.proposer import Proposer
from blixard.transport.grpc.peer.sender import Sender
from blixard.transport.grpc.peer.server import PeerServer
from blixard.transport.grpc.peer.stream import GrpcPeerStreams
from blixard.transport.limits import Limits
from blixard.transport.peer_streams import PeerStreams, StreamHandler
from blixard.transport.strategy.addresses import AddressSelector, MeasureLoss

_CALLS_END_SECONDS = 5.0
TRANSPORT_NAME = "peer"
FOLLOW_CHECK_SECONDS = 10.0
"""How often an agent checks the addresses of the member that it follows. Agents can be many."""

_log = structlog.get_logger(__name__)


@dataclass(frozen=True, kw_only=True)
class PeerCallbacks:
    """Callbacks about the other nodes. The lookups use the latest state.

    - `is_member`: whether (name, number) is a current member. Until this node has received the
      cluster state, every node counts as a member.
    - `address`: a node's ``HOST:PORT`` in the members table, or ''.
    - `standby_addresses`: a node's further addresses in the members table.
    - `name`: a node's name, for logs.
    - `is_relayed`: whether this node or the given node has a relay.
    - `has_recent_join`: whether a host has just joined, and so has tested this node's port.
    - `measure_loss`: see `AddressSelector`.
    - `on_refusal`: called for each refused caller, with a reason from
      `blixard.transport.admission`. Feeds the metric ``blixard_peers_refused_total``.
    """

    is_member: Callable[[str, int], bool]
    address: Callable[[int], str]
    standby_addresses: Callable[[int], tuple[str, ...]] = lambda member: ()
    name: Callable[[int], str] = lambda member: f"member {member}"
    on_refusal: Callable[[str], None] = lambda reason: None
    is_relayed: Callable[[int], bool] = lambda member: False
    has_recent_join: Callable[[], bool] = lambda: False
    measure_loss: MeasureLoss | None = None


def _log_failure(error: BaseException) -> None:
    _log.critical("unexpected error in communication with a member", exc_info=error)


class PeerNetwork:
    """A node's connections to other nodes. Implements `blixard.consensus.raft.ports.Network`.

    Nothing is sent before `listen` is called. Raft traffic uses `streams`, which defaults to gRPC
    and may be replaced before `listen` is called. `serve_stream` serves incoming peer streams from
    any transport. `forwarder` forwards API calls for `blixard.services.routing.Router`. `addresses`
    tracks the other nodes' addresses, and `selector` selects among the addresses of one node.

    :param address: this node's advertised ``HOST:PORT``.
    :param on_failure: called with an unexpected exception. After such an exception, this node might
        send no more messages to the affected node.
    """

    def __init__(
        self,
        identity: NodeIdentity,
        credentials: NodeCredentials,
        peers: PeerCallbacks,
        *,
        incarnation: int,
        address: str,
        on_failure: Callable[[BaseException], None] = _log_failure,
    ) -> None:
        self._on_failure = on_failure
        self._has_recent_join = peers.has_recent_join
        self.addresses = AddressBook(peers.address, peers.standby_addresses)
        self.selector = AddressSelector(
            self.addresses, self._endpoint_at, name_of=peers.name, measure_loss=peers.measure_loss
        )
        self._channels = Channels(
            identity,
            incarnation=incarnation,
            address=address,
            find_address=self.selector.use,
            is_relayed=peers.is_relayed,
        )
        self.selector.on_switch += (self._channels.on_switch, self._wake_sender)
        self.close_failed = self._channels.close_failed
        self._guard = MembershipGuard(
            identity,
            incarnation=incarnation,
            is_member=peers.is_member,
            on_refusal=peers.on_refusal,
            has_recent_join=peers.has_recent_join,
        )
        self._server = PeerServer(self._guard, on_contact=self.record_address)
        self.forwarder = Forwarder(self._channels)
        self.serve_stream = self._server.serve_stream
        self.streams: PeerStreams = GrpcPeerStreams(self._channels)
        self._encoder = MessageEncoder()
        self._senders: dict[int, Sender] = {}
        self._proposers: dict[int, Proposer] = {}
        self._inbox: Inbox
        self.present(credentials)

    async def listen(self, bind: str, inbox: Inbox) -> int:
        """Listen at ``HOST:PORT``, pass Raft traffic to `inbox`, and return the port.

        :raises BlixardError: FAILED_PRECONDITION if the address cannot be bound.
        """
        self._inbox = inbox
        return await self._server.listen(bind, inbox)

    def serve(
        self,
        dispatcher: Dispatcher,
        *,
        observer: Observer = null_observer,
        limits: Limits | None = None,
    ) -> None:
        """Start serving the API calls that other nodes forward."""
        self._server.serve(
            MethodHandlers(
                dispatcher,
                partial(forwarded_origin, self._guard),
                observer=observer,
                limits=limits or Limits(),
                transport=TRANSPORT_NAME,
            )
        )

    def serve_replication(self, handler: StreamHandler) -> None:
        """Start serving replication streams."""
        self._server.serve_replication(handler)

    def serve_images(self, handler: StreamHandler) -> None:
        """Start serving image streams, over any transport."""
        self._server.serve_images(handler)

    def present(self, credentials: NodeCredentials) -> None:
        """Use this certificate on future connections. Open connections continue."""
        self._server.present(credentials)
        self._channels.present(credentials)

    def advertise(self, address: str) -> None:
        """Advertise a new address for this node, starting with the next call."""
        self._channels.advertise(address)

    def connect_to(self, members: Sequence[int]) -> None:
        """Connect to nodes now, so that they notice immediately that this node is up again."""
        for member in members:
            self.selector.check_if_due(member)
            self._sender(member).wake()

    async def forget(self, member: int) -> None:
        """End the calls to and from a removed node."""
        self._guard.end_calls(member)
        await self.selector.forget(member)
        self.addresses.forget(member)
        self._channels.forget(member)
        if (sender := self._senders.pop(member, None)) is not None:
            await sender.close()
        if (proposer := self._proposers.pop(member, None)) is not None:
            await proposer.close()
        # A closed channel reconnects until its last call is freed, and ended calls stay in the
        # reference cycles of their exceptions. A replacement host would see those attempts.
        asyncio.get_running_loop().call_later(_CALLS_END_SECONDS, gc.collect)

    def send(self, to: int, messages: Sequence[Message]) -> None:
        """Queue Raft messages for one member and return immediately."""
        self.selector.check_if_due(to)
        self._sender(to).send(messages)
        # Clear the encoder's cache of log entries in the next event loop iteration. By then the
        # Raft driver has sent these entries to all nodes, because it does not yield in between.
        asyncio.get_running_loop().call_soon(self._encoder.clear_cache)

    async def send_snapshot(self, to: int, message: Message, snapshot: SnapshotFile) -> None:
        """Send a snapshot's data and SNAP message to a member."""
        await snapshots.send(self.streams, to, message, snapshot)

    async def propose(self, to: int, payloads: Sequence[bytes]) -> LogPosition:
        """Ask the leader to append commands, and return their position in its log."""
        self.selector.check_if_due(to)
        if (proposer := self._proposers.get(to)) is None:
            proposer = self._proposers[to] = Proposer(to, self.streams, on_failure=self._on_failure)
        return await proposer.propose(payloads)

    async def follow(self, to: int, after: int) -> AsyncGenerator[bytes, None]:
        """Stream a member's committed log entries after index ``after``, as encoded frames."""
        address = self.addresses.find(to)
        is_standby = to in self.addresses.standby_addresses_in_use()
        async with aclosing(agent_streams.follow(self.streams, to, after)) as frames:
            async for frame in frames:
                yield frame
                self.selector.check_if_due(to, FOLLOW_CHECK_SECONDS)
                if is_standby and self.addresses.find(to) != address:
                    raise BlixardError(Code.UNAVAILABLE, "the member's preferred address is back")

    async def read_index(self, to: int) -> int:
        """Request a read index from a member."""
        return await agent_streams.read_index(self.streams, to)

    async def close(self, grace_seconds: float = 1.0) -> None:
        """End all calls. Incoming calls get `grace_seconds` to finish."""
        await self.selector.close()
        await asyncio.gather(
            *(sender.close() for sender in self._senders.values()),
            *(proposer.close() for proposer in self._proposers.values()),
        )
        await self._server.close(grace_seconds)
        await self._channels.close()

    def _sender(self, member: int) -> Sender:
        if (sender := self._senders.get(member)) is None:
            sender = self._senders[member] = Sender(
                member,
                self.streams,
                encode=self._encoder.encode,
                on_lost=self._inbox.report_unreachable,
                on_reached=self.addresses.record_reached,
                on_unreachable=self.addresses.record_unreachable,
                has_recent_join=self._has_recent_join,
                on_failure=self._on_failure,
            )
        return sender

    def _endpoint_at(self, member: int, address: str) -> GrpcClient:
        self._channels.close_unlisted(member, self.addresses.candidates(member))
        channel = self._channels.connection_at(member, address).channel
        return GrpcClient.from_channel(
            channel, address, caller="", metadata=self._channels.metadata
        )

    def _wake_sender(self, member: int, has_failed: bool) -> None:
        if (sender := self._senders.get(member)) is not None:
            sender.wake()

    def record_address(self, member: int, address: str) -> None:
        """Record an address announced by the node or by an administrator, and connect to it."""
        self.addresses.record_announced(member, address)
        self._channels.on_contact(member)
        if (sender := self._senders.get(member)) is not None:
            sender.wake()
