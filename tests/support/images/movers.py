"""Runs the image movers of several nodes as real processes, without daemons."""

from __future__ import annotations

import socket
from collections import Counter
from pathlib import Path

from blixard.dataplane.channel.identity import Credentials, Peer
from blixard.images.blobs.stored import StoredImage
from blixard.images.formats.manifest import HashKind
from blixard.images.mover import messages as m
from blixard.images.mover import process
from blixard.images.mover.client import MoverClient
from blixard.images.mover.ports import ChannelOffer, ReverseChannel
from blixard.images.ports import FetchOrder
from blixard.images.store import ImageStore
from blixard.model.errors import BlixardError, Code
from blixard.model.transfer import Carrier, Transfer
from tests.support.security.member_certificates import authority, member


def _closed_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as free:
        return int(free.getsockname()[1])


class MoverHost:
    """One node: its image mover, and the peer connections that its daemon would provide."""

    def __init__(self, root: Path, number: int, others: dict[str, MoverHost]) -> None:
        who = member(number)
        self.peer = Peer(name=who.name, uri=who.uri, host=who.host)
        self.store = ImageStore(root / who.name, manifest_kind=HashKind.BLAKE3)
        self.others = others
        self.address = "127.0.0.1"
        self.port = 0
        self.has_port = True
        self.hides_port = False
        self.is_behind_nat = False
        self.refused = Counter[str]()
        self.started: list[process.MoverProcess] = []
        self.mover = MoverClient(
            who.name, self._start, self, observer=self, on_failure=self._on_failure
        )
        others[who.name] = self
        held = authority().issue(who)
        self.begin = m.Begin(
            node=who.name,
            root=str(self.store.root),
            credentials=Credentials(chain=held.chain_pem, key=held.key_pem, ca=held.ca_cert_pem),
        )

    async def _start(self) -> process.MoverProcess:
        if not self.has_port:
            self.started.append(await process.start(self.begin, None))
        else:
            with socket.create_server((self.address, self.port)) as listening:
                self.started.append(await process.start(self.begin, listening))
        return self.started[-1]

    def _on_failure(self, error: BaseException) -> None:
        raise error

    async def request_channel(self, peer: str, sha256: str) -> ChannelOffer | ReverseChannel | None:
        """Implement Ways.ask."""
        other = self._peer_host(peer)
        if other.is_behind_nat:
            return ReverseChannel(peer=other.peer)
        port, ticket = await other.mover.supervisor.admit(self.peer, sha256)
        if other.hides_port:
            port = _closed_port()
        if not port:
            return None
        return ChannelOffer(peer=other.peer, host=other.address, port=port, ticket=ticket)

    async def request_reverse_channel(
        self, peer: str, sha256: str, *, port: int, ticket: bytes, subject: str
    ) -> None:
        """Implement `ImageTransport.request_reverse_channel`."""
        port = _closed_port() if self.hides_port else port
        offer = ChannelOffer(peer=self.peer, host=self.address, port=port, ticket=ticket)
        await self._peer_host(peer).mover.supervisor.dial_and_serve(offer, subject, sha256)

    async def open_forwarded(self, peer: str, sha256: str) -> tuple[socket.socket, Carrier]:
        """Implement Ways.carry."""
        local_end, remote_end = socket.socketpair()
        with remote_end:
            await self._peer_host(peer).mover.supervisor.serve(
                self.peer.name, sha256, Carrier.GRPC, remote_end
            )
        return local_end, Carrier.GRPC

    def _peer_host(self, name: str) -> MoverHost:
        if name not in self.others:
            raise BlixardError(Code.UNAVAILABLE, f"{name} does not answer")
        return self.others[name]

    def on_progress(self, before: Transfer, after: Transfer) -> None:
        """Implement Observer.moved."""

    def on_channel_refused(self, reason: str) -> None:
        """Implement Observer.lane_refused."""
        self.refused[reason] += 1

    async def import_image(self, content: bytes) -> StoredImage:
        """Import an image."""
        async with await self.store.begin(size=len(content)) as upload:
            await upload.write(content)
            return await upload.commit()

    async def fetch(self, image: StoredImage, *holders: str) -> Transfer:
        """Fetch an image completely and return the last progress report."""
        order = FetchOrder(sha256=image.sha256, size_bytes=image.size_bytes, holders=holders)
        return [step async for step in self.mover.fetch(order)][-1]
