"""Decides which pieces a holder offers to each reader, so that it sends each piece once. No I/O.

A holder is a node that has the complete image, a reader is a peer that fetches from it, and a piece
is the unit of transfer. Sets of pieces are integer bit masks.

The algorithm is BitTorrent's super-seeding (BEP 16). The holder offers each piece to only one
reader. That reader is expected to relay the piece, which means passing it on to other readers. A
reader gets further offers as it relays its pieces. The holder thus sends each piece only once, and
readers that relay more get more of the holder's bandwidth. A piece that is not relayed in time is
offered to another reader. If readers still lack pieces after all have been offered, a new round
begins.
"""

from __future__ import annotations

from blixard.images.swarm.pieces import first_piece, piece_set

AHEAD_SECONDS = 0.5
WINDOW_PIECES_MIN = 4
"""The initial limit on the pieces that a reader has been offered but has not received yet.

The limit grows with the reader's rate.
"""
RATE_INTERVAL_SECONDS = 0.25
INITIAL_ALLOWANCE = 8.0
INITIAL_RELAY_SECONDS = 0.5
"""The initial estimate of the time that relaying a piece takes."""
TIMEOUT_FACTOR = 4.0
TIMEOUT_SECONDS_MIN = 1.0
TIMEOUT_SECONDS_MAX = 4.0
UNRESPONSIVE_SECONDS = 3.0
"""A reader with outstanding offers that sends nothing for this long is unresponsive.

Such a reader may be frozen or disconnected. The holder does not expect it to relay pieces, and does
not make other readers wait for it.
"""


class ReaderState:
    """The super-seeding state of one fetching node.

    `allowance` is the number of unrelayed pieces that the reader may have. The allowance grows
    while the reader relays in time and is halved otherwise. `has_relayed` is true once the reader
    has relayed any piece.
    """

    __slots__ = (
        "allowance",
        "has_relayed",
        "in_slow_start",
        "last_message_at",
        "offered_pieces",
        "owned_pieces",
        "preferred_pieces",
        "rate",
        "rate_updated_at",
        "received_count",
    )

    def __init__(self, preferred: int, now: float) -> None:
        self.owned_pieces = 0
        self.preferred_pieces = preferred  # the set of pieces to offer first
        self.offered_pieces = 0  # the set of pieces offered in this round
        self.rate = 0.0  # offered pieces received per second
        self.received_count = 0
        self.rate_updated_at = now
        self.last_message_at = now
        self.allowance = INITIAL_ALLOWANCE
        self.in_slow_start = True
        self.has_relayed = False

    def is_unresponsive(self, now: float) -> bool:
        """Return whether the reader has outstanding offers and has been silent for too long."""
        return (
            now - self.last_message_at > UNRESPONSIVE_SECONDS
            and self.offered_pieces & ~self.owned_pieces != 0
        )

    def update_rate(self, pieces: int, now: float) -> None:
        """Record that the reader has received `pieces` more of its offered pieces.

        This updates `rate`, which is averaged over about half a second.
        """
        self.received_count += pieces
        if (seconds := now - self.rate_updated_at) >= RATE_INTERVAL_SECONDS:
            self.rate += (self.received_count / seconds - self.rate) * 0.5
            self.received_count, self.rate_updated_at = 0, now

    def on_relayed(self) -> None:
        """Increase the allowance, because this reader has relayed a piece."""
        self.has_relayed = True
        self.allowance += 1.0 if self.in_slow_start else 1.0 / self.allowance

    def on_relay_timeout(self) -> None:
        """Halve the allowance because a piece offered to this reader was not relayed in time."""
        self.allowance = max(1.0, self.allowance / 2)
        self.in_slow_start = False


class SuperSeeder:
    """Tracks which pieces of one complete image are offered to which readers.

    :param count: the number of pieces in the image.
    """

    def __init__(self, count: int) -> None:
        self._all_pieces = (1 << count) - 1
        self._count = count
        self._readers: dict[str, ReaderState] = {}
        self._offered = 0
        self._unrelayed: dict[str, dict[int, float]] = {}  # reader -> piece -> time of the offer
        self._late = 0  # pieces not relayed in time and not yet offered again
        # The late pieces whose reader has relayed other pieces, and so may still relay these.
        self._late_at_relayers = 0
        self._round_at = 0.0  # the time of the last offer
        self._relay_seconds = INITIAL_RELAY_SECONDS

    def join(self, node: str, now: float, *, holder_index: int = 0, holder_count: int = 1) -> None:
        """Add a reader.

        The reader has a list of `holder_count` holders, and `holder_index` is this node's position
        in that list. The position selects the pieces to offer first, so that each holder starts
        with different pieces.
        """
        preferred = sum(1 << piece for piece in range(holder_index, self._count, holder_count))
        self._readers[node] = ReaderState(preferred if holder_count > 1 else self._all_pieces, now)
        self._unrelayed[node] = {}

    def leave(self, node: str) -> None:
        """Remove a reader. The pieces that it has not relayed can be offered to others."""
        del self._readers[node]
        for piece in self._unrelayed.pop(node):
            self._offered &= ~(1 << piece)

    def record_received(self, node: str, pieces: int, now: float) -> None:
        """Record that a reader has these pieces, from any source."""
        reader = self._readers[node]
        reader.last_message_at = now
        new = pieces & ~reader.owned_pieces
        reader.owned_pieces |= new
        self._late &= ~(new & ~reader.offered_pieces)  # these pieces were relayed after all
        self._offered |= new & ~self._late
        for name, unrelayed in self._unrelayed.items():
            if name == node:
                continue
            for piece in [offered for offered in unrelayed if new >> offered & 1]:
                relay_seconds = now - unrelayed.pop(piece)
                self._relay_seconds += (relay_seconds - self._relay_seconds) * 0.05
                self._readers[name].on_relayed()
        reader.update_rate((new & reader.offered_pieces).bit_count(), now)

    def next_offers(self, node: str, now: float) -> list[int]:
        """Return the pieces to offer to a reader now, and record the offers."""
        self._expire_offers(now)
        reader, unrelayed = self._readers[node], self._unrelayed[node]
        outstanding = (reader.offered_pieces & ~reader.owned_pieces).bit_count()
        ahead = int(reader.rate * AHEAD_SECONDS)
        if len(self._readers) == 1:
            # The first rate is known only after `RATE_INTERVAL_SECONDS`. A single reader takes no
            # piece from another, so until then its window grows with each received piece.
            ahead = max(ahead, reader.received_count)
        free_slots = WINDOW_PIECES_MIN + ahead - outstanding
        can_relay = self._can_relay(node, now)
        if can_relay:
            free_slots = min(free_slots, int(reader.allowance) - len(unrelayed))
        missing = self._all_pieces & ~reader.owned_pieces & ~reader.offered_pieces
        if free_slots <= 0 or not missing:
            return []
        if not missing & ~self._offered:
            self._start_new_round(node, now)
        offers: list[int] = []
        while len(offers) < free_slots and (candidates := missing & ~self._offered):
            # A late piece was offered to a reader that did not relay it in time. If that reader has
            # relayed other pieces, it may still relay this piece too, so offer the other candidates
            # first.
            candidates = candidates & ~(self._late & self._late_at_relayers) or candidates
            piece = first_piece(candidates & reader.preferred_pieces or candidates)
            self._offered |= 1 << piece
            offers.append(piece)
        if offers:
            self._round_at = now
            pieces = piece_set(offers, self._count)
            reader.offered_pieces |= pieces
            self._late &= ~pieces
            if can_relay:
                unrelayed.update(dict.fromkeys(offers, now))
        return offers

    def _can_relay(self, node: str, now: float) -> bool:
        """Return whether `node` has another responsive reader to relay pieces to."""
        return any(
            name != node and not reader.is_unresponsive(now)
            for name, reader in self._readers.items()
        )

    def _start_new_round(self, node: str, now: float) -> None:
        """Allow pieces to be offered a second time.

        Called when every piece that `node` lacks has already been offered to some reader.
        """
        for name, reader in self._readers.items():
            if name != node and reader.allowance < INITIAL_ALLOWANCE:
                # Do not wait for a slow reader to relay its pieces.
                self._release_offers(name, len(self._unrelayed[name]))
        if now - self._round_at > self._timeout_seconds:
            self._offered = 0
            for reader in self._readers.values():
                reader.offered_pieces &= ~reader.owned_pieces

    @property
    def _timeout_seconds(self) -> float:
        base_timeout = TIMEOUT_FACTOR * self._relay_seconds
        return min(max(TIMEOUT_SECONDS_MIN, base_timeout), TIMEOUT_SECONDS_MAX)

    def _expire_offers(self, now: float) -> None:
        """Make the pieces that were not relayed in time available to other readers."""
        base_timeout = self._timeout_seconds
        for node, unrelayed in self._unrelayed.items():
            timeout = (
                min(base_timeout, UNRESPONSIVE_SECONDS)
                if self._readers[node].is_unresponsive(now)
                else base_timeout
            )
            expired_count = 0
            for offered_at in unrelayed.values():  # oldest first
                if now - offered_at <= timeout:
                    break
                expired_count += 1
            if expired_count:
                self._release_offers(node, expired_count)
                if self._can_relay(node, now):
                    self._readers[node].on_relay_timeout()

    def _release_offers(self, node: str, count: int) -> None:
        """Make a reader's `count` oldest unrelayed pieces available to other readers."""
        unrelayed = self._unrelayed[node]
        for piece in list(unrelayed)[:count]:
            del unrelayed[piece]
            self._offered &= ~(1 << piece)
            self._late |= 1 << piece
            self._late_at_relayers = (
                self._late_at_relayers & ~(1 << piece) | self._readers[node].has_relayed << piece
            )
