"""Sets up this node's migration tunnels: the peer's identity and each stream's endpoint."""

from __future__ import annotations

import socket
from collections.abc import Callable
from functools import partial

from blixard.config.settings import Settings
from blixard.daemon.host.channel_identity import credentials_of, host_of, listen, peer_of, told_host
from blixard.daemon.migration import sockets as tunnel_sockets
from blixard.dataplane.tunnel import messages as m
from blixard.dataplane.tunnel.client import (
    Carrier,
    CarrierProcess,
    Observer,
    Reach,
    TunnelEnd,
    start,
)
from blixard.hypervisor.contract.migration import Sockets
from blixard.hypervisor.libvirt.connection.daemon_socket import socket_of
from blixard.model.errors import BlixardError, Code
from blixard.model.member import MemberRecord
from blixard.model.tunnel import TunnelOffer
from blixard.security.node_identity import NodeIdentity
from blixard.security.pki import NodeCredentials

SILENT_SECONDS = 6.0
"""A peer that is silent for this long is considered down. libvirt would wait 30 seconds or more,
during which the guest may be paused.
"""


class MigrationTunnels:
    """Implements `blixard.hypervisor.contract.tunnels.Tunnels` with a process that starts on first
    use.

    :param member: looks up a member by name; returns None if unknown.
    :param on_failure: called on an unexpected exception.
    """

    def __init__(
        self,
        settings: Settings,
        me: NodeIdentity,
        credentials: NodeCredentials,
        *,
        member: Callable[[str], MemberRecord | None],
        observer: Observer,
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._address = settings.migration.bind_address
        self._vm = settings.vm
        self._me = me
        self._credentials = credentials_of(credentials)
        self._member = member
        self._names: dict[int, str] = {}
        self.carrier = Carrier(self._start, observer=observer, on_failure=on_failure)

    async def make_ready(self) -> None:
        """As Tunnels.make_ready."""
        await self.carrier.keeper.needed()

    async def admit(self, peer: str, operation: str, sockets: Sockets) -> TunnelOffer:
        """As Tunnels.admit."""

        async def reach(stream: str) -> socket.socket:
            path = self._hypervisor() if stream == "control" else getattr(sockets, stream)
            return await tunnel_sockets.connect(path)

        return await self.admit_to(peer, operation, reach)

    async def admit_to(self, peer: str, operation: str, reach: Reach) -> TunnelOffer:
        """Like `admit`, but `reach` connects each stream to its endpoint."""
        identity = peer_of(self._me.cluster_id, self._found(peer))
        port, ticket = await self.carrier.admit(identity, operation, reach)
        return TunnelOffer(
            node=self._me.name,
            operation=operation,
            host=told_host(self._address),
            port=port,
            ticket=ticket,
        )

    async def open(self, offer: TunnelOffer, sockets: Sockets) -> TunnelEnd:
        """As Tunnels.open."""
        offer.check()
        member = self._found(offer.node)
        host = await host_of(offer.host, member)
        try:
            listening = tunnel_sockets.listen(sockets)
        except OSError as error:
            raise BlixardError(
                Code.UNAVAILABLE, f"cannot listen for the hypervisor at {sockets.control}: {error}"
            ) from error
        try:
            return await self.carrier.open(
                peer_of(self._me.cluster_id, member),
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

    async def open_one(self, offer: TunnelOffer, connected: socket.socket) -> TunnelEnd:
        """Like `open`, for a single existing connection. The caller closes its own socket."""
        offer.check()
        member = self._found(offer.node)
        identity, host = peer_of(self._me.cluster_id, member), await host_of(offer.host, member)
        return await self.carrier.open(identity, host, offer, [connected], on_end=lambda: None)

    async def adopt(self, credentials: NodeCredentials) -> None:
        """Present a new certificate on new data channels."""
        self._credentials = credentials_of(credentials)
        await self.carrier.keeper.tell(m.Present(credentials=self._credentials))

    async def forget(self, number: int) -> None:
        """Close the tunnels to a member that was removed."""
        if name := self._names.pop(number, ""):
            await self.carrier.keeper.tell(m.Forget(peer=name))

    async def close(self) -> None:
        """End all tunnels."""
        await self.carrier.close()

    def _found(self, name: str) -> MemberRecord:
        if (member := self._member(name)) is None:
            raise BlixardError(Code.UNAVAILABLE, f"{name} is not a member of the cluster")
        self._names[member.id] = name
        return member

    def _hypervisor(self) -> str:
        if self._vm.backend != "libvirt":
            raise BlixardError(Code.UNAVAILABLE, "this node has no libvirt: vm.backend is fake")
        return socket_of(self._vm.libvirt_uri)

    async def _start(self) -> CarrierProcess:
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
                    m.Begin(credentials=self._credentials, silent_seconds=SILENT_SECONDS), listening
                )
            except OSError as error:
                raise BlixardError(
                    Code.UNAVAILABLE, f"cannot start the migration tunnel process: {error}"
                ) from error
