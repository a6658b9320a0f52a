"""Presents the direct and relayed paths to all peers as one datagram socket for a QUIC engine.

A direct path is a UDP address of the peer. A relayed path leads through a server that forwards
packets between nodes behind NAT. A peer ID is the Ed25519 public key that identifies a node.
"""

from __future__ import annotations

import asyncio
import socket
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import groupby

from blixard.model.transport import PathKind
from blixard.observability.path_metrics import PathMetrics
from blixard.security.peer_id import PeerKey, id_of
from blixard.transport.paths import packets
from blixard.transport.paths.packets import Answer, CaReply, CaRequest, Probe
from blixard.transport.paths.peer import Peer
from blixard.transport.paths.relays import RelayAccess, RelayPool
from blixard.transport.paths.selection import Route
from blixard.transport.paths.udp_port import SharedUdpPort, is_unicast
from blixard.transport.quic.engine.port import DatagramSocket, Receiver
from blixard.transport.quic.engine.udp import Address

STRANGERS_MAX = 64
NEW_STRANGERS_PER_SECOND = 100
"""The rate limit for unknown senders ("strangers"). Each needs a costly key agreement.

Direct and relayed packets are counted separately.
"""
_OBSERVED_MAX = 4


@dataclass(frozen=True, kw_only=True)
class Contact:
    """What is known about a peer in advance. `addresses` are ``IP:PORT``."""

    name: str
    addresses: tuple[str, ...] = ()
    relays: tuple[str, ...] = ()


class PathEndpoint:
    """Exchanges datagrams with peers by peer ID. Nothing is sent before `set_contacts`.

    :param udp: the port for direct paths, or None to use only relays.
    :param ca_certificate: the cluster's CA certificate (DER), which joining hosts request.
    """

    def __init__(
        self,
        key: PeerKey,
        access: RelayAccess,
        udp: SharedUdpPort | None,
        *,
        metrics: PathMetrics,
        ca_certificate: bytes = b"",
    ) -> None:
        self.peer_id = id_of(key)
        self.metrics = metrics
        self.relays = RelayPool(
            access, key, on_packets=self._on_relayed, on_state=self._on_relay_state
        )
        self.peers: dict[str, Peer] = {}
        self.ca_replies: asyncio.Queue[bytes] = asyncio.Queue(1)
        self._key = key
        self._udp = udp
        self._ca_certificate = ca_certificate
        self._by_header: dict[bytes, Peer] = {}
        self._by_host: dict[str, Peer] = {}
        self._strangers: dict[str, None] = {}
        self._second = 0
        self._new_strangers: Counter[PathKind] = Counter()
        self._receiver: Receiver | None = None
        self._local: tuple[str, ...] = ()
        self._observed: dict[str, str] = {}
        self._own_addresses: tuple[str, ...] = ()
        self._is_burst_open = False
        if udp is not None:
            udp.on_packets, udp.on_packets_end = self._on_direct, self._end_burst

    def open_socket(self, receiver: Receiver) -> DatagramSocket:
        """Attach a QUIC engine, and return the virtual socket on which the engine sends.

        The engine addresses each peer by its `blixard.transport.paths.peer.virtual_host`.
        """
        self._receiver = receiver
        return _VirtualSocket(self._by_host)

    def set_contacts(self, contacts: Mapping[str, Contact]) -> None:
        """Maintain paths to exactly these peers (keyed by peer ID), and connect to the relays."""
        self.relays.connect({url for contact in contacts.values() for url in contact.relays})
        for peer in tuple(self.peers.values()):
            if not peer.is_stranger and peer.id not in contacts:
                self._remove(peer)
        for peer_id, contact in contacts.items():
            if (known := self.peers.get(peer_id) or self._add(peer_id)) is None:
                continue
            self._strangers.pop(peer_id, None)
            direct = filter(is_unicast, contact.addresses) if self._udp else ()
            routes = (
                *(Route(PathKind.DIRECT, address) for address in direct),
                *(Route(PathKind.RELAY, url) for url in self._shared_relays(contact)),
            )
            known.configure(contact.name, routes)

    def peer_at(self, host: str) -> Peer | None:
        """Return the peer that has this virtual address."""
        return self._by_host.get(host)

    def set_local_addresses(self, addresses: tuple[str, ...]) -> None:
        """Announce these addresses of the host's interfaces to the peers."""
        self._local = addresses
        self._update_own_addresses()

    async def close(self) -> None:
        """Stop all traffic. The UDP port is closed by its owner."""
        if self._udp is not None:
            self._udp.on_packets = None
        self._receiver = None
        for peer in tuple(self.peers.values()):
            self._remove(peer)
        await self.relays.disconnect()

    # The `blixard.transport.paths.peer.Carriers` interface.

    def transmit(self, peer_id: str, route: Route, data: Sequence[bytes]) -> None:
        """Send packets on a route."""
        if route.kind is PathKind.RELAY:
            self.relays.send(route.address, peer_id, data)
        elif self._udp is not None:
            self._udp.send(data, route.address)

    def own_addresses(self) -> tuple[str, ...]:
        """Return the addresses at which peers may reach this node directly."""
        return self._own_addresses

    def record_observed(self, observer: str, address: str) -> None:
        """Record this node's source address as a peer or a relay sees that address."""
        self._observed.pop(observer, None)
        self._observed[observer] = address
        self._update_own_addresses()

    # Received packets.

    def _on_direct(self, data: Sequence[bytes], address: str) -> None:
        self._receive(data, Route(PathKind.DIRECT, address))

    def _on_relayed(self, url: str, sender: str, data: list[bytes]) -> None:
        # The sender ID that the relay reports is ignored, because each packet names its sender and
        # is authenticated.
        was_open = self._is_burst_open
        self._receive(data, Route(PathKind.RELAY, url))
        if self._is_burst_open and not was_open:
            asyncio.get_running_loop().call_soon(self._end_burst)

    def _receive(self, data: Sequence[bytes], route: Route) -> None:
        for header, group in groupby(data, lambda packet: packet[: packets.DATA_HEADER_BYTES]):
            if (peer := self._by_header.get(header)) is not None:
                self._receive_data(peer, tuple(group), route)
            elif header and header[0] == packets.CONTROL:
                for packet in group:
                    self._receive_control(packet, route)

    def _receive_data(self, peer: Peer, data: Sequence[bytes], route: Route) -> None:
        peer.count_bytes(route.kind, "received", sum(map(len, data)))
        if self._receiver is not None:
            self._is_burst_open = True
            datagrams = [packet[packets.DATA_HEADER_BYTES :] for packet in data]
            self._receiver.on_datagrams(datagrams, peer.address)

    def _end_burst(self) -> None:
        if self._is_burst_open and self._receiver is not None:
            self._is_burst_open = False
            self._receiver.on_burst_end()

    def _receive_control(self, packet: bytes, route: Route) -> None:
        sender = packet[1 : 1 + packets.ID_BYTES].hex()
        peer = self.peers.get(sender)
        if peer is None and self._admits_stranger(route.kind):
            peer = self._new_peer(sender)
        if peer is None or (message := peer.codec.decode(packet)) is None:
            return
        if peer.is_stranger:
            self._remember_stranger(peer)
        match message:
            case Probe():
                peer.on_probe(message, route)
            case Answer():
                peer.on_answer(message, route)
            # Reply only through a relay. Over UDP, an attacker could forge the source address and
            # direct the large reply at another host.
            case CaRequest() if self._ca_certificate and route.kind is PathKind.RELAY:
                peer.send_control(CaReply(self._ca_certificate), route)
            case CaReply() if not peer.is_stranger and not self.ca_replies.full():
                self.ca_replies.put_nowait(message.certificate)

    def _on_relay_state(self, url: str, connected: bool) -> None:
        for peer in self.peers.values():
            peer.on_relay_state(url, connected=connected)

    # The table of peers.

    def _shared_relays(self, contact: Contact) -> Iterable[str]:
        """Return the relays on which the peer may be found.

        These are the peer's relays and this node's relays, to which the peer may also connect. A
        peer without a relay of its own connects to no relay at all.
        """
        urls = (*contact.relays, *self.relays.access.urls) if contact.relays else ()
        return (url for url in dict.fromkeys(urls) if url in self.relays.clients)

    def _admits_stranger(self, kind: PathKind) -> bool:
        if (second := int(asyncio.get_running_loop().time())) != self._second:
            self._second, self._new_strangers = second, Counter()
        self._new_strangers[kind] += 1
        return self._new_strangers[kind] <= NEW_STRANGERS_PER_SECOND

    def _new_peer(self, peer_id: str) -> Peer | None:
        """Create a `Peer` for an unknown peer ID.

        Return None if the ID is invalid, or if another peer's ID starts with the same bytes. Data
        packets identify their sender by those first bytes only.
        """
        if (
            peer_id == self.peer_id
            or packets.data_header(bytes.fromhex(peer_id)) in self._by_header
        ):
            return None
        try:
            return Peer(peer_id, self._key, self)
        except ValueError:
            return None

    def _add(self, peer_id: str) -> Peer | None:
        if (peer := self._new_peer(peer_id)) is not None:
            self._register(peer)
        return peer

    def _register(self, peer: Peer) -> None:
        self.peers[peer.id] = self._by_host[peer.address[0]] = peer
        self._by_header[packets.data_header(bytes.fromhex(peer.id))] = peer

    def _remember_stranger(self, peer: Peer) -> None:
        self._register(peer)
        self._strangers.pop(peer.id, None)
        self._strangers[peer.id] = None
        if len(self._strangers) > STRANGERS_MAX:
            self._remove(self.peers[next(iter(self._strangers))])

    def _remove(self, peer: Peer) -> None:
        peer.close()
        del self.peers[peer.id], self._by_host[peer.address[0]]
        del self._by_header[packets.data_header(bytes.fromhex(peer.id))]
        self._strangers.pop(peer.id, None)
        self._observed.pop(peer.id, None)

    def _update_own_addresses(self) -> None:
        # Behind a symmetric NAT, each peer and relay sees a different source port. Announce only
        # the newest few of these addresses.
        observed = tuple(dict.fromkeys(reversed(self._observed.values())))[:_OBSERVED_MAX]
        addresses = tuple(dict.fromkeys((*observed, *self._local)))[: packets.ADDRESSES_MAX]
        if set(addresses) != set(self._own_addresses):
            self._own_addresses = addresses
            for peer in self.peers.values():
                peer.announce_addresses()


class _VirtualSocket:
    family = int(socket.AF_INET6)
    address: Address = ("::", 0, 0, 0)

    def __init__(self, peers: Mapping[str, Peer]) -> None:
        self._peers = peers

    def send(self, datagrams: Sequence[tuple[bytes, Address]]) -> None:
        for host, group in groupby(datagrams, lambda datagram: datagram[1][0]):
            if (peer := self._peers.get(host)) is not None:
                peer.send([data for data, _ in group])

    def close(self) -> None:
        """Do nothing: the endpoint is closed by its owner."""
