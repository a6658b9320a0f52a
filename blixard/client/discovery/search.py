"""Dispatches a discovery address to DNS or multicast DNS."""

from __future__ import annotations

from blixard.client.discovery.found import Found
from blixard.client.grammar import Address


async def search(address: Address) -> Found:
    """Discover endpoints by the address's scheme, importing the needed library on demand."""
    if address.scheme == "mdns":
        from blixard.client.discovery.mdns import browse  # noqa: PLC0415 - few clients need it

        return await browse(address)
    from blixard.client.discovery.dns import look_up  # noqa: PLC0415 - likewise

    return await look_up(address)
