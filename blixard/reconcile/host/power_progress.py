"""Exchanges how far each node has started or stopped its guests.

The nodes ask each other directly. The replicated state cannot tell: it shows the guests of a host
that is off as running, and it needs a quorum.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress

from msgspec.structs import replace

from blixard.model.base import Value
from blixard.model.errors import BlixardError
from blixard.model.requests import GetPowerProgressRequest, PowerProgress
from blixard.model.start_order import lowest_orders

POLL_SECONDS = 1.0
"""How often a waiting node asks the other nodes."""
ANSWER_SECONDS = 3.0


class ProgressExchange:
    """Holds this node's progress in `own`, and asks other nodes for theirs."""

    def __init__(self, call_peer: Callable[[str, Value], Awaitable[Value]]) -> None:
        self._call_peer = call_peer
        self.own = PowerProgress()

    def set_starting(self, places: Collection[tuple[str, int]]) -> None:
        """Publish the tenants and orders of the VMs that later VMs must wait for."""
        self.own = replace(
            self.own,
            knows_starts=True,
            starting_orders=tuple(sorted({order for _, order in places})),
            lowest_starting_orders=lowest_orders(places),
        )

    def set_stopping(self, orders: Collection[int]) -> None:
        """Publish that the host is shutting down, and the orders of the remaining guests."""
        self.own = replace(self.own, is_shutting_down=True, stopping_orders=tuple(sorted(orders)))

    async def ask(self, nodes: Collection[str]) -> dict[str, PowerProgress]:
        """Return the progress of each node that answers in time."""
        answers = {}

        async def ask_one(node: str) -> None:
            with suppress(BlixardError, TimeoutError):
                async with asyncio.timeout(ANSWER_SECONDS):
                    reply = await self._call_peer(node, GetPowerProgressRequest())
                assert isinstance(reply, PowerProgress)
                answers[node] = reply

        await asyncio.gather(*map(ask_one, nodes))
        return answers
