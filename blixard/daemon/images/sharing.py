"""Connects this node's image transfer process (the mover) to the daemon."""

from __future__ import annotations

import socket
from collections.abc import AsyncGenerator, Callable, Sequence

import structlog

from blixard.config.settings import Settings
from blixard.daemon.host.channel_identity import credentials_of, listen, told_host
from blixard.daemon.images.transport import ImageAnswers, ImageWays
from blixard.images.mover import messages as m
from blixard.images.mover.client import Mover
from blixard.images.mover.process import MoverProcess, start
from blixard.images.ports import FetchOrder
from blixard.model.errors import BlixardError, Code
from blixard.model.member import MemberRecord
from blixard.model.transfer import Carrier, Transfer
from blixard.observability.metrics import ImageTransferMetrics
from blixard.security.node_identity import NodeIdentity
from blixard.security.pki import NodeCredentials
from blixard.state.cluster import ClusterState
from blixard.transport.lines import Lines

_log = structlog.get_logger(__name__)


class DisabledMover:
    """The `blixard.images.ports.ImageMover` of a node that has image sharing switched off."""

    async def fetch(self, order: FetchOrder) -> AsyncGenerator[Transfer, None]:
        """Raise FAILED_PRECONDITION."""
        for transfer in self.transfers():  # a generator raises when iterated, as callers expect
            yield transfer
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            "this node gets no images from others: p2p.enable_image_sharing is false",
        )

    def transfers(self) -> tuple[Transfer, ...]:
        """Return no transfers."""
        return ()

    async def cancel(self, sha256: str) -> None:
        """Do nothing: there are no transfers to cancel."""


class ImageSharing:
    """Image transfers between nodes: `mover` fetches images, `answer` serves peers' requests.

    `answer` implements `blixard.transport.lines.Answers`.

    :param lines: the peer streams of each transport, in order of preference.
    :param state: returns the latest applied state.
    :param on_failure: called on an unexpected exception.
    """

    def __init__(
        self,
        settings: Settings,
        me: NodeIdentity,
        credentials: NodeCredentials,
        lines: Sequence[tuple[Carrier, Lines]],
        *,
        state: Callable[[], ClusterState],
        metrics: ImageTransferMetrics,
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._settings = settings.p2p
        self._me = me
        self._credentials = credentials_of(credentials)
        self._state = state
        self._names: dict[int, str] = {}
        self.mover = Mover(
            me.name,
            self._start,
            ImageWays(me.cluster_id, lines, self._named),
            observer=metrics,
            on_failure=on_failure,
        )
        self.answer = ImageAnswers(
            me.cluster_id,
            self.mover.keeper,
            host=told_host(self._settings.bind_address),
            member=self._numbered,
        ).answer

    async def adopt(self, credentials: NodeCredentials) -> None:
        """Present a new certificate on new data channels."""
        self._credentials = credentials_of(credentials)
        await self.mover.keeper.tell(m.Present(credentials=self._credentials))

    async def forget(self, number: int) -> None:
        """End the transfers with a member that was removed."""
        if name := self._names.pop(number, ""):
            await self.mover.keeper.tell(m.Forget(peer=name))

    def _named(self, name: str) -> MemberRecord | None:
        return self._met(self._state().members.get(name))

    def _numbered(self, number: int) -> MemberRecord | None:
        return self._met(self._state().member_of(number))

    def _met(self, member: MemberRecord | None) -> MemberRecord | None:
        if member is not None:
            self._names[member.id] = member.name
        return member

    async def _start(self) -> MoverProcess:
        begin = m.Begin(
            node=self._me.name,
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
        """Listen for nodes that fetch images. On failure return None: peer streams are used."""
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
