"""The fault tolerance of a quorum whose voters communicate through relays."""

from __future__ import annotations

import dataclasses

import pytest
from msgspec.structs import replace

from blixard.model.placement import CordonRecord
from blixard.model.transport import PathKind
from blixard.services.problems.rules import find_problems
from blixard.services.problems.shutdown import shutdown_blockers
from blixard.services.problems.topology import fault_tolerance
from tests.services.problems.world import RELAY, World


def outcome(world: World) -> tuple[int, str, list[str]]:
    tolerance = fault_tolerance(world.facts())
    kinds = [problem.kind for problem in world.problems() if "quorum" in problem.kind]
    return tolerance.spare_hosts, " ".join(tolerance.critical_nodes), kinds


@pytest.mark.parametrize(("size", "spare"), [(3, 1), (4, 1), (5, 2), (7, 3)])
def test_directly_connected_voters_tolerate_the_loss_of_a_minority(size: int, spare: int) -> None:
    assert outcome(World(size)) == (spare, "", [])


def test_the_remaining_voters_are_critical_after_a_failure() -> None:
    world = World()
    world.lose("n2")
    assert outcome(world) == (0, "n1 n3", ["quorum_at_risk"])


def test_two_voters_are_advised_to_promote_a_reachable_learner() -> None:
    def remedy() -> str:
        return next(found.remedy for found in world.problems() if found.kind == "quorum_at_risk")

    world = World()
    world.put("members", "n3", replace(world.state.members["n3"], role="learner"))
    assert "'blixard cluster promote n3'" in remedy()
    world.lose("n3")
    assert "add a third host" in remedy()


def test_a_relay_fails_together_with_the_voter_on_its_host() -> None:
    world = World()
    world.behind_nat("n2", "n3")
    assert outcome(world) == (1, "", [])  # without the relay, the public n1 can lead
    world.observe("n1", hosted_relays=(RELAY,))
    assert outcome(world) == (0, "n1", ["quorum_depends_on_relay"])
    world.behind_nat("n2", "n3", relays=(RELAY, "https://second.example.org"))
    assert outcome(world) == (1, "", [])
    world.behind_nat("n2", "n3", path=PathKind.DIRECT)
    assert outcome(world) == (1, "", [])


def test_a_separate_relay_is_critical_if_no_voter_is_public() -> None:
    world = World()
    world.behind_nat("n1", "n2", "n3")
    assert outcome(world) == (0, "", ["quorum_depends_on_relay"])


def test_voters_without_a_path_cannot_form_a_quorum() -> None:
    world = World()
    world.behind_nat("n2", "n3", path=PathKind.NONE, relays=())
    assert outcome(world) == (0, "n1", ["quorum_at_risk"])


def test_the_voters_say_nothing_about_the_quorum_of_etcd() -> None:
    world = World()
    world.lose("n2")
    facts = dataclasses.replace(world.facts(), uses_etcd=True)
    assert fault_tolerance(facts) is None
    assert not [problem for problem in find_problems(facts) if "quorum" in problem.kind]


def test_only_one_of_two_drained_hosts_may_be_shut_down() -> None:
    world = World()
    world.put("cordons", "n2", CordonRecord(node="n2"))
    assert shutdown_blockers(world.facts()) == {"n2": ""}
    world.put("cordons", "n3", CordonRecord(node="n3"))
    blockers = shutdown_blockers(world.facts())
    assert "off together with n3" in blockers["n2"] and "off together with n2" in blockers["n3"]
