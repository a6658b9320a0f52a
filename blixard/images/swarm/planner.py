"""Decides which pieces to request from which neighbour, to fetch an image quickly. No I/O.

A piece is the unit of transfer, and sets of pieces are integer bit masks. A neighbour is a peer
that this node fetches from. A super-seeding neighbour has the complete image, but offers each piece
to only one node, which then passes the piece on.

Each neighbour has as many outstanding requests as it can serve in `AHEAD_SECONDS`, so a faster
neighbour gets more requests. The rarest pieces come first, because the fewest nodes can relay them.
When no unrequested piece is left, overdue pieces are also requested from another neighbour, and the
first answer is used.
"""

from __future__ import annotations

from blixard.images.swarm.pieces import first_piece
from blixard.images.swarm.rarity import RarityCounter
from blixard.images.swarm.token_bucket import TokenBucket

AHEAD_SECONDS = 0.5
"""The amount of work, in seconds, to keep outstanding at each neighbour."""
WINDOW_PIECES_MAX = 64
"""The maximum number of outstanding requests per neighbour."""
REFILL_FRACTION = 0.75
"""A neighbour's request window is refilled when at most this fraction of it is outstanding."""
OVERDUE_FACTOR = 3.0
"""A piece is overdue after this multiple of the usual latency."""
OVERDUE_SECONDS_MIN = 0.5
UNRESPONSIVE_SECONDS = 3.0
"""A neighbour with outstanding requests that sends nothing for this long is unresponsive.

It may be frozen or disconnected. Its pieces may then be requested from others, and its request
window shrinks to one piece. A slow neighbour gets more time; see `UNRESPONSIVE_PIECES`.
"""
UNRESPONSIVE_PIECES = 4.0
"""A slow neighbour's timeout is the time that it needs to deliver this many pieces."""
FIRST_PIECE_SECONDS = 5.0
"""The time allowed for a neighbour's first piece."""
INITIAL_LATENCY_SECONDS = 1.0
"""The initial estimate of the latency from requesting a piece to receiving it."""
NEARBY_SECONDS = 2.0
"""How long to rely on nearby neighbours that deliver nothing.

After this time, this node requests any missing piece from distant neighbours, not only its own
share of the pieces.
"""
SPREAD_PIECES = 256
"""Each node picks at random within a window of this many pieces.

Nodes thus get different pieces, which they can exchange. A super-seeding neighbour is asked for its
pieces in order.
"""


class NeighbourState:
    """The planner's state for one neighbour."""

    __slots__ = (
        "available_pieces",
        "is_distant",
        "is_super_seeding",
        "is_unresponsive",
        "last_delivery_at",
        "rate",
        "requested_at",
    )

    def __init__(self, now: float, *, is_distant: bool) -> None:
        self.is_distant = is_distant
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
    :param own_share: the pieces that this node fetches from distant nodes while nearby nodes fetch
        the rest.
    :param probe_first: request only one piece from a neighbour at first. The neighbour measures the
        link with that piece before it decides whether to send the others as patches.
    """

    def __init__(
        self,
        missing: int,
        *,
        salt: int = 0,
        rate_limit: TokenBucket | None = None,
        own_share: int = -1,
        probe_first: bool = False,
    ) -> None:
        self._own_share = own_share
        self._probe_first = probe_first
        self._nearby_at = 0.0  # when a nearby neighbour last delivered a piece
        self._rate_limit = rate_limit or TokenBucket(None, 0.0)
        self.missing = missing
        self.neighbours: dict[str, NeighbourState] = {}
        self._requested = 0
        self._stalled = 0  # pieces requested only from unresponsive neighbours
        self._rarity = RarityCounter()
        self._salt = salt
        self._latency_seconds = INITIAL_LATENCY_SECONDS

    def join(self, node: str, now: float, *, is_distant: bool = False) -> None:
        """Add a neighbour. Its pieces are reported later through `record_offer`.

        :param is_distant: whether the neighbour is far away on the network. This node and the nodes
            near it each fetch only a share of the pieces from such a neighbour.
        """
        if not self.neighbours:
            self._nearby_at = now
        self.neighbours[node] = NeighbourState(now, is_distant=is_distant)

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
        if (allowed := self._rate_limit.available(now)) is not None:
            free_slots = min(free_slots, allowed)
        if free_slots <= 0:
            return []
        if not neighbour.requested_at and not neighbour.is_unresponsive:
            neighbour.last_delivery_at = now
        wanted = neighbour.available_pieces & self.missing
        is_left_to_others = neighbour.is_distant and not neighbour.is_super_seeding
        if is_left_to_others and now - self._nearby_at < NEARBY_SECONDS:
            wanted &= self._own_share
        if unrequested := wanted & ~self._requested:
            chosen = self._choose(
                unrequested, free_slots, 1 if neighbour.is_super_seeding else SPREAD_PIECES
            )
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
        """Return whether the next request can be delayed, because batched requests are cheaper.

        A request can be delayed if the neighbour is busy and has more unrequested pieces.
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
            self._nearby_at = now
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

    def mark_super_seeding(self, node: str) -> None:
        """Record that a neighbour is super-seeding.

        Such a neighbour offers each piece to only one node, so `own_share` does not restrict the
        requests to it.
        """
        self.neighbours[node].is_super_seeding = True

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
        timeout = max(OVERDUE_SECONDS_MIN, OVERDUE_FACTOR * self._latency_seconds)
        overdue = [
            (requested_at, piece)
            for other in self.neighbours.values()
            if other is not neighbour
            for piece, requested_at in other.requested_at.items()
            if wanted >> piece & 1
            and now - requested_at > timeout
            and piece not in neighbour.requested_at
        ]
        return [min(overdue)[1]] if overdue else []

    def _update_rate(self, neighbour: NeighbourState, asked_at: float | None, now: float) -> None:
        """Update the neighbour's delivery rate and the usual latency."""
        since_last = max(now - neighbour.last_delivery_at, 1e-4)
        neighbour.last_delivery_at = now
        neighbour.rate += (1 / since_last - neighbour.rate) * min(0.2, since_last)
        if asked_at is not None:
            self._latency_seconds += (now - asked_at - self._latency_seconds) * 0.1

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
