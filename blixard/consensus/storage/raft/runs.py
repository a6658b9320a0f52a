"""Provides a run-length encoded map from index to value."""

from __future__ import annotations

from bisect import bisect_right
from typing import Generic, TypeVar

T = TypeVar("T")


class RunLengthMap(Generic[T]):
    """Maps indexes to values. A run of consecutive indexes with one value is stored once.

    Indexes below the first run have no value.
    """

    __slots__ = ("_starts", "_values")

    def __init__(self) -> None:
        self._starts: list[int] = []
        self._values: list[T] = []

    def set_from(self, index: int, value: T) -> None:
        """Map ``index`` and all higher indexes to ``value``, leaving lower indexes unchanged."""
        self.truncate(index)
        if self._values and (self._values[-1] is value or self._values[-1] == value):
            return
        self._starts.append(index)
        self._values.append(value)

    def at(self, index: int) -> T:
        """Return the value at ``index``. Raises IndexError if it precedes the first run."""
        position = bisect_right(self._starts, index) - 1
        if position < 0:
            raise IndexError(index)
        return self._values[position]

    def truncate(self, index: int) -> None:
        """Remove the runs that start at or after ``index``."""
        while self._starts and self._starts[-1] >= index:
            self._starts.pop()
            self._values.pop()

    def drop_before(self, index: int) -> None:
        """Remove the runs that end before ``index``."""
        position = bisect_right(self._starts, index) - 1
        if position > 0:
            del self._starts[:position], self._values[:position]
