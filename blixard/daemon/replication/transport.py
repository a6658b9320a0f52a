"""Connects a VM's node to a replica node, which stores a replica of the VM's disks.

The VM's node sends a request on a peer stream, which is a stream on the connection between the two
daemons. The replica node replies with an offer for a tunnel, a separate TLS connection that carries
the disk data.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import asynccontextmanager

import msgspec

from blixard.daemon.migration.tunnels import MigrationTunnels
from blixard.dataplane.tunnel.subjects import REPLICATION_PREFIX
from blixard.model.errors import BlixardError, Code, Reason, invalid
from blixard.model.formats.tunnel_offer import TunnelOffer
from blixard.reconcile.replication.ports import AdmitCallback
from blixard.scheduler.placement.tcp_paths import path_blocker
from blixard.state.cluster import ClusterState
from blixard.transport.peer_streams import REPLICATION, PeerStreams
from blixard.transport.unreachable import Unreachable

RESPONSE_TIMEOUT_SECONDS = 10.0


class _ReplicationRequest(msgspec.Struct, frozen=True, array_like=True):
    uuid: str
    epoch: int


class TunnelReplicationTransport:
    """Implements `blixard.reconcile.replication.ports.ReplicationTransport`."""

    def __init__(
        self,
        node: str,
        streams: PeerStreams,
        tunnels: MigrationTunnels,
        state: Callable[[], ClusterState],
    ) -> None:
        self._node = node
        self._streams = streams
        self._tunnels = tunnels
        self._state = state
        self._admit: AdmitCallback | None = None

    def serve(self, admit: AdmitCallback) -> None:
        """Accept replication requests from now on. `admit` checks each request."""
        self._admit = admit

    @asynccontextmanager
    async def connect(
        self, replica_node: str, uuid: str, epoch: int
    ) -> AsyncIterator[socket.socket]:
        """Provide a socket that is connected to the replica node through a tunnel."""
        offer = await self._request_tunnel(replica_node, _ReplicationRequest(uuid, epoch))
        local_end, tunnel_end = _socket_pair()
        with local_end:
            with tunnel_end:
                tunnel = await self._tunnels.open_for_socket(offer, tunnel_end)
            try:
                yield local_end
            finally:
                await tunnel.request_close()

    async def serve_request(
        self, number: int, frames: AsyncIterator[bytes]
    ) -> AsyncGenerator[bytes, None]:
        """Reply to a peer's replication request with an offer for a tunnel.

        Implements `blixard.transport.peer_streams.StreamHandler`.
        """
        first, member = await anext(frames, None), self._state().member_by_id(number)
        if first is None:
            return  # the peer disconnected
        if member is None:
            raise BlixardError(
                Code.PERMISSION_DENIED, "only nodes of the cluster can send replicas"
            )
        if self._admit is None:
            raise BlixardError(
                Code.UNAVAILABLE, "the replica node is not ready yet", retry_after=1.0
            )
        try:
            request = msgspec.msgpack.decode(first, type=_ReplicationRequest)
        except (msgspec.DecodeError, UnicodeError) as error:
            raise invalid("vm", f"{member.name} sent an invalid request: {error}") from error
        serve = await self._admit(member.name, request.uuid, request.epoch)

        async def connect_stream(stream: str) -> socket.socket:
            local_end, tunnel_end = _socket_pair()
            serve(local_end)
            return tunnel_end

        offer = await self._tunnels.admit_with_connector(
            member.name, REPLICATION_PREFIX + request.uuid, connect_stream
        )
        yield msgspec.msgpack.encode(offer)

    async def _request_tunnel(self, replica_node: str, request: _ReplicationRequest) -> TunnelOffer:
        if (member := self._state().members.get(replica_node)) is None:
            raise BlixardError(Code.UNAVAILABLE, f"{replica_node} is not a member of the cluster")
        if why := path_blocker(self._state(), self._node, replica_node, "replication"):
            raise BlixardError(Code.UNAVAILABLE, why, reason=Reason.NO_DIRECT_PATH)
        stream = self._streams.open(member.id, REPLICATION)
        try:
            async with asyncio.timeout(RESPONSE_TIMEOUT_SECONDS):
                await stream.wait_accepted()
                await stream.write(msgspec.msgpack.encode(request))
                offer = msgspec.msgpack.decode(await stream.read(), type=TunnelOffer)
        except TimeoutError as error:
            raise BlixardError(Code.UNAVAILABLE, f"{replica_node} is unreachable") from error
        except (msgspec.DecodeError, UnicodeError) as error:
            message = f"{replica_node} sent an invalid reply: {error}"
            raise BlixardError(Code.UNAVAILABLE, message) from error
        except Unreachable as error:
            self._streams.reset_backoff(member.id, REPLICATION)
            raise BlixardError(Code.UNAVAILABLE, f"{replica_node} is unreachable") from error
        finally:
            stream.close()
        return msgspec.structs.replace(offer, node=replica_node)


def _socket_pair() -> tuple[socket.socket, socket.socket]:
    try:
        return socket.socketpair()
    except OSError as error:
        raise BlixardError(Code.UNAVAILABLE, f"cannot create a socket: {error.strerror}") from error
