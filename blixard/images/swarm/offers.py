"""Decides which pieces a holder offers to each reader, so that it sends each piece once. No I/O.

This is BitTorrent's super-seeding (BEP 16). A reader is offered only pieces that no other reader
was offered, and is offered more as it relays them. The holder's bandwidth is thus spent once per
piece, and is divided according to how much each reader relays. A piece that is not relayed in time
is offered to another reader. If readers still lack pieces after all have been offered, a new round
begins.
"""

from __future__ import annotations

from blixard.images.swarm.pieces import lowest, set_of

AHEAD_SECONDS = 0.5
LEAST_AHEAD = 4
"""The minimum window of pieces that a reader has been offered but has not yet received."""
PACE_SECONDS = 0.25
FIRST_ALLOWANCE = 8.0
USUAL_SECONDS = 0.5
"""The initial estimate of the time that relaying a piece takes."""
PATIENCE = 4.0
LEAST_PATIENCE_SECONDS = 1.0
MOST_PATIENCE_SECONDS = 4.0
SILENT_SECONDS = 3.0
"""A reader with outstanding offers that sends nothing for this long is assumed to be frozen or
disconnected. Such a reader is not expected to relay, and no other reader waits for it."""


class Reader:
    """The super-seeding state of one fetching node.

    `allowance` is the number of unrelayed pieces that the reader may have. It grows while the
    reader relays in time and is halved otherwise. `relays` is true once it has relayed any piece.
    """

    __slots__ = (
        "allowance",
        "got",
        "got_at",
        "grows_fast",
        "has",
        "heard_at",
        "preferred",
        "rate",
        "relays",
        "shown",
    )

    def __init__(self, preferred: int, now: float) -> None:
        self.has = 0
        self.preferred = preferred  # the set of pieces to offer first
        self.shown = 0  # the set of pieces offered in this round
        self.rate = 0.0  # offered pieces received per second
        self.got = 0
        self.got_at = now
        self.heard_at = now
        self.allowance = FIRST_ALLOWANCE
        self.grows_fast = True
        self.relays = False

    def is_silent(self, now: float) -> bool:
        """Return whether the reader has outstanding offers and has been silent for too long."""
        return now - self.heard_at > SILENT_SECONDS and self.shown & ~self.has != 0

    def pace(self, pieces: int, now: float) -> None:
        """Count received offered pieces and update the rate, averaged over about half a second."""
        self.got += pieces
        if (seconds := now - self.got_at) >= PACE_SECONDS:
            self.rate += (self.got / seconds - self.rate) * 0.5
            self.got, self.got_at = 0, now

    def relayed(self) -> None:
        """Increase the allowance because another reader has a piece offered to this reader."""
        self.relays = True
        self.allowance += 1.0 if self.grows_fast else 1.0 / self.allowance

    def was_late(self) -> None:
        """Halve the allowance because a piece offered to this reader was not relayed in time."""
        self.allowance = max(1.0, self.allowance / 2)
        self.grows_fast = False


class Offers:
    """Tracks which pieces of one complete image are offered to which readers.

    :param count: the number of pieces in the image.
    """

    def __init__(self, count: int) -> None:
        self._all = (1 << count) - 1
        self._count = count
        self._readers: dict[str, Reader] = {}
        self._shown = 0
        self._unrelayed: dict[str, dict[int, float]] = {}  # reader -> piece -> time of the offer
        self._late = 0  # pieces not relayed in time and not yet offered again
        self._hoped = 0  # late pieces offered to a reader that has relayed other pieces
        self._round_at = 0.0  # the time of the last offer
        self._usual_seconds = USUAL_SECONDS

    def join(self, node: str, now: float, *, place: int = 0, places: int = 1) -> None:
        """Add a reader, which regards this node as holder number `place` of `places`."""
        preferred = sum(1 << piece for piece in range(place, self._count, places))
        self._readers[node] = Reader(preferred if places > 1 else self._all, now)
        self._unrelayed[node] = {}

    def leave(self, node: str) -> None:
        """Remove a reader. The pieces that it has not relayed can be offered to others."""
        del self._readers[node]
        for piece in self._unrelayed.pop(node):
            self._shown &= ~(1 << piece)

    def got(self, node: str, pieces: int, now: float) -> None:
        """Record that a reader has these pieces, from any source."""
        reader = self._readers[node]
        reader.heard_at = now
        new = pieces & ~reader.has
        reader.has |= new
        self._late &= ~(new & ~reader.shown)  # these pieces were relayed after all
        self._shown |= new & ~self._late
        for name, unrelayed in self._unrelayed.items():
            if name == node:
                continue
            for piece in [offered for offered in unrelayed if new >> offered & 1]:
                took = now - unrelayed.pop(piece)
                self._usual_seconds += (took - self._usual_seconds) * 0.05
                self._readers[name].relayed()
        reader.pace((new & reader.shown).bit_count(), now)

    def show(self, node: str, now: float) -> list[int]:
        """Return the pieces to offer to a reader now, and record the offers."""
        self._notice_late(now)
        reader, unrelayed = self._readers[node], self._unrelayed[node]
        on_the_way = (reader.shown & ~reader.has).bit_count()
        room = LEAST_AHEAD + int(reader.rate * AHEAD_SECONDS) - on_the_way
        relays = self._is_relayed(node, now)
        if relays:
            room = min(room, int(reader.allowance) - len(unrelayed))
        lacked = self._all & ~reader.has & ~reader.shown
        if room <= 0 or not lacked:
            return []
        if not lacked & ~self._shown:
            self._look_again(node, now)
        shown: list[int] = []
        while len(shown) < room and (fresh := lacked & ~self._shown):
            fresh = fresh & ~(self._late & self._hoped) or fresh  # those may still be relayed
            piece = lowest(fresh & reader.preferred or fresh)
            self._shown |= 1 << piece
            shown.append(piece)
        if shown:
            self._round_at = now
            pieces = set_of(shown, self._count)
            reader.shown |= pieces
            self._late &= ~pieces
            if relays:
                unrelayed.update(dict.fromkeys(shown, now))
        return shown

    def _is_relayed(self, node: str, now: float) -> bool:
        """Return whether `node` has another responsive reader to relay pieces to."""
        return any(
            name != node and not reader.is_silent(now) for name, reader in self._readers.items()
        )

    def _look_again(self, node: str, now: float) -> None:
        """Make pieces available again after every piece that `node` lacks has been offered."""
        for name, reader in self._readers.items():
            if name != node and reader.allowance < FIRST_ALLOWANCE:
                self._give_up(name, len(self._unrelayed[name]))  # do not wait for a slow reader
        if now - self._round_at > self._patience_seconds:
            self._shown = 0
            for reader in self._readers.values():
                reader.shown &= ~reader.has

    @property
    def _patience_seconds(self) -> float:
        usual = PATIENCE * self._usual_seconds
        return min(max(LEAST_PATIENCE_SECONDS, usual), MOST_PATIENCE_SECONDS)

    def _notice_late(self, now: float) -> None:
        """Make the pieces that were not relayed in time available to other readers."""
        usual = self._patience_seconds
        for node, unrelayed in self._unrelayed.items():
            patience = min(usual, SILENT_SECONDS) if self._readers[node].is_silent(now) else usual
            late = 0
            for shown_at in unrelayed.values():  # oldest first
                if now - shown_at <= patience:
                    break
                late += 1
            if late:
                self._give_up(node, late)
                if self._is_relayed(node, now):
                    self._readers[node].was_late()

    def _give_up(self, node: str, count: int) -> None:
        """Make a reader's `count` oldest unrelayed pieces available to other readers."""
        unrelayed = self._unrelayed[node]
        for piece in list(unrelayed)[:count]:
            del unrelayed[piece]
            self._shown &= ~(1 << piece)
            self._late |= 1 << piece
            self._hoped = self._hoped & ~(1 << piece) | self._readers[node].relays << piece
