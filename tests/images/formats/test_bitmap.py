from __future__ import annotations

import zlib
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from blixard.images.formats.bitmap import Bitmap
from blixard.model.errors import BlixardError

SIZE = 77
NUMBERS = st.sets(st.integers(0, SIZE - 1))


@given(NUMBERS, NUMBERS)
def test_it_is_a_set(some: set[int], others: set[int]) -> None:
    one, other = Bitmap(SIZE, some), Bitmap(SIZE, others)
    assert set(one | other) == some | others
    assert set(one & other) == some & others
    assert set(one - other) == some - others
    assert (one.count(), bool(one)) == (len(some), bool(some))
    assert list(one) == sorted(some)
    assert [number in one for number in range(-1, SIZE + 1)] == [
        number in some for number in range(-1, SIZE + 1)
    ]
    assert (one == other) == (some == others)


@given(NUMBERS, st.integers(0, SIZE - 1))
def test_numbers_come_and_go(some: set[int], number: int) -> None:
    bitmap = Bitmap(SIZE, some)
    kept = bitmap.copy()
    bitmap.add(number)
    assert set(bitmap) == some | {number}
    bitmap.discard(number)
    assert set(bitmap) == some - {number}
    assert set(kept) == some


@given(NUMBERS)
def test_runs_are_the_longest_ones(some: set[int]) -> None:
    runs = list(Bitmap(SIZE, some).runs())
    assert {number for run in runs for number in range(*run)} == some
    assert all(start < stop for start, stop in runs)
    assert all(before[1] < after[0] for before, after in pairwise(runs))


@given(NUMBERS)
def test_it_survives_the_wire(some: set[int]) -> None:
    bitmap = Bitmap(SIZE, some)
    assert Bitmap.decode(bitmap.encode(), SIZE) == bitmap


def test_a_large_one_is_small_on_the_wire() -> None:
    half = Bitmap(1 << 20, range(1 << 19))
    assert len(half.encode()) < 1000
    assert list(half.runs()) == [(0, 1 << 19)]


@pytest.mark.parametrize("size", [0, 1, 8, 9])
def test_a_full_one_has_every_number(size: int) -> None:
    assert list(Bitmap.full(size)) == list(range(size))
    assert not Bitmap.full(size) - Bitmap.full(size)


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"noise",
        zlib.compress(bytes(9)),
        zlib.compress(bytes(11)),
        zlib.compress(bytes(1 << 20)),
        zlib.compress(bytes(10))[:-1],
        zlib.compress(bytes(9) + b"\xff"),  # numbers past the end
    ],
)
def test_what_is_none_is_refused(data: bytes) -> None:
    with pytest.raises(BlixardError, match="bitmap"):
        Bitmap.decode(data, SIZE)


def test_other_numbers_are_a_mistake() -> None:
    with pytest.raises(IndexError, match="77 is none of the numbers below 77"):
        Bitmap(SIZE).add(SIZE)
    with pytest.raises(ValueError, match="do not go together"):
        Bitmap(SIZE) | Bitmap(SIZE + 1)


@given(st.sets(st.integers(0, 49)), st.integers(0, 49), st.integers(1, 50))
def test_numbers_in_a_row_are_added_and_read_as_one_by_one(
    numbers: set[int], start: int, length: int
) -> None:
    bitmap, row = Bitmap(50, numbers), range(start, min(50, start + length))
    assert bitmap.mask(row) == sum(1 << at for at, one in enumerate(row) if one in numbers)
    bitmap.add_all(row)
    assert set(bitmap) == numbers | set(row)
