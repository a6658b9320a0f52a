"""10,000 handshakes that nobody finishes."""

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
from tests.transport.quic.engine.harness import ALPNS, SERVER, calling, opened, serving

FLOOD = 10_000
HELLO_BYTES = 2000
"""A greeting with a key that withstands quantum computers fits into no datagram of 1200 bytes."""


class Stranger:
    """Begins handshakes, as cheaply as one can."""

    def __init__(self) -> None:
        configuration = QuicConfiguration(alpn_protocols=list(ALPNS), server_name=SERVER.host)
        self._client = QuicConnection(configuration=configuration)
        self._client.connect(("127.0.0.1", 1), 0.0)
        self.hello = bytes(self._client._crypto_streams[Epoch.INITIAL].sender._buffer)

    def first_packet(self, destination: bytes, token: bytes = b"") -> bytes:
        """A client's first packet."""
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


def test_first_packets_with_nonsense_in_them_harm_nobody() -> None:
    """Encrypted as they should be, so that all of it is parsed."""
    chance = random.Random(1)
    identity, settings = TlsIdentity(authority().issue(SERVER)), Settings()
    stranger = Stranger()
    hello = stranger.hello
    for _ in range(1000):
        broken = bytearray(hello)
        for _ in range(chance.randint(1, 4)):
            at = chance.randrange(4, len(broken))
            broken[at : at + chance.randint(0, 8)] = chance.randbytes(chance.randint(0, 8))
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
        if chance.random() < 0.1:
            packet[chance.randrange(20, len(packet))] ^= 1  # nor as they should be
        core.receive_datagram(bytes(packet), ("127.0.0.1", 1), 0.0)
        core.datagrams_to_send(0.0)
        assert core.certificate is None
        assert not core.is_confirmed


def test_a_greeting_without_an_end_is_not_taken_in() -> None:
    """It would lie in memory, and be gone through again with each packet."""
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
async def test_a_flood_costs_neither_memory_nor_those_who_are_connected() -> None:
    stranger = Stranger()
    async with serving() as server, calling() as engine:
        connection = await engine.connect(server.address, alpn=ALPNS[0], server_name=SERVER.host)
        reader = opened(connection)
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as flood:
            flood.bind(("127.0.0.2", 0))
            flood.connect(("127.0.0.1", server.port))
            for number, packet in enumerate(stranger.packets(FLOOD)):
                flood.send(packet)
                if number % 50 == 0:
                    # What comes meanwhile is answered; and the flood is taken in, not dropped.
                    seen = len(reader.data)
                    reader.stream.write(b"still there?")
                    await reader.until(lambda one: len(one.data) == seen + 12)  # noqa: B023
        (port,) = server.engine._ports
        assert len(port.links) <= admission.WITHOUT_RETRY_MAX + 1
        assert len(server.connections) == 1

        # Somebody who means it gets in, after a Retry.
        async with calling() as other:
            await other.connect(server.address, alpn=ALPNS[0], server_name=SERVER.host)
        assert len(server.connections) == 2


async def test_one_host_cannot_take_all_places() -> None:
    stranger = Stranger()
    async with serving() as server, calling() as engine:
        connection = await engine.connect(server.address, alpn=ALPNS[0], server_name=SERVER.host)
        reader = opened(connection)
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as greedy:
            greedy.bind(("127.0.0.2", 0))
            greedy.connect(("127.0.0.1", server.port))
            greedy.setblocking(False)
            while refusals.TOO_MANY not in server.refused:
                greedy.send(stranger.first_packet(os.urandom(8)))
                seen = len(reader.data)
                reader.stream.write(b"?")
                await reader.until(lambda one: len(one.data) > seen)  # noqa: B023
                for retry in answers(greedy):
                    source, token = retried(retry)
                    greedy.send(stranger.first_packet(source, token))
        (port,) = server.engine._ports
        assert len(port.links) == admission.PER_HOST_MAX + 1
        async with calling() as other:
            await other.connect(server.address, alpn=ALPNS[0], server_name=SERVER.host)


def answers(greedy: socket.socket) -> Iterator[bytes]:
    """The Retry packets that have come."""
    while True:
        try:
            answer = greedy.recv(2000)
        except BlockingIOError:
            return
        if answer[0] & 0xF0 == 0xF0:
            yield answer


def retried(packet: bytes) -> tuple[bytes, bytes]:
    """A Retry's source id and token (RFC 9000, 17.2.5)."""
    at = 6 + packet[5]
    end = at + 1 + packet[at]
    return packet[at + 1 : end], packet[end:-16]
