"""Determines the address of a caller that may be behind reverse proxies. Does no I/O."""

from __future__ import annotations

from collections.abc import Iterable
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network

FORWARDED_FOR = "x-forwarded-for"


class TrustedProxies:
    """The trusted proxies. The object is false if there are none.

    :param networks: the proxies' addresses, such as ``10.0.0.0/24`` or ``10.0.0.5``.
    """

    def __init__(self, networks: Iterable[str] = ()) -> None:
        self._networks = tuple(map(ip_network, networks))

    def __bool__(self) -> bool:
        return bool(self._networks)

    def caller_address(self, peer: str, forwarded_for: Iterable[str]) -> str:
        """Return the caller's address: the nearest hop that is not a trusted proxy.

        Each proxy appends the address of its client to X-Forwarded-For, so the entries are read
        from right to left. Entries to the left of the caller's address are ignored, because the
        caller could have forged them.

        :param peer: the source address of the connection.
        :param forwarded_for: the values of the X-Forwarded-For headers, in order.
        """
        hops = [hop for value in forwarded_for for hop in value.split(",")]
        nearest = _parse_address(peer)
        if nearest is None:
            return peer
        while hops and any(nearest in network for network in self._networks):
            if (previous_hop := _parse_address(hops.pop())) is None:
                break
            nearest = previous_hop
        return str(nearest)


def _parse_address(text: str) -> IPv4Address | IPv6Address | None:
    """Parse a hop's address, dropping any port and any IPv6 zone (the text after ``%``)."""
    text = text.strip()
    if text.startswith("["):
        text = text[1:].partition("]")[0]
    elif text.count(":") == 1:
        text = text.partition(":")[0]
    try:
        address = ip_address(text.partition("%")[0])
    except ValueError:
        return None
    return (address.ipv4_mapped or address) if isinstance(address, IPv6Address) else address
