"""Control packets are accepted only from their sender, and addresses only in a usable form."""

from __future__ import annotations

import pytest

from blixard.security.peer_id import PeerKey, id_of, new_peer_key
from blixard.transport.paths.packets import ControlCodec, Probe
from blixard.transport.paths.relays import RelayAccess
from blixard.transport.paths.udp_port import is_unicast

A, B, C = new_peer_key(), new_peer_key(), new_peer_key()
PROBE = Probe(b"nonce", ("192.0.2.1:7002",))


def codec(own: PeerKey, peer: PeerKey) -> ControlCodec:
    return ControlCodec(own, bytes.fromhex(id_of(peer)))


def test_only_the_addressed_peer_reads_a_packet() -> None:
    packet = codec(A, B).encode(PROBE)
    assert b"192.0.2.1" not in packet
    assert codec(B, A).decode(packet) == PROBE
    assert codec(C, A).decode(packet) is None


def test_forged_reflected_and_truncated_packets_are_refused() -> None:
    packet = codec(A, B).encode(PROBE)
    assert codec(B, A).decode(codec(C, B).encode(PROBE)) is None
    assert codec(A, B).decode(packet) is None
    assert {codec(B, A).decode(packet[:length]) for length in range(len(packet))} == {None}


@pytest.mark.parametrize("peer_id", [b"", b"short", bytes(32)])
def test_invalid_peer_id_is_refused(peer_id: bytes) -> None:
    with pytest.raises(ValueError, match="key"):
        ControlCodec(A, peer_id)


def test_only_unicast_ip_addresses_are_probed() -> None:
    assert all(map(is_unicast, ("192.0.2.1:7002", "[2001:db8::1]:7002")))
    refused = ("host:1", "0.0.0.0:1", "224.0.0.1:1", "169.254.1.1:1", "192.0.2.1:0", "[fe80::1]:1")
    assert not any(map(is_unicast, (*refused, "", "192.0.2.1", "[::ffff:224.0.0.1]:1")))


def test_relay_of_a_peer_is_permitted_only_by_the_settings() -> None:
    own, other = "https://own.example", "https://other.example"
    assert RelayAccess(urls=(own,)).permits(other)
    assert not RelayAccess().permits(other)
    assert not RelayAccess(urls=(own,), use_peer_relays=False).permits(other)
    assert not RelayAccess(urls=(own,)).permits("http://other.example")
    assert "secret" not in repr(RelayAccess(token="secret"))
