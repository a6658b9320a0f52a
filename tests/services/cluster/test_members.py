"""The member service: roles, leadership, removal, and enrolment tokens."""

from __future__ import annotations

import asyncio
from typing import Any
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from blixard.consensus.core.messages import ConfChange, ConfChangeOp, ConfChangeSingle, ConfState
from blixard.model import requests as r
from blixard.model.cluster import MemberState, Role
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.replicated.members import MemberRole
from blixard.state.descriptions.history import for_backup
from blixard.state.nodes.state_backup import pack, unpack
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.memory_members import MemoryMember

VOTER, LEARNER = MemberRole.VOTER, MemberRole.LEARNER
ENROLMENT = r.CreateEnrolmentRequest(id="0123456789ab", secret_sha256="ab" * 32)


async def call_members(node: InProcessNode, name: str, request: Any, **overrides: Any) -> Any:
    return await node.call(f"MemberService/{name}", request, **overrides)


async def refused(node: InProcessNode, name: str, request: Any, **overrides: Any) -> BlixardError:
    with pytest.raises(BlixardError) as caught:
        await call_members(node, name, request, **overrides)
    return caught.value


async def states(node: InProcessNode) -> dict[str, MemberState]:
    listed = await call_members(node, "ListMembers", r.ListMembersRequest())
    return {member.name: member.state for member in listed.members}


async def test_members_are_listed_as_this_node_sees_them(node: InProcessNode) -> None:
    await node.join(2, VOTER)
    await node.join(3)
    node.log.down = {3}
    listed = await call_members(node, "ListMembers", r.ListMembersRequest(), role=Role.VIEWER)
    assert (listed.leader, listed.level) == ("n1", node.state.level)
    assert [(member.name, member.votes, member.leads) for member in listed.members] == [
        ("n1", True, True),
        ("n2", True, False),
        ("n3", False, False),
    ]
    assert await states(node) == {
        "n1": MemberState.READY,
        "n2": MemberState.READY,
        "n3": MemberState.UNREACHABLE,
    }
    node.log.lead(2)
    assert (await states(node))["n3"] is MemberState.UNKNOWN
    node.log.lead(0)
    assert (await call_members(node, "ListMembers", r.ListMembersRequest())).leader == ""


async def test_member_is_promoted_and_demoted(node: InProcessNode) -> None:
    await node.join(2)
    promote = r.SetMemberRoleRequest(name="n2", role=VOTER)
    for _ in range(2):
        assert (await call_members(node, "SetMemberRole", promote)).member.role is VOTER
    await node.log.until(lambda now: now.voters == (1, 2))
    await call_members(node, "SetMemberRole", replace(promote, role=LEARNER))
    await node.log.until(lambda now: now.voters == (1,))
    last_voter = await refused(
        node, "SetMemberRole", r.SetMemberRoleRequest(name="n1", role=LEARNER)
    )
    assert "only voter" in last_voter.message
    assert (await refused(node, "SetMemberRole", replace(promote, name="n9"))).field == "name"


async def test_voter_is_demoted_before_it_is_removed(
    node: InProcessNode,
) -> None:
    await node.join(2, VOTER)
    await call_members(node, "RemoveMember", r.RemoveMemberRequest(name="n2"))
    assert ConfState((1,), (2,)) in node.log.history, "n2 was a learner before its removal"
    assert (set(node.state.members), set(node.state.removed_members)) == ({"n1"}, {2})
    gone = await refused(node, "RemoveMember", r.RemoveMemberRequest(name="n2"))
    assert gone.code is Code.NOT_FOUND


async def test_refused_removal_does_not_demote_the_voter(node: InProcessNode) -> None:
    await node.join(2, VOTER)
    await node.apply("web1", image="tiny")
    node.log.lead(2)
    refusal = await refused(node, "RemoveMember", r.RemoveMemberRequest(name="n1"))
    assert (refusal.field, "the VMs web1" in refusal.message) == ("data_lost", True)
    assert refusal.reason == Reason.NODE_HAS_VMS
    assert node.state.members["n1"].role is VOTER


@pytest.fixture
def responding_voters(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let each probe succeed, because the other members exist only in the log."""
    probe = AsyncMock(return_value=True)
    monkeypatch.setattr("blixard.services.cluster.members.is_reachable", probe)


@pytest.mark.usefixtures("responding_voters")
async def test_voter_needed_for_quorum_cannot_be_removed_or_demoted(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.services.cluster.members.QUORUM_WAIT_SECONDS", 0.2)
    await node.join(2, VOTER)
    await node.join(3, VOTER)
    node.log.down = {3}
    for name, request in (
        ("RemoveMember", r.RemoveMemberRequest(name="n2")),
        ("SetMemberRole", r.SetMemberRoleRequest(name="n2", role=LEARNER)),
    ):
        assert (
            "the cluster would lose quorum without n2"
            in (await refused(node, name, request)).message
        )
    await call_members(node, "RemoveMember", r.RemoveMemberRequest(name="n3"))
    await node.log.until(lambda now: now.voters == (1, 2) and not now.learners)


@pytest.mark.usefixtures("responding_voters")
async def test_removed_leader_transfers_leadership_and_the_next_leader_continues(
    node: InProcessNode,
) -> None:
    await node.join(2, VOTER)
    request = r.RemoveMemberRequest(name="n1", data_lost=True)
    itself = await refused(node, "RemoveMember", request)
    assert "send the request to another node" in itself.message
    async with asyncio.TaskGroup() as group:
        removing = group.create_task(refused(node, "RemoveMember", request, asked="n2"))
        await node.log.until(lambda _: node.log.leader == 2)
        assert node.state.members["n1"].role is LEARNER
        # Act as the next leader's membership loop.
        demoted = ConfChange(changes=(ConfChangeSingle(ConfChangeOp.ADD_LEARNER, 1),))
        await MemoryMember(node.log, 2).change_configuration(demoted)
    assert removing.result().code is Code.UNAVAILABLE


async def test_leadership_is_transferred_only_to_a_voter(node: InProcessNode) -> None:
    await node.join(2, VOTER)
    await node.join(3)
    to = r.TransferLeadershipRequest
    assert (await refused(node, "TransferLeadership", to(name="n3"))).field == "name"
    assert (await call_members(node, "TransferLeadership", to(name="n1"))).member.leads
    assert (await call_members(node, "TransferLeadership", to(name="n2"))).member.leads
    assert node.log.leader == 2


async def test_enrolment_tokens_are_created_listed_and_revoked(empty: InProcessNode) -> None:
    created = (await call_members(empty, "CreateEnrolment", ENROLMENT)).enrolment
    assert (created.role, created.uses_left) == (VOTER, 1)
    assert created.expires_at_ms - created.created_at_ms == 3_600_000
    many = replace(ENROLMENT, id="ba9876543210", uses=3)
    assert (await call_members(empty, "CreateEnrolment", many)).enrolment.role is MemberRole.AGENT
    outvote = replace(ENROLMENT, id="00" * 6, uses=2, role=VOTER)
    assert (await refused(empty, "CreateEnrolment", outvote)).field == "role"
    assert (await refused(empty, "CreateEnrolment", replace(ENROLMENT, uses=1001))).field == "uses"
    for _ in range(2):
        gone = await call_members(empty, "RevokeEnrolment", r.RevokeEnrolmentRequest(id=created.id))
        assert gone.enrolment.revoked
    listed = await call_members(
        empty, "ListEnrolments", r.ListEnrolmentsRequest(), role=Role.AUDITOR
    )
    assert {(enrolment.id, enrolment.revoked) for enrolment in listed.enrolments} == {
        (ENROLMENT.id, True),
        (many.id, False),
    }
    unknown = await refused(empty, "RevokeEnrolment", r.RevokeEnrolmentRequest(id="00" * 6))
    assert unknown.code is Code.NOT_FOUND


async def test_state_backup_round_trips_and_contains_no_secret(node: InProcessNode) -> None:
    await node.apply("web1", image="tiny", user_data="#cloud-config\npassword: hunter2\n")
    request = r.BackupStateRequest()
    parts = [part.data async for part in node.stream("MemberService/BackupState", request)]
    content = b"".join(parts)
    state = for_backup(node.state, node.node.log_position())
    assert (content, b"hunter2" in content) == (pack(state), False)
    assert unpack(content) == state
    for damaged in (content[:-1], content[:-1] + bytes([content[-1] ^ 1]), b"", content[5:]):
        with pytest.raises(ValueError, match="the file is"):
            unpack(damaged)


async def test_member_calls_are_unsupported_without_a_membership_engine(
    node: InProcessNode,
) -> None:
    object.__setattr__(node.runtime.node_ctx.cluster_ports, "membership", None)
    refusal = await refused(node, "ListMembers", r.ListMembersRequest())
    assert refusal.code is Code.UNSUPPORTED
