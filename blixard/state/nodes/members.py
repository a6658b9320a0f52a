"""Rules for cluster membership and Raft roles.

The state holds the desired membership. The leader then changes the Raft configuration to match, one
change at a time, so that each step survives a change of leader.

Agent nodes copy the log without being Raft members.
"""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code, Reason
from blixard.model.replicated import commands as c
from blixard.model.replicated.members import MEMBER_ID_MAX, VOTERS_MAX, MemberRecord, MemberRole
from blixard.state.cluster import ClusterState
from blixard.state.nodes import enrolments, removal, replacement, witness
from blixard.state.outcome import Refused
from blixard.state.replay_levels import MEMBERS_LEVEL, REPLACEMENT_LEVEL
from blixard.state.tables import vms as vm_table

RuleResult = tuple[ClusterState, str]


def is_from_non_member(state: ClusterState, command: c.Command) -> bool:
    """Return whether the command's proposer is not, or is no longer, a member."""
    known = not state.members or command.proposer in state.members
    return command.level >= MEMBERS_LEVEL and not known


def admit(state: ClusterState, command: c.Command, body: c.AdmitMember) -> RuleResult:
    """Add a member. Every member except the first needs an enrolment token."""
    member, token = body.member, state.enrolments.get(body.enrolment)
    old = replacement.replaced_member(state, token, member) if token and token.replaces else None
    if old is None:
        _check_name_is_free(state, member.name, command.level)
    if not 1 <= member.id <= MEMBER_ID_MAX:
        raise Refused(Code.INVALID_ARGUMENT, f"invalid member ID {member.id}", field="id")
    if member.id in state.removed_members or state.member_by_id(member.id) is not None:
        raise Refused(
            Code.CONFLICT, f"member ID {member.id} was used before: generate another ID", field="id"
        )
    if body.level < state.level:
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"{member.name} supports feature level {body.level}, but the cluster uses level "
            f"{state.level}: install the version that the other nodes run",
        )
    if body.enrolment and not state.members:
        raise Refused(Code.CONFLICT, "the node that bootstraps the cluster is not a member yet")
    if state.members:
        state = enrolments.record_use(state, body.enrolment, member.role)
    if old is not None:
        member = replace(member, role=old.role, joined_at_ms=state.clock_ms)
        return _put(replacement.retire(state, old, member), member)
    if member.is_witness:
        witness.check_admission(state, member)
    if member.role is MemberRole.VOTER:
        if (
            body.enrolment
            and state.enrolments[body.enrolment].or_agent is True
            and _has_max_voters(state)
            and not member.is_witness
        ):
            member = replace(member, role=MemberRole.AGENT)
        else:
            _check_voter_limit(state)
    return _put(state, replace(member, joined_at_ms=state.clock_ms))


def _check_name_is_free(state: ClusterState, name: str, level: int) -> None:
    if name not in state.members:
        return
    message = f"{name} is already a member: choose another name, or remove that member first"
    if level >= REPLACEMENT_LEVEL:
        message = (
            f"{name} is already a member: choose another name. If this host was that member and "
            "has lost its system disk or its Raft log, join with a token from 'blixard cluster "
            f"token create --replace {name}', which keeps the node's VMs"
        )
    raise Refused(Code.ALREADY_EXISTS, message, field="name")


def change(state: ClusterState, command: c.Command, body: c.ChangeMember) -> RuleResult:
    """Change a member's role, addresses or network paths."""
    member = _require_member(state, body.name)
    if body.role is not None and body.role is not member.role:
        if body.role is MemberRole.VOTER:
            _check_voter_limit(state)
        else:
            _check_other_voter(state, member)
        witness.check_role_change(state, member, body.role)
        member = replace(member, role=body.role)
    if body.address is not None:
        member = replace(member, address=body.address)
    if body.paths is not UNSET:
        member = replace(member, paths=body.paths)
    if body.standby_addresses is not UNSET:
        member = replace(member, standby_addresses=body.standby_addresses or UNSET)
    return _put(state, member)


def remove(state: ClusterState, command: c.Command, body: c.RemoveMember) -> RuleResult:
    """Remove a member, its node record, and the data that only that node had.

    The member's ID is refused from then on. A voter must be demoted first. Otherwise the other
    nodes would reject its messages while the Raft configuration still needs its vote.
    """
    member = state.members.get(body.name)
    if member is None and body.name not in state.nodes:
        raise Refused(Code.NOT_FOUND, f"there is no member {body.name}", field="name")
    if body.id != (0 if member is None else member.id):
        raise Refused(Code.CONFLICT, f"another host joined as {body.name} concurrently", field="id")
    if member is not None and member.role is MemberRole.VOTER:
        _check_other_voter(state, member)
        raise Refused(
            Code.CONFLICT,
            f"{body.name} is a voter: demote it to a learner before removing it",
            field="name",
        )
    if not body.data_lost and (blocker := removal.removal_blocker(state, body.name)):
        raise Refused(
            Code.FAILED_PRECONDITION,
            blocker,
            field="data_lost",
            reason=Reason.NODE_HAS_VMS if state.vms_by_node.get(body.name) else "",
        )
    removal.check_deletion_protection(state, body.name)
    state = removal.without_node(state, body.name)
    state = vm_table.with_nodes(state, state.nodes.discard(body.name))
    state = replace(
        state, cordons=state.cordons.discard(body.name), rooms=state.rooms.discard(body.name)
    )
    state = replace(
        state,
        wrong_clocks=state.wrong_clocks.discard(body.name),
        host_shutdowns=state.host_shutdowns.discard(body.name),
        health=state.health.discard(body.name),
        devices=state.devices.discard(body.name),
        cpu_topologies=state.cpu_topologies.discard(body.name),
        leases=state.leases.discard(body.name),
        bmcs=state.bmcs.discard(body.name),
    )
    if member is not None:
        removed = state.removed_members.insert(member.id)
        members = state.members.remove(member.name)
        state = replace(state, members=members, removed_members=removed)
    return state, body.name


def _require_member(state: ClusterState, name: str) -> MemberRecord:
    member = state.members.get(name)
    if member is None:
        raise Refused(Code.NOT_FOUND, f"there is no member {name}", field="name")
    return member


def _has_max_voters(state: ClusterState) -> bool:
    return len(state.voters()) >= VOTERS_MAX


def _check_voter_limit(state: ClusterState) -> None:
    if _has_max_voters(state):
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"the cluster has the maximum of {VOTERS_MAX} voters, because more would slow down "
            "every change: demote a voter first, or keep this node as a non-voter",
            field="role",
        )


def _check_other_voter(state: ClusterState, member: MemberRecord) -> None:
    if [member] == state.voters():
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"{member.name} is the only voter, and the cluster would have no quorum without it: "
            "promote another node to voter first",
            field="name",
        )


def _put(state: ClusterState, member: MemberRecord) -> RuleResult:
    return replace(state, members=state.members.insert(member.name, member)), member.name
