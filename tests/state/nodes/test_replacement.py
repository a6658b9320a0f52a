"""The rule by which a host takes the place of a member."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.bmc import BmcRecord, BmcSettings, BmcState
from blixard.model.replicated.catch_up import CatchUpRecord
from blixard.model.replicated.descriptions import SharedRecords
from blixard.model.replicated.members import WitnessRecord
from blixard.model.replicated.secret import Sealed
from blixard.state import codec
from blixard.state.catch_up_status import needs_scan
from blixard.state.cluster import ClusterState
from blixard.state.replay_levels import REPLACEMENT_LEVEL
from blixard.state.tables import vms as vm_table
from tests.state.nodes.test_members import VOTER, admit, founded, refused, run, token, with_data

NEW_HOST = admit(7, "replace", VOTER, name="n2")


def replacement_token(name: str) -> c.CreateEnrolment:
    return c.CreateEnrolment(replace(token(name, VOTER).enrolment, replaces="n2", replaces_id=2))


@pytest.fixture
def state() -> ClusterState:
    return founded(token("t", VOTER), admit(2, "t", VOTER), replacement_token("replace"))


def test_host_gets_the_role_of_the_member_and_a_new_id(state: ClusterState) -> None:
    state = run(state, replacement_token("second"), NEW_HOST)
    assert (state.members["n2"].id, state.members["n2"].role) == (7, VOTER)
    assert set(state.removed_members) == {2}
    assert codec.decode(codec.encode(state)) == state
    outdated = refused(state, admit(8, "second", VOTER, name="n2"))
    assert "was removed or replaced" in outdated.message


def test_token_admits_only_a_host_like_the_member(state: ClusterState) -> None:
    assert "set node.name to n2" in refused(state, admit(7, "replace", VOTER)).message
    witness = replace(NEW_HOST.member, witness=WitnessRecord(version="", level=REPLACEMENT_LEVEL))
    assert refused(state, replace(NEW_HOST, member=witness)).field == "witness"
    revoked = run(state, c.RevokeEnrolment(id="replace"))
    assert refused(revoked, NEW_HOST).code is Code.UNAUTHENTICATED


def test_ordinary_token_does_not_replace(state: ClusterState) -> None:
    state = run(state, token("ordinary", VOTER))
    outcome = refused(state, admit(7, "ordinary", VOTER, name="n2"), level=REPLACEMENT_LEVEL)
    assert (outcome.code, "--replace n2" in outcome.message) == (Code.ALREADY_EXISTS, True)


def test_fencing_of_the_former_host_is_not_trusted(state: ClusterState) -> None:
    vm = with_data().vms["u1"]
    state = vm_table.put(state, replace(vm, armed_epoch=vm.permit_epoch))
    password = Sealed("k", b"", b"", "")
    bmc = BmcRecord("n2", BmcSettings(), password, "r", BmcState.VERIFIED, check_requested=False)
    state = replace(state, bmcs=state.bmcs.insert("n2", bmc))
    assert state.vms["u1"].is_armed
    state = run(state, NEW_HOST)
    assert state.vms["u1"].node == "n2" and not state.vms["u1"].is_armed
    assert not state.bmcs["n2"].is_verified and state.bmcs["n2"].check_requested


@pytest.mark.parametrize("has_caught_up", [False, True])
def test_catch_up_after_a_recovery_is_not_repeated(
    state: ClusterState, has_caught_up: bool
) -> None:
    scanned = ("1/", "2/") if has_caught_up else ("1/",)
    state = run(replace(state, catch_up=CatchUpRecord(SharedRecords(), scanned)), NEW_HOST)
    assert (needs_scan(state, "n1"), needs_scan(state, "n2")) == (False, not has_caught_up)
