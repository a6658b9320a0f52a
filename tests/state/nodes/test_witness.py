"""State rules for the witness, and the step with which a witness gives up leadership."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.consensus.core.messages import ConfState
from blixard.consensus.raft.membership import MemberProgress, RaftStatus
from blixard.model.errors import Reason
from blixard.model.replicated import commands as c
from blixard.model.replicated.members import MemberRole, WitnessRecord
from blixard.model.replicated.records import NodeRecord
from blixard.reconcile.cluster.members import TransferLeadership, witness_step
from blixard.state import codec
from blixard.state.cluster import ClusterState
from blixard.state.feature_levels import common_level
from blixard.state.nodes.force_new_cluster import with_single_member
from tests.state.nodes.test_members import LEARNER, VOTER, admit, founded, refused, run, token

FIRST_LEVEL = 15
"""The first feature level with witnesses."""


def voters(count: int) -> ClusterState:
    state = founded()
    for number in range(2, count + 1):
        state = run(state, token(f"t{number}", VOTER), admit(number, f"t{number}", VOTER))
    return run(state, token("w", VOTER), token("w2", VOTER), token("learner"))


def witness(name: str = "w", *, enrolment: str = "w", number: int = 9) -> c.AdmitMember:
    body = admit(number, enrolment, LEARNER if enrolment == "learner" else VOTER, name=name)
    record = WitnessRecord(version="1", level=FIRST_LEVEL)
    return replace(body, member=replace(body.member, witness=record))


def describe(name: str, level: int) -> c.PutNode:
    return c.PutNode(node=NodeRecord(name=name, version="2", level=level))


def test_witness_joins_only_beside_an_even_number_of_voters() -> None:
    for count in (1, 3):
        outcome = refused(voters(count), witness())
        assert outcome.reason == Reason.WITNESS
        assert f"the cluster has {count}" in outcome.message
    for count in (2, 4):
        state = run(voters(count), witness())
        assert len(state.voters()) == count + 1
        assert codec.decode(codec.encode(state)).members["w"].is_witness


def test_second_witness_and_non_voting_witness_are_refused() -> None:
    state = run(voters(2), witness())
    assert "already has" in refused(state, witness("x", enrolment="w2", number=10)).message
    assert refused(voters(2), witness(enrolment="learner")).reason == Reason.WITNESS
    assert refused(state, c.ChangeMember(name="w", role=MemberRole.AGENT)).reason == Reason.WITNESS


def test_witness_cannot_take_the_name_of_a_node_that_disaster_recovery_kept() -> None:
    state = run(voters(3), describe("n3", FIRST_LEVEL), proposer="n3")
    state = run(with_single_member(state, "n1", 1), token("a", VOTER), admit(12, "a", VOTER))
    assert "records of a node n3" in refused(run(state, token("w", VOTER)), witness("n3")).message


def test_hosts_can_be_replaced_but_the_witness_is_never_the_only_voter() -> None:
    state = run(voters(2), witness(), c.ChangeMember(name="n2", role=LEARNER))
    assert refused(state, c.ChangeMember(name="n1", role=LEARNER)).reason == Reason.WITNESS
    state = run(state, c.ChangeMember(name="w", role=LEARNER))
    assert refused(state, c.ChangeMember(name="w", role=VOTER)).reason == Reason.WITNESS
    assert "w" not in run(state, c.RemoveMember(name="w", id=9)).members


def test_witness_reports_its_feature_level_without_becoming_a_node() -> None:
    state = run(voters(2), witness())
    for name in ("n1", "n2"):
        state = run(state, describe(name, FIRST_LEVEL + 1), proposer=name)
    assert common_level(state) == FIRST_LEVEL
    state = run(state, describe("w", FIRST_LEVEL + 1), proposer="w")
    assert common_level(state) == FIRST_LEVEL + 1
    assert set(state.nodes) == {"n1", "n2"}


def test_leading_witness_transfers_leadership_to_a_responding_voter() -> None:
    state = run(voters(2), witness())
    status = RaftStatus(
        node=9, leader=9, term=2, commit=5, applied=5, configuration=ConfState(voters=(1, 2, 9))
    )
    dead, alive = MemberProgress(matched=5, active=False), MemberProgress(matched=3, active=True)
    assert witness_step(state, status, {1: dead, 2: alive}) == TransferLeadership(2)
    assert witness_step(state, status, {1: dead, 2: dead}) is None
    assert witness_step(state, replace(status, node=1, leader=1), {2: alive, 9: alive}) is None
