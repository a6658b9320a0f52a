"""Tracks a cluster's endpoints: configured, discovered, and learned from members."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence

from blixard.client.discovery.found import Found, Search
from blixard.client.grammar import Address
from blixard.model.errors import BlixardError


class Directory:
    """The up-to-date list of a cluster's endpoints (not a file system directory).

    :param given: endpoints and discovery addresses, in order of preference.
    :param now: a monotonic clock, in seconds.
    """

    def __init__(
        self, given: Sequence[Address], search: Search, now: Callable[[], float] = time.monotonic
    ) -> None:
        self._configured = tuple(given)
        self._search = search
        self._now = now
        self._discovered: dict[Address, tuple[Found, float]] = {}
        self._member_addresses: tuple[Address, ...] = ()

    @property
    def known(self) -> tuple[Address, ...]:
        """The endpoints known without a new lookup, excluding the discovery addresses."""
        known: list[Address] = []
        for address in self._configured:
            if address.is_search:
                known += (
                    self._discovered[address][0].addresses if address in self._discovered else ()
                )
            else:
                known.append(address)
        return tuple(dict.fromkeys([*known, *self._member_addresses]))

    def told(self, addresses: Sequence[Address]) -> None:
        """Record the member addresses that a node has reported."""
        self._member_addresses = tuple(addresses)

    async def endpoints(self) -> tuple[Address, ...]:
        """Return all endpoints, repeating any lookup whose result has expired.

        :raises BlixardError: a lookup's error, if no endpoint is known.
        """
        failure: BlixardError | None = None
        for address in self._configured:
            if not address.is_search or self._is_fresh(address):
                continue
            try:
                result = await self._search(address)
            except BlixardError as error:
                failure = error  # keep the result of the previous lookup, which may still work
            else:
                self._discovered[address] = (result, self._now())
        if not self.known and failure is not None:
            raise failure
        return self.known

    def _is_fresh(self, address: Address) -> bool:
        if address not in self._discovered:
            return False
        result, looked_up_at = self._discovered[address]
        return self._now() < looked_up_at + result.seconds
