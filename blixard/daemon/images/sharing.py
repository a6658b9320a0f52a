"""Connects this node's image transfer process (the mover) to the daemon.

The mover transfers images over data channels, which are direct TLS connections to the movers of
other nodes. If the movers cannot connect directly, the two daemons forward the data over a peer
stream. A peer stream runs on the gRPC or QUIC connection between the daemons.
"""

from __future__ import annotations

import os
import socket
from collections.abc import AsyncGenerator, Callable

import structlog

from blixard.config.settings import Settings
from blixard.daemon.host.channel_identity import (
    FindAddress,
    advertised_host,
    channel_credentials,
    listen,
)
from blixard.daemon.images.transport import ImageRequestHandler, ImageStreams, PeerImageTransport
from blixard.images.mover import messages as m
from blixard.images.mover.client import MoverClient
from blixard.images.mover.process import MoverProcess, start
from blixard.images.ports import FetchOrder, ImageStream, StreamOrder
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.members import MemberRecord
from blixard.model.transfer import Transfer
from blixard.observability.metrics import ImageTransferMetrics
from blixard.security.node_identity import NodeIdentity
from blixard.security.pki import NodeCredentials
from blixard.state.cluster import ClusterState

_log = structlog.get_logger(__name__)


class DisabledMover:
    """The `blixard.images.ports.ImageMover` of a node that has image sharing switched off."""

    async def fetch(self, order: FetchOrder) -> AsyncGenerator[Transfer, None]:
        """Raise FAILED_PRECONDITION."""
        # This loop yields nothing. It makes the method a generator, so that the error is raised on
        # iteration, as callers expect.
        for transfer in self.transfers():
            yield transfer
        raise _disabled_error()

    def transfers(self) -> tuple[Transfer, ...]:
        """Return no transfers."""
        return ()

    async def cancel(self, sha256: str) -> None:
        """Do nothing: there are no transfers to cancel."""

    def stream(self, order: StreamOrder, listener: int) -> ImageStream:
        """Raise FAILED_PRECONDITION."""
        os.close(listener)
        raise _disabled_error()


def _disabled_error() -> BlixardError:
    return BlixardError(
        Code.FAILED_PRECONDITION,
        "this node gets no images from others: p2p.enable_image_sharing is false",
    )


class ImageSharing:
    """Transfers images between this node and other nodes.

    `transfers` fetches images. `serve_request` serves the requests of other nodes, and implements
    `blixard.transport.peer_streams.StreamHandler`.

    :param streams: given a member ID, returns the transports for peer streams, best first.
    :param state: returns the latest applied state.
    :param on_failure: called on an unexpected exception.
    """

    def __init__(
        self,
        settings: Settings,
        identity: NodeIdentity,
        credentials: NodeCredentials,
        streams: ImageStreams,
        *,
        state: Callable[[], ClusterState],
        find_address: FindAddress,
        metrics: ImageTransferMetrics,
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._settings = settings.p2p
        self._identity = identity
        self._credentials = channel_credentials(credentials)
        self._state = state
        self._names: dict[int, str] = {}
        self.transfers = MoverClient(
            identity.name,
            self._start_process,
            PeerImageTransport(
                identity.cluster_id,
                streams,
                self._member_by_name,
                node=identity.name,
                host=advertised_host(self._settings.bind_address),
                find_address=find_address,
            ),
            observer=metrics,
            on_failure=on_failure,
        )
        self.serve_request = ImageRequestHandler(
            identity.cluster_id,
            self.transfers.supervisor,
            host=advertised_host(self._settings.bind_address),
            member=self._member_by_id,
            find_address=find_address,
        ).serve_request

    async def update_credentials(self, credentials: NodeCredentials) -> None:
        """Present a new certificate on new data channels."""
        self._credentials = channel_credentials(credentials)
        await self.transfers.supervisor.notify(m.Present(credentials=self._credentials))

    async def disconnect_member(self, member_id: int) -> None:
        """End the transfers with a member that was removed."""
        if name := self._names.pop(member_id, ""):
            await self.transfers.supervisor.notify(m.Forget(peer=name))

    def _member_by_name(self, name: str) -> MemberRecord | None:
        return self._remember_member(self._state().members.get(name))

    def _member_by_id(self, member_id: int) -> MemberRecord | None:
        return self._remember_member(self._state().member_by_id(member_id))

    def _remember_member(self, member: MemberRecord | None) -> MemberRecord | None:
        if member is not None:
            self._names[member.id] = member.name
        return member

    async def _start_process(self) -> MoverProcess:
        begin = m.Begin(
            node=self._identity.name,
            root=self._settings.image_cache_dir,
            credentials=self._credentials,
        )
        listening = self._listen()
        try:
            return await start(begin, listening)
        except OSError as error:
            raise BlixardError(
                Code.UNAVAILABLE, f"cannot start the image transfer process: {error}"
            ) from error
        finally:
            if listening is not None:
                listening.close()

    def _listen(self) -> socket.socket | None:
        """Open the socket on which other nodes connect to fetch images.

        Returns None if the address cannot be bound. Images are then forwarded over peer streams.
        """
        address = self._settings.bind_address
        try:
            return listen(address)
        except OSError as error:
            _log.warning(
                "failed to listen for image data channels, falling back to slower peer streams",
                address=address,
                error=error.strerror,
                remedy="set p2p.bind_address to a free port",
            )
            return None
