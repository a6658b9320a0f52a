"""Cluster members on 127.0.0.1 that use the real peer transport and record what they receive."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress

from blixard.aiokit.watermark import Watermark
from blixard.consensus.core.messages import Message
from blixard.consensus.raft.ports import InboundSnapshot, LogPosition
from blixard.consensus.storage.raft.snapshot_receiver import SnapshotOffer
from blixard.model.errors import BlixardError, Code
from blixard.security.pki import NodeCredentials
from blixard.transport.admission import Admission
from blixard.transport.grpc.peer import PeerCallbacks, PeerNetwork
from blixard.transport.quic import alpn_protocols as families
from blixard.transport.quic.auth import QuicAuthenticator
from blixard.transport.quic.call_server import CallServer
from blixard.transport.quic.engine import QuicEngine
from blixard.transport.quic.members import QuicPeers
from blixard.transport.quic.peer_streams import ALPNS, PeerStreamServer
from blixard.transport.quic.ports import Connection, Reader, Stream
from tests.support.security.member_certificates import authority, member
from tests.support.transport.scripted_dispatcher import ScriptedDispatcher

TIMEOUT_SECONDS = 60.0


def free_port() -> int:
    """Return a port that is free for both TCP and UDP."""
    while True:
        with socket.socket() as probe, socket.socket(type=socket.SOCK_DGRAM) as other:
            probe.bind(("127.0.0.1", 0))
            port: int = probe.getsockname()[1]
            with suppress(OSError):
                other.bind(("127.0.0.1", port))
                return port


class Engine:
    """An Inbox that records everything it receives."""

    def __init__(self) -> None:
        self.received: list[tuple[int, Message]] = []
        self.lost: list[int] = []
        self.placed: list[tuple[bytes, ...]] = []
        self.place_error: BlixardError | None = None
        self.before_place: Callable[[], asyncio.Event | None] = lambda: None
        self.inbound: InboundSnapshot | None = None
        self.offers: list[tuple[int, Message, SnapshotOffer]] = []
        self._changes = Watermark()

    def receive(self, sender: int, messages: Sequence[Message]) -> None:
        self.received.extend((sender, message) for message in messages)
        self.changed()

    def report_unreachable(self, node: int) -> None:
        self.lost.append(node)
        self.changed()

    async def open_snapshot(
        self, sender: int, message: Message, offer: SnapshotOffer
    ) -> InboundSnapshot:
        self.offers.append((sender, message, offer))
        if self.inbound is None:
            raise BlixardError(
                Code.UNAVAILABLE, "another snapshot is being received", retry_after=1.0
            )
        return self.inbound

    async def append_forwarded(self, payloads: Sequence[bytes]) -> LogPosition:
        if self.place_error is not None:
            raise self.place_error
        if (gate := self.before_place()) is not None:
            await gate.wait()
        self.placed.append(tuple(payloads))
        self.changed()
        return LogPosition(term=3, index=sum(map(len, self.placed)) - len(payloads) + 1)

    async def stream_updates(self, agent: int, after: int) -> AsyncGenerator[bytes, None]:
        for number in range(after + 1, after + 4):
            yield f"{agent}: {number}".encode()

    async def read_index(self) -> int:
        return len(self.placed)

    def changed(self) -> None:
        self._changes.advance(self._changes.value + 1)

    async def until(self, condition: Callable[[], bool]) -> None:
        """Wait until `condition` is true, checking after each change."""
        async with asyncio.timeout(TIMEOUT_SECONDS):
            async for _ in self._changes.watch():
                if condition():
                    return

    @property
    def indexes(self) -> list[int]:
        return [message.index for _, message in self.received]


class Net:
    """A test network: the members' addresses, and which members belong to the cluster.

    If `over_quic` is set, Raft peer streams use QUIC on the UDP port with the same number, and
    `dispatcher` executes calls to the services in `families`.
    """

    over_quic = False
    families = tuple(families.ALPNS.values())

    def __init__(self) -> None:
        self.ports: dict[int, int] = {}
        self.via: dict[int, int] = {}
        self.standby: dict[int, tuple[str, ...]] = {}
        self.unlisted: set[int] = set()
        self.removed: set[int] = set()
        self.refused: list[str] = []
        self.defects: list[BaseException] = []
        self.dispatcher = ScriptedDispatcher()

    def address(self, number: int) -> str:
        port = self.via.get(number) or self.ports.get(number)
        return "" if port is None or number in self.unlisted else f"127.0.0.1:{port}"

    @asynccontextmanager
    async def node(
        self, number: int, *, credentials: NodeCredentials | None = None, incarnation: int = 1
    ) -> AsyncIterator[Node]:
        """Start a member, and stop it without a grace period when the context exits."""
        port = self.ports.setdefault(number, free_port())
        me = member(number)
        network = PeerNetwork(
            me,
            credentials or authority().issue(me),
            PeerCallbacks(
                is_member=lambda name, other: name == f"n{other}" and other not in self.removed,
                address=self.address,
                standby_addresses=lambda other: self.standby.get(other, ()),
                on_refusal=self.refused.append,
            ),
            incarnation=incarnation,
            address=f"127.0.0.1:{port}",
            on_failure=self.defects.append,
        )
        node = Node(number, network)
        async with AsyncExitStack() as stack:
            stack.push_async_callback(network.close, 0.0)
            if self.over_quic:
                await stack.enter_async_context(self._quic(number, network, incarnation))
            await network.listen(f"127.0.0.1:{port}", node.engine)
            yield node
        assert self.defects == []

    @asynccontextmanager
    async def _quic(
        self, number: int, network: PeerNetwork, incarnation: int
    ) -> AsyncIterator[None]:
        me, port = member(number), self.ports[number]
        admission = Admission(
            me,
            incarnation=incarnation,
            is_member=lambda name, other: name == f"n{other}" and other not in self.removed,
            on_refusal=self.refused.append,
        )
        authenticator = QuicAuthenticator(self.dispatcher, admission)
        peer_streams = PeerStreamServer(authenticator, network.serve_stream)
        calls = CallServer(self.dispatcher, authenticator.admit)

        def accept(connection: Connection) -> Callable[[Stream], Reader]:
            return (peer_streams if connection.alpn in ALPNS else calls).accept(connection)

        engine = QuicEngine(authority().issue(me))
        alpns = (*ALPNS, *self.families)
        await engine.listen("127.0.0.1", port, alpns=alpns, accept=accept)
        network.streams = quic = QuicPeers(
            me,
            authority().issue(me),
            incarnation=incarnation,
            address=f"127.0.0.1:{port}",
            find_address=network.selector.use,
        )
        network.selector.on_switch.append(quic.on_switch)
        try:
            yield
        finally:
            await quic.close()
            await engine.close()


class Node:
    def __init__(self, number: int, network: PeerNetwork) -> None:
        self.number = number
        self.wire = network
        self.grpc = network.streams
        self.engine = Engine()
