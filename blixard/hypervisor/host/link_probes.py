"""Probes the links to other hosts with small and full-size packets. Every function blocks.

The probes are ICMP echo requests that may not be fragmented. The peer's kernel answers them, so
they cost its daemon nothing. Firewalls and switches may treat ICMP differently from data, so a
lost echo only raises a suspicion. TCP decides whether a link is down, loses packets, or drops
large packets.
"""

from __future__ import annotations

import errno
import fcntl
import ipaddress
import os
import selectors
import socket
import struct
import termios
import time
from collections.abc import Collection, Iterable, Mapping
from contextlib import ExitStack, suppress
from typing import NamedTuple

from blixard.config.formats import parse_bind_address
from blixard.dataplane.channel.handshake import LINK_PROBE

ECHO_ATTEMPTS = 3
ECHO_SECONDS = 0.4
"""The wait for the replies to each attempt. A later reply still counts in the next attempt."""
CONNECT_SECONDS = 2.3
"""Long enough for TCP to repeat a lost packet."""
LOSS_HANDSHAKES = 40
LOSS_SECONDS = 0.5
"""The wait after the last handshake of a loss measurement has begun."""
SEGMENT_SECONDS = 0.8
"""Long enough for TCP to send a segment three times."""
RESOLVE_SECONDS = 60.0

_HANDSHAKE_GAP_SECONDS = 0.005
_SYN_TIMEOUT_SECONDS = 1.0
"""TCP repeats an unanswered SYN after this time (RFC 6298)."""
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
    """The state of one link.

    :param lost_bytes: the size of the full-size echoes if only they were lost, and otherwise 0.
    :param loss_percent: the share of TCP handshakes without an answer.
    """

    is_up: bool = True
    lost_bytes: int = 0
    loss_percent: int = 0


class _Endpoint(NamedTuple):
    family: socket.AddressFamily
    host: str
    port: int


class _Misses(NamedTuple):
    """How many probes of each kind were sent in vain before the first answer."""

    small_echoes: int = 0
    large_echoes: int = 0
    handshakes: int = 0


class LinkProber:
    """Remembers the results of DNS, and which links need a loss measurement."""

    def __init__(self) -> None:
        self._endpoints: dict[str, tuple[float, _Endpoint | None]] = {}
        self._lossy: set[str] = set()
        self._harmless: dict[str, _Misses] = {}
        """Misses after which no loss was measured. A filter causes the same ones in each round."""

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
        answers = _handshakes(doubtful, count=1, wait_seconds=CONNECT_SECONDS)
        misses = {address: echo.misses() for address, echo in echoes.items()}
        for address, (seconds,) in answers.items():
            if repeats := int(seconds / _SYN_TIMEOUT_SECONDS):
                misses[address] = misses.get(address, _Misses())._replace(handshakes=repeats)
        losses = self._measure_suspects(endpoints, misses)
        return {
            address: ProbeResult(is_up=False)
            if address in doubtful and address not in answers and address not in losses
            else ProbeResult(
                lost_bytes=echoes[address].lost_bytes if address in echoes else 0,
                loss_percent=losses.get(address, 0),
            )
            for address in endpoints
        }

    def measure_loss(self, address: str) -> int:
        """Return the percentage of unanswered handshakes. Loopback and unknown hosts have 0."""
        endpoint = self._resolve(address)
        return _losses({address: endpoint}).get(address, 100) if endpoint else 0

    def passes_full_segment(self, address: str) -> bool:
        """Return whether a listener for data channels receives a TCP segment of the full size.

        The cluster port is no test, because it limits the size of its segments.
        """
        if (endpoint := self._resolve(address)) is None:
            return True
        try:
            with _new_connection(endpoint) as connection:
                connection.settimeout(CONNECT_SECONDS)
                connection.connect((endpoint.host, endpoint.port))
                size = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG)
                connection.sendall(LINK_PROBE.ljust(size))
                connection.settimeout(SEGMENT_SECONDS)
                with suppress(TimeoutError):
                    connection.recv(1)
                return not any(fcntl.ioctl(connection, termios.TIOCOUTQ, bytes(4)))
        except OSError as error:  # The listener resets the connection once it has the segment.
            return isinstance(error, ConnectionResetError)

    def _measure_suspects(
        self, endpoints: Mapping[str, _Endpoint], misses: Mapping[str, _Misses]
    ) -> dict[str, int]:
        """Return the loss of each link that has missed a probe, or was lossy in its last round."""
        suspects = {
            address: endpoint
            for address, endpoint in endpoints.items()
            if address in self._lossy
            or misses.get(address, _Misses()) not in {_Misses(), self._harmless.get(address)}
        }
        losses = _losses(suspects)
        for address in suspects:
            if losses.get(address):
                self._lossy.add(address)
            else:
                self._lossy.discard(address)
                self._harmless[address] = misses.get(address, _Misses())
        return losses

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
        self._sent = dict.fromkeys(self.unanswered, 0)

    @property
    def lost_bytes(self) -> int:
        """The value for `ProbeResult.lost_bytes`."""
        return self.mtu if list(self.unanswered) == [self.mtu] else 0

    def misses(self) -> _Misses:
        return _Misses(*(sent - (size not in self.unanswered) for size, sent in self._sent.items()))

    def send(self) -> None:
        for size, payload in self.unanswered.items():
            self._sent[size] += 1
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


def _echo(endpoints: Mapping[str, _Endpoint]) -> dict[str, _Echo]:
    """Return the finished echoes of each address whose host has answered."""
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
        address: echo
        for address, echo in echoes.items()
        if _SMALL_BYTES not in echo.unanswered or echo.mtu not in echo.unanswered
    }


def _losses(endpoints: Mapping[str, _Endpoint]) -> dict[str, int]:
    """Return `ProbeResult.loss_percent` for each address that has answered at all.

    The measurement ends before TCP repeats a SYN. The peer's kernel answers, so a busy daemon does
    not look like a lossy link.
    """
    answers = _handshakes(endpoints, count=LOSS_HANDSHAKES, wait_seconds=LOSS_SECONDS)
    return {
        address: 100 * (LOSS_HANDSHAKES - len(times)) // LOSS_HANDSHAKES
        for address, times in answers.items()
    }


def _new_connection(endpoint: _Endpoint) -> socket.socket:
    connection = socket.socket(endpoint.family)
    # The kernel then holds back the handshake's last packet, and sends a reset instead. Otherwise
    # the peer's daemon would log a caller without a certificate.
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_DEFER_ACCEPT, 1)
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
    return connection


def _handshakes(
    endpoints: Mapping[str, _Endpoint], *, count: int, wait_seconds: float
) -> dict[str, list[float]]:
    """Begin `count` connections to each address, and return the seconds until each answer.

    An accepted and a refused connection both prove that the link works.
    """
    answers: dict[str, list[float]] = {}
    with ExitStack() as stack:
        selector = stack.enter_context(selectors.PollSelector())

        def collect(deadline: float) -> None:
            # Poll once more after the deadline, in case this thread was delayed.
            while selector.get_map() and (ready := selector.select(deadline - time.monotonic())):
                for key, _ in ready:
                    address, connection, began_at = key.data
                    selector.unregister(connection)
                    error = connection.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
                    connection.close()
                    if error in {0, errno.ECONNREFUSED}:
                        answers.setdefault(address, []).append(time.monotonic() - began_at)

        for _ in range(count if endpoints else 0):
            began_at = time.monotonic()
            for address, endpoint in endpoints.items():
                with suppress(OSError):  # The host lacks this IP version.
                    connection = stack.enter_context(_new_connection(endpoint))
                    connection.setblocking(False)
                    if connection.connect_ex((endpoint.host, endpoint.port)) == errno.EINPROGRESS:
                        data = address, connection, began_at
                        selector.register(connection, selectors.EVENT_WRITE, data)
            collect(next_at := began_at + _HANDSHAKE_GAP_SECONDS)
            time.sleep(max(next_at - time.monotonic(), 0))
        collect(time.monotonic() + wait_seconds)
    return answers
