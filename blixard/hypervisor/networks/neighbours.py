"""Reads the host's neighbour table, which maps MAC to IP addresses, through rtnetlink(7).

The kernel fills the table from ARP and neighbour discovery, so an address appears once the host and
the guest have exchanged packets. This module sends no network traffic.
"""

from __future__ import annotations

import asyncio
import ipaddress
import socket
import struct
from collections.abc import Callable, Iterator
from typing import NamedTuple

_NEWNEIGH, _DELNEIGH, _GETNEIGH = 28, 29, 30  # linux/rtnetlink.h
_DONE, _ERROR = 3, 2  # linux/netlink.h
_REQUEST_DUMP = 0x301  # NLM_F_REQUEST | NLM_F_DUMP
_GROUP = 1 << 2  # RTMGRP_NEIGH
_DST, _LLADDR = 1, 2  # NDA_*, linux/neighbour.h
# NUD_REACHABLE, STALE, DELAY, PROBE and PERMANENT: the neighbour responds or recently did.
_VALID_STATES = 0x02 | 0x04 | 0x08 | 0x10 | 0x80
_HEADER = struct.Struct("=IHHII")  # nlmsghdr: length, type, flags, sequence, port
_NDMSG = struct.Struct("=BxxxiHBB")  # family, interface, state, flags, type
_ATTRIBUTE = struct.Struct("=HH")
_BUFFER_BYTES = 1 << 18
_TIMEOUT_SECONDS = 2.0
_MAC_BYTES, _ADDRESS_BYTES = 6, {4, 16}


class Neighbour(NamedTuple):
    """A table entry: a lower-case MAC address and one of its IP addresses."""

    mac: str
    address: str


def read_neighbours() -> dict[str, tuple[str, ...]]:
    """Return each MAC's sorted addresses. Blocks briefly.

    :raises OSError: on failure.
    """
    addresses_by_mac: dict[str, set[str]] = {}
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE) as netlink:
        netlink.settimeout(_TIMEOUT_SECONDS)
        body = _NDMSG.pack(socket.AF_UNSPEC, 0, 0, 0, 0)
        netlink.send(_HEADER.pack(_HEADER.size + len(body), _GETNEIGH, _REQUEST_DUMP, 1, 0) + body)
        ended = False
        while not ended:
            data = netlink.recv(_BUFFER_BYTES)
            ended = any(kind in {_DONE, _ERROR} for kind, _ in _messages(data))
            for entry in parse_entries(data):
                addresses_by_mac.setdefault(entry.mac, set()).add(entry.address)
    return {mac: tuple(sorted(addresses)) for mac, addresses in addresses_by_mac.items()}


def parse_entries(data: bytes) -> Iterator[Neighbour]:
    """Yield the entries of netlink messages that have a MAC and a usable IP address. No I/O."""
    for kind, body in _messages(data):
        if kind not in {_NEWNEIGH, _DELNEIGH} or len(body) < _NDMSG.size:
            continue
        _, _, state, _, _ = _NDMSG.unpack_from(body)
        attributes = dict(_attributes(body[_NDMSG.size :]))
        hardware, address = attributes.get(_LLADDR, b""), attributes.get(_DST, b"")
        if not state & _VALID_STATES or len(hardware) != _MAC_BYTES:
            continue
        if len(address) not in _ADDRESS_BYTES:
            continue
        ip = ipaddress.ip_address(address)
        if not (ip.is_link_local or ip.is_multicast or ip.is_unspecified):
            yield Neighbour(hardware.hex(":"), str(ip))


def _messages(data: bytes) -> Iterator[tuple[int, bytes]]:
    offset = 0
    while offset + _HEADER.size <= len(data):
        length, kind, *_ = _HEADER.unpack_from(data, offset)
        if length < _HEADER.size:
            return
        yield kind, data[offset + _HEADER.size : offset + length]
        offset += (length + 3) & ~3


def _attributes(data: bytes) -> Iterator[tuple[int, bytes]]:
    offset = 0
    while offset + _ATTRIBUTE.size <= len(data):
        length, kind = _ATTRIBUTE.unpack_from(data, offset)
        if length < _ATTRIBUTE.size:
            return
        yield kind & 0x3FFF, data[offset + _ATTRIBUTE.size : offset + length]
        offset += (length + 3) & ~3


class NeighbourWatch:
    """Reports the MAC address of each changed entry on the event loop, until closed.

    :param on_change: called with a MAC address, or with '' if notifications were lost.
    """

    def __init__(self, on_change: Callable[[str], None]) -> None:
        self._on_change = on_change
        self._socket: socket.socket | None = None

    def open(self) -> None:
        """Start watching.

        :raises OSError: if the host does not permit it.
        """
        netlink = socket.socket(
            socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.NETLINK_ROUTE
        )
        try:
            netlink.bind((0, _GROUP))
            asyncio.get_running_loop().add_reader(netlink.fileno(), self._on_readable)
        except BaseException:
            netlink.close()
            raise
        self._socket = netlink

    def close(self) -> None:
        """Stop watching. Idempotent."""
        netlink, self._socket = self._socket, None
        if netlink is not None:
            asyncio.get_running_loop().remove_reader(netlink.fileno())
            netlink.close()

    def _on_readable(self) -> None:
        assert self._socket is not None
        try:
            data = self._socket.recv(_BUFFER_BYTES)
        except BlockingIOError:
            return
        except OSError:  # ENOBUFS: the receive buffer overflowed and notifications were lost
            self._on_change("")
            return
        for mac in sorted({entry.mac for entry in parse_entries(data)}):
            self._on_change(mac)
