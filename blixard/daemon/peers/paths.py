"""Runs QUIC over direct or relayed paths, for pairs of nodes in which either node has a relay.

`blixard.daemon.peers.relay` decides which members are reached this way, and
`blixard.transport.paths` chooses between the direct and the relayed path to each member.

A relay is a server that forwards packets between nodes behind NAT. A peer ID is the Ed25519 public
key that identifies a node.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections import Counter
from collections.abc import Callable, Mapping
from contextlib import suppress

import structlog
from cryptography import x509

from blixard.aiokit.tasks import cancel_and_wait, spawn
from blixard.config.formats import parse_bind_address
from blixard.daemon.peers.quic import QuicListener
from blixard.model.errors import BlixardError
from blixard.model.requests import MemberAddress
from blixard.model.transport import PathKind, PeerPath
from blixard.observability.path_metrics import PathMetrics
from blixard.security.node_identity import NodeIdentity, identity_of
from blixard.security.peer_id import PeerKey, certified_id
from blixard.security.pki import NodeCredentials
from blixard.transport.paths.endpoint import Contact, PathEndpoint
from blixard.transport.paths.engine import PathEngine, virtual_address
from blixard.transport.paths.own_addresses import watch_own_addresses
from blixard.transport.paths.relays import RelayAccess
from blixard.transport.paths.udp_port import SharedUdpPort, format_address, is_unicast
from blixard.transport.quic.members import QuicPeers
from blixard.transport.quic.ports import Connection

REFRESH_SECONDS = 2.0
"""The interval for updating the gauges and looking for new addresses of members."""
RESOLVE_SECONDS = 60.0

_log = structlog.get_logger(__name__)


class MemberPathLayer:
    """Maps members to peer IDs. `quic` calls the members, and `listener` serves them."""

    def __init__(
        self,
        identity: NodeIdentity,
        credentials: NodeCredentials,
        key: PeerKey,
        *,
        access: RelayAccess,
        udp: SharedUdpPort | None,
        listener: QuicListener,
        incarnation: int,
        address: str,
        address_of: Callable[[int], str],
        metrics: PathMetrics,
        on_failure: Callable[[BaseException], None],
    ) -> None:
        ca = ssl.PEM_cert_to_DER_cert(credentials.ca_cert_pem.decode())
        self.paths = PathEndpoint(key, access, udp, metrics=metrics, ca_certificate=ca)
        engine = PathEngine(credentials, self.paths, listener.on_refusal)
        listener.open_paths(engine, self.paths.open_socket, self._learn_peer_id)
        self.quic = QuicPeers(
            identity,
            credentials,
            incarnation=incarnation,
            address=address,
            find_address=self._virtual_address,
            engine=engine,
            describe=lambda member: self._members[member].name,
        )
        self._listener = listener
        self._address_of = address_of
        self._certified_id = _certified_id(credentials)
        self._members: Mapping[int, MemberAddress] = {}
        self._new_ids: dict[tuple[int, str], str] = {}
        """The changed peer IDs, keyed by (member ID, old peer ID in the members table)."""
        self._resolved: dict[str, tuple[float, tuple[str, ...]]] = {}
        self._tasks = [spawn(self._refresh(), name="paths", on_failure=on_failure)]
        if udp is not None:
            work = watch_own_addresses(self.paths, udp)
            self._tasks.append(spawn(work, name="own addresses", on_failure=on_failure))
        self._set_contacts()

    def set_members(self, members: Mapping[int, MemberAddress]) -> None:
        """Maintain direct or relayed paths to these members."""
        if members is not self._members:
            self._members = members
            self._set_contacts()

    def status(self) -> dict[int, PeerPath]:
        """Return the path to each member, by member ID."""
        return {
            member: peer.status()
            for member in self._members
            if (peer := self.paths.peers.get(self._peer_id(member))) is not None
        }

    def update_credentials(self, credentials: NodeCredentials) -> None:
        """Use a new certificate on new connections."""
        self.quic.present(credentials)
        before, self._certified_id = self._certified_id, _certified_id(credentials)
        if before != self._certified_id:
            self.quic.disconnect()  # members learn the new peer ID from the next handshake

    def disconnect_member(self, member: int) -> None:
        """End the calls to and from a member that was removed."""
        self.quic.forget(member)
        self._listener.disconnect_member(member)

    async def close(self) -> None:
        """End all calls, and disconnect from the relays."""
        for task in self._tasks:
            await cancel_and_wait(task)
        await self.quic.close()
        await self._listener.close()
        await self.paths.close()

    def _peer_id(self, member: int) -> str:
        recorded = self._members[member].peer_id
        return self._new_ids.get((member, recorded), recorded)

    def _virtual_address(self, member: int) -> str:
        if member not in self._members:
            return ""
        address = virtual_address(self._peer_id(member))
        return format_address((address.host, address.port))

    def _learn_peer_id(self, connection: Connection) -> None:
        """Switch to a member's new peer ID if the connection's certificate proves that ID.

        This node cannot wait for the new ID to appear in the member's record. The member can update
        that record only after the leader has reached the member under the new peer ID.
        """
        try:
            member = self._members.get(identity_of(connection.certificate).number)
        except BlixardError:  # the certificate belongs to an API client and not to a node
            return
        peer = self.paths.peer_at(connection.address.host)
        if member is None or peer is None or peer.id == self._peer_id(member.id):
            return
        if certified_id(connection.certificate) == peer.id:
            _log.info("a node has a new peer ID", member=member.name, peer_id=peer.id)
            self._new_ids[member.id, member.peer_id] = peer.id
            self._set_contacts()

    def _set_contacts(self) -> None:
        self.paths.set_contacts(
            {
                self._peer_id(member.id): Contact(
                    name=member.name, addresses=self._ip_addresses(member), relays=member.relays
                )
                for member in self._members.values()
            }
        )

    def _ip_addresses(self, member: MemberAddress) -> tuple[str, ...]:
        address = self._address_of(member.id) or member.address
        return (address,) if is_unicast(address) else self._resolved.get(address, (0, ()))[1]

    async def _refresh(self) -> None:
        while True:
            addresses = {self._address_of(member) for member in self._members}
            await asyncio.gather(*(self._resolve(text) for text in addresses if text))
            self._set_contacts()
            self._update_gauges()
            await asyncio.sleep(REFRESH_SECONDS)

    async def _resolve(self, address: str) -> None:
        """Look up the IP addresses for a member address that has a host name."""
        loop = asyncio.get_running_loop()
        due_at, found = self._resolved.get(address, (0.0, ()))
        if is_unicast(address) or loop.time() < due_at:
            return
        with suppress(OSError):
            entries = await loop.getaddrinfo(*parse_bind_address(address), type=socket.SOCK_DGRAM)
            found = tuple(sorted({format_address(entry[4]) for entry in entries}))
        self._resolved[address] = loop.time() + RESOLVE_SECONDS, found

    def _update_gauges(self) -> None:
        metrics = self.paths.metrics
        counts = Counter(path.path for path in self.status().values())
        for kind in PathKind:
            metrics.peers.labels(kind.value).set(counts[kind])
        metrics.relay_connected.clear()
        for relay in self.paths.relays.status():
            metrics.relay_connected.labels(relay.url).set(relay.connected)


def _certified_id(credentials: NodeCredentials) -> str:
    return certified_id(x509.load_pem_x509_certificate(credentials.cert_pem))
