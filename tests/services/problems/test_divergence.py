"""Digests are compared only at the same log index, and only a majority identifies a node."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from blixard.model.replicated.members import MemberRole
from blixard.model.replicated.state_check import StateDigest
from blixard.services.problems.divergence import diverged_states
from tests.services.problems.world import World


@pytest.mark.parametrize(
    ("reports", "subjects"),
    [
        pytest.param(["1a 2b", "2b 3c", ""], [], id="lagging and restarted nodes"),
        pytest.param(["1a", "2b", "3c"], [], id="no common check"),
        pytest.param(["2b 3c", "1a 2b", "1x 2y"], ["node/n3"], id="check in progress"),
        pytest.param(["2b 3c", "2b 3c", "3c"], [], id="repaired"),
        pytest.param(["8a 9b", "8a 9x", "1a", "1a", "1a"], ["cluster"], id="stale reports"),
        pytest.param(["1a", "1b", "1c"], ["cluster"], id="all differ"),
        pytest.param(["1a", "1a", "1x", "1a", "1y"], ["node/n3", "node/n5"], id="two differ"),
        pytest.param(["1a", "1a", "1x", "1x", "1x"], ["cluster"], id="agents outnumber voters"),
    ],
)
def test_subjects(reports: list[str], subjects: list[str]) -> None:
    """A report lists a node's digests as index and hash. The nodes n4 and n5 are agents."""
    world = World(len(reports))
    for node in world.names[3:]:
        world.put("members", node, replace(world.state.members[node], role=MemberRole.AGENT))
    for node, report in zip(world.names, reports, strict=True):
        digests = (StateDigest(int(item[0]), {"vms": item[1]}) for item in report.split())
        world.observe(node, state_digests=tuple(digests))
    assert sorted(problem.subject for problem in diverged_states(world.facts())) == subjects
