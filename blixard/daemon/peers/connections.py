"""Manages this node's connections to the other members, once its identity is known.

A member is a Raft voter, a Raft learner, or an agent (a node that copies the log without taking
part in Raft). A witness is a Raft voter that runs no VMs and holds no cluster keys. A relay is a
server that forwards packets between nodes behind NAT. A peer ID is the Ed25519 public key that
identifies a node.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncGenerator, Callable, Coroutine, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any

import structlog
from msgspec.structs import replace

from blixard.aiokit.tasks import spawn
from blixard.config.formats import parse_bind_address
from blixard.consensus.core.messages import Message
from blixard.consensus.raft.no_network import NoNetwork
from blixard.consensus.raft.ports import LogPosition, Network
from blixard.consensus.storage.raft.snapshot_file import SnapshotFile
from blixard.daemon.host.link_probing import measure_loss
from blixard.daemon.host.member_address import member_address, watch_address_changes
from blixard.daemon.images.sharing import DisabledMover, ImageSharing
from blixard.daemon.images.transport import refuse_image_request
from blixard.daemon.migration.native_tls import NativeTlsMigrations
from blixard.daemon.migration.tunnels import MigrationTunnels
from blixard.daemon.node import Node
from blixard.daemon.peers.calls import PeerCalls
from blixard.daemon.peers.missed_members import MissedMembers
from blixard.daemon.peers.relay import RelayTransport
from blixard.daemon.peers.tcp_paths import watch_tcp_paths
from blixard.daemon.replication.transport import TunnelReplicationTransport
from blixard.hypervisor.contract.native_tls import NativeTls
from blixard.hypervisor.contract.tunnels import Tunnels
from blixard.images.ports import ImageMover
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.members import MemberPaths, MemberRecord, MemberRole
from blixard.model.requests import (
    MemberAddress,
    RenewCertificateReply,
    RenewCertificateRequest,
    TransportStatusReply,
)
from blixard.reconcile.replication.ports import ReplicationTransport
from blixard.schema.methods import METHODS, method
from blixard.security.identity import local
from blixard.security.peer_id import PeerKey
from blixard.security.pki import NodeCredentials
from blixard.services.base.call import Call
from blixard.services.pipeline import Pipeline
from blixard.services.routing import Router
from blixard.transport.admission import Admission
from blixard.transport.grpc.peer import PeerCallbacks, PeerNetwork
from blixard.transport.grpc.peer.handshakes import FIRST_CALL_SECONDS
from blixard.transport.peer_streams import ServeStream
from blixard.transport.strategy.addresses import CHECK_SECONDS

if TYPE_CHECKING:
    from blixard.daemon.peers.quic import QuicListener

_log = structlog.get_logger(__name__)

_RENEW_METHOD = method("ClusterService", "RenewCertificate")
_METHOD_BY_REQUEST = {rpc.request: rpc for rpc in METHODS}
CALL_TIMEOUT_SECONDS = 5.0
"""Timeout for the requests that `PeerConnections.call_peer` sends, such as health checks."""
ANNOUNCE_SECONDS = 5.0
"""Interval at which a non-voter, or a voter without a leader, contacts the other members."""
_RESTART_SECONDS = 30.0
"""How long a host may take from its admission to its restart as a member."""
ISSUE_TIMEOUT_SECONDS = 20.0
"""Timeout for one voter to issue a certificate before the next voter is tried."""


class DeferredNetwork:
    """The consensus engine's `Network`, which has no peers until `PeerConnections.open`.

    This class breaks a circular dependency. The engine needs a network before it can open the log,
    but the peer connections need the node's identity, which is stored in that log.
    """

    def __init__(self) -> None:
        self.delegate: Network = NoNetwork()

    def send(self, to: int, messages: Sequence[Message]) -> None:
        """Send Raft messages to a member."""
        self.delegate.send(to, messages)

    async def send_snapshot(self, to: int, message: Message, snapshot: SnapshotFile) -> None:
        """Send a snapshot to a member."""
        await self.delegate.send_snapshot(to, message, snapshot)

    async def propose(self, to: int, payloads: Sequence[bytes]) -> LogPosition:
        """Forward proposals to the leader, and return their position in the log."""
        return await self.delegate.propose(to, payloads)

    def follow(self, to: int, after: int) -> AsyncGenerator[bytes, None]:
        """Stream a member's log after the given index, for an agent that copies the log."""
        return self.delegate.follow(to, after)

    async def read_index(self, to: int) -> int:
        """Ask a member for the log index that a linearizable read must wait for."""
        return await self.delegate.read_index(to)


class PeerConnections:
    """Connects this node to its peers. Implements `blixard.daemon.peers.ports.PeerPorts`.

    The `on_removal` callbacks receive the ID of each removed member. The `on_address_change`
    callbacks receive this node's new `address` when it changes. The `on_paths_change` callbacks are
    called when the result of `own_paths` changes.

    :param node: a node whose engine has started.
    :param initial_members: the members that a newly joined node contacts until it has the state.
    """

    def __init__(
        self,
        node: Node,
        credentials: NodeCredentials,
        peer_key: PeerKey,
        initial_members: Sequence[MemberAddress],
    ) -> None:
        self._node = node
        settings = self._settings = node.settings
        self._initial_members = initial_members
        self._initial_addresses = {member.id: member.address for member in initial_members}
        self._missed_members = MissedMembers()
        # Copy the identity and the incarnation now, because a stopped engine no longer provides
        # them. This object outlives the engine, since a leader needs these connections to transfer
        # leadership while its engine stops. The incarnation is a number that increases with each
        # recovery from lost quorum.
        self._identity, self._incarnation = node.identity, node.engine.identity.incarnation
        self._tasks: list[asyncio.Task[None]] = []
        self.on_removal: list[Callable[[int], None]] = []
        self.on_address_change: list[Callable[[str], None]] = []
        self.on_paths_change: list[Callable[[], None]] = []
        self.address = member_address(settings.cluster, *filter(None, [self._any_peer_host()]))
        self.grpc_network = PeerNetwork(
            self._identity,
            credentials,
            PeerCallbacks(
                is_member=self._is_member,
                address=self._address_of,
                standby_addresses=self._standby_addresses_of,
                name=self._name_of,
                on_refusal=self._count_refusal,
                is_relayed=self._is_relayed,
                has_recent_join=self._has_recent_join,
                measure_loss=measure_loss,
            ),
            incarnation=self._incarnation,
            address=self.address,
            on_failure=node.on_failure,
        )
        self.relay = RelayTransport(
            node,
            credentials,
            peer_key,
            initial_members,
            address=self.address,
            address_of=self.grpc_network.addresses.find,
        )
        self._calls = PeerCalls(
            settings.transport,
            self._identity,
            credentials,
            grpc=self.grpc_network,
            relay=self.relay,
            incarnation=self._incarnation,
            address=self.address,
            name_of=self._name_of,
            metrics=node.metrics.transports,
        )
        self._tunnels = MigrationTunnels(
            settings,
            self._identity,
            credentials,
            member=self._member_by_name,
            find_address=self._data_channel_address,
            observer=node.metrics.migrations,
            on_failure=node.on_failure,
        )
        self.tunnels: Tunnels = self._tunnels
        self._native_tls = NativeTlsMigrations(settings, self._tunnels, on_failure=node.on_failure)
        self.native_tls: NativeTls | None = self._native_tls
        # VM disk replication always uses gRPC, so give it `grpc_network.streams` first. Then
        # replace that attribute with Raft's streams, which use gRPC or QUIC as configured.
        replication = TunnelReplicationTransport(
            self._identity.name, self.grpc_network.streams, self._tunnels, lambda: node.state
        )
        self.grpc_network.streams = self._calls.streams
        self.grpc_network.serve_replication(replication.serve_request)
        self.replication_transport: ReplicationTransport = replication
        sharing = settings.p2p.enable_image_sharing
        images = self._images = self._image_sharing(credentials) if sharing else None
        self.image_transfers: ImageMover = DisabledMover() if images is None else images.transfers
        self.grpc_network.serve_images(
            refuse_image_request if images is None else images.serve_request
        )

    def _image_sharing(self, credentials: NodeCredentials) -> ImageSharing:
        return ImageSharing(
            self._settings,
            self._identity,
            credentials,
            self._calls.image_streams_to,
            state=lambda: self._node.state,
            find_address=self._data_channel_address,
            metrics=self._node.metrics.image_transfers,
            on_failure=self._node.on_failure,
        )

    async def open(
        self,
        network: DeferredNetwork,
        new_listener: Callable[[Admission, ServeStream], QuicListener],
    ) -> None:
        """Start listening, and connect the engine's `network` to the peers.

        :param new_listener: creates the QUIC listener for traffic that may arrive through a relay.
        :raises BlixardError: FAILED_PRECONDITION if the address cannot be bound.
        """
        self._native_tls.recover()
        await self.grpc_network.listen(self._settings.cluster.bind_address, self._node.engine)
        await self.relay.start(
            partial(new_listener, self.admission(), self.grpc_network.serve_stream)
        )
        network.delegate = self.grpc_network
        self._spawn(self._watch_tcp_paths(), "TCP paths")
        self._spawn(self._watch_removals(), "removed members")
        self._spawn(self._watch_own_address(), "this host's address")
        if not self._node.engine.identity.agent:  # an agent contacts the members anyway
            self._spawn(self._announce_to_peers(), "greetings")
            self._spawn(self._find_missed_members(), "missed members")
        self._spawn(self._calls.run_probes(), "transports")

    def build_router(self, pipeline: Pipeline) -> Router:
        """Return a router that forwards each call to the node that must execute it.

        This method also starts serving the calls that other nodes forward to this node.
        """
        router = Router(
            pipeline,
            pipeline.node_ctx,
            membership=self._node.engine,
            member_id_of=self._member_id_of,
            peers=self._calls.peers,
        )
        self.grpc_network.serve(router)
        watch = self._node.consensus.watch
        self._spawn(pipeline.import_tracker.watch_deletions(watch), "deleted images")
        self._spawn(pipeline.sessions.watch_revocations(watch), "revoked tokens")
        return router

    async def request_certificate(self, request: RenewCertificateRequest) -> RenewCertificateReply:
        """Request this node's next certificate from the voters, which have the CA key.

        :raises BlixardError: FAILED_PRECONDITION with each voter's error.
        """
        now = asyncio.get_running_loop().time
        call = Call(method=_RENEW_METHOD, request=request, principal=local(), transport="peer")
        failures = []
        for voter in self._node.state.voters():
            if voter.id == self._identity.number or voter.is_witness:
                continue
            try:
                reply = await self._calls.peers.unary(
                    voter.id, replace(call, deadline=now() + ISSUE_TIMEOUT_SECONDS)
                )
            except BlixardError as error:
                failures.append(f"{voter.name}: {error.message}")
            else:
                assert isinstance(reply, RenewCertificateReply)
                return reply
        reasons = "; ".join(failures) or "there is no other voter"
        raise BlixardError(Code.FAILED_PRECONDITION, f"no voter issued a certificate: {reasons}")

    async def call_peer(self, node: str, request: Value) -> Value:
        """Send a request to another node, as this node, and return the reply."""
        if not (member_id := self._member_id_of(node)):
            raise BlixardError(Code.UNAVAILABLE, f"node {node} is not a member of the cluster")
        call = Call(
            method=_METHOD_BY_REQUEST[type(request)],
            request=request,
            principal=local(),
            transport="peer",
            deadline=asyncio.get_running_loop().time() + CALL_TIMEOUT_SECONDS,
        )
        return await self._calls.peers.unary(member_id, call)

    def set_peer_address(self, member: int, address: str) -> None:
        """Use this address for the member from now on."""
        _log.info(
            "received a new address for a node", member=self._name_of(member), address=address
        )
        self.grpc_network.record_address(member, address)

    async def open_migration_port(self) -> int:
        """Start listening for migrations, and return the port. An idle listener stops again."""
        await self.tunnels.prestart()
        return parse_bind_address(self._node.settings.migration.bind_address)[1]

    def changed_addresses(self) -> Mapping[int, str]:
        """Return, by member ID, the peers' new addresses that are not yet in the members table."""
        return self.grpc_network.addresses.unregistered_addresses()

    def own_paths(self) -> MemberPaths:
        """Return the peer ID, relays and TCP reachability to store in this node's member record."""
        return self.relay.own_paths()

    def admission(self) -> Admission:
        """Return the membership check for peers that connect over QUIC."""
        return Admission(
            self._identity,
            incarnation=self._incarnation,
            is_member=self._is_member,
            on_refusal=self._count_refusal,
        )

    def transport_status(self) -> TransportStatusReply:
        """Return the status of this node's peer transports."""
        return self._calls.status()

    def is_voter(self) -> bool:
        """Return whether the members table lists this node as a voter."""
        member = self._node.state.member_by_id(self._identity.number)
        return member is not None and member.role is MemberRole.VOTER

    def needs_ca_key(self) -> bool:
        """Return whether this node must have the CA key. All voters except witnesses must."""
        member = self._node.state.member_by_id(self._identity.number)
        return member is not None and member.is_full_voter

    def update_credentials(self, credentials: NodeCredentials) -> None:
        """Use a new certificate on new connections."""
        self.grpc_network.present(credentials)
        self._calls.update_credentials(credentials)
        self.relay.update_credentials(credentials)
        if self._images is not None:
            self._spawn(
                self._images.update_credentials(credentials), "certificate of data channels"
            )
        self._spawn(self._tunnels.update_credentials(credentials), "certificate of tunnels")

    async def close(self) -> None:
        """End all calls."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        # Close the connections of migrations first, because a migrating guest may stay paused until
        # they end.
        await self._native_tls.close()
        await self._tunnels.close()
        if self._images is not None:
            await self._images.transfers.close()
        await self._calls.close()
        await self.relay.close()
        await self.grpc_network.close()

    def _spawn(self, work: Coroutine[Any, Any, None], name: str) -> None:
        self._tasks.append(spawn(work, name=name, on_failure=self._node.on_failure))

    def _is_member(self, name: str, member_id: int) -> bool:
        state, own_id = self._node.state, self._identity.number
        members, removed = state.members, state.removed_members
        if not members or (name in members and members[name].id == member_id):
            return True
        # A new node's first snapshot can be older than the admission of the leader that sends it.
        predates_join = state.member_by_id(own_id) is None and own_id not in removed
        is_initial = any(
            (each.name, each.id) == (name, member_id) for each in self._initial_members
        )
        return member_id not in removed and (
            (predates_join and is_initial) or self._missed_members.confirm(name, member_id)
        )

    async def _find_missed_members(self) -> None:
        def members_to_ask() -> list[str]:
            # A known leader is no reason to wait: a learner remembers a former leader forever.
            members = self._node.state.members.values()
            return [member.name for member in members if member.id != self._identity.number]

        with suppress(BlixardError):  # the log is closed: this node is stopping
            await self._missed_members.run(members_to_ask, self.call_peer)

    def _has_recent_join(self) -> bool:
        since_ms = (time.time() - _RESTART_SECONDS - FIRST_CALL_SECONDS) * 1000
        members = self._node.state.members
        # This node's own join counts too: after its restart, the members' idle channels reconnect.
        return len(members) > 1 and any(each.joined_at_ms > since_ms for each in members.values())

    def _is_relayed(self, member_id: int) -> bool:
        return self.relay.is_relayed(member_id)

    def _count_refusal(self, reason: str) -> None:
        self._node.metrics.peers_refused.labels(reason).inc()

    def _member_id_of(self, name: str) -> int:
        member = self._node.state.members.get(name)
        return 0 if member is None else member.id

    def _member_by_name(self, name: str) -> MemberRecord | None:
        return self._node.state.members.get(name)

    def _name_of(self, member_id: int) -> str:
        member = self._node.state.member_by_id(member_id)
        return f"member {member_id}" if member is None else member.name

    def _address_of(self, member_id: int) -> str:
        member = self._node.state.member_by_id(member_id)
        if member is not None:
            return member.address
        return self._missed_members.address_of(member_id) or self._initial_addresses.get(
            member_id, ""
        )

    def _standby_addresses_of(self, member_id: int) -> tuple[str, ...]:
        member = self._node.state.member_by_id(member_id)
        if member is not None:
            return member.addresses[1:]
        return self._missed_members.standby_addresses_of(member_id)

    async def _data_channel_address(self, member: MemberRecord) -> str:
        network = self.grpc_network
        await network.selector.verify(member.id, max_age=CHECK_SECONDS, timeout_seconds=None)
        return network.addresses.standby_addresses_in_use().get(member.id, member.address)

    def _any_peer_host(self) -> str | None:
        """Return the host of another member, or None."""
        addresses = {
            member.id: member.address for member in self._node.state.members.values()
        } or self._initial_addresses
        others = (
            address
            for member_id, address in sorted(addresses.items())
            if member_id != self._identity.number
        )
        return next((parse_bind_address(address)[0] for address in others if address), None)

    async def _announce_to_peers(self) -> None:
        """Contact the other members periodically if this node is a non-voter or has no leader.

        Each contact tells the others this node's current address. In Raft, a learner only replies
        to the leader. Without this contact, a leader that has an outdated address for the learner
        would never reach the learner. A voter without a leader would reveal its address by starting
        an election, but only after a delay.
        """
        local_id = self._identity.number
        with suppress(BlixardError):  # the log is closed: this node is stopping
            while True:
                if not (self._node.engine.status().leader and self.is_voter()):
                    members = self._node.state.members.values()
                    raft_members = [
                        member.id for member in members if member.role is not MemberRole.AGENT
                    ]
                    self.grpc_network.connect_to(
                        [
                            member_id
                            for member_id in raft_members or self._initial_addresses
                            if member_id != local_id
                        ]
                    )
                await asyncio.sleep(ANNOUNCE_SECONDS)

    async def _watch_own_address(self) -> None:
        """Notify the other members when this host's address changes."""
        async for address in watch_address_changes(
            self._settings.cluster, self.address, self._any_peer_host
        ):
            _log.info("this host's address changed", before=self.address, now=address)
            self.address = address
            self.grpc_network.advertise(address)
            self._calls.set_address(address)
            self.relay.advertise(address)
            for callback in self.on_address_change:
                callback(address)

    async def _watch_tcp_paths(self) -> None:
        """Keep track of the members that this node can reach over QUIC but not over TCP."""
        await self.relay.started.wait()
        async for _ in watch_tcp_paths(
            self.relay.tcp_unreachable,
            self.relay.members,
            self._calls.peers.links_to,
            self.grpc_network.close_failed,
        ):
            for callback in self.on_paths_change:
                callback()

    async def _watch_removals(self) -> None:
        """End the calls of members that are removed."""
        before = self._node.state.removed_members
        async for _ in self._node.consensus.watch(lambda: (self._node.state.removed_members,)):
            after = self._node.state.removed_members
            for member_id in set(after) - set(before):
                await self.grpc_network.forget(member_id)
                await self._calls.disconnect_member(member_id)
                self.relay.disconnect_member(member_id)
                if self._images is not None:
                    await self._images.disconnect_member(member_id)
                await self._tunnels.disconnect_member(member_id)
                for callback in self.on_removal:
                    callback(member_id)
            before = after
