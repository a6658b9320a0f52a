"""Decides which pieces to request from which neighbour, to fetch an image quickly. No I/O.

Each neighbour has as many outstanding requests as it can serve in `AHEAD_SECONDS`, so a faster
neighbour gets more requests. The rarest pieces come first, because the fewest nodes can relay
them. When no unrequested piece is left, overdue pieces are also requested from another neighbour,
and the first answer is used.
"""

from __future__ import annotations

from blixard.images.swarm.allowance import Allowance
from blixard.images.swarm.pieces import lowest
from blixard.images.swarm.rarity import Rarity

AHEAD_SECONDS = 0.5
"""The amount of work, in seconds, to keep outstanding at each neighbour."""
MOST_AHEAD = 64
"""The maximum number of outstanding requests per neighbour."""
SUPPLIED = 0.75
"""A neighbour's request window is refilled when at most this fraction of it is outstanding."""
PATIENCE = 3.0
"""A piece is overdue after this multiple of the usual latency."""
LEAST_PATIENCE_SECONDS = 0.5
SILENT_SECONDS = 3.0
"""A neighbour with outstanding requests that sends nothing for this long is considered silent: it
may be frozen or disconnected. Its pieces may then be requested from others, and its request window
shrinks to one piece. A slow neighbour gets more time; see `SILENT_PIECES`."""
SILENT_PIECES = 4.0
"""A slow neighbour becomes silent only after the time that it needs for this many pieces."""
FIRST_SECONDS = 5.0
"""The time allowed for a neighbour's first piece."""
USUAL_SECONDS = 1.0
"""The initial estimate of the latency from requesting a piece to receiving it."""
NEARBY_SECONDS = 2.0
"""After this long without data from nearby neighbours, any piece is fetched from distant ones."""
SPREAD = 256
"""Each node picks at random within a window of this many pieces, so that nodes have different
pieces to exchange. A super-seeding neighbour is asked for its pieces in order."""


class Neighbour:
    """The planner's state for one neighbour."""

    __slots__ = ("asked", "chooses", "has", "heard_at", "is_far", "is_silent", "rate")

    def __init__(self, now: float, *, is_far: bool) -> None:
        self.is_far = is_far
        self.chooses = False  # whether the neighbour is super-seeding
        self.has = 0
        self.asked: dict[int, float] = {}  # piece -> time of the request
        self.rate = 0.0  # pieces per second
        self.heard_at = now  # the last delivery, or the last request made while none was pending
        self.is_silent = False

    @property
    def patience(self) -> float:
        """The seconds without a delivery after which the neighbour is considered silent."""
        return max(SILENT_SECONDS, SILENT_PIECES / self.rate) if self.rate else FIRST_SECONDS


class Planner:
    """Schedules the piece requests for one image. Times are seconds on a monotonic clock.

    :param missing: the set of pieces to fetch.
    :param salt: a random seed that differs by node, so that nodes request different pieces.
    :param allowance: the rate limit over all neighbours.
    :param own: the pieces that this node fetches from distant nodes while nearby nodes fetch the
        rest.
    :param probes: request only one piece from a neighbour at first. The neighbour measures the
        link with that piece before it decides whether to send the others as patches.
    """

    def __init__(
        self,
        missing: int,
        *,
        salt: int = 0,
        allowance: Allowance | None = None,
        own: int = -1,
        probes: bool = False,
    ) -> None:
        self._own = own
        self._probes = probes
        self._nearby_at = 0.0  # when a nearby neighbour last delivered a piece
        self._allowance = allowance or Allowance(None, 0.0)
        self.missing = missing
        self.neighbours: dict[str, Neighbour] = {}
        self._asked = 0
        self._stuck = 0  # pieces requested only from silent neighbours
        self._rarity = Rarity()
        self._salt = salt
        self._usual_seconds = USUAL_SECONDS

    def join(self, node: str, now: float, *, is_far: bool = False) -> None:
        """Add a neighbour. Its pieces are reported later through `offered`.

        :param is_far: the neighbour is distant, so nearby nodes share the fetching from it.
        """
        if not self.neighbours:
            self._nearby_at = now
        self.neighbours[node] = Neighbour(now, is_far=is_far)

    def leave(self, node: str) -> None:
        """Remove a neighbour. Its outstanding pieces can be requested from others."""
        gone = self.neighbours.pop(node)
        self._rarity.remove(gone.has)
        for piece in gone.asked:
            self._settle(piece)

    def offered(self, node: str, pieces: int) -> None:
        """Record that a neighbour has these pieces."""
        neighbour = self.neighbours[node]
        new = pieces & ~neighbour.has
        neighbour.has |= new
        self._rarity.add(new)

    def ask(self, node: str, now: float, *, again: bool = False) -> list[int]:
        """Return the pieces to request from a neighbour now, and record them as requested.

        :param again: also detect silent neighbours and request pieces that are overdue elsewhere.
        """
        neighbour = self.neighbours[node]
        if again:
            self._notice_silent(now)
        room = self._ahead(neighbour) - len(neighbour.asked)
        if (allowed := self._allowance.available(now)) is not None:
            room = min(room, allowed)
        if room <= 0:
            return []
        if not neighbour.asked and not neighbour.is_silent:
            neighbour.heard_at = now
        wanted = neighbour.has & self.missing
        is_left_to_others = neighbour.is_far and not neighbour.chooses
        if is_left_to_others and now - self._nearby_at < NEARBY_SECONDS:
            wanted &= self._own
        if fresh := wanted & ~self._asked:
            chosen = self._choose(fresh, room, 1 if neighbour.chooses else SPREAD)
        elif stuck := 0 if neighbour.is_silent else wanted & self._stuck:
            chosen = self._choose(stuck, room, 1)
        else:
            chosen = self._overdue(neighbour, wanted, now) if again and wanted else []
        self._allowance.take(len(chosen))
        for piece in chosen:
            neighbour.asked[piece] = now
            self._settle(piece)
        return chosen

    def is_supplied(self, node: str) -> bool:
        """Return whether the next request can be delayed, because batched requests are cheaper.

        That is so if the neighbour is busy and has more unrequested pieces.
        """
        neighbour = self.neighbours[node]
        fresh = neighbour.has & self.missing & ~self._asked
        is_busy = len(neighbour.asked) > self._ahead(neighbour) * SUPPLIED
        return is_busy and fresh > 0

    def _ahead(self, neighbour: Neighbour) -> int:
        """Return a neighbour's request window: the number of requests to keep outstanding."""
        if neighbour.is_silent or (self._probes and not neighbour.rate):
            return 1
        return min(MOST_AHEAD, 2 + int(neighbour.rate * AHEAD_SECONDS))

    def saved(self, pieces: float) -> None:
        """Refund the rate limit for traffic that patches have saved, in units of pieces."""
        self._allowance.give_back(pieces)

    def arrived(self, node: str, piece: int, now: float) -> list[str]:
        """Record a completed piece; return the other neighbours that it was requested from."""
        neighbour = self.neighbours[node]
        if not neighbour.is_far:
            self._nearby_at = now
        self._pace(neighbour, neighbour.asked.pop(piece, None), now)
        if neighbour.is_silent:
            neighbour.is_silent = False
            for owed in neighbour.asked:
                self._settle(owed)
        bit = 1 << piece
        self.missing &= ~bit
        if not self._asked & bit:
            return []
        self._asked ^= bit
        self._stuck &= ~bit
        others = [name for name, other in self.neighbours.items() if piece in other.asked]
        for name in others:
            del self.neighbours[name].asked[piece]
        return others

    def chooses(self, node: str) -> None:
        """Mark a neighbour as super-seeding, so that no nearby node is offered the same pieces."""
        self.neighbours[node].chooses = True

    @property
    def has_hope(self) -> bool:
        """Whether any neighbour offers a missing piece."""
        return any(self.missing & neighbour.has for neighbour in self.neighbours.values())

    def silent_since(self, node: str) -> float | None:
        """Return since when a neighbour has delivered nothing, or None if nothing is requested."""
        neighbour = self.neighbours[node]
        return neighbour.heard_at if neighbour.asked else None

    def _choose(self, fresh: int, room: int, spread: int) -> list[int]:
        """Choose the rarest pieces, roughly in order so that hashing can keep up."""
        chosen: list[int] = []
        while fresh and len(chosen) < room:
            among = self._rarity.rarest(fresh)
            while among and len(chosen) < room:
                piece = self._draw(among, spread)
                chosen.append(piece)
                among ^= 1 << piece
                fresh ^= 1 << piece
        return chosen

    def _draw(self, among: int, spread: int) -> int:
        """Pick a pseudo-random piece of a set, within about `spread` of the set's first piece."""
        first = lowest(among)
        self._salt = (self._salt * 1_103_515_245 + 12_345) % 2**31
        skipped = first + (self._salt >> 8) % min(spread, among.bit_length() - first)
        return skipped + lowest(among >> skipped)

    def _overdue(self, neighbour: Neighbour, wanted: int, now: float) -> list[int]:
        """Return the oldest piece that is overdue at another neighbour, or an empty list."""
        patience = max(LEAST_PATIENCE_SECONDS, PATIENCE * self._usual_seconds)
        late = [
            (asked_at, piece)
            for other in self.neighbours.values()
            if other is not neighbour
            for piece, asked_at in other.asked.items()
            if wanted >> piece & 1 and now - asked_at > patience and piece not in neighbour.asked
        ]
        return [min(late)[1]] if late else []

    def _pace(self, neighbour: Neighbour, asked_at: float | None, now: float) -> None:
        """Update the neighbour's delivery rate and the usual latency."""
        since_last = max(now - neighbour.heard_at, 1e-4)
        neighbour.heard_at = now
        neighbour.rate += (1 / since_last - neighbour.rate) * min(0.2, since_last)
        if asked_at is not None:
            self._usual_seconds += (now - asked_at - self._usual_seconds) * 0.1

    def _notice_silent(self, now: float) -> None:
        """Mark silent neighbours, so that their pieces can be requested from others."""
        for neighbour in self.neighbours.values():
            is_late = now - neighbour.heard_at > neighbour.patience
            if is_late and neighbour.asked and not neighbour.is_silent:
                neighbour.is_silent = True
                for piece in neighbour.asked:
                    self._settle(piece)

    def _settle(self, piece: int) -> None:
        """Recompute whether a piece is requested, and whether only from silent neighbours."""
        bit = 1 << piece
        asked = [
            neighbour.is_silent
            for neighbour in self.neighbours.values()
            if piece in neighbour.asked
        ]
        self._asked = self._asked | bit if asked else self._asked & ~bit
        self._stuck = self._stuck | bit if asked and all(asked) else self._stuck & ~bit
