"""Generated logs have the same effects in each released version and in the current code."""

from __future__ import annotations

import os

import pytest

from tests.system.compatibility.replay import compare, released_logs
from tests.system.compatibility.version import RELEASES, V0_5, Release

pytestmark = pytest.mark.slow

SEED = int(os.environ.get("BLIXARD_TEST_SEED", "1"))
KNOWN_DIFFERENCES = {V0_5: {"DropQuota: outcome.field"}}
"""Differences between the releases themselves. The current code follows the later releases."""


@pytest.mark.smoke
def test_rules_of_the_last_released_level_are_unchanged() -> None:
    result = compare(released_logs(RELEASES[-1].commit, seed=SEED, count=500))
    assert result.differences == {}
    assert len(result.accepted) > 115


@pytest.mark.long
@pytest.mark.parametrize("release", RELEASES, ids=lambda release: release.version)
@pytest.mark.parametrize(("all_levels", "count"), [(False, 2000), (True, 150)])
def test_rules_of_each_release_are_unchanged(
    release: Release, all_levels: bool, count: int
) -> None:
    result = compare(released_logs(release.commit, seed=SEED, count=count, all_levels=all_levels))
    for known in KNOWN_DIFFERENCES.get(release, ()):
        result.differences.pop(known, None)
    assert result.differences == {}
    assert result.accepted.total() > count


@pytest.mark.long
def test_replay_finds_a_changed_rule_that_the_recorded_history_misses() -> None:
    """Version 0.15.0 reset the power generation of a deleted VM at level 19. 0.16.0 does not."""
    result = compare(released_logs("8b5de0423", seed=1, count=500))
    assert "RetainVm: state.deleted_vms.vm.power_generation" in result.differences
