"""A set of small numbers, such as those of the chunks that are here. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import Self

from blixard.images.packing import packed, unpacked
from blixard.model.errors import invalid

_ONES = re.compile("1+")


class Bitmap:
    """Which of the numbers from 0 to `size` - 1 are in it. One bit each, whatever is in it.

    Adding and looking up take the same time in any size. `|`, `&` and `-` make a new one out of
    two of the same size.
    """

    __slots__ = ("_bits", "size")

    def __init__(self, size: int, numbers: Iterable[int] = ()) -> None:
        self.size = size
        self._bits = bytearray(-(-size // 8))
        for number in numbers:
            self.add(number)

    @classmethod
    def full(cls, size: int) -> Self:
        """One with every number."""
        return cls._of(size, (1 << size) - 1)

    @classmethod
    def _of(cls, size: int, value: int) -> Self:
        made = cls.__new__(cls)
        made.size = size
        made._bits = bytearray(value.to_bytes(-(-size // 8), "little"))
        return made

    @classmethod
    def decode(cls, data: bytes | memoryview, size: int) -> Self:
        """What `encode` gave, from a disk or a stranger.

        :param size: what its size must be.
        :raises BlixardError: INVALID_ARGUMENT, field ``bitmap``, when it is no set of such numbers.
        """
        wanted = -(-size // 8)
        bits = unpacked(data, wanted, "bitmap")
        if len(bits) != wanted or (size % 8 and bits[-1] >> size % 8):
            raise invalid("bitmap", f"it is no set of numbers below {size}")
        made = cls.__new__(cls)
        made.size = size
        made._bits = bytearray(bits)
        return made

    def encode(self) -> bytes:
        """Its compact form, for the wire and the disk: long runs take next to nothing."""
        return packed(self._bits)

    def add(self, number: int) -> None:
        """Put a number in; it may be in already. :raises IndexError: when there is none such."""
        self._check(number)
        self._bits[number >> 3] |= 1 << (number & 7)

    def part(self, numbers: range) -> int:
        """Which of some numbers in a row are in it, as bits: 1 for the first of them."""
        value = int.from_bytes(self._bits[numbers.start >> 3 : (numbers.stop + 7) >> 3], "little")
        return value >> (numbers.start & 7) & (1 << len(numbers)) - 1

    def add_all(self, numbers: range) -> None:
        """Put some numbers in a row in. :raises IndexError: when there are none such."""
        self._check(numbers.start)
        self._check(numbers.stop - 1)
        start, stop = numbers.start >> 3, (numbers.stop + 7) >> 3
        value = int.from_bytes(self._bits[start:stop], "little")
        value |= (1 << len(numbers)) - 1 << (numbers.start & 7)
        self._bits[start:stop] = value.to_bytes(stop - start, "little")

    def discard(self, number: int) -> None:
        """Take a number out, if it is in. :raises IndexError: when there is none such."""
        self._check(number)
        self._bits[number >> 3] &= ~(1 << (number & 7))

    def _check(self, number: int) -> None:
        if not 0 <= number < self.size:
            raise IndexError(f"{number} is none of the numbers below {self.size}")

    def __contains__(self, number: int) -> bool:
        return 0 <= number < self.size and bool(self._bits[number >> 3] >> (number & 7) & 1)

    def count(self) -> int:
        """How many numbers are in it."""
        return self._value().bit_count()

    def runs(self) -> Iterator[tuple[int, int]]:
        """Its runs of consecutive numbers in order, each as ``(start, stop)``."""
        # Lowest number first. The text is scanned in C, where a look at each bit would take long.
        for found in _ONES.finditer(format(self._value(), "b")[::-1]):
            yield found.span()

    def __iter__(self) -> Iterator[int]:
        for start, stop in self.runs():
            yield from range(start, stop)

    def __bool__(self) -> bool:
        return any(self._bits)

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Bitmap):
            return NotImplemented
        return self.size == other.size and self._bits == other._bits

    __hash__ = None  # type: ignore[assignment]  # it changes

    def __or__(self, other: Bitmap) -> Self:
        return self._of(self.size, self._value() | self._same(other))

    def __and__(self, other: Bitmap) -> Self:
        return self._of(self.size, self._value() & self._same(other))

    def __sub__(self, other: Bitmap) -> Self:
        return self._of(self.size, self._value() & ~self._same(other))

    def copy(self) -> Self:
        """One of its own with the same numbers."""
        return self._of(self.size, self._value())

    def _same(self, other: Bitmap) -> int:
        if other.size != self.size:
            raise ValueError(f"sets of {self.size} and {other.size} numbers do not go together")
        return other._value()

    def _value(self) -> int:
        return int.from_bytes(self._bits, "little")

    def __repr__(self) -> str:
        return f"<Bitmap {self.count()} of {self.size}>"
