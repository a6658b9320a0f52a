"""Decides which nodes to connect to for an image, and when to retry. No I/O."""

from __future__ import annotations

import heapq
import itertools
from collections.abc import Iterable

MOST_HOLDERS = 4
MOST_OTHERS = 12
"""The maximum number of simultaneous links to nodes that are also fetching the image."""
MOST_KNOWN = 10_000
MOST_PROBLEMS = 10
FIRST_PAUSE_SECONDS = 0.25
LONGEST_PAUSE_SECONDS = 30.0


class Contact:
    """The connection state of a node that has been dialled at least once."""

    __slots__ = ("banned", "failures", "is_met", "problem")

    def __init__(self) -> None:
        self.is_met = False  # being dialled, or connected
        self.banned = False
        self.failures = 0
        self.problem = ""


class Contacts:
    """The candidate sources of an image and their connection state.

    :param holders: the nodes that have the complete image.
    :param others: the nodes that are also fetching the image, most preferred first.
    """

    def __init__(self, holders: Iterable[str], others: Iterable[str]) -> None:
        self.tried: dict[str, Contact] = {}
        self._numbers = itertools.count()
        # Heaps ordered by the time of the next attempt. A sorted list is already a valid heap.
        self._holders = [(0.0, next(self._numbers), node) for node in holders]
        self._others = [(0.0, next(self._numbers), node) for node in others]
        self._is_holder = {node: True for _, _, node in self._holders}
        self._is_holder |= {node: False for _, _, node in self._others}
        self._met = {True: 0, False: 0}  # active connections to holders (True) and other nodes

    def add(self, node: str) -> None:
        """Add a node that is also fetching the image. A known node's retry becomes due at once."""
        if node not in self._is_holder:
            if len(self._is_holder) < MOST_KNOWN:
                self._is_holder[node] = False
                heapq.heappush(self._others, (0.0, next(self._numbers), node))
            return
        contact, queue = self.tried.get(node), self._queue(node)
        if contact is not None and not contact.is_met and not contact.banned:
            queue[:] = [entry for entry in queue if entry[2] != node]
            heapq.heapify(queue)
            heapq.heappush(queue, (0.0, next(self._numbers), node))

    def _queue(self, node: str) -> list[tuple[float, int, str]]:
        return self._holders if self._is_holder[node] else self._others

    def due(self, now: float) -> list[str]:
        """Return the nodes to dial now, and count them as connected."""
        chosen: list[str] = []
        for queue, holds, most in (
            (self._holders, True, MOST_HOLDERS),
            (self._others, False, MOST_OTHERS),
        ):
            while queue and queue[0][0] <= now and self._met[holds] < most:
                _, _, node = heapq.heappop(queue)
                self.tried.setdefault(node, Contact()).is_met = True
                self._met[holds] += 1
                chosen.append(node)
        return chosen

    def gave(self, node: str) -> None:
        """Clear a node's failure history because the node has sent valid data."""
        self.tried[node].failures = 0
        self.tried[node].problem = ""

    def lost(self, node: str, problem: str, now: float) -> None:
        """Record a failed or ended connection, and schedule a retry with exponential backoff."""
        contact, holds = self.tried[node], self._is_holder[node]
        doublings = min(contact.failures, 32)  # a float overflows after 1,024
        pause = min(LONGEST_PAUSE_SECONDS, FIRST_PAUSE_SECONDS * 2**doublings)
        contact.failures += 1
        contact.problem = problem
        contact.is_met = False
        self._met[holds] -= 1
        if not contact.banned:
            heapq.heappush(self._queue(node), (now + pause, next(self._numbers), node))

    def ban(self, node: str, problem: str) -> None:
        """Never fetch from this node again during the transfer."""
        self.tried[node].banned = True
        self.tried[node].problem = problem

    @property
    def are_exhausted(self) -> bool:
        """Whether no node is connected and none is left to try."""
        return not self._holders and not self._others and not any(self._met.values())

    def problems(self) -> str:
        """Return the problems of the first `MOST_PROBLEMS` failed nodes, for an error message."""
        found = [
            f"{node}: {contact.problem}" for node, contact in self.tried.items() if contact.problem
        ]
        more = len(found) - MOST_PROBLEMS
        return "; ".join(found[:MOST_PROBLEMS]) + (f"; and {more} more" if more > 0 else "")
