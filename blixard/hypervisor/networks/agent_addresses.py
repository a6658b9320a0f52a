"""Validates and filters the IP addresses that a guest agent reports. No I/O."""

from __future__ import annotations

from collections.abc import Iterable
from ipaddress import IPv4Address, IPv6Address, ip_address

ADDRESSES_MAX = 32
"""Maximum number of addresses kept per guest, because every change is written to the Raft log."""

_CONSIDERED_MAX = 4096
_CHARACTERS_MAX = 45  # an IPv6 address with an IPv4 tail, written out


def valid_addresses(texts: Iterable[object]) -> tuple[str, ...]:
    """Return the valid addresses in `texts` in canonical form, IPv4 first, without duplicates.

    Addresses that no other host could use are omitted: loopback, link-local, multicast, unspecified
    and site-local IPv6 (deprecated by RFC 3879, but still assigned by QEMU's user network). Invalid
    values are dropped silently, because a guest can report anything.
    """
    addresses: dict[IPv4Address | IPv6Address, None] = {}
    for index, text in enumerate(texts):
        if index >= _CONSIDERED_MAX:
            break
        address = _parse_address(text)
        if address is not None:
            addresses[address] = None
    # A stable sort keeps the guest's order.
    ordered = sorted(addresses, key=lambda address: address.version)
    return tuple(str(address) for address in ordered[:ADDRESSES_MAX])


def _parse_address(text: object) -> IPv4Address | IPv6Address | None:
    # Only link-local addresses have a zone (fe80::1%eth0).
    if not isinstance(text, str) or len(text) > _CHARACTERS_MAX or "%" in text:
        return None
    try:
        address = ip_address(text)
    except ValueError:
        return None
    unusable = (
        address.is_loopback
        or address.is_link_local
        or address.is_multicast
        or address.is_unspecified
        or (isinstance(address, IPv6Address) and address.is_site_local)
    )
    return None if unusable else address
