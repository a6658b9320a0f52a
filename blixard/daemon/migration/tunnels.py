"""Sets up the tunnels through which this node migrates VMs to and from other nodes.

A tunnel carries the streams of one migration (control, disks, memory and files) between local Unix
sockets and another node. A helper process runs the tunnels over data channels (TLS connections
between nodes).
"""

from __future__ import annotations

import socket
from collections.abc import Callable
from functools import partial

from blixard.config.settings import Settings
from blixard.daemon.host.channel_identity import (
    FindAddress,
    advertised_host,
    channel_credentials,
    listen,
    peer_identity,
    preferred_address,
    resolve_host,
)
from blixard.daemon.migration import sockets as tunnel_sockets
from blixard.dataplane.channel.identity import TUNNEL_ALPN, Peer, TlsContexts
from blixard.dataplane.tunnel import messages as m
from blixard.dataplane.tunnel.client import (
    Observer,
    StreamConnector,
    TunnelEnd,
    TunnelManager,
    TunnelProcess,
    start,
)
from blixard.hypervisor.contract.migration import MigrationSockets
from blixard.hypervisor.libvirt.connection.daemon_socket import socket_path
from blixard.model.errors import BlixardError, Code
from blixard.model.formats.tunnel_offer import TunnelOffer
from blixard.model.replicated.members import MemberRecord
from blixard.security.node_identity import NodeIdentity
from blixard.security.pki import NodeCredentials

PEER_TIMEOUT_SECONDS = 6.0
"""A peer that sends nothing for this long is considered down.

Without this timeout, libvirt would wait 30 seconds or more, and the guest could stay paused all
that time.
"""


class MigrationTunnels:
    """Implements `blixard.hypervisor.contract.tunnels.Tunnels` for this node.

    The tunnel process starts on first use.

    :param member: looks up a member by name; returns None if unknown.
    :param on_failure: called on an unexpected exception.
    """

    def __init__(
        self,
        settings: Settings,
        identity: NodeIdentity,
        credentials: NodeCredentials,
        *,
        member: Callable[[str], MemberRecord | None],
        observer: Observer,
        on_failure: Callable[[BaseException], None],
        find_address: FindAddress = preferred_address,
    ) -> None:
        self._find_address = find_address
        self._address = settings.migration.bind_address
        self._vm_settings = settings.vm
        self._identity = identity
        self._credentials = channel_credentials(credentials)
        self._contexts: TlsContexts | None = None
        self._member = member
        self._names: dict[int, str] = {}
        self.manager = TunnelManager(self._start_process, observer=observer, on_failure=on_failure)

    async def prestart(self) -> None:
        """Start the tunnel process now, so that a migration does not have to wait for it."""
        await self.manager.supervisor.ensure_running()

    async def admit(self, peer: str, operation: str, sockets: MigrationSockets) -> TunnelOffer:
        """On the target, allow `peer` to open a tunnel to `sockets`; return how to connect."""

        async def connect_stream(stream: str) -> socket.socket:
            path = self._libvirt_socket_path() if stream == "control" else getattr(sockets, stream)
            return await tunnel_sockets.connect(path)

        return await self.admit_with_connector(peer, operation, connect_stream)

    async def admit_with_connector(
        self, peer: str, operation: str, connect_stream: StreamConnector
    ) -> TunnelOffer:
        """Like `admit`, but `connect_stream` opens the local socket for each stream."""
        port, ticket = await self.manager.admit(self.identity_of(peer), operation, connect_stream)
        return TunnelOffer(
            node=self._identity.name,
            operation=operation,
            host=advertised_host(self._address),
            port=port,
            ticket=ticket,
        )

    async def open(self, offer: TunnelOffer, sockets: MigrationSockets) -> TunnelEnd:
        """On the source, listen on `sockets` and tunnel their connections to the target."""
        offer.check()
        identity, host = self.identity_of(offer.node), await self.resolve(offer.node, offer.host)
        try:
            listening = tunnel_sockets.listen(sockets)
        except OSError as error:
            raise BlixardError(
                Code.UNAVAILABLE, f"cannot listen for the hypervisor at {sockets.control}: {error}"
            ) from error
        try:
            return await self.manager.open(
                identity,
                host,
                offer,
                listening,
                on_end=partial(tunnel_sockets.remove, sockets),
            )
        except BaseException:
            tunnel_sockets.remove(sockets)
            raise
        finally:
            for listener in listening:
                listener.close()

    async def open_for_socket(self, offer: TunnelOffer, connected: socket.socket) -> TunnelEnd:
        """Tunnel one connected socket to the node that made the offer.

        The caller must close `connected`.
        """
        offer.check()
        identity, host = self.identity_of(offer.node), await self.resolve(offer.node, offer.host)
        return await self.manager.open(identity, host, offer, [connected], on_end=lambda: None)

    def identity_of(self, node: str) -> Peer:
        """Return the identity in a member's certificate. Raises UNAVAILABLE for a non-member."""
        return peer_identity(self._identity.cluster_id, self._require_member(node))

    async def resolve(self, node: str, advertised: str) -> str:
        """Return the IP address at which a member accepts migrations. Raises UNAVAILABLE."""
        return await resolve_host(advertised, self._require_member(node), self._find_address)

    def tls_contexts(self) -> TlsContexts:
        """Return TLS contexts that present this node's current certificate."""
        if self._contexts is None:
            self._contexts = TlsContexts(self._credentials, TUNNEL_ALPN)
        return self._contexts

    async def update_credentials(self, credentials: NodeCredentials) -> None:
        """Present a new certificate on new data channels."""
        self._credentials = channel_credentials(credentials)
        self._contexts = None
        await self.manager.supervisor.notify(m.Present(credentials=self._credentials))

    async def disconnect_member(self, member_id: int) -> None:
        """Close the tunnels to a member that was removed."""
        if name := self._names.pop(member_id, ""):
            await self.manager.supervisor.notify(m.Forget(peer=name))

    async def close(self) -> None:
        """End all tunnels."""
        await self.manager.close()

    def _require_member(self, name: str) -> MemberRecord:
        if (member := self._member(name)) is None:
            raise BlixardError(Code.UNAVAILABLE, f"{name} is not a member of the cluster")
        self._names[member.id] = name
        return member

    def _libvirt_socket_path(self) -> str:
        if self._vm_settings.backend != "libvirt":
            raise BlixardError(Code.UNAVAILABLE, "this node has no libvirt: vm.backend is fake")
        return socket_path(self._vm_settings.libvirt_uri)

    async def _start_process(self) -> TunnelProcess:
        try:
            listening = listen(self._address)
        except OSError as error:
            raise BlixardError(
                Code.UNAVAILABLE,
                f"cannot listen for migrations on {self._address}: {error.strerror}; set "
                "migration.bind_address to a free port",
            ) from error
        with listening:
            try:
                return await start(
                    m.Begin(credentials=self._credentials, silent_seconds=PEER_TIMEOUT_SECONDS),
                    listening,
                )
            except OSError as error:
                raise BlixardError(
                    Code.UNAVAILABLE, f"cannot start the migration tunnel process: {error}"
                ) from error
