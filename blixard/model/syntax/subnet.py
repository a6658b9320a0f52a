"""Computes addresses in the IPv4 subnet of the built-in NAT network or of a VXLAN network.

The host has the first address, and guests get the others.
"""

from __future__ import annotations

from collections.abc import Iterator
from ipaddress import IPv4Address, IPv4Network

_UINT32_MASK = (1 << 32) - 1


def hosts_address(subnet: str) -> str:
    """Return the host's own address in the subnet."""
    return str(IPv4Network(subnet)[1])


def host_mac(subnet: str) -> str:
    """Return the host's MAC address in the subnet, which is the same on all hosts.

    A migrated guest's ARP entry for the host therefore stays valid.
    """
    return "02:62:" + IPv4Network(subnet)[1].packed.hex(":")


def guests(subnet: str) -> tuple[str, str]:
    """Return the first and the last guest address."""
    network = IPv4Network(subnet)
    return str(network[2]), str(network[-2])


def room(subnet: str) -> int:
    """Return the number of guest addresses."""
    return IPv4Network(subnet).num_addresses - 3  # network, host and broadcast addresses


def is_guests(subnet: str, address: str) -> bool:
    """Return whether `address` is in the subnet's range for guests."""
    first, last = guests(subnet)
    return IPv4Address(first) <= IPv4Address(address) <= IPv4Address(last)


def in_turn(subnet: str, mac: str) -> Iterator[str]:
    """Yield all guest addresses, in the order in which dnsmasq tries them for this MAC.

    In older Blixard versions, dnsmasq chose the addresses. Using the same order lets a guest that
    was created under such a version keep its address.
    """
    start = int(IPv4Address(guests(subnet)[0]))
    count = room(subnet)
    first = _sdbm(bytes.fromhex(mac.replace(":", "")))
    for step in range(count):
        yield str(IPv4Address(start + (first + step) % count))


def _sdbm(data: bytes) -> int:
    """Return the 32-bit sdbm hash, which dnsmasq applies to a MAC address."""
    value = 0
    for byte in data:
        value = (byte + (value << 6) + (value << 16) - value) & _UINT32_MASK
    return value or 1
