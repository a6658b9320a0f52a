"""Restricts imports to public addresses and the networks that an administrator allows. No I/O.

A daemon that fetched any URL would give API callers access to the host's internal networks
(server-side request forgery): loopback services, the cloud's metadata service, the storage network.
The check therefore applies to the resolved address, never the host name, and covers every notation
of an address.
"""

from __future__ import annotations

from collections.abc import Iterable
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address, ip_network

Address = IPv4Address | IPv6Address
Network = IPv4Network | IPv6Network

# RFC 4291, 2.4 and the IANA registry: of the global unicast space, only 2000::/3 is allocated.
# Python also classifies some addresses outside that block as global, but they are site-local,
# IPv4-compatible, local NAT64 or unassigned.
_GLOBAL_UNICAST = IPv6Network("2000::/3")
_NAT64 = IPv6Network("64:ff9b::/96")  # RFC 6052, 2.1: the IPv4 address is the last 32 bits
# These blocks do not count as public. One block holds the deprecated 6to4 relays (RFC 7526). The
# others are special-purpose blocks (RFC 6890) whose classification differs between Python versions.
# The blocks contain a few global addresses, but none of those is a file server.
_SPECIAL_NETWORKS: tuple[Network, ...] = (
    IPv4Network("192.0.0.0/24"),
    IPv4Network("192.88.99.0/24"),
    IPv6Network("2001::/23"),
    IPv6Network("2001:db8::/32"),
    IPv6Network("3fff::/20"),
)


def parse_networks(texts: Iterable[str]) -> tuple[Network, ...]:
    """Parse networks such as ``10.0.0.0/8`` or ``fd00::1``.

    :raises ValueError: if a text is not a network or has host bits set.
    """
    return tuple(ip_network(text) for text in texts)


def is_permitted(address: str, allowed: tuple[Network, ...] = ()) -> bool:
    """Return whether an import may connect to an IP address, as returned by ``getaddrinfo``.

    For an IPv4-mapped or NAT64 address, the embedded IPv4 address is checked.
    """
    return _is_permitted(ip_address(address), allowed)


def _is_permitted(address: Address, allowed: tuple[Network, ...]) -> bool:
    if isinstance(address, IPv6Address) and address.ipv4_mapped is not None:
        return _is_permitted(address.ipv4_mapped, allowed)
    if any(address in network for network in allowed):
        return True
    if any(address in network for network in _SPECIAL_NETWORKS):
        return False
    if isinstance(address, IPv4Address):
        return address.is_global and not address.is_multicast
    if address in _NAT64:
        return _is_permitted(IPv4Address(int(address) & 0xFFFFFFFF), allowed)
    if address.sixtofour is not None:  # deprecated (RFC 7526), and may hold any IPv4 address
        return False
    return address.is_global and address in _GLOBAL_UNICAST
