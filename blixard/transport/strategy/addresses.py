"""Selects the address at which a node with standby addresses is reached.

Each address has a circuit breaker, like each transport. Only the use of a node starts probes, so
that the cost follows the traffic instead of the number of node pairs. A node with one address is
never probed. The probes use gRPC, which every node serves, and all transports follow the result.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial

import structlog

from blixard.aiokit.tasks import cancel_and_wait, spawn
from blixard.model.transport import CircuitState, TransportKind
from blixard.transport.address_book import AddressBook
from blixard.transport.endpoint import Endpoint
from blixard.transport.strategy.link import Link, ProbeTimeouts

CHECK_SECONDS = 2.0
"""The shortest time between two routine checks of the address in use."""
CONFIRM_SECONDS = 1.0
"""How long the address in use may still answer after another address has answered.

A node that was only busy answers at all its addresses at once, and is no reason to switch.
"""
RETURN_SECONDS = 30.0
"""How long a better address must work before it is used again. A switch that boots can flap."""

_TIMEOUTS = ProbeTimeouts(probe_seconds=5.0)

_log = structlog.get_logger(__name__)


class AddressSelector:
    """Probes the addresses of the nodes in use, and records the selection in the address book.

    The `on_switch` callbacks receive the node's number, and whether the previous address has
    failed. Calls at a failed address must be ended, and calls at a working address may finish.

    :param endpoint_at: returns an endpoint that calls a node at one of its addresses.
    :param name_of: returns a node's name for its number.
    """

    def __init__(
        self,
        book: AddressBook,
        endpoint_at: Callable[[int, str], Endpoint],
        *,
        name_of: Callable[[int], str],
    ) -> None:
        self.on_switch: list[Callable[[int, bool], None]] = []
        self.find = book.find
        self._book = book
        self._endpoint_at = endpoint_at
        self._name_of = name_of
        self._links: dict[int, dict[str, Link]] = {}
        self._checks: dict[int, asyncio.Task[None]] = {}
        self._checked_at: dict[int, float] = {}
        self._last_worked_at: dict[int, float] = {}
        """The start of the last check before which the node's address in use still worked."""
        self._is_closed = False
        self._now = asyncio.get_running_loop().time

    def use(self, member: int) -> str:
        """Return the address at which to reach a node now, and check that address if it is due."""
        self.check_if_due(member)
        return self.find(member)

    def check_if_due(self, member: int, interval: float = CHECK_SECONDS) -> None:
        """Start a check in the background, unless one has started within `interval` seconds."""
        if self._now() - self._checked_at.get(member, -math.inf) >= interval:
            self._start_check(member)

    async def verify(self, member: int, *, max_age: float, timeout_seconds: float | None) -> None:
        """Wait for a check, unless the node has answered at the address in use recently.

        :param max_age: how long an answer counts as recent, in seconds. 0 always checks.
        """
        link = self._links.get(member, {}).get(self.find(member))
        answered_at = None if link is None else link.circuit.last_reply_at
        if answered_at is not None and self._now() - answered_at < max_age:
            return
        if (check := self._start_check(member)) is not None:
            await asyncio.wait({check}, timeout=timeout_seconds)

    async def forget(self, member: int) -> None:
        """Cancel the probes of a removed node."""
        self._checked_at.pop(member, None)
        self._last_worked_at.pop(member, None)
        await cancel_and_wait(self._checks.pop(member, None))
        for link in self._links.pop(member, {}).values():
            await link.close()

    async def close(self) -> None:
        """Cancel all probes."""
        self._is_closed = True
        for member in tuple(self._checks):
            await self.forget(member)

    def _start_check(self, member: int) -> asyncio.Task[None] | None:
        """Return the running check, or None if the node has only one address."""
        self._checked_at[member] = self._now()
        if self._is_closed or len(self._book.candidates(member)) == 1:
            return None
        check = self._checks.get(member)
        if check is None or check.done():
            check = self._checks[member] = spawn(
                self._check(member), name=f"addresses of member {member}", on_failure=_log_failure
            )
        return check

    async def _check(self, member: int) -> None:
        links = await self._update_links(member)
        if (current := self.find(member)) not in links:
            return  # the node's addresses have just changed
        addresses = list(links)
        if links[current].circuit.state is CircuitState.CLOSED:
            self._last_worked_at[member] = self._now()
        if await links[current].is_usable(max_age=0.0):
            for address in addresses[: addresses.index(current)]:
                if await self._has_recovered(links[address]):
                    self._switch(member, address, has_failed=False)
                    return
            return
        # An answer that came too late for the previous check still counts. An answer from before
        # the failure does not, because the whole node may have stalled since.
        failing_seconds = self._now() - self._last_worked_at.get(member, -math.inf)
        others = [other for other in addresses if other != current]
        working = await _first_working(links, others, min(failing_seconds, CHECK_SECONDS))
        if working and not await links[current].is_usable(
            max_age=CONFIRM_SECONDS, timeout_seconds=CONFIRM_SECONDS
        ):
            self._switch(member, working, has_failed=True)

    async def _update_links(self, member: int) -> dict[str, Link]:
        """Return a link for each current address of the node, in order of preference."""
        previous = self._links.get(member, {})
        links = self._links[member] = {
            address: previous[address] if address in previous else self._new_link(member, address)
            for address in self._book.candidates(member)
        }
        for address in previous.keys() - links.keys():
            await previous[address].close()
        return links

    def _new_link(self, member: int, address: str) -> Link:
        return Link(
            f"{self._name_of(member)} at {address}",
            TransportKind.GRPC,
            partial(self._endpoint_at, member, address),
            timeouts=_TIMEOUTS,
            on_change=lambda connected: None,
        )

    async def _has_recovered(self, link: Link) -> bool:
        link.probe_if_due()
        return (
            link.circuit.state is CircuitState.CLOSED
            and await link.is_usable(max_age=0.0)
            and self._now() - link.circuit.since >= RETURN_SECONDS
        )

    def _switch(self, member: int, address: str, *, has_failed: bool) -> None:
        fields = {"to": self._name_of(member), "before": self.find(member), "now": address}
        if has_failed:
            _log.warning("switched to another address of a node", **fields)
        else:
            _log.info("returned to a preferred address of a node", **fields)
        self._book.select(member, address)
        for callback in self.on_switch:
            callback(member, has_failed)


@dataclass(frozen=True)
class NodeAddress:
    """The selected address of one node. Without a selector, the address never changes."""

    selector: AddressSelector | None = None
    member: int = 0

    async def verified(self, *, max_age: float, timeout_seconds: float | None) -> str:
        """Return the address in use after `AddressSelector.verify`."""
        if self.selector is None:
            return ""
        await self.selector.verify(self.member, max_age=max_age, timeout_seconds=timeout_seconds)
        return self.selector.find(self.member)


async def _first_working(links: dict[str, Link], addresses: Sequence[str], max_age: float) -> str:
    """Probe the addresses at once, and return the first one in the list that answers, or ''."""
    usable = await asyncio.gather(
        *(links[address].is_usable(max_age=max_age) for address in addresses)
    )
    return next((address for address, works in zip(addresses, usable, strict=True) if works), "")


def _log_failure(error: BaseException) -> None:
    _log.error("unexpected error while checking the addresses of a node", exc_info=error)
