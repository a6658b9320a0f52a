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
def test_bitmap_behaves_like_a_set(members: set[int], other_members: set[int]) -> None:
    first, second = Bitmap(SIZE, members), Bitmap(SIZE, other_members)
    assert set(first | second) == members | other_members
    assert set(first & second) == members & other_members
    assert set(first - second) == members - other_members
    assert (first.count(), bool(first)) == (len(members), bool(members))
    assert list(first) == sorted(members)
    assert [number in first for number in range(-1, SIZE + 1)] == [
        number in members for number in range(-1, SIZE + 1)
    ]
    assert (first == second) == (members == other_members)


@given(NUMBERS, st.integers(0, SIZE - 1))
def test_add_and_discard_change_one_number(members: set[int], number: int) -> None:
    bitmap = Bitmap(SIZE, members)
    bitmap.add(number)
    assert set(bitmap) == members | {number}
    bitmap.discard(number)
    assert set(bitmap) == members - {number}


@given(NUMBERS)
def test_runs_are_maximal(members: set[int]) -> None:
    runs = list(Bitmap(SIZE, members).runs())
    assert {number for run in runs for number in range(*run)} == members
    assert all(start < stop for start, stop in runs)
    assert all(before[1] < after[0] for before, after in pairwise(runs))


@given(NUMBERS)
def test_encoding_round_trip(members: set[int]) -> None:
    bitmap = Bitmap(SIZE, members)
    assert Bitmap.decode(bitmap.encode(), SIZE) == bitmap


def test_large_bitmap_encodes_compactly() -> None:
    half = Bitmap(1 << 20, range(1 << 19))
    assert len(half.encode()) < 1000
    assert list(half.runs()) == [(0, 1 << 19)]


@pytest.mark.parametrize("size", [0, 1, 8, 9])
def test_full_bitmap_has_every_number(size: int) -> None:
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
def test_invalid_encoding_is_rejected(data: bytes) -> None:
    with pytest.raises(BlixardError, match="bitmap"):
        Bitmap.decode(data, SIZE)


def test_out_of_range_number_and_size_mismatch_raise() -> None:
    with pytest.raises(IndexError, match="77 is out of range for a bitmap of size 77"):
        Bitmap(SIZE).add(SIZE)
    with pytest.raises(ValueError, match="cannot combine bitmaps of sizes"):
        Bitmap(SIZE) | Bitmap(SIZE + 1)


@given(st.sets(st.integers(0, 49)), st.integers(0, 49), st.integers(1, 50))
def test_range_operations_match_single_operations(
    numbers: set[int], start: int, length: int
) -> None:
    bitmap, row = Bitmap(50, numbers), range(start, min(50, start + length))
    assert bitmap.mask(row) == sum(1 << at for at, number in enumerate(row) if number in numbers)
    bitmap.add_all(row)
    assert set(bitmap) == numbers | set(row)
