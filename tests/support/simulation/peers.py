"""Replaces a daemon's listeners, and its connections to other nodes and to clients."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable, Container, Sequence
from contextlib import aclosing, nullcontext
from functools import partial
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from blixard.aiokit.tasks import cancel_all
from blixard.consensus.core.messages import Message
from blixard.consensus.raft.ports import LogPosition
from blixard.consensus.storage.raft.snapshot_file import SnapshotFile
from blixard.consensus.storage.raft.snapshot_receiver import SnapshotOffer
from blixard.daemon.node import Node
from blixard.daemon.peers.connections import DeferredNetwork, PeerConnections
from blixard.daemon.peers.missed_members import MissedMembers
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.model.requests import TransportStatusReply
from blixard.schema.methods import Method
from blixard.security.operator_certificate import CertificateStatus
from blixard.services.base.call import Call, Dispatcher
from blixard.transport.address_book import AddressBook
from blixard.transport.calls import run_stream, run_unary
from blixard.transport.strategy.addresses import AddressSelector
from tests.support.clusters.in_process_hosts import FakeTunnels
from tests.support.simulation.loop import current_process
from tests.support.simulation.network import not_sent
from tests.support.simulation.transfers import ImageTransfers, ReplicationTransport
from tests.support.transport.inproc import InprocTransport

if TYPE_CHECKING:
    from tests.support.simulation.host import SimulatedHost


class Listeners:
    """Replaces `blixard.daemon.listeners.Listeners`."""

    browser_certificate = CertificateStatus

    def __init__(self, host: SimulatedHost, dispatcher: Dispatcher) -> None:
        host.dispatcher = dispatcher
        self.address = f"{host.name}:8001"
        self.addresses = {"https": self.address}

    async def open_local(self, *_: object) -> None:
        pass

    async def close(self) -> None:
        await asyncio.sleep(0.1)  # Running calls may finish.

    def serve_sign_in(self, *_: object) -> None:
        pass

    open = open_local
    update_credentials = disconnect_member = new_quic_listener = serve_sign_in


class ClientConnection:
    """The `Endpoint` of a client. Without a token, the client is root on the daemon's host."""

    def __init__(self, host: SimulatedHost, token: str = "") -> None:
        self._host, self._token, self._network = host, token, host.cluster.network

    async def unary(self, method: Method, request: Value, **options: Any) -> Value:
        return await self._network.call(
            self._host.process, lambda: self._transport().unary(method, request, **options)
        )

    def stream(self, method: Method, request: Value, **options: Any) -> AsyncGenerator[Value, None]:
        return self._network.stream(
            self._host.process, lambda: self._transport().stream(method, request, **options)
        )

    async def close(self) -> None:
        pass

    def _transport(self) -> InprocTransport:
        dispatcher = self._host.dispatcher
        if self._token:
            return InprocTransport(dispatcher, dispatcher.authenticate(self._token))
        return InprocTransport(dispatcher, dispatcher.unix_principal(0))


class _Probe(ClientConnection):
    """The `Endpoint` on which `AddressSelector` tests one address."""

    def __init__(self, source: Peers, address: str) -> None:
        super().__init__(source.host)
        self._source, self._address = source, address

    async def unary(self, method: Method, request: Value, **options: Any) -> Value:
        network, peer = self._network, self._host.cluster.listening.get(self._address)
        if (
            peer is not None
            and network.passes(self._address)
            and network.connects(self._source.process, peer.process)
            and not peer.process.is_paused
        ):
            await asyncio.sleep(0.2 if network.probe_loss(self._address) else 2 * network.latency)
            return request
        await asyncio.sleep(options["timeout"])
        raise not_sent(self._address)


class Peers(PeerConnections):
    """Carries Raft messages and forwarded calls, in place of gRPC and QUIC."""

    serve_stream = None

    def __init__(self, host: SimulatedHost, node: Node, initial_members: Sequence[Any]) -> None:
        self.host, self.process, self._network = host, current_process(), host.cluster.network
        self._node, self._identity = node, node.identity
        self._incarnation = node.engine.identity.incarnation
        self._initial_members = initial_members
        self._initial_addresses = {member.id: member.address for member in initial_members}
        self._missed_members = MissedMembers()
        self._tasks, self.on_removal, self.on_address_change, self.on_paths_change = [], [], [], []
        settings = node.settings.cluster
        self.address = settings.advertise_address or settings.bind_address
        self.addresses = AddressBook(self._address_of, self._standby_addresses_of)
        self.selector = AddressSelector(
            self.addresses,
            lambda _, address: _Probe(self, address),
            name_of=self._name_of,
            measure_loss=self._measure_loss,
        )
        self.selector.on_switch.append(lambda member, _: self._connected.pop(member, None))
        self.record_address = self.addresses.record_announced
        self._connected: dict[int, Peers] = {}
        self.grpc_network, self._calls = self, SimpleNamespace(peers=self)
        self.relay = SimpleNamespace(disconnected=nullcontext, udp=None, own_paths=lambda: None)
        self.tunnels, self.native_tls = FakeTunnels(), None
        self.replication_transport = ReplicationTransport(self)
        self.image_transfers = ImageTransfers(self)

    async def open(self, network: DeferredNetwork, new_listener: object) -> None:
        network.delegate = self
        for address in (self.address, *self._node.settings.cluster.standby_addresses):
            self.host.cluster.listening[address] = self
        self._spawn(self._find_missed_members(), "missed members")

    async def close(self) -> None:
        await cancel_all(*self._tasks)
        await self.selector.close()

    def serve(self, router: Dispatcher) -> None:
        """Do nothing, because forwarded calls use the dispatcher of the clients."""

    def update_credentials(self, credentials: object) -> None:
        pass

    def transport_status(self) -> TransportStatusReply:
        return TransportStatusReply(name=self.host.name)

    def find_node(self, name: str) -> Peers | None:
        """Return the connections of another node, if that node is reachable and admits this one."""
        return self._find(self._member_id_of(name))

    def send(self, to: int, messages: Sequence[Message]) -> None:
        if peer := self._find(to):
            receive, latency = (
                peer._node.engine.receive,
                self._network.delay(self.process, peer.process),
            )
            peer.process.call_later(latency, receive, self._identity.number, messages)

    async def send_snapshot(self, to: int, message: Message, snapshot: SnapshotFile) -> None:
        offer = SnapshotOffer(meta=snapshot.meta, ref=snapshot.ref)
        data = b"".join(snapshot.read_raw(0))

        async def receive(peer: Peers) -> None:
            inbound = await peer._node.engine.open_snapshot(self._identity.number, message, offer)
            try:
                await inbound.write(inbound.offset, data[inbound.offset :])
                await inbound.finish()
            finally:
                await inbound.close()

        await self._call(to, receive)

    async def propose(self, to: int, payloads: Sequence[bytes]) -> LogPosition:
        return await self._call(to, lambda peer: peer._node.engine.append_forwarded(payloads))

    async def read_index(self, to: int) -> int:
        return await self._call(to, lambda peer: peer._node.engine.read_index())

    async def follow(self, to: int, after: int) -> AsyncGenerator[bytes, None]:
        if (peer := self._find(to)) is None:
            raise not_sent(self._name_of(to))
        updates = partial(peer._node.engine.stream_updates, self._identity.number, after)
        async with aclosing(self._network.stream(peer.process, updates)) as frames:
            async for frame in frames:
                yield frame
        raise not_sent(self._name_of(to))

    async def unary(self, to: int, call: Call) -> Value:
        call, own = self._forwarded(call), self._identity
        if own.number in self._removed_by(to):
            raise BlixardError(Code.PERMISSION_DENIED, f"{own.name} is not a member")
        try:
            async with asyncio.timeout_at(call.deadline):
                return await self._call(to, lambda peer: run_unary(peer.host.dispatcher, call))
        except TimeoutError:
            raise BlixardError(Code.DEADLINE_EXCEEDED, f"{call.method.key} timed out") from None

    def stream(self, to: int, call: Call) -> AsyncGenerator[Value, None]:
        if (peer := self._find(to)) is None:
            raise not_sent(self._name_of(to))
        handler = partial(run_stream, peer.host.dispatcher, self._forwarded(call))
        return self._network.stream(peer.process, handler)

    async def _measure_loss(self, address: str) -> int:
        return self._network.probe_loss(address)

    def _removed_by(self, member: int) -> Container[int]:
        """Return the former members that a reachable node refuses."""
        address = self.addresses.find(member)
        peer = self.host.cluster.listening.get(address)
        if peer is None or peer._identity.number != member or not self._network.passes(address):
            return ()
        is_connected = self._network.connects(self.process, peer.process)
        return peer._node.state.removed_members if is_connected else ()

    def _forwarded(self, call: Call) -> Call:
        return replace(call, entry_node=self.host.name, on_accepted=None, backups=None)

    async def _call(self, to: int, handler: Callable[[Peers], Any]) -> Any:
        if not self._network.passes(self.addresses.find(to)):
            await self.selector.verify(to, max_age=0.0, timeout_seconds=None)
        if (peer := self._find(to)) is None:
            await asyncio.sleep(self._network.latency)
            raise not_sent(self._name_of(to))
        return await self._network.call(peer.process, partial(handler, peer))

    def _find(self, member: int) -> Peers | None:
        # To save CPU time, the addresses are checked only if a switch has failed.
        has_failed = self._network.failed_switch is not None or self._network.first_switch_loss
        is_checked = has_failed or self.addresses.standby_addresses_in_use()
        if is_checked and not self._network.passes(self.selector.use(member)):
            return None
        peer, own = self._connected.get(member), self._identity
        if peer is None or not self._network.connects(self.process, peer.process):
            peer = self._connect(member)
        return peer if peer and peer._is_member(own.name, own.number) else None

    def _connect(self, member: int) -> Peers | None:
        address = self.addresses.find(member)
        peer = self.host.cluster.listening.get(address)
        if (
            peer is None
            or not self._network.connects(self.process, peer.process)
            or (peer._identity.number, peer._incarnation) != (member, self._incarnation)
        ):
            self.addresses.record_unreachable(member, address)
            return None
        self.addresses.record_reached(member, address)
        peer.record_address(self._identity.number, self.address)
        self._connected[member] = peer
        return peer
