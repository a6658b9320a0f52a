"""Manages this node's connections to the other members, once its identity is known."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable, Coroutine, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Any

import structlog
from msgspec.structs import replace

from blixard.aiokit.tasks import spawn
from blixard.config.forms import parse_bind_address
from blixard.consensus.core.messages import Message
from blixard.consensus.raft.alone import Alone
from blixard.consensus.raft.ports import Network, Placed
from blixard.consensus.storage.raft.snapshot_file import SnapshotFile
from blixard.daemon.host.member_address import member_address, moves
from blixard.daemon.images.sharing import DisabledMover, ImageSharing
from blixard.daemon.images.transport import shares_none
from blixard.daemon.migration.tunnels import MigrationTunnels
from blixard.daemon.node import Node
from blixard.daemon.peers.calls import MemberCalls
from blixard.daemon.replication.transport import TunnelWays
from blixard.hypervisor.contract.tunnels import Tunnels
from blixard.images.ports import ImageMover
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.model.member import MemberRecord, MemberRole
from blixard.model.requests import (
    MemberAddress,
    RenewCertificateReply,
    RenewCertificateRequest,
    TransportStatusReply,
)
from blixard.reconcile.replication.ports import StandbyWays
from blixard.schema.methods import METHODS, method
from blixard.security.identity import local
from blixard.security.pki import NodeCredentials
from blixard.services.base.call import Call
from blixard.services.pipeline import Pipeline
from blixard.services.routing import Router
from blixard.transport.admission import Admission
from blixard.transport.grpc.peer import Peers, PeerWire

_log = structlog.get_logger(__name__)

_RENEW = method("ClusterService", "RenewCertificate")
_OF_REQUEST = {rpc.request: rpc for rpc in METHODS}
ASK_SECONDS = 5.0
"""Timeout for a call that asks another node about itself."""
GREET_SECONDS = 5.0
"""Interval at which a non-voter, or a voter without a leader, contacts the other members."""
ISSUE_SECONDS = 20.0
"""Timeout for one voter to issue a certificate before the next voter is tried."""


class Switch:
    """The engine's `Network`, which has no peers until `MemberListener.open` connects it.

    The engine needs a network to open the log, and the peer connections need the node's identity,
    which is stored in that log.
    """

    def __init__(self) -> None:
        self.on: Network = Alone()

    def send(self, to: int, messages: Sequence[Message]) -> None:
        """As Network.send."""
        self.on.send(to, messages)

    async def send_snapshot(self, to: int, message: Message, snapshot: SnapshotFile) -> None:
        """As Network.send_snapshot."""
        await self.on.send_snapshot(to, message, snapshot)

    async def propose(self, to: int, payloads: Sequence[bytes]) -> Placed:
        """As Network.propose."""
        return await self.on.propose(to, payloads)

    def follow(self, to: int, after: int) -> AsyncGenerator[bytes, None]:
        """As Network.follow."""
        return self.on.follow(to, after)

    async def read_index(self, to: int) -> int:
        """As Network.read_index."""
        return await self.on.read_index(to)


class MemberListener:
    """Accepts and locates peers. Implements `blixard.daemon.peers.ports.PeerPorts`.

    The `on_removal` callbacks receive the ID of each removed member. The `on_move` callbacks
    receive this node's new `address` when it changes.

    :param node: a node whose engine has started.
    :param first_members: the members that a newly joined node contacts until it has the state.
    """

    def __init__(
        self, node: Node, credentials: NodeCredentials, first_members: Iterable[MemberAddress]
    ) -> None:
        self._node = node
        settings = self._settings = node.settings
        self._first = {member.id: member.address for member in first_members}
        # Both are read once. The engine does not provide them after it has stopped, and this
        # listener outlives the engine: a leader needs its connections to transfer leadership.
        self._identity, self._incarnation = node.identity, node.engine.identity.incarnation
        self._tasks: list[asyncio.Task[None]] = []
        self.on_removal: list[Callable[[int], None]] = []
        self.on_move: list[Callable[[str], None]] = []
        self.address = member_address(settings.cluster, *filter(None, [self._another()]))
        self.wire = PeerWire(
            self._identity,
            credentials,
            Peers(admits=self._admits, address=self._find, refused=self._refused),
            incarnation=self._incarnation,
            address=self.address,
            on_failure=node.on_failure,
        )
        self._calls = MemberCalls(
            settings.transport,
            self._identity,
            credentials,
            grpc=self.wire,
            incarnation=self._incarnation,
            address=self.address,
            find=self.wire.addresses.find,
            name=self._name_of,
            metrics=node.metrics.transports,
        )
        self._tunnels = MigrationTunnels(
            settings,
            self._identity,
            credentials,
            member=self._member_named,
            observer=node.metrics.migrations,
            on_failure=node.on_failure,
        )
        self.tunnels: Tunnels = self._tunnels
        # Replication always uses the gRPC streams; Raft uses those that the strategy selects.
        replication = TunnelWays(self.wire.lines, self._tunnels, lambda: node.state)
        self.wire.lines = self._calls.lines
        self.wire.serve_standbys(replication.answer)
        self.standby_ways: StandbyWays = replication
        sharing = settings.p2p.enable_image_sharing
        images = self._images = self._image_sharing(credentials) if sharing else None
        self.image_mover: ImageMover = DisabledMover() if images is None else images.mover
        self.wire.serve_images(shares_none if images is None else images.answer)

    def _image_sharing(self, credentials: NodeCredentials) -> ImageSharing:
        return ImageSharing(
            self._settings,
            self._identity,
            credentials,
            self._calls.image_lines(),
            state=lambda: self._node.state,
            metrics=self._node.metrics.image_transfers,
            on_failure=self._node.on_failure,
        )

    async def open(self, network: Switch) -> None:
        """Start listening, and connect the engine's `network` to the peers.

        :raises BlixardError: FAILED_PRECONDITION if the address cannot be bound.
        """
        await self.wire.listen(self._settings.cluster.bind_address, self._node.engine)
        network.on = self.wire
        self._begin(self._follow(), "removed members")
        self._begin(self._follow_moves(), "this host's address")
        if not self._node.engine.identity.agent:  # an agent contacts the members anyway
            self._begin(self._be_found(), "greetings")
        self._begin(self._calls.measure(), "transports")

    def route(self, pipeline: Pipeline) -> Router:
        """Return a router that forwards calls to the right node, and serve forwarded calls."""
        router = Router(
            pipeline,
            pipeline.core,
            membership=self._node.engine,
            number=self._number_of,
            peers=self._calls.peers,
        )
        self.wire.serve(router)
        watch = self._node.consensus.watch
        self._begin(pipeline.arrivals.follow(watch), "deleted images")
        self._begin(pipeline.sessions.follow(watch), "revoked tokens")
        return router

    async def renew(self, request: RenewCertificateRequest) -> RenewCertificateReply:
        """Request this node's next certificate from the voters, which have the CA key.

        :raises BlixardError: FAILED_PRECONDITION with each voter's error.
        """
        now = asyncio.get_running_loop().time
        call = Call(method=_RENEW, request=request, principal=local(), wire="peer")
        refusals = []
        for voter in self._node.state.voters():
            if voter.id == self._identity.number:
                continue
            try:
                reply = await self._calls.peers.unary(
                    voter.id, replace(call, deadline=now() + ISSUE_SECONDS)
                )
            except BlixardError as error:
                refusals.append(f"{voter.name}: {error.message}")
            else:
                assert isinstance(reply, RenewCertificateReply)
                return reply
        reasons = "; ".join(refusals) or "there is no other voter"
        raise BlixardError(Code.FAILED_PRECONDITION, f"no voter issued a certificate: {reasons}")

    async def ask(self, node: str, request: Value) -> Value:
        """Implement `blixard.services.base.node_context.Ask`."""
        if not (number := self._number_of(node)):
            raise BlixardError(Code.UNAVAILABLE, f"node {node} is not a member of the cluster")
        call = Call(
            method=_OF_REQUEST[type(request)],
            request=request,
            principal=local(),
            wire="peer",
            deadline=asyncio.get_running_loop().time() + ASK_SECONDS,
        )
        return await self._calls.peers.unary(number, call)

    def locate(self, member: int, address: str) -> None:
        """Use this address for the member from now on."""
        _log.info(
            "received a new address for a node", member=self._name_of(member), address=address
        )
        self.wire.heard(member, address)

    def strays(self) -> Mapping[int, str]:
        """As PeerPorts.strays."""
        return self.wire.addresses.strays()

    def admission(self) -> Admission:
        """Return the authenticator for members that call over another transport than gRPC."""
        return Admission(
            self._identity,
            incarnation=self._incarnation,
            admits=self._admits,
            on_refusal=self._refused,
        )

    def transports(self) -> TransportStatusReply:
        """Return the status of this node's peer transports."""
        return self._calls.status()

    def votes(self) -> bool:
        """Return whether the members table lists this node as a voter."""
        member = self._node.state.member_of(self._identity.number)
        return member is not None and member.role is MemberRole.VOTER

    def adopt(self, credentials: NodeCredentials) -> None:
        """Use a new certificate on new connections."""
        self.wire.present(credentials)
        self._calls.present(credentials)
        if self._images is not None:
            self._begin(self._images.adopt(credentials), "certificate of data channels")
        self._begin(self._tunnels.adopt(credentials), "certificate of tunnels")

    async def close(self) -> None:
        """End all calls."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await self._tunnels.close()  # first, because a migrating guest may be paused
        if self._images is not None:
            await self._images.mover.close()
        await self._calls.close()
        await self.wire.close()

    def _begin(self, work: Coroutine[Any, Any, None], name: str) -> None:
        self._tasks.append(spawn(work, name=name, on_failure=self._node.on_failure))

    def _admits(self, name: str, number: int) -> bool:
        members = self._node.state.members
        return not members or (name in members and members[name].id == number)

    def _refused(self, reason: str) -> None:
        self._node.metrics.peers_refused.labels(reason).inc()

    def _number_of(self, name: str) -> int:
        member = self._node.state.members.get(name)
        return 0 if member is None else member.id

    def _member_named(self, name: str) -> MemberRecord | None:
        return self._node.state.members.get(name)

    def _name_of(self, number: int) -> str:
        member = self._node.state.member_of(number)
        return f"member {number}" if member is None else member.name

    def _find(self, number: int) -> str:
        member = self._node.state.member_of(number)
        return self._first.get(number, "") if member is None else member.address

    def _another(self) -> str | None:
        """Return the host of another member, or None."""
        known = {
            member.id: member.address for member in self._node.state.members.values()
        } or self._first
        others = (at for number, at in sorted(known.items()) if number != self._identity.number)
        return next((parse_bind_address(at)[0] for at in others if at), None)

    async def _be_found(self) -> None:
        """Contact the other members periodically unless this node is a voter with a known leader.

        A learner only replies to the leader, which may have an outdated address for it. A voter
        contacts the others when it starts an election, but only after a delay.
        """
        own = self._identity.number
        with suppress(BlixardError):  # the log is closed: this node is stopping
            while True:
                if not (self._node.engine.standing().leader and self.votes()):
                    members = self._node.state.members.values()
                    log = [member.id for member in members if member.role is not MemberRole.AGENT]
                    self.wire.greet([number for number in log or self._first if number != own])
                await asyncio.sleep(GREET_SECONDS)

    async def _follow_moves(self) -> None:
        """Notify the other members when this host's address changes."""
        async for address in moves(self._settings.cluster, self.address, self._another):
            _log.info("this host's address changed", before=self.address, now=address)
            self.address = address
            self.wire.moved(address)
            self._calls.moved(address)
            for callback in self.on_move:
                callback(address)

    async def _follow(self) -> None:
        """End the calls of members that are removed."""
        before = self._node.state.removed_members
        async for _ in self._node.consensus.watch(lambda: (self._node.state.removed_members,)):
            after = self._node.state.removed_members
            for number in set(after) - set(before):
                await self.wire.forget(number)
                await self._calls.forget(number)
                if self._images is not None:
                    await self._images.forget(number)
                await self._tunnels.forget(number)
                for callback in self.on_removal:
                    callback(number)
            before = after
