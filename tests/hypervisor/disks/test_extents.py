"""Extent arithmetic, compared with a unit-by-unit reference model."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import pairwise

from hypothesis import given, settings
from hypothesis import strategies as st

from blixard.hypervisor.contract.checkpoints import BLOCK_BYTES, Extent
from blixard.hypervisor.disks import extents

UNIT = BLOCK_BYTES // 4
extent_lists = st.lists(
    st.builds(
        lambda offset, length, zero: Extent(offset * UNIT, length * UNIT, zero),
        st.integers(0, 40),
        st.integers(0, 12),
        st.booleans(),
    ),
    max_size=6,
)


def units(extent_list: Iterable[Extent]) -> dict[int, bool]:
    """Map each covered unit to whether it is zero. Data takes precedence over zeros."""
    found: dict[int, bool] = {}
    for offset, length, zero in extent_list:
        for unit in range(offset // UNIT, (offset + length) // UNIT):
            found[unit] = zero and found.get(unit, True)
    return found


def canonical_units(extent_list: list[Extent]) -> dict[int, bool]:
    assert all(extent.length > 0 for extent in extent_list)
    for extent, following in pairwise(extent_list):
        assert extent.offset + extent.length + (extent.zero == following.zero) <= following.offset
    return units(extent_list)


@settings(max_examples=100)
@given(extent_lists, extent_lists)
def test_union_and_subtraction(left: list[Extent], right: list[Extent]) -> None:
    left_units, right_units = units(left), units(right)
    assert canonical_units(extents.union(left, right)) == left_units | right_units
    assert canonical_units(extents.subtract(left, right)) == {
        u: z for u, z in left_units.items() if u not in right_units
    }
    assert canonical_units(extents.intersect(left, right)) == {
        u: z for u, z in left_units.items() if u in right_units
    }


@settings(max_examples=100)
@given(extent_lists, st.integers(1, 50))
def test_block_is_zero_only_if_all_of_it_is_zero(extent_list: list[Extent], size: int) -> None:
    known, wanted = units(extent_list), {}
    for first in range(0, size, 4):
        block = range(first, min(first + 4, size))
        if any(unit in known for unit in block):
            wanted |= dict.fromkeys(block, all(known.get(unit, False) for unit in block))
    assert canonical_units(extents.align_to_blocks(extent_list, size * UNIT)) == wanted


def test_reads_are_split_at_boundaries_and_zero_extents_are_not() -> None:
    cut = extents.split_for_reading([Extent(3, 9), Extent(12, 30, zero=True)], 5)
    assert list(cut) == [Extent(3, 2), Extent(5, 5), Extent(10, 2), Extent(12, 30, zero=True)]
