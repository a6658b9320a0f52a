"""Probes the links to other hosts with small and full-size packets. Every function blocks.

The probes are ICMP echo requests that may not be fragmented. The peer's kernel answers them, so
they cost its daemon nothing. A firewall may drop ICMP, or only the daemon's port, so a TCP
connection has the last word on whether a link is down.
"""

from __future__ import annotations

import errno
import ipaddress
import os
import selectors
import socket
import struct
import time
from collections.abc import Collection, Iterable, Mapping
from contextlib import ExitStack, suppress
from typing import NamedTuple

from blixard.config.formats import parse_bind_address

ECHO_ATTEMPTS = 3
ECHO_SECONDS = 0.4
"""The wait for the replies to each attempt. A later reply still counts in the next attempt."""
CONNECT_SECONDS = 2.3
"""Long enough for TCP to repeat a lost packet."""
RESOLVE_SECONDS = 60.0

_SMALL_BYTES = 80
_ECHO_HEADER = struct.Struct("!BBHI")
_PMTUDISC_DO = 2
_RESET_ON_CLOSE = struct.pack("ii", 1, 0)  # struct linger


class _Family(NamedTuple):
    """The constants of an IP version. The module socket lacks the options for the path MTU."""

    protocol: int
    level: int
    mtu_discover_option: int
    mtu_option: int
    header_bytes: int
    echo_request: int
    echo_reply: int


_FAMILIES = {
    socket.AF_INET: _Family(socket.IPPROTO_ICMP, socket.IPPROTO_IP, 10, 14, 20, 8, 0),
    socket.AF_INET6: _Family(socket.IPPROTO_ICMPV6, socket.IPPROTO_IPV6, 23, 24, 40, 128, 129),
}


class ProbeResult(NamedTuple):
    """`lost_bytes` is the size of the full-size packets if only they were lost, and otherwise 0."""

    is_up: bool = True
    lost_bytes: int = 0


class _Endpoint(NamedTuple):
    family: socket.AddressFamily
    host: str
    port: int


class LinkProber:
    """Remembers the results of DNS."""

    def __init__(self) -> None:
        self._endpoints: dict[str, tuple[float, _Endpoint | None]] = {}

    def probe(
        self, addresses: Iterable[str], check_ports: Collection[str]
    ) -> dict[str, ProbeResult]:
        """Probe each ``HOST:PORT`` concurrently. Loopback and unknown hosts get no result.

        :param check_ports: the addresses whose port must answer even if their host does.
        """
        endpoints = {address: found for address in addresses if (found := self._resolve(address))}
        echoes = _echo(endpoints)
        doubtful = {
            address: endpoint
            for address, endpoint in endpoints.items()
            if address in check_ports or address not in echoes
        }
        silent = doubtful.keys() - _answering_ports(doubtful)
        return {
            address: ProbeResult(is_up=False)
            if address in silent
            else ProbeResult(lost_bytes=echoes.get(address, 0))
            for address in endpoints
        }

    def _resolve(self, address: str) -> _Endpoint | None:
        due_at, endpoint = self._endpoints.get(address, (0.0, None))
        if time.monotonic() >= due_at:
            with suppress(OSError, ValueError):  # A name keeps its address while DNS is down.
                host, port = parse_bind_address(address)
                family, *_, found = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)[0]
                is_local = ipaddress.ip_address(found[0]).is_loopback
                endpoint = None if is_local else _Endpoint(family, str(found[0]), port)
            self._endpoints[address] = time.monotonic() + RESOLVE_SECONDS, endpoint
        return endpoint


class _Echo:
    """The echo requests to one host. `unanswered` has the payload of each size without a reply."""

    def __init__(self, endpoint: _Endpoint, stack: ExitStack) -> None:
        self._family = family = _FAMILIES[endpoint.family]
        try:
            self.socket = socket.socket(endpoint.family, socket.SOCK_DGRAM, family.protocol)
        except OSError:  # The sysctl ping_group_range excludes root on Debian 12.
            self.socket = socket.socket(endpoint.family, socket.SOCK_RAW, family.protocol)
        stack.enter_context(self.socket)
        self.socket.setblocking(False)
        self.socket.setsockopt(family.level, family.mtu_discover_option, _PMTUDISC_DO)
        self.socket.connect((endpoint.host, 0))
        self.mtu = self.socket.getsockopt(family.level, family.mtu_option)
        overhead = family.header_bytes + _ECHO_HEADER.size
        self.unanswered = {size: os.urandom(size - overhead) for size in (_SMALL_BYTES, self.mtu)}

    def send(self) -> None:
        for payload in self.unanswered.values():
            packet = _ECHO_HEADER.pack(self._family.echo_request, 0, 0, 0) + payload
            with suppress(OSError):  # no route, or an error that an earlier packet has caused
                self.socket.send(packet[:2] + _checksum(packet) + packet[4:])

    def receive(self) -> None:
        with suppress(OSError):
            # A raw IPv4 socket also returns the IP header, and other programs' ICMP packets.
            packet = self.socket.recv(1 << 16)
            self.unanswered = {
                size: payload
                for size, payload in self.unanswered.items()
                if not packet.endswith(payload)
                or packet[-len(payload) - _ECHO_HEADER.size] != self._family.echo_reply
            }


def _checksum(packet: bytes) -> bytes:
    """Return the Internet checksum (RFC 1071), a sum of 16-bit words modulo 0xFFFF."""
    return (-int.from_bytes(packet + bytes(len(packet) % 2)) % 0xFFFF).to_bytes(2)


def _echo(endpoints: Mapping[str, _Endpoint]) -> dict[str, int]:
    """Return `ProbeResult.lost_bytes` for each address whose host has answered."""
    echoes = {}
    with ExitStack() as stack:
        selector = stack.enter_context(selectors.PollSelector())
        for address, endpoint in endpoints.items():
            with suppress(OSError):  # no route, or no permission to send ICMP
                echoes[address] = echo = _Echo(endpoint, stack)
                selector.register(echo.socket, selectors.EVENT_READ, echo)
        for _ in range(ECHO_ATTEMPTS):
            deadline = time.monotonic() + ECHO_SECONDS
            for echo in echoes.values():
                echo.send()
            while selector.get_map() and (left := deadline - time.monotonic()) > 0:
                for key, _ in selector.select(left):
                    key.data.receive()
                    if not key.data.unanswered:
                        selector.unregister(key.fileobj)
    return {
        address: echo.mtu if _SMALL_BYTES not in echo.unanswered and echo.unanswered else 0
        for address, echo in echoes.items()
        if _SMALL_BYTES not in echo.unanswered or echo.mtu not in echo.unanswered
    }


def _answering_ports(endpoints: Mapping[str, _Endpoint]) -> set[str]:
    """Return the addresses that accept or refuse a connection. Both prove that the link works."""
    answering, deadline = set(), time.monotonic() + CONNECT_SECONDS
    with ExitStack() as stack:
        selector = stack.enter_context(selectors.PollSelector())
        for address, endpoint in endpoints.items():
            with suppress(OSError):  # The host lacks this IP version.
                connection = stack.enter_context(socket.socket(endpoint.family))
                connection.setblocking(False)
                # The kernel then holds back the handshake's last packet, and sends a reset instead.
                # Otherwise the peer's daemon would log a caller without a certificate.
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_DEFER_ACCEPT, 1)
                connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
                if connection.connect_ex((endpoint.host, endpoint.port)) == errno.EINPROGRESS:
                    selector.register(connection, selectors.EVENT_WRITE, (address, connection))
        while selector.get_map() and (left := deadline - time.monotonic()) > 0:
            for key, _ in selector.select(left):
                address, connection = key.data
                selector.unregister(connection)
                error = connection.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
                connection.close()
                if error in {0, errno.ECONNREFUSED}:
                    answering.add(address)
    return answering
