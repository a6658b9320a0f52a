"""A DHCP client attached to a bridge through a veth pair, standing in for a guest."""

from __future__ import annotations

import contextlib
import random
import socket
import struct
import subprocess
from collections.abc import Iterator
from ipaddress import IPv4Address

DISCOVER, OFFER, REQUEST, ACK = 1, 2, 3, 5
_COOKIE = b"\x63\x82\x53\x63"
_ANY, _ALL = bytes(4), b"\xff" * 4
_TIMEOUT_SECONDS = 20.0


@contextlib.contextmanager
def veth_pair(bridge: str, name: str) -> Iterator[str]:
    """Create a veth pair with one end in the bridge, and yield the name of the other end."""
    far = f"{name}b"
    _ip("link", "add", name, "type", "veth", "peer", "name", far)
    try:
        _ip("link", "set", far, "master", bridge)
        for interface in (far, name):
            _ip("link", "set", interface, "up")
        yield name
    finally:
        _ip("link", "delete", name)


def lease(interface: str, mac: str, *, machine_id: bytes = b"", renewing: str = "") -> str:
    """Return the address that a guest with this MAC is leased, or '' if it is refused.

    :param machine_id: the source of the client identifier, as in systemd-networkd. If empty, no
        identifier is sent.
    :param renewing: request this address without discovery, as after booting with an old lease.
    """
    identifier = b"\xff" + bytes(4) + b"\x00\x02" + bytes(4) + machine_id if machine_id else b""
    with socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(0x0800)) as raw:
        raw.bind((interface, 0))
        raw.settimeout(_TIMEOUT_SECONDS)
        wanted, server = renewing, ""
        if not renewing:
            _, wanted, server = _exchange(raw, mac, DISCOVER, identifier)
        kind, got, _ = _exchange(raw, mac, REQUEST, identifier, wanted, server)
        return got if kind == ACK else ""


def _exchange(
    raw: socket.socket, mac: str, kind: int, identifier: bytes, wanted: str = "", server: str = ""
) -> tuple[int, str, str]:
    """Send a message. Return the reply's type, the offered address and the server's address."""
    number = random.getrandbits(32).to_bytes(4, "big")
    options = [(53, bytes((kind,))), (61, identifier)]
    options += [(50, IPv4Address(wanted).packed)] if wanted else []
    options += [(54, IPv4Address(server).packed)] if server else []
    raw.send(_frame(bytes.fromhex(mac.replace(":", "")), number, options))
    while True:
        found = _parse_reply(raw.recv(2048), number)
        if found is not None:
            return found


def _frame(mac: bytes, number: bytes, options: list[tuple[int, bytes]]) -> bytes:
    body = b"\x01\x01\x06\x00" + number + b"\x00\x00\x80\x00" + bytes(16)  # broadcast flag
    body += mac.ljust(16, b"\0") + bytes(192) + _COOKIE
    body += b"".join(bytes((code, len(value))) + value for code, value in options if value)
    body = (body + b"\xff").ljust(300, b"\0")
    udp = struct.pack("!HHHH", 68, 67, 8 + len(body), 0) + body
    head = struct.pack("!BBHHHBBH", 0x45, 0, 20 + len(udp), 0, 0, 64, 17, 0) + _ANY + _ALL
    head = head[:10] + _checksum(head) + head[12:]
    return b"\xff" * 6 + mac + b"\x08\x00" + head + udp


def _checksum(head: bytes) -> bytes:
    total = sum(struct.unpack("!10H", head))
    total = (total & 0xFFFF) + (total >> 16)
    return (~((total & 0xFFFF) + (total >> 16)) & 0xFFFF).to_bytes(2, "big")


def _parse_reply(frame: bytes, number: bytes) -> tuple[int, str, str] | None:
    body = frame[14 + 20 + 8 :]
    if frame[23] != 17 or body[:1] != b"\x02" or body[4:8] != number:
        return None
    found, at = {}, 240
    while body[at] != 255:
        length = body[at + 1]
        found[body[at]] = body[at + 2 : at + 2 + length]
        at += 2 + length
    return found[53][0], str(IPv4Address(body[16:20])), str(IPv4Address(found[54]))


def _ip(*arguments: str) -> None:
    subprocess.run(("ip", *arguments), check=True, capture_output=True, text=True)
