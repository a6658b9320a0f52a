"""A node's path layer and QUIC engine as a program. See `tests.support.relay.peers`."""

from __future__ import annotations

import asyncio
import sys
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from blixard.model.transport import PathKind
from blixard.observability import logging
from blixard.observability.path_metrics import PathMetrics
from blixard.security import certificates
from blixard.security.node_identity import NodeIdentity
from blixard.security.peer_id import host_of, id_of, new_peer_key
from blixard.security.pki import NodeCredentials
from blixard.transport.paths.endpoint import Contact, PathEndpoint
from blixard.transport.paths.engine import PathEngine, virtual_address
from blixard.transport.paths.own_addresses import watch_own_addresses
from blixard.transport.paths.relays import RelayAccess
from blixard.transport.paths.udp_port import SharedUdpPort
from blixard.transport.quic import ports
from tests.support.relay.peer_commands import answer, serve_commands

ALPN = "blixard-test/0"


class Stream:
    """Adapts a QUIC stream to `peer_commands.Stream`, and is the stream's `ports.Reader`."""

    def __init__(self) -> None:
        self.stream: ports.Stream
        self._received = asyncio.StreamReader()
        self._writable = asyncio.Event()

    async def send(self, data: bytes) -> None:
        self._writable.clear()
        if not self.stream.write(data):
            await self._writable.wait()

    async def receive(self, count: int) -> bytes:
        data = await self._received.readexactly(count)
        self.stream.consumed(count)
        return data

    def on_data(self, data: bytes, end: bool) -> None:
        self._received.feed_data(data)

    def on_writable(self) -> None:
        self._writable.set()

    def on_reset(self, code: int) -> None:
        self._received.set_exception(ConnectionResetError(code))
        self._writable.set()


class Endpoint:
    """Implements `peer_commands.Endpoint`."""

    def __init__(
        self, paths: PathEndpoint, credentials: NodeCredentials, tasks: asyncio.TaskGroup
    ) -> None:
        self.peer_id = paths.peer_id
        self._paths = paths
        self._tasks = tasks
        self._other = ""
        self._engine = PathEngine(credentials, paths)
        self._engine.serve(paths.open_socket, alpns=[ALPN], accept=lambda _: self._accept)

    def addresses(self) -> list[str]:
        return list(self._paths.own_addresses())

    def expect(self, peer_id: str) -> None:
        self._other = peer_id
        contact = Contact(name="other", relays=self._paths.relays.access.urls)
        self._paths.set_contacts({peer_id: contact})

    async def connect(self, peer_id: str) -> Stream:
        self.expect(peer_id)
        connection = await self._engine.connect(
            virtual_address(peer_id), alpn=ALPN, server_name=host_of(peer_id)
        )
        stream = Stream()
        stream.stream = connection.open(stream)
        return stream

    def is_direct(self) -> bool:
        return self._paths.peers[self._other].status().path is PathKind.DIRECT

    def _accept(self, incoming: ports.Stream) -> Stream:
        stream = Stream()
        stream.stream = incoming
        self._tasks.create_task(self._answer(stream))
        return stream

    async def _answer(self, stream: Stream) -> None:
        with suppress(ConnectionResetError):
            await answer(stream)


def _credentials(ca_file: Path, peer_id: str) -> NodeCredentials:
    """Issue a node certificate. For simplicity, the relay's CA serves as the cluster's CA."""
    ca = x509.load_pem_x509_certificate(ca_file.read_bytes())
    ca_key = load_pem_private_key(ca_file.with_suffix(".key").read_bytes(), password=None)
    key = certificates.new_key()
    certificate = certificates.new_node_certificate(
        key.public_key(),
        ca,
        ca_key,
        identity=NodeIdentity(cluster_id="c1", name="n1", number=1),
        names=(),
        now=datetime.now(UTC),
        peer_id=peer_id,
    )
    return NodeCredentials(
        ca_cert_pem=ca_file.read_bytes(),
        cert_pem=certificates.certificate_pem(certificate),
        key_pem=certificates.key_pem(key),
        ca_fingerprint="",
        not_after=certificate.not_valid_after_utc,
        node_file=Path("unused"),
    )


async def main(url: str, token_file: str, ca_file: str, discovery_port: str) -> None:
    logging.configure("error", "text")
    key = new_peer_key()
    access = RelayAccess(
        urls=(url,),
        token=Path(token_file).read_text().strip(),
        ca_pem=Path(ca_file).read_bytes(),
        discovery_port=int(discovery_port),
    )
    udp = await SharedUdpPort.bind("0.0.0.0:7002")
    paths = PathEndpoint(key, access, udp, metrics=PathMetrics())
    async with asyncio.TaskGroup() as tasks:
        endpoint = Endpoint(paths, _credentials(Path(ca_file), id_of(key)), tasks)
        paths.set_contacts({})
        tasks.create_task(watch_own_addresses(paths, udp))
        await paths.relays.wait_connected(url)
        await serve_commands(endpoint)
        sys.exit()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
