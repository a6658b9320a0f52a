"""Decides which pieces to request from which neighbour, to fetch an image quickly. No I/O.

A piece is the unit of transfer, and sets of pieces are integer bit masks. A neighbour is a peer
that this node fetches from. A super-seeding neighbour has the complete image, but offers each piece
to only one node, which then passes the piece on.

Each neighbour has as many outstanding requests as it can serve in `AHEAD_SECONDS`, so a faster
neighbour gets more requests. The rarest pieces come first, because they have the fewest sources.
When no unrequested piece is left, overdue pieces are also requested from another neighbour, and the
first answer is used. `blixard.images.swarm.regions` limits the requests to other regions, and
assigns each node a share of the pieces to fetch into its region.
"""

from __future__ import annotations

from blixard.images.swarm.pieces import first_piece
from blixard.images.swarm.rarity import RarityCounter
from blixard.images.swarm.regions import RegionPlan
from blixard.images.swarm.token_bucket import TokenBucket

AHEAD_SECONDS = 0.5
"""Each neighbour is sent enough requests to keep it busy for this long."""
WINDOW_PIECES_MAX = 64
"""The maximum size of a neighbour's window (the number of requests kept outstanding)."""
REFILL_FRACTION = 0.75
"""More pieces are requested once the outstanding requests fall to this fraction of the window."""
OVERDUE_FACTOR = 3.0
"""A piece is overdue after this multiple of the usual latency."""
OVERDUE_SECONDS_MIN = 0.5
UNRESPONSIVE_SECONDS = 3.0
"""A neighbour with outstanding requests that sends nothing for this long is unresponsive.

The neighbour may be frozen or disconnected. Its pieces may then be requested from others, and it
gets only one request at a time. A slow neighbour gets more time; see `UNRESPONSIVE_PIECES`.
"""
UNRESPONSIVE_PIECES = 4.0
"""A slow neighbour's timeout is the time that it needs to deliver this many pieces."""
FIRST_PIECE_SECONDS = 5.0
"""The time allowed for a neighbour's first piece."""
INITIAL_LATENCY_SECONDS = 1.0
"""The initial estimate of the latency from requesting a piece to receiving it."""
DISTANT_AHEAD_SECONDS = 2.0
"""Like `AHEAD_SECONDS`, but for all neighbours in other regions (distant neighbours) together.

Those neighbours share one network link. On a very slow link, many simultaneous requests would each
get so little bandwidth that every neighbour would seem unresponsive.
"""
SPREAD_PIECES = 256
"""A node picks a piece at random, within this distance of the first candidate piece.

Nodes thus get different pieces, which they can exchange. A super-seeding neighbour is asked for its
pieces in order instead, because that neighbour already offers different pieces to each node.
"""


class NeighbourState:
    """The planner's state for one neighbour."""

    __slots__ = (
        "available_pieces",
        "is_distant",
        "is_holder",
        "is_super_seeding",
        "is_unresponsive",
        "last_delivery_at",
        "rate",
        "requested_at",
    )

    def __init__(self, now: float, *, is_distant: bool, is_holder: bool) -> None:
        self.is_distant = is_distant
        self.is_holder = is_holder
        self.is_super_seeding = False
        self.available_pieces = 0
        self.requested_at: dict[int, float] = {}  # piece -> time of the request
        self.rate = 0.0  # pieces per second
        # The time of the last delivery, or of the last request made while none was pending.
        self.last_delivery_at = now
        self.is_unresponsive = False

    @property
    def timeout_seconds(self) -> float:
        """The seconds without a delivery after which the neighbour counts as unresponsive."""
        return (
            max(UNRESPONSIVE_SECONDS, UNRESPONSIVE_PIECES / self.rate)
            if self.rate
            else FIRST_PIECE_SECONDS
        )


class RequestPlanner:
    """Schedules the piece requests for one image. Times are seconds on a monotonic clock.

    :param missing: the set of pieces to fetch.
    :param salt: a random seed that differs by node, so that nodes request different pieces.
    :param rate_limit: the rate limit over all neighbours.
    :param region: decides which pieces may be fetched from other regions.
    :param probe_first: request only one piece from a neighbour at first. The neighbour measures the
        link with that piece before it decides whether to send the other pieces as patches (deltas
        against a similar image).
    """

    def __init__(
        self,
        missing: int,
        *,
        salt: int = 0,
        rate_limit: TokenBucket | None = None,
        region: RegionPlan | None = None,
        probe_first: bool = False,
    ) -> None:
        self.region = region or RegionPlan()
        self._probe_first = probe_first
        self._rate_limit = rate_limit or TokenBucket(None, 0.0)
        self.missing = missing
        self.neighbours: dict[str, NeighbourState] = {}
        self._requested = 0
        self._stalled = 0  # pieces requested only from unresponsive neighbours
        self._rarity = RarityCounter()
        self._salt = salt
        # The usual latency of nearby neighbours (False) and of distant neighbours (True).
        self._latency_seconds = dict.fromkeys((False, True), INITIAL_LATENCY_SECONDS)

    def join(
        self, node: str, now: float, *, is_distant: bool = False, is_holder: bool = False
    ) -> None:
        """Add a neighbour. Its pieces are reported later through `record_offer`.

        :param is_distant: whether the neighbour is in another region.
        :param is_holder: whether the neighbour has the complete image.
        """
        self.neighbours[node] = NeighbourState(now, is_distant=is_distant, is_holder=is_holder)

    def leave(self, node: str) -> None:
        """Remove a neighbour. Its outstanding pieces can be requested from others."""
        neighbour = self.neighbours.pop(node)
        self._rarity.remove(neighbour.available_pieces)
        for piece in neighbour.requested_at:
            self._update_piece_state(piece)

    def record_offer(self, node: str, pieces: int) -> None:
        """Record that a neighbour has these pieces."""
        neighbour = self.neighbours[node]
        new = pieces & ~neighbour.available_pieces
        neighbour.available_pieces |= new
        self._rarity.add(new)

    def next_requests(self, node: str, now: float, *, retry_overdue: bool = False) -> list[int]:
        """Return the pieces to request from a neighbour now, and record them as requested.

        :param retry_overdue: also detect unresponsive neighbours and request pieces that are
            overdue elsewhere.
        """
        neighbour = self.neighbours[node]
        if retry_overdue:
            self._mark_unresponsive(now)
        free_slots = self._window(neighbour) - len(neighbour.requested_at)
        if neighbour.is_distant:
            free_slots = min(free_slots, self._free_distant_slots())
        if (allowed := self._rate_limit.available(now)) is not None:
            free_slots = min(free_slots, allowed)
        if free_slots <= 0:
            return []
        if not neighbour.requested_at and not neighbour.is_unresponsive:
            neighbour.last_delivery_at = now
        wanted = neighbour.available_pieces & self.missing
        if neighbour.is_distant:
            wanted = self._allowed_from_distant(neighbour, wanted, now)
        if unrequested := wanted & ~self._requested:
            chosen = self._choose_unrequested(neighbour, unrequested, free_slots)
        elif stalled := 0 if neighbour.is_unresponsive else wanted & self._stalled:
            chosen = self._choose(stalled, free_slots, 1)
        else:
            chosen = self._overdue(neighbour, wanted, now) if retry_overdue and wanted else []
        self._rate_limit.take(len(chosen))
        for piece in chosen:
            neighbour.requested_at[piece] = now
            self._update_piece_state(piece)
        return chosen

    def has_enough_requests(self, node: str) -> bool:
        """Return whether further requests to a neighbour can wait, to be sent as one batch.

        A batch is cheaper than single requests. Requests can wait if the neighbour is still busy
        and offers missing pieces that have not been requested yet.
        """
        neighbour = self.neighbours[node]
        unrequested = neighbour.available_pieces & self.missing & ~self._requested
        is_busy = len(neighbour.requested_at) > self._window(neighbour) * REFILL_FRACTION
        return is_busy and unrequested > 0

    def _window(self, neighbour: NeighbourState) -> int:
        """Return a neighbour's request window: the number of requests to keep outstanding."""
        if neighbour.is_unresponsive or (self._probe_first and not neighbour.rate):
            return 1
        return min(WINDOW_PIECES_MAX, 2 + int(neighbour.rate * AHEAD_SECONDS))

    def refund(self, pieces: float) -> None:
        """Refund the rate limit for traffic that patches have saved, in units of pieces."""
        self._rate_limit.refund(pieces)

    def record_arrival(self, node: str, piece: int, now: float) -> list[str]:
        """Record a completed piece; return the other neighbours that it was requested from."""
        neighbour = self.neighbours[node]
        if not neighbour.is_distant:
            self.region.record_nearby_delivery(node, now)
        self._update_rate(neighbour, neighbour.requested_at.pop(piece, None), now)
        if neighbour.is_unresponsive:
            neighbour.is_unresponsive = False
            for pending in neighbour.requested_at:
                self._update_piece_state(pending)
        bit = 1 << piece
        self.missing &= ~bit
        if not self._requested & bit:
            return []
        self._requested ^= bit
        self._stalled &= ~bit
        others = [name for name, other in self.neighbours.items() if piece in other.requested_at]
        for name in others:
            del self.neighbours[name].requested_at[piece]
        return others

    def record_chunks(self, node: str, now: float) -> None:
        """Record that a neighbour has sent part of a piece, which restarts its timeout."""
        self.neighbours[node].last_delivery_at = now

    def mark_super_seeding(self, node: str, now: float) -> None:
        """Record that a neighbour is super-seeding, and therefore has the complete image."""
        neighbour = self.neighbours[node]
        neighbour.is_super_seeding = neighbour.is_holder = True
        if not neighbour.is_distant:
            self.region.record_nearby_holder(node, now)

    @property
    def has_source(self) -> bool:
        """Whether any neighbour offers a missing piece."""
        return any(
            self.missing & neighbour.available_pieces for neighbour in self.neighbours.values()
        )

    def stalled_since(self, node: str) -> float | None:
        """Return the time since which this node has been waiting for a neighbour's next piece.

        Return None if no request to the neighbour is outstanding.
        """
        neighbour = self.neighbours[node]
        return neighbour.last_delivery_at if neighbour.requested_at else None

    def _responsive(self, *, is_distant: bool) -> list[NeighbourState]:
        return [
            neighbour
            for neighbour in self.neighbours.values()
            if neighbour.is_distant == is_distant and not neighbour.is_unresponsive
        ]

    def _free_distant_slots(self) -> int:
        """Return how many more pieces may be requested from all distant neighbours together."""
        distant = self._responsive(is_distant=True)
        window = 2 + int(sum(neighbour.rate for neighbour in distant) * DISTANT_AHEAD_SECONDS)
        return window - sum(len(neighbour.requested_at) for neighbour in distant)

    def _allowed_from_distant(self, neighbour: NeighbourState, wanted: int, now: float) -> int:
        """Return `wanted` without the pieces that nodes in this region have or are fetching."""
        sources = self._responsive(is_distant=True)
        if self.region.prefers_holders and (holders := [s for s in sources if s.is_holder]):
            if not neighbour.is_holder:
                return 0
            sources = holders
        allowed = self.region.allowed(self.missing, now, self._latency_seconds[True])
        for nearby in self._responsive(is_distant=False):
            allowed &= ~nearby.available_pieces
        own = allowed & self.region.own_share & ~self._requested
        if not neighbour.is_super_seeding and any(own & s.available_pieces for s in sources):
            allowed = own
        return wanted & allowed

    def _choose_unrequested(
        self, neighbour: NeighbourState, unrequested: int, free_slots: int
    ) -> list[int]:
        if neighbour.is_super_seeding:
            return self._choose(unrequested, free_slots, 1)
        if not neighbour.is_distant:
            return self._choose(unrequested, free_slots, SPREAD_PIECES)
        if own := unrequested & self.region.own_share:
            return self._choose(own, free_slots, SPREAD_PIECES)
        # This neighbour has no more pieces that are assigned to this node, so take pieces that are
        # assigned to other nodes of the region. Several nodes may do that at once. Choosing from
        # the entire image makes it unlikely that two nodes choose the same piece before they learn
        # of each other's requests.
        return self._choose(unrequested, free_slots, unrequested.bit_length())

    def _choose(self, unrequested: int, free_slots: int, spread: int) -> list[int]:
        """Choose the rarest pieces, roughly in order so the file can be hashed as it arrives."""
        chosen: list[int] = []
        while unrequested and len(chosen) < free_slots:
            rarest = self._rarity.rarest(unrequested)
            while rarest and len(chosen) < free_slots:
                piece = self._pick_random(rarest, spread)
                chosen.append(piece)
                rarest ^= 1 << piece
                unrequested ^= 1 << piece
        return chosen

    def _pick_random(self, candidates: int, spread: int) -> int:
        """Pick a pseudo-random piece of a set, within about `spread` of the set's first piece."""
        first = first_piece(candidates)
        self._salt = (self._salt * 1_103_515_245 + 12_345) % 2**31
        skipped = first + (self._salt >> 8) % min(spread, candidates.bit_length() - first)
        return skipped + first_piece(candidates >> skipped)

    def _overdue(self, neighbour: NeighbourState, wanted: int, now: float) -> list[int]:
        """Return the oldest piece that is overdue at another neighbour, or an empty list."""
        timeouts = {
            is_distant: max(OVERDUE_SECONDS_MIN, OVERDUE_FACTOR * latency)
            for is_distant, latency in self._latency_seconds.items()
        }
        overdue = [
            (requested_at, piece)
            for other in self.neighbours.values()
            if other is not neighbour
            for piece, requested_at in other.requested_at.items()
            if wanted >> piece & 1
            and now - requested_at > timeouts[other.is_distant]
            and piece not in neighbour.requested_at
        ]
        return [min(overdue)[1]] if overdue else []

    def _update_rate(self, neighbour: NeighbourState, asked_at: float | None, now: float) -> None:
        """Update the neighbour's delivery rate and the usual latency."""
        since_last = max(now - neighbour.last_delivery_at, 1e-4)
        neighbour.last_delivery_at = now
        neighbour.rate += (1 / since_last - neighbour.rate) * min(0.2, since_last)
        if asked_at is not None:
            usual = self._latency_seconds[neighbour.is_distant]
            self._latency_seconds[neighbour.is_distant] += (now - asked_at - usual) * 0.1

    def _mark_unresponsive(self, now: float) -> None:
        """Mark unresponsive neighbours, so that their pieces can be requested from others."""
        for neighbour in self.neighbours.values():
            is_late = now - neighbour.last_delivery_at > neighbour.timeout_seconds
            if is_late and neighbour.requested_at and not neighbour.is_unresponsive:
                neighbour.is_unresponsive = True
                for piece in neighbour.requested_at:
                    self._update_piece_state(piece)

    def _update_piece_state(self, piece: int) -> None:
        """Recompute whether a piece is requested and whether it is stalled.

        A piece is stalled if it is requested only from unresponsive neighbours.
        """
        bit = 1 << piece
        unresponsive_flags = [
            neighbour.is_unresponsive
            for neighbour in self.neighbours.values()
            if piece in neighbour.requested_at
        ]
        self._requested = self._requested | bit if unresponsive_flags else self._requested & ~bit
        self._stalled = (
            self._stalled | bit
            if unresponsive_flags and all(unresponsive_flags)
            else self._stalled & ~bit
        )
