"""Decides which nodes to connect to for an image, and when to retry. No I/O."""

from __future__ import annotations

import heapq
import itertools
from collections.abc import Container, Iterable
from hashlib import blake2s

from blixard.images.ports import FetchOrder
from blixard.images.swarm.regions import SUPPLIER_SECONDS, importers

HOLDER_LINKS_MAX = 4
OTHER_LINKS_MAX = 12
"""The maximum number of simultaneous connections to nodes that are also fetching the image."""
DISTANT_HOLDER_LINKS_MAX = 2
DISTANT_OTHER_LINKS_MAX = 4
KNOWN_NODES_MAX = 10_000
PROBLEMS_MAX = 10
FIRST_PAUSE_SECONDS = 0.25
LONGEST_PAUSE_SECONDS = 30.0
STREAMING_PAUSE_SECONDS = 2.0
"""The longest pause between two attempts while a guest is reading the incomplete image."""


class Contact:
    """The connection state of a node that has been dialled at least once."""

    __slots__ = ("banned", "failures", "is_connected", "problem")

    def __init__(self) -> None:
        self.is_connected = False  # being dialled, or connected
        self.banned = False
        self.failures = 0
        self.problem = ""


class _Group:
    """Nodes that share a limit on the number of simultaneous connections."""

    __slots__ = ("links", "links_max", "queue")

    def __init__(self, links_max: int) -> None:
        self.links = 0
        self.links_max = links_max
        self.queue: list[tuple[float, int, str]] = []  # a heap, by the time of the next attempt


class Contacts:
    """The candidate sources of an image and their connection state.

    :param holders: the nodes that have the complete image.
    :param others: the nodes that are also fetching the image, most preferred first.
    :param distant: the nodes in other regions.
    :param distant_from: the earliest time at which distant nodes are dialled. Only some nodes of a
        region are chosen to fetch the image from other regions. The rest wait, so that they do not
        use up the limited number of connections that distant nodes accept.
    """

    def __init__(
        self,
        holders: Iterable[str],
        others: Iterable[str],
        distant: Container[str] = (),
        *,
        distant_from: float = 0.0,
    ) -> None:
        self.tried: dict[str, Contact] = {}
        self.is_streaming = False
        self._sequence = itertools.count()
        self._distant = distant
        self._distant_from = distant_from
        # The key is (has the complete image, is in another region). Distant nodes have their own
        # limits, so that they cannot use up all connections before a slow nearby node has answered.
        self._groups = {
            (True, False): _Group(HOLDER_LINKS_MAX),
            (False, False): _Group(OTHER_LINKS_MAX),
            (True, True): _Group(DISTANT_HOLDER_LINKS_MAX),
            (False, True): _Group(DISTANT_OTHER_LINKS_MAX),
        }
        self._group_of: dict[str, _Group] = {}
        for is_holder, nodes in ((True, holders), (False, others)):
            for node in nodes:
                self._enqueue_new(node, is_holder=is_holder)

    @classmethod
    def from_order(cls, node: str, order: FetchOrder, now: float) -> Contacts:
        """Return the sources that `node` starts with."""
        distant = frozenset(order.distant)
        importing = importers(node, order) if distant else [node]

        def rank(peer: str) -> tuple[bool, bytes]:
            # Some nodes of this region are chosen to fetch from other regions. Prefer those nodes,
            # because they need connections to each other to avoid requesting the same data twice.
            # Each node ranks the distant nodes differently, which spreads the connections over the
            # nodes of the other region.
            spread = blake2s(f"{node}/{peer}".encode()).digest() if peer in distant else b""
            return peer not in importing, spread

        return cls(
            sorted((peer for peer in order.holders if peer != node), key=rank),
            sorted((peer for peer in order.others if peer != node), key=rank),
            distant,
            distant_from=0.0 if node in importing else now + SUPPLIER_SECONDS,
        )

    def _enqueue_new(self, node: str, *, is_holder: bool) -> None:
        group = self._group_of[node] = self._groups[is_holder, node in self._distant]
        due = self._distant_from if node in self._distant else 0.0
        heapq.heappush(group.queue, (due, next(self._sequence), node))

    def add(self, node: str) -> None:
        """Add a node that is also fetching the image.

        If the node is already known and is waiting for a retry, the retry becomes due immediately.
        """
        if node not in self._group_of:
            if len(self._group_of) < KNOWN_NODES_MAX:
                self._enqueue_new(node, is_holder=False)
            return
        contact, queue = self.tried.get(node), self._group_of[node].queue
        if contact is not None and not contact.is_connected and not contact.banned:
            queue[:] = [entry for entry in queue if entry[2] != node]
            heapq.heapify(queue)
            heapq.heappush(queue, (0.0, next(self._sequence), node))

    def take_due(self, now: float) -> list[str]:
        """Return the nodes to dial now, and count them as connected."""
        chosen: list[str] = []
        for group in self._groups.values():
            while group.queue and group.queue[0][0] <= now and group.links < group.links_max:
                _, _, node = heapq.heappop(group.queue)
                self.tried.setdefault(node, Contact()).is_connected = True
                group.links += 1
                chosen.append(node)
        return chosen

    def record_success(self, node: str) -> None:
        """Clear a node's failure history because the node has sent valid data."""
        self.tried[node].failures = 0
        self.tried[node].problem = ""

    def record_failure(self, node: str, problem: str, now: float) -> None:
        """Record a failed or ended connection, and schedule a retry with exponential backoff."""
        contact, group = self.tried[node], self._group_of[node]
        doublings = min(contact.failures, 32)  # 2**1024 would overflow a float
        longest = STREAMING_PAUSE_SECONDS if self.is_streaming else LONGEST_PAUSE_SECONDS
        pause = min(longest, FIRST_PAUSE_SECONDS * 2**doublings)
        contact.failures += 1
        contact.problem = problem
        contact.is_connected = False
        group.links -= 1
        if not contact.banned:
            heapq.heappush(group.queue, (now + pause, next(self._sequence), node))

    def ban(self, node: str, problem: str) -> None:
        """Never fetch from this node again during the transfer."""
        self.tried[node].banned = True
        self.tried[node].problem = problem

    @property
    def is_exhausted(self) -> bool:
        """Whether no node is connected and none is left to try."""
        return not any(group.queue or group.links for group in self._groups.values())

    def problems(self) -> str:
        """Return the problems of the first `PROBLEMS_MAX` failed nodes, for an error message."""
        messages = [
            f"{node}: {contact.problem}" for node, contact in self.tried.items() if contact.problem
        ]
        omitted = len(messages) - PROBLEMS_MAX
        return "; ".join(messages[:PROBLEMS_MAX]) + (f"; and {omitted} more" if omitted > 0 else "")
