"""Formats members and enrolment tokens."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from blixard.cli.base.tables import pairs, table
from blixard.cli.views.clocks import format_skew
from blixard.cli.views.problems import format_problem
from blixard.cli.views.records import format_time
from blixard.model.cluster import Enrolment, Member, MemberState
from blixard.model.problem import ProblemKind
from blixard.model.replicated.members import MemberRole
from blixard.model.requests import ListMembersReply, ListProblemsReply

_MEMBER_PROBLEMS = {
    ProblemKind.QUORUM_AT_RISK,
    ProblemKind.QUORUM_DEPENDS_ON_RELAY,
    ProblemKind.RELAY_UNREACHABLE,
    ProblemKind.STATE_DIVERGED,
    ProblemKind.CLOCK_SKEW,
}


def members_details(reply: ListMembersReply, found: ListProblemsReply) -> str:
    """Format the leader, the cluster's fault tolerance, and a table of the members."""
    voters = [member for member in reply.members if member.votes]
    needed = len(voters) // 2 + 1
    head = pairs(
        (
            ("leader", reply.leader or _explain_no_leader(reply.members, voters, needed)),
            ("voters", f"{len(voters)}{_format_fault_tolerance(found)}" if reply.leader else ""),
            ("feature level", str(reply.level)),
        )
    )
    headers = ("NAME", "ROLE", "STATE", "BEHIND", "CLOCK", "ADDRESS", "VERSION", "JOINED")
    rows = table(
        headers,
        (
            (
                member.name,
                _format_role(member),
                member.state.value.replace("_", " "),
                str(member.missing_entries or ""),
                format_skew(member.clock),
                ", ".join((member.address, *member.standby_addresses)),
                member.version,
                format_time(member.joined_at_ms),
            )
            for member in reply.members
        ),
    )
    notes = "".join(
        format_problem(problem) for problem in found.problems if problem.kind in _MEMBER_PROBLEMS
    )
    notes += "".join(
        f"{member.name} has no direct TCP path to {', '.join(member.no_tcp_path_to)}, so it cannot "
        "migrate or replicate VMs there\n"
        for member in reply.members
        if member.no_tcp_path_to
    )
    if len(voters) % 2 == 0 and any(member.witness for member in voters):
        notes += (
            f"with {len(voters)} voters, the witness adds no fault tolerance"
            "  -> add a host as a voter, or remove the witness\n"
        )
    return f"{head}\n{rows}" + (f"\n{notes}" if notes else "")


def _explain_no_leader(members: Sequence[Member], voters: Sequence[Member], needed: int) -> str:
    """Explain why the responding member knows no leader.

    Only a leader reports other members as ready, so this function counts the unreachable members
    instead.
    """
    unreachable = [member for member in members if member.state is MemberState.UNREACHABLE]
    if len(members) > 1 and len(unreachable) == len(members) - 1:
        return (
            "unknown: this node is partitioned, or all other nodes are down. They may "
            "still have quorum, so run this command on another node"
        )
    return f"none: no quorum until {needed} of {len(voters)} voters can reach each other"


def _format_fault_tolerance(found: ListProblemsReply) -> str:
    if found.fault_tolerance is None:
        return ""
    if spare := found.fault_tolerance.spare_hosts:
        return f"; quorum survives the loss of {spare} more"
    return "; one more failure loses quorum"


def _format_role(member: Member) -> str:
    """Format a member's current role, and its desired role if that differs."""
    current = "agent" if member.role is MemberRole.AGENT else "learner"
    current = "voter" if member.votes else current
    text = current if current == member.role.value else f"{current}, to be {member.role.value}"
    return f"{text} (witness)" if member.witness else text


def enrolment_table(enrolments: Iterable[Enrolment], now_ms: int) -> str:
    """Format enrolment tokens as a table."""
    headers = ("ID", "MAKES", "STATE", "USES LEFT", "CREATED", "EXPIRES")
    return table(
        headers,
        (
            (
                enrolment.id,
                enrolment.role.value + (enrolment.replaces and f" (replaces {enrolment.replaces})"),
                enrolment_state(enrolment, now_ms),
                str(enrolment.uses_left),
                format_time(enrolment.created_at_ms),
                format_time(enrolment.expires_at_ms),
            )
            for enrolment in enrolments
        ),
    )


def enrolment_state(enrolment: Enrolment, now_ms: int) -> str:
    """Return an enrolment token's state: active, used up, expired or revoked."""
    if enrolment.revoked:
        return "revoked"
    if not enrolment.uses_left:
        return "used up"
    return "expired" if enrolment.expires_at_ms <= now_ms else "active"
