"""Counts how many peers have each piece of an image. Sets of pieces are bit masks. No I/O."""

from __future__ import annotations


class RarityCounter:
    """Holds one counter per piece, stored as bit planes.

    Plane k is the set of the pieces whose counter has a 1 in bit k.

    Adding or removing a set takes a few integer operations, regardless of its number of pieces.
    """

    def __init__(self) -> None:
        self._planes: list[int] = []

    def add(self, pieces: int) -> None:
        """Increment the count of each piece in the set."""
        for index, plane in enumerate(self._planes):
            if not pieces:
                return
            self._planes[index] = plane ^ pieces
            pieces &= plane
        if pieces:
            self._planes.append(pieces)

    def remove(self, pieces: int) -> None:
        """Decrement the count of each piece in the set. Each count must be at least 1."""
        for index, plane in enumerate(self._planes):
            if not pieces:
                return
            self._planes[index] = changed = plane ^ pieces
            pieces &= changed

    def rarest(self, candidates: int) -> int:
        """Return the subset of `candidates` that the fewest peers have."""
        for plane in reversed(self._planes):
            if rarer := candidates & ~plane:
                candidates = rarer
        return candidates
