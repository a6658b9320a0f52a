"""Decides which pieces a node may fetch from other regions. No I/O.

The goal is that each piece is transferred into a region only once.

A piece is the unit of transfer, and sets of pieces are integer bit masks. A *distant* node is in
another region, and a *nearby* node is in this node's region. A holder has the complete image.

A node that requests a piece from a distant node *claims* the piece: it tells the nearby nodes,
which then wait for the piece instead of fetching it too. Each node starts with its own share of the
pieces, so that claims rarely collide. The node then continues with any unclaimed piece. The share
of a slow, late or failed node is therefore taken over without further coordination.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable

from blixard.images.ports import FetchOrder
from blixard.images.swarm.messages import Locality
from blixard.images.swarm.pieces import piece_set

CLAIM_SECONDS_MIN = 3.0
CLAIM_LATENCY_FACTOR = 3.0
"""A claim expires after this multiple of the time needed to fetch a piece from another region.

Claims expire because the claiming node may have failed.
"""
SUPPLIER_SECONDS = 5.0
"""How long a node waits for data from nearby nodes before it fetches from other regions itself.

A healthy holder can be silent for a while: it offers no new pieces while it waits for nodes to pass
earlier pieces on to each other (see `blixard.images.swarm.offers`). This value exceeds the longest
such pause.
"""
IMPORTERS_MAX = 8
"""The maximum number of nodes in a region that get a share of the pieces.

The number is limited because these nodes must see each other's claims. A node sees only the claims
of the nodes that it is connected to, and the number of its connections is limited.
"""


def locality_of(server: str, order: FetchOrder) -> Locality:
    """Return the location of the node that executes `order`, relative to the node `server`."""
    if server not in order.distant:
        return Locality.NEARBY
    return Locality.DISTANT if order.near else Locality.DISTANT_ALONE


def importers(node: str, order: FetchOrder) -> list[str]:
    """Return the nodes of `node`'s region that fetch from other regions from the start."""
    near = set(order.near)
    if not near.isdisjoint(order.holders):
        return []
    return sorted(near.intersection(order.others) | {node})[:IMPORTERS_MAX]


class RegionPlan:
    """One node's view of what its region fetches from other regions. Times are in seconds.

    :param own_share: the pieces to fetch first.
    :param suppliers: for a node without a share, the nearby nodes that are expected to provide the
        image. Such a node fetches from other regions only if the suppliers fail.
    :param prefers_holders: whether to ignore distant nodes with an incomplete image as long as a
        distant holder responds. Only a holder can send a compressed image as small patches (deltas
        against a similar image).
    """

    def __init__(
        self, *, own_share: int = -1, suppliers: Iterable[str] = (), prefers_holders: bool = False
    ) -> None:
        self.own_share = own_share
        self.prefers_holders = prefers_holders
        self._suppliers = set(suppliers)
        self._is_supplied = bool(self._suppliers)
        self._last_nearby_at: float | None = None
        self._claims: deque[tuple[float, int]] = deque()  # the time and the pieces, oldest first
        self._claimed = 0
        self._ever_claimed = 0

    @classmethod
    def from_order(
        cls, node: str, order: FetchOrder, count: int, *, has_bases: bool = False
    ) -> RegionPlan:
        """Return the plan of `node` for an image of `count` pieces.

        :param has_bases: whether the node has similar images, against which it can get patches.
        """
        sharing = importers(node, order)
        if node not in sharing:
            suppliers = sharing or set(order.near).intersection(order.holders)
            return cls(own_share=0, suppliers=suppliers, prefers_holders=has_bases)
        share = piece_set(range(sharing.index(node), count, len(sharing)), count)
        return cls(own_share=share, prefers_holders=has_bases)

    def record_claims(self, pieces: int, now: float) -> None:
        """Record that a nearby node has requested these pieces from another region.

        Only the first claim of a piece counts, so a faulty node cannot hold a piece back forever.
        """
        if new := pieces & ~self._ever_claimed:
            self._ever_claimed |= new
            self._claimed |= new
            self._claims.append((now, new))

    def record_nearby_holder(self, node: str, now: float) -> None:
        """Record that a nearby node has the complete image."""
        self._suppliers.add(node)
        self.record_nearby_delivery(node, now)

    def record_nearby_delivery(self, node: str, now: float) -> None:
        """Record that a nearby node has delivered a piece."""
        self._last_nearby_at = now
        self._is_supplied |= node in self._suppliers

    def allowed(self, wanted: int, now: float, latency_seconds: float) -> int:
        """Return the pieces of `wanted` that this node may request from another region now.

        :param latency_seconds: the usual time until a piece arrives from another region.
        """
        if self._last_nearby_at is None:
            self._last_nearby_at = now
        if self._is_supplied and now - self._last_nearby_at < SUPPLIER_SECONDS:
            return 0
        self._is_supplied = False
        lifetime = max(CLAIM_SECONDS_MIN, CLAIM_LATENCY_FACTOR * latency_seconds)
        while self._claims and now - self._claims[0][0] > lifetime:
            self._claimed &= ~self._claims.popleft()[1]
        return wanted & ~self._claimed
