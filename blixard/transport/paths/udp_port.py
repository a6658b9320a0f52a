"""Shares a node's UDP port between plain QUIC and the packets for NAT traversal.

The packets for NAT traversal ("path packets") are defined in `blixard.transport.paths.packets`.
Path packets carry probes and wrapped QUIC datagrams between nodes that can also use a relay.
"""

from __future__ import annotations

import ipaddress
import socket
from collections.abc import Callable, Sequence
from functools import lru_cache

import ifaddr

from blixard.config.formats import parse_bind_address
from blixard.model.errors import BlixardError, Code
from blixard.transport.paths.packets import QUIC_FIRST_BYTE_MIN
from blixard.transport.quic.engine.engine import bind_udp
from blixard.transport.quic.engine.port import DatagramSocket, Receiver
from blixard.transport.quic.engine.udp import Address, UdpSocket

_GUEST_BRIDGES = ("virbr", "docker", "blixard")
"""Prefixes of interfaces whose addresses lead to local guests and not to other hosts."""


class SharedUdpPort:
    """One bound socket. Path packets go to `on_packets`, and QUIC datagrams go to the listener.

    Path packets use the QUIC listener's port, so that one firewall rule covers both kinds of
    traffic. Sharing the port also means that a node's address in the cluster state is valid for
    path packets too.
    """

    def __init__(self, sock: socket.socket) -> None:
        self.on_packets: Callable[[Sequence[bytes], str], None] | None = None
        """Called with path packets and their source ``IP:PORT``."""
        self.on_packets_end: Callable[[], None] = lambda: None
        self.claims: list[Callable[[bytes, Address], bool]] = []
        """Filters that see each QUIC datagram before the listener does.

        A filter returns True if it has handled the datagram, and the listener then does not receive
        that datagram. Address discovery, which asks a relay for this node's public address, uses a
        filter to receive the relay's replies.
        """
        self._listener: Receiver | None = None
        self._socket = UdpSocket(
            sock,
            on_datagrams=self._on_datagrams,
            on_burst_end=self._on_burst_end,
            on_port_unreachable=self._on_port_unreachable,
        )
        self.family = self._socket.family
        self.address = self._socket.address
        self.send_datagrams = self._socket.send

    @classmethod
    async def bind(cls, address: str) -> SharedUdpPort:
        """Bind ``HOST:PORT``.

        :raises BlixardError: FAILED_PRECONDITION on failure.
        """
        try:
            return cls(await bind_udp(*parse_bind_address(address)))
        except OSError as error:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"cannot listen for QUIC on {address} (UDP): {error.strerror or error}",
            ) from error

    def open_listener(self, receiver: Receiver) -> DatagramSocket:
        """Attach the QUIC listener. Closing the returned socket leaves the port open."""
        self._listener = receiver
        return _ListenerSocket(self._socket, self._detach_listener)

    def send(self, packets: Sequence[bytes], address: str) -> None:
        """Send packets to ``IP:PORT``. An IPv4 socket drops packets for an IPv6 address."""
        if target := socket_address(address, self.family):
            self._socket.send([(packet, target) for packet in packets])

    def local_addresses(self) -> tuple[str, ...]:
        """Return the ``IP:PORT`` of each interface on which this port receives. Blocking."""
        host, port = self.address[:2]
        if not ipaddress.ip_address(host).is_unspecified:
            return (format_address((host, port)),)
        hosts = (
            ip.ip if isinstance(ip.ip, str) else ip.ip[0]
            for adapter in ifaddr.get_adapters()
            if not str(adapter.name).startswith(_GUEST_BRIDGES)
            for ip in adapter.ips
            if ip.is_IPv4 or self.family == socket.AF_INET6
        )
        remote = (host for host in hosts if not ipaddress.ip_address(host).is_loopback)
        return tuple(filter(is_unicast, (format_address((host, port)) for host in remote)))

    def close(self) -> None:
        """Close the socket."""
        self._socket.close()

    def _detach_listener(self) -> None:
        self._listener = None

    def _on_datagrams(self, burst: Sequence[bytes], address: Address) -> None:
        if self.on_packets is not None:
            packets = [data for data in burst if data and data[0] < QUIC_FIRST_BYTE_MIN]
            if packets:
                self.on_packets(packets, format_address(address))
                burst = [data for data in burst if data and data[0] >= QUIC_FIRST_BYTE_MIN]
            for claim in self.claims:
                burst = [data for data in burst if not claim(data, address)]
        if self._listener is not None:
            self._listener.on_datagrams(burst, address)

    def _on_burst_end(self) -> None:
        self.on_packets_end()
        if self._listener is not None:
            self._listener.on_burst_end()

    def _on_port_unreachable(self, address: Address) -> None:
        if self._listener is not None:
            self._listener.on_port_unreachable(address)


class _ListenerSocket:
    def __init__(self, shared: UdpSocket, detach: Callable[[], None]) -> None:
        self._shared = shared
        self._detach = detach
        self.address = shared.address
        self.family = shared.family

    def send(self, datagrams: Sequence[tuple[bytes, Address]]) -> None:
        self._shared.send(datagrams)

    def close(self) -> None:
        self._detach()


def format_address(address: Address) -> str:
    """Return a socket address as ``IP:PORT``. An IPv4-mapped address becomes an IPv4 address."""
    host = address[0].removeprefix("::ffff:") if "." in address[0] else address[0]
    return f"[{host}]:{address[1]}" if ":" in host else f"{host}:{address[1]}"


def is_unicast(address: str) -> bool:
    """Return whether the text is an ``IP:PORT`` whose IP address is unicast and not link-local."""
    host, _, port = address.rpartition(":")
    try:
        ip, number = ipaddress.ip_address(host.strip("[]")), int(port)
    except ValueError:
        return False
    is_special = ip.is_unspecified or ip.is_multicast or ip.is_link_local or "%" in host
    return not is_special and 0 < number < 65536 and format_address((str(ip), number)) == address


@lru_cache(maxsize=4096)
def socket_address(address: str, family: int) -> Address | None:
    """Convert ``IP:PORT`` to an address for a socket of the given family.

    Return None if the IP address is IPv6 and the family is IPv4.
    """
    host, _, port = address.rpartition(":")
    if host.startswith("["):
        return (host.strip("[]"), int(port)) if family == socket.AF_INET6 else None
    return (f"::ffff:{host}" if family == socket.AF_INET6 else host, int(port))
