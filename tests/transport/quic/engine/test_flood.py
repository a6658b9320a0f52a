"""The QUIC listener withstands floods of handshakes that are never completed."""

from __future__ import annotations

import os
import random
import socket
from collections.abc import Iterator

import pytest
from aioquic.quic.configuration import QuicConfiguration
from aioquic.quic.connection import QuicConnection
from aioquic.quic.crypto import CryptoPair
from aioquic.quic.packet import (
    QuicFrameType,
    QuicPacketType,
    QuicProtocolVersion,
)
from aioquic.quic.packet_builder import QuicPacketBuilder
from aioquic.tls import Epoch

from blixard.transport.quic.engine import Settings, admission, refusals
from blixard.transport.quic.engine.core import CoreConnection
from blixard.transport.quic.engine.identity import TlsIdentity
from tests.support.security.member_certificates import authority
from tests.transport.quic.engine.harness import ALPNS, SERVER, calling, open_stream, serving

FLOOD = 10_000
HELLO_BYTES = 2000
"""A ClientHello with a post-quantum key share does not fit in a 1200-byte datagram."""


class Stranger:
    """An unauthenticated client that starts handshakes as cheaply as possible."""

    def __init__(self) -> None:
        configuration = QuicConfiguration(alpn_protocols=list(ALPNS), server_name=SERVER.host)
        self._client = QuicConnection(configuration=configuration)
        self._client.connect(("127.0.0.1", 1), 0.0)
        self.hello = bytes(self._client._crypto_streams[Epoch.INITIAL].sender._buffer)

    def first_packet(self, destination: bytes, token: bytes = b"") -> bytes:
        """Return a client's Initial packet."""
        version = QuicProtocolVersion.VERSION_1
        keys = CryptoPair()
        keys.setup_initial(cid=destination, is_client=True, version=version)
        builder = QuicPacketBuilder(
            host_cid=self._client.host_cid,
            is_client=True,
            max_datagram_size=HELLO_BYTES,
            peer_cid=destination,
            peer_token=token,
            version=version,
        )
        builder.start_packet(QuicPacketType.INITIAL, keys)
        frame = builder.start_frame(QuicFrameType.CRYPTO, capacity=len(self.hello) + 4)
        frame.push_uint_var(0)
        frame.push_uint16(len(self.hello) | 0x4000)
        frame.push_bytes(self.hello)
        (datagram,), _ = builder.flush()
        return datagram

    def packets(self, count: int) -> Iterator[bytes]:
        for _ in range(count):
            yield self.first_packet(os.urandom(8))


def test_corrupted_client_hello_is_harmless() -> None:
    """The packets are correctly encrypted, so that their content is parsed."""
    rng = random.Random(1)
    identity, settings = TlsIdentity(authority().issue(SERVER)), Settings()
    stranger = Stranger()
    hello = stranger.hello
    for _ in range(1000):
        broken = bytearray(hello)
        for _ in range(rng.randint(1, 4)):
            at = rng.randrange(4, len(broken))
            broken[at : at + rng.randint(0, 8)] = rng.randbytes(rng.randint(0, 8))
        broken[1:4] = (len(broken) - 4).to_bytes(3, "big")
        stranger.hello = bytes(broken)
        destination = os.urandom(8)
        core = CoreConnection(
            identity.server_configuration(settings, alpns=ALPNS),
            streams=1,
            datagram_bytes=1200,
            tokens=identity.tokens,
            original_destination=destination,
        )
        packet = bytearray(stranger.first_packet(destination))
        if rng.random() < 0.1:
            packet[rng.randrange(20, len(packet))] ^= 1  # also corrupt the ciphertext
        core.receive_datagram(bytes(packet), ("127.0.0.1", 1), 0.0)
        core.datagrams_to_send(0.0)
        assert core.certificate is None
        assert not core.is_confirmed


def test_oversized_client_hello_is_rejected() -> None:
    """Otherwise the message would be buffered, and parsed again for each packet."""
    identity, settings = TlsIdentity(authority().issue(SERVER)), Settings()
    stranger = Stranger()
    announced = (16 << 20) - 1
    stranger.hello = b"\x01" + announced.to_bytes(3, "big") + bytes(1000)
    destination = os.urandom(8)
    core = CoreConnection(
        identity.server_configuration(settings, alpns=ALPNS),
        streams=1,
        datagram_bytes=1200,
        tokens=identity.tokens,
        original_destination=destination,
    )
    core.receive_datagram(stranger.first_packet(destination), ("127.0.0.1", 1), 0.0)
    assert core.termination is not None
    assert "too large" in core.termination.reason_phrase


@pytest.mark.slow
async def test_flood_uses_bounded_memory_and_spares_existing_connections() -> None:
    stranger = Stranger()
    async with serving() as server, calling() as engine:
        connection = await engine.connect(server.address, alpn=ALPNS[0], server_name=SERVER.host)
        reader = open_stream(connection)
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as flood:
            flood.bind(("127.0.0.2", 0))
            flood.connect(("127.0.0.1", server.port))
            for number, packet in enumerate(stranger.packets(FLOOD)):
                flood.send(packet)
                if number % 50 == 0:
                    # The echo shows that the connection works, and paces the flood so that the
                    # kernel does not drop it.
                    seen = len(reader.data)
                    reader.stream.write(b"still there?")
                    await reader.until(lambda state: len(state.data) == seen + 12)  # noqa: B023
        (port,) = server.engine._ports
        assert len(port.links) <= admission.WITHOUT_RETRY_MAX + 1
        assert len(server.connections) == 1

        # A legitimate client connects after a Retry.
        async with calling() as other:
            await other.connect(server.address, alpn=ALPNS[0], server_name=SERVER.host)
        assert len(server.connections) == 2


async def test_one_host_cannot_use_all_handshake_slots() -> None:
    stranger = Stranger()
    async with serving() as server, calling() as engine:
        connection = await engine.connect(server.address, alpn=ALPNS[0], server_name=SERVER.host)
        reader = open_stream(connection)
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
            sock.bind(("127.0.0.2", 0))
            sock.connect(("127.0.0.1", server.port))
            sock.setblocking(False)
            while refusals.TOO_MANY not in server.refused:
                sock.send(stranger.first_packet(os.urandom(8)))
                seen = len(reader.data)
                reader.stream.write(b"?")
                await reader.until(lambda state: len(state.data) > seen)  # noqa: B023
                for retry in retry_packets(sock):
                    source, token = parse_retry(retry)
                    sock.send(stranger.first_packet(source, token))
        (port,) = server.engine._ports
        assert len(port.links) == admission.PER_HOST_MAX + 1
        async with calling() as other:
            await other.connect(server.address, alpn=ALPNS[0], server_name=SERVER.host)


def retry_packets(sock: socket.socket) -> Iterator[bytes]:
    """Yield the Retry packets that have arrived."""
    while True:
        try:
            answer = sock.recv(2000)
        except BlockingIOError:
            return
        if answer[0] & 0xF0 == 0xF0:
            yield answer


def parse_retry(packet: bytes) -> tuple[bytes, bytes]:
    """Return the source connection ID and token of a Retry packet (RFC 9000, 17.2.5)."""
    at = 6 + packet[5]
    end = at + 1 + packet[at]
    return packet[at + 1 : end], packet[end:-16]
