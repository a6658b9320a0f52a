"""Supervises the mover (the image transfer process) and passes peers' image requests to it.

A data channel is a direct TLS connection between two nodes for bulk data. A ticket is a one-time
credential for opening a data channel.
"""

from __future__ import annotations

import socket
from collections.abc import Awaitable, Callable

from blixard.dataplane.channel.identity import Peer
from blixard.dataplane.sidecar import supervisor
from blixard.images.mover import messages as m
from blixard.images.mover.ports import ChannelOffer
from blixard.images.mover.process import MOVER, MoverProcess
from blixard.model.errors import BlixardError, Code
from blixard.model.transfer import Carrier


class MoverSupervisor(supervisor.Supervisor[m.ToDaemon]):
    """The mover's supervisor; see `blixard.dataplane.sidecar.supervisor.Supervisor`."""

    def __init__(
        self,
        start: Callable[[], Awaitable[MoverProcess]],
        *,
        on_message: Callable[[MoverProcess, m.ToDaemon], None],
        on_exit: Callable[[MoverProcess], None],
        on_failure: Callable[[BaseException], None],
    ) -> None:
        super().__init__(
            MOVER, start, on_message=on_message, on_exit=on_exit, on_failure=on_failure
        )

    async def admit(self, peer: Peer, sha256: str) -> tuple[int, bytes]:
        """Return the port and ticket with which a peer can open a data channel.

        Port 0 means that this node accepts no data channels.

        :raises BlixardError: if the mover cannot be started or has exited.
        """
        process = await self.ensure_running()
        if not process.port:
            return 0, b""
        issued = await self.request(
            process, lambda call: m.Issue(call=call, peer=peer, sha256=sha256), m.Issued
        )
        return process.port, issued.ticket

    async def dial_and_serve(self, offer: ChannelOffer, subject: str, sha256: str) -> None:
        """Connect to a peer that cannot connect to this node, and start serving an image.

        :raises BlixardError: if the peer is unreachable, or the mover cannot be started.
        """
        dialled = await self.request(
            await self.ensure_running(),
            lambda call: m.DialAndServe(call=call, offer=offer, subject=subject, sha256=sha256),
            m.Dialled,
        )
        if dialled.problem:
            raise BlixardError(Code.UNAVAILABLE, dialled.problem)

    async def serve(
        self, peer: str, sha256: str, carrier: Carrier, connection: socket.socket
    ) -> None:
        """Serve an image to a peer over `connection`. The mover gets a duplicate of the socket.

        :raises BlixardError: if the mover cannot be started or has exited.
        """
        process = await self.ensure_running()
        try:
            await process.send(m.Serve(peer=peer, sha256=sha256, carrier=carrier), [connection])
        except ConnectionError as error:
            raise self.exited_error() from error
