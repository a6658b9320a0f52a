"""Generated logs have the same effects in the last release and in the current code."""

from __future__ import annotations

import os

import pytest
from msgspec.structs import replace

from blixard.model.replicated import commands as c
from blixard.state.cluster import ClusterState
from blixard.state.commands import COMMANDS
from tests.system.compatibility.replay import compare, released_logs
from tests.system.compatibility.version import LAST_RELEASE

pytestmark = pytest.mark.slow

SEED = int(os.environ.get("BLIXARD_TEST_SEED", "1"))


@pytest.mark.smoke
def test_rules_of_the_last_released_level_are_unchanged() -> None:
    result = compare(released_logs(LAST_RELEASE.commit, seed=SEED, count=500))
    assert result.differences == {}
    assert len(result.accepted) > 115


@pytest.mark.long
@pytest.mark.parametrize(("all_levels", "count"), [(False, 2000), (True, 150)])
def test_rules_of_each_level_are_unchanged(all_levels: bool, count: int) -> None:
    logs = released_logs(LAST_RELEASE.commit, seed=SEED, count=count, all_levels=all_levels)
    result = compare(logs)
    assert result.differences == {}
    assert result.accepted.total() > count


@pytest.mark.long
def test_replay_finds_a_changed_rule(monkeypatch: pytest.MonkeyPatch) -> None:
    released = COMMANDS[c.DropQuota]

    def keep_quota(state: ClusterState, command: c.Command, body: object) -> object:
        after, key = released.rule(state, command, body)
        return replace(after, quotas=state.quotas), key

    monkeypatch.setitem(COMMANDS, c.DropQuota, released._replace(rule=keep_quota))
    differences = compare(released_logs(LAST_RELEASE.commit, seed=1, count=500)).differences
    assert {subject.partition(".")[0] for subject in differences} == {"DropQuota: state"}
