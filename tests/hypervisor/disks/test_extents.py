"""Reckoning with extents, held against the same done unit by unit."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import pairwise

from hypothesis import given, settings
from hypothesis import strategies as st

from blixard.hypervisor.contract.checkpoints import BLOCK_BYTES, Extent
from blixard.hypervisor.disks import extents

UNIT = BLOCK_BYTES // 4
some = st.lists(
    st.builds(
        lambda offset, length, zero: Extent(offset * UNIT, length * UNIT, zero),
        st.integers(0, 40),
        st.integers(0, 12),
        st.booleans(),
    ),
    max_size=6,
)


def units(of: Iterable[Extent]) -> dict[int, bool]:
    """Whether each unit is zero; data wins."""
    found: dict[int, bool] = {}
    for offset, length, zero in of:
        for unit in range(offset // UNIT, (offset + length) // UNIT):
            found[unit] = zero and found.get(unit, True)
    return found


def fewest(of: list[Extent]) -> dict[int, bool]:
    assert all(one.length > 0 for one in of)
    for one, following in pairwise(of):
        assert one.offset + one.length + (one.zero == following.zero) <= following.offset
    return units(of)


@settings(max_examples=100)
@given(some, some)
def test_union_and_subtraction(one: list[Extent], other: list[Extent]) -> None:
    mine, theirs = units(one), units(other)
    assert fewest(extents.union(one, other)) == mine | theirs
    assert fewest(extents.subtract(one, other)) == {
        u: z for u, z in mine.items() if u not in theirs
    }
    assert fewest(extents.intersect(one, other)) == {u: z for u, z in mine.items() if u in theirs}


@settings(max_examples=100)
@given(some, st.integers(1, 50))
def test_a_block_is_zero_only_where_all_of_it_is(given_: list[Extent], size: int) -> None:
    known, wanted = units(given_), {}
    for first in range(0, size, 4):
        block = range(first, min(first + 4, size))
        if any(unit in known for unit in block):
            wanted |= dict.fromkeys(block, all(known.get(unit, False) for unit in block))
    assert fewest(extents.align_to_blocks(given_, size * UNIT)) == wanted


def test_reads_end_at_multiples_and_leave_zeros_whole() -> None:
    cut = extents.split_for_reading([Extent(3, 9), Extent(12, 30, zero=True)], 5)
    assert list(cut) == [Extent(3, 2), Extent(5, 5), Extent(10, 2), Extent(12, 30, zero=True)]
