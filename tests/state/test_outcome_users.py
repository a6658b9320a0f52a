"""A refused deletion names the VMs that prevent it."""

from __future__ import annotations

from blixard.state.outcome import describe_users
from blixard.state.replay_levels import RELEASE_0_20_LEVEL


def test_ten_vms_are_named() -> None:
    assert describe_users(["a"], RELEASE_0_20_LEVEL) == "VM a"
    text = describe_users(list("lkjihgfedcba"), RELEASE_0_20_LEVEL)
    assert text == "VMs a, b, c, d, e, f, g, h, i, j and 2 more"


def test_released_levels_keep_their_text() -> None:
    assert describe_users(["b", "a"], RELEASE_0_20_LEVEL - 1) == "VM a and 1 more"
