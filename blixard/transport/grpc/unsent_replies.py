"""Limits the memory of the replies that grpc holds until a client reads them."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from weakref import WeakValueDictionary

from blixard.services.base.call import Call
from blixard.transport.memory_budget import MemoryBudget


class UnsentReplies:
    """Keeps a budget of `limit` bytes for each client address."""

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._budgets: WeakValueDictionary[str, MemoryBudget] = WeakValueDictionary()

    def charge(self, call: Call, size: int) -> Callable[[], None]:
        """Charge a reply to its caller, and return the function that releases the charge.

        Other nodes and the administrators on the Unix socket have no limit.

        :raises BlixardError: RESOURCE_EXHAUSTED if the caller's budget is used up.
        """
        if call.entry_node or not call.address:
            return lambda: None
        budget = self._budgets.setdefault(call.address, MemoryBudget(self._limit))
        budget.charge(size)
        return partial(budget.release, size)
