"""Provides a compact set of small integers, such as chunk indexes. No I/O."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import Self

from blixard.images.formats.compression import deflate_metadata, inflate_metadata
from blixard.model.errors import invalid

_ONES = re.compile("1+")


class Bitmap:
    """A set of the integers from 0 to `size` - 1, stored as one bit per integer.

    Adding and lookup take constant time. `|`, `&` and `-` combine two bitmaps of the same size
    into a new bitmap.
    """

    __slots__ = ("_bits", "size")

    def __init__(self, size: int, numbers: Iterable[int] = ()) -> None:
        self.size = size
        self._bits = bytearray(-(-size // 8))
        for number in numbers:
            self.add(number)

    @classmethod
    def full(cls, size: int) -> Self:
        """Return a bitmap that contains every number."""
        return cls._from_int(size, (1 << size) - 1)

    @classmethod
    def _from_int(cls, size: int, value: int) -> Self:
        bitmap = cls.__new__(cls)
        bitmap.size = size
        bitmap._bits = bytearray(value.to_bytes(-(-size // 8), "little"))
        return bitmap

    @classmethod
    def decode(cls, data: bytes | memoryview, size: int) -> Self:
        """Decode the output of `encode`. The data may be untrusted.

        :param size: the expected size of the bitmap.
        :raises BlixardError: INVALID_ARGUMENT, field ``bitmap``, if the data is invalid.
        """
        expected_bytes = -(-size // 8)
        bits = inflate_metadata(data, expected_bytes, "bitmap")
        if len(bits) != expected_bytes or (size % 8 and bits[-1] >> size % 8):
            raise invalid("bitmap", f"the data is not a valid bitmap of size {size}")
        bitmap = cls.__new__(cls)
        bitmap.size = size
        bitmap._bits = bytearray(bits)
        return bitmap

    def encode(self) -> bytes:
        """Return the compressed form for the network and the disk. Long runs compress well."""
        return deflate_metadata(self._bits)

    def add(self, number: int) -> None:
        """Add a number.

        :raises IndexError: if the number is out of range.
        """
        self._check(number)
        self._bits[number >> 3] |= 1 << (number & 7)

    def mask(self, numbers: range) -> int:
        """Return the members within a range as a bit mask; the lowest bit is the first number."""
        value = int.from_bytes(self._bits[numbers.start >> 3 : (numbers.stop + 7) >> 3], "little")
        return value >> (numbers.start & 7) & (1 << len(numbers)) - 1

    def add_all(self, numbers: range) -> None:
        """Add a range of numbers.

        :raises IndexError: if a number is out of range.
        """
        self._check(numbers.start)
        self._check(numbers.stop - 1)
        start, stop = numbers.start >> 3, (numbers.stop + 7) >> 3
        value = int.from_bytes(self._bits[start:stop], "little")
        value |= (1 << len(numbers)) - 1 << (numbers.start & 7)
        self._bits[start:stop] = value.to_bytes(stop - start, "little")

    def discard(self, number: int) -> None:
        """Remove a number if present.

        :raises IndexError: if the number is out of range.
        """
        self._check(number)
        self._bits[number >> 3] &= ~(1 << (number & 7))

    def _check(self, number: int) -> None:
        if not 0 <= number < self.size:
            raise IndexError(f"{number} is out of range for a bitmap of size {self.size}")

    def __contains__(self, number: int) -> bool:
        return 0 <= number < self.size and bool(self._bits[number >> 3] >> (number & 7) & 1)

    def count(self) -> int:
        """Return the number of members."""
        return self._value().bit_count()

    def runs(self) -> Iterator[tuple[int, int]]:
        """Yield each run of consecutive members as ``(start, stop)``, in ascending order."""
        # The regular expression scans in C, which is much faster than testing each bit in Python.
        for match in _ONES.finditer(format(self._value(), "b")[::-1]):
            yield match.span()

    def __iter__(self) -> Iterator[int]:
        for start, stop in self.runs():
            yield from range(start, stop)

    def __bool__(self) -> bool:
        return any(self._bits)

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Bitmap):
            return NotImplemented
        return self.size == other.size and self._bits == other._bits

    __hash__ = None  # type: ignore[assignment]  # a bitmap is mutable

    def __or__(self, other: Bitmap) -> Self:
        return self._from_int(self.size, self._value() | self._operand_value(other))

    def __and__(self, other: Bitmap) -> Self:
        return self._from_int(self.size, self._value() & self._operand_value(other))

    def __sub__(self, other: Bitmap) -> Self:
        return self._from_int(self.size, self._value() & ~self._operand_value(other))

    def _operand_value(self, other: Bitmap) -> int:
        if other.size != self.size:
            raise ValueError(f"cannot combine bitmaps of sizes {self.size} and {other.size}")
        return other._value()

    def _value(self) -> int:
        return int.from_bytes(self._bits, "little")

    def __repr__(self) -> str:
        return f"<Bitmap {self.count()} of {self.size}>"
