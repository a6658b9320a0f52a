"""Orders endpoints by their recent successes and failures."""

from __future__ import annotations

from collections.abc import Iterable

from blixard.client.grammar import Address


class Preference:
    """Ranks endpoints: the most recent responder comes first, and failed endpoints come last.

    Endpoints of equal rank keep their given order.
    """

    def __init__(self) -> None:
        self._last: Address | None = None
        self._failed: set[Address] = set()

    @property
    def certain(self) -> bool:
        """Whether the top-ranked endpoint has responded, and has not failed since."""
        return self._last is not None

    def order(self, addresses: Iterable[Address]) -> list[Address]:
        """Return the endpoints, most preferred first."""
        return sorted(
            addresses, key=lambda address: (address != self._last, address in self._failed)
        )

    def answered(self, address: Address) -> None:
        """Record that an endpoint has served a call."""
        self._last = address
        self._failed.discard(address)

    def failed(self, address: Address) -> None:
        """Record that an endpoint was unreachable, or could not serve a call."""
        self._failed.add(address)
        if self._last == address:
            self._last = None
