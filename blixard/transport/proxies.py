"""The address of a caller, who may be behind proxies. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network

FORWARDED_FOR = "x-forwarded-for"


class Proxies:
    """The proxies whose word counts; false where there are none.

    :param networks: where they are, as ``10.0.0.0/24`` or ``10.0.0.5``.
    """

    def __init__(self, networks: Iterable[str] = ()) -> None:
        self._networks = tuple(map(ip_network, networks))

    def __bool__(self) -> bool:
        return bool(self._networks)

    def caller(self, peer: str, forwarded_for: Iterable[str]) -> str:
        """Who called: the nearest on the way that is no such proxy.

        Each proxy appends whom it has heard, so what stands before that one is the caller's own
        text.

        :param peer: the address that the connection comes from.
        :param forwarded_for: the values of the headers X-Forwarded-For, in their order.
        """
        hops = [hop for value in forwarded_for for hop in value.split(",")]
        nearest = _address(peer)
        if nearest is None:
            return peer
        while hops and any(nearest in network for network in self._networks):
            if (before := _address(hops.pop())) is None:
                break
            nearest = before
        return str(nearest)


def _address(text: str) -> IPv4Address | IPv6Address | None:
    """The address of a hop. Some proxies add its port; a zone could be any text."""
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
