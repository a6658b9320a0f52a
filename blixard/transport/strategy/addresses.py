"""Selects the address at which a node with standby addresses is reached.

Each address has a circuit breaker, like each transport. Only the use of a node starts probes, so
that the cost follows the traffic instead of the number of node pairs. A node with one address is
never probed. The probes use gRPC, which every node serves, and all transports follow the result.

TCP turns a lost packet into a delay, so a slow probe starts a measurement of the loss. An address
that answers is left if it loses many more packets than another one.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import takewhile
from typing import Any

import structlog

from blixard.aiokit.tasks import cancel_and_wait, spawn
from blixard.model.replicated.health import LOSSY_PERCENT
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
RETURN_SECONDS_MAX = 960.0
"""The wait doubles up to this limit whenever an address is left for its loss again."""
SLOW_SECONDS = 0.15
"""TCP needs at least 0.2 s to repeat a packet, so a faster probe has lost none."""
LOSS_FACTOR = 4
"""How many times more an address must lose than another. Equal links differ by less."""
LOSS_CHECK_SECONDS = 10.0
"""The interval between two loss measurements of a better address that waits to be used again."""
MEASUREMENTS_MAX = 8
"""Limits the concurrent measurements, because all probes of a stalled node are slow."""

MeasureLoss = Callable[[str], Awaitable[int]]

_TIMEOUTS = ProbeTimeouts(probe_seconds=5.0)

_log = structlog.get_logger(__name__)


@dataclass
class _LossRecord:
    """What is known about the loss at one address. Times are those of the event loop."""

    measured_at: float = -math.inf
    lost_at: float = -math.inf
    left_at: float = -math.inf
    return_seconds: float = RETURN_SECONDS

    def record_left(self, now: float) -> None:
        is_relapse = now - self.left_at < self.return_seconds + RETURN_SECONDS_MAX
        doubled = min(2 * self.return_seconds, RETURN_SECONDS_MAX)
        self.return_seconds, self.left_at = doubled if is_relapse else RETURN_SECONDS, now


class AddressSelector:
    """Probes the addresses of the nodes in use, and records the selection in the address book.

    The `on_switch` callbacks receive the node's number, and whether the previous address has
    failed. Calls at a failed address must be ended, and calls at a working address may finish.

    :param endpoint_at: returns an endpoint that calls a node at one of its addresses.
    :param name_of: returns a node's name for its number.
    :param measure_loss: returns the percentage of lost probes at an address.
    """

    def __init__(
        self,
        book: AddressBook,
        endpoint_at: Callable[[int, str], Endpoint],
        *,
        name_of: Callable[[int], str],
        measure_loss: MeasureLoss | None = None,
    ) -> None:
        self.on_switch: list[Callable[[int, bool], None]] = []
        self.find = book.find
        self._book = book
        self._endpoint_at = endpoint_at
        self._name_of = name_of
        self._measure_loss = measure_loss
        self._measurements = asyncio.Semaphore(MEASUREMENTS_MAX)
        self._losses: dict[int, dict[str, _LossRecord]] = {}
        self._comparisons: dict[int, asyncio.Task[None]] = {}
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
        await cancel_and_wait(self._comparisons.pop(member, None))
        self._losses.pop(member, None)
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
        if await self._answers(member, links[current]):
            if addresses[0] != current:
                self._compare(member, self._return_if_recovered)
            return
        # An answer that came too late for the previous check still counts. An answer from before
        # the failure does not, because the whole node may have stalled since.
        failing_seconds = self._now() - self._last_worked_at.get(member, -math.inf)
        others = [other for other in addresses if other != current]
        working = await _first_working(links, others, min(failing_seconds, CHECK_SECONDS))
        if working and not await links[current].is_usable(
            max_age=CONFIRM_SECONDS, timeout_seconds=CONFIRM_SECONDS
        ):
            self._switch(member, current, working, has_failed=True)

    async def _answers(self, member: int, link: Link) -> bool:
        """Probe the address in use, and measure its loss as soon as the probe is slow."""
        if link.circuit.state is CircuitState.OPEN:  # probably a dead node
            return await link.is_usable(max_age=0.0)
        loop = asyncio.get_running_loop()
        timer = loop.call_later(SLOW_SECONDS, self._compare, member, self._leave_if_lossy)
        try:
            return await link.is_usable(max_age=0.0)
        finally:
            timer.cancel()

    def _compare(self, member: int, work: Callable[[int], Coroutine[Any, Any, None]]) -> None:
        """Start a comparison of addresses in the background, so that calls do not wait for it."""
        running = self._comparisons.get(member)
        if running is None or running.done():
            name = f"loss at the addresses of member {member}"
            self._comparisons[member] = spawn(work(member), name=name, on_failure=_log_failure)

    async def _leave_if_lossy(self, member: int) -> None:
        links, current = self._links[member], self.find(member)
        loss = await self._loss(member, current)
        if not LOSSY_PERCENT <= loss < 100:  # `_check` handles an address that is down
            return
        for address, link in links.items():
            if address == current:
                continue
            # The probe shows that the node itself is there, and not only some host.
            other_loss, works = await asyncio.gather(
                self._loss(member, address), link.is_usable(max_age=0.0)
            )
            if works and LOSS_FACTOR * other_loss <= loss:
                self._loss_record(member, current).record_left(self._now())
                # Calls cannot finish in time at a lossy address, and Raft would wait for them.
                self._switch(member, current, address, has_failed=True)
                return

    async def _return_if_recovered(self, member: int) -> None:
        links, current = self._links[member], self.find(member)
        for address in takewhile(lambda address: address != current, links):
            if await self._has_recovered(member, address, links[address]):
                self._switch(member, current, address, has_failed=False)
                return

    async def _loss(self, member: int, address: str) -> int:
        if self._measure_loss is None:
            return 0
        async with self._measurements:
            loss = await self._measure_loss(address)
        record = self._loss_record(member, address)
        record.measured_at = self._now()
        # Total loss says nothing: the circuit breaker judges it, and a far node answers too late.
        if 0 < loss < 100:
            record.lost_at = self._now()
        return loss

    def _loss_record(self, member: int, address: str) -> _LossRecord:
        return self._losses.setdefault(member, {}).setdefault(address, _LossRecord())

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

    async def _has_recovered(self, member: int, address: str, link: Link) -> bool:
        link.probe_if_due()
        if link.circuit.state is not CircuitState.CLOSED or not await link.is_usable(max_age=0.0):
            return False
        record = self._loss_record(member, address)

        def has_waited() -> bool:
            return self._now() >= max(
                link.circuit.since + RETURN_SECONDS, record.lost_at + record.return_seconds
            )

        if has_waited() or self._now() - record.measured_at >= LOSS_CHECK_SECONDS:
            await self._loss(member, address)
            return has_waited()
        return False

    def _switch(self, member: int, before: str, address: str, *, has_failed: bool) -> None:
        if self.find(member) != before or address not in self._book.candidates(member):
            return  # A check and a comparison run concurrently, and the other one was faster.
        fields = {"to": self._name_of(member), "before": before, "now": address}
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
