"""Decides which nodes to connect to for an image, and when to retry. No I/O."""

from __future__ import annotations

import heapq
import itertools
from collections.abc import Iterable

HOLDER_LINKS_MAX = 4
OTHER_LINKS_MAX = 12
"""The maximum number of simultaneous links to nodes that are also fetching the image."""
KNOWN_NODES_MAX = 10_000
PROBLEMS_MAX = 10
FIRST_PAUSE_SECONDS = 0.25
LONGEST_PAUSE_SECONDS = 30.0


class Contact:
    """The connection state of a node that has been dialled at least once."""

    __slots__ = ("banned", "failures", "is_connected", "problem")

    def __init__(self) -> None:
        self.is_connected = False  # being dialled, or connected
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
        self._sequence = itertools.count()
        # Heaps ordered by the time of the next attempt. A sorted list is already a valid heap.
        self._holders = [(0.0, next(self._sequence), node) for node in holders]
        self._others = [(0.0, next(self._sequence), node) for node in others]
        self._is_holder = {node: True for _, _, node in self._holders}
        self._is_holder |= {node: False for _, _, node in self._others}
        # The active connections to nodes with the complete image (True) and to other nodes (False).
        self._link_counts = {True: 0, False: 0}

    def add(self, node: str) -> None:
        """Add a node that is also fetching the image.

        If the node is already known and is waiting for a retry, the retry becomes due immediately.
        """
        if node not in self._is_holder:
            if len(self._is_holder) < KNOWN_NODES_MAX:
                self._is_holder[node] = False
                heapq.heappush(self._others, (0.0, next(self._sequence), node))
            return
        contact, queue = self.tried.get(node), self._queue(node)
        if contact is not None and not contact.is_connected and not contact.banned:
            queue[:] = [entry for entry in queue if entry[2] != node]
            heapq.heapify(queue)
            heapq.heappush(queue, (0.0, next(self._sequence), node))

    def _queue(self, node: str) -> list[tuple[float, int, str]]:
        return self._holders if self._is_holder[node] else self._others

    def take_due(self, now: float) -> list[str]:
        """Return the nodes to dial now, and count them as connected."""
        chosen: list[str] = []
        for queue, is_holder, max_links in (
            (self._holders, True, HOLDER_LINKS_MAX),
            (self._others, False, OTHER_LINKS_MAX),
        ):
            while queue and queue[0][0] <= now and self._link_counts[is_holder] < max_links:
                _, _, node = heapq.heappop(queue)
                self.tried.setdefault(node, Contact()).is_connected = True
                self._link_counts[is_holder] += 1
                chosen.append(node)
        return chosen

    def record_success(self, node: str) -> None:
        """Clear a node's failure history because the node has sent valid data."""
        self.tried[node].failures = 0
        self.tried[node].problem = ""

    def record_failure(self, node: str, problem: str, now: float) -> None:
        """Record a failed or ended connection, and schedule a retry with exponential backoff."""
        contact, is_holder = self.tried[node], self._is_holder[node]
        doublings = min(contact.failures, 32)  # 2**1024 would overflow a float
        pause = min(LONGEST_PAUSE_SECONDS, FIRST_PAUSE_SECONDS * 2**doublings)
        contact.failures += 1
        contact.problem = problem
        contact.is_connected = False
        self._link_counts[is_holder] -= 1
        if not contact.banned:
            heapq.heappush(self._queue(node), (now + pause, next(self._sequence), node))

    def ban(self, node: str, problem: str) -> None:
        """Never fetch from this node again during the transfer."""
        self.tried[node].banned = True
        self.tried[node].problem = problem

    @property
    def is_exhausted(self) -> bool:
        """Whether no node is connected and none is left to try."""
        return not self._holders and not self._others and not any(self._link_counts.values())

    def problems(self) -> str:
        """Return the problems of the first `PROBLEMS_MAX` failed nodes, for an error message."""
        messages = [
            f"{node}: {contact.problem}" for node, contact in self.tried.items() if contact.problem
        ]
        omitted = len(messages) - PROBLEMS_MAX
        return "; ".join(messages[:PROBLEMS_MAX]) + (f"; and {omitted} more" if omitted > 0 else "")
