"""Rules for the witness: a voter that runs no VMs and breaks the tie between the other voters.

A witness needs an even number of other voters. That is checked only when the witness becomes a
voter. Afterwards an odd number is allowed, because replacing a node or growing the cluster changes
the voters one at a time.
"""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.errors import Code, Reason
from blixard.model.replicated.members import MemberRecord, MemberRole, WitnessRecord
from blixard.model.replicated.records import NodeRecord
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused


def find_witness(state: ClusterState) -> MemberRecord | None:
    """Return the cluster's witness, or None."""
    return next((member for member in state.members.values() if member.is_witness), None)


def check_admission(state: ClusterState, member: MemberRecord) -> None:
    """Check that `member` may join as the witness.

    :raises Refused: FAILED_PRECONDITION with the remedy.
    """
    if (existing := find_witness(state)) is not None:
        raise _refusal(
            f"the cluster already has the witness {existing.name}, and allows only one: remove "
            f"{existing.name} first"
        )
    if member.name in state.nodes:
        raise _refusal(
            f"the cluster still has the records of a node {member.name}: remove that node, or "
            "give the witness another name"
        )
    if member.role is not MemberRole.VOTER:
        raise _refusal(
            f"a witness must be a voter, but the enrolment token admits the role {member.role}: "
            "create a token with the role voter"
        )
    _check_even_voters(state)


def check_role_change(state: ClusterState, member: MemberRecord, role: MemberRole) -> None:
    """Check a change of any member's role against the rules for the witness.

    :raises Refused: FAILED_PRECONDITION with the remedy.
    """
    if member.is_witness and role is MemberRole.VOTER:
        _check_even_voters(state)
    elif member.is_witness and role is MemberRole.AGENT:
        raise _refusal(f"{member.name} is a witness and has no use as an agent: remove it instead")
    elif _full_voters(state) == [member] and len(state.voters()) > 1:
        raise _refusal(
            f"{member.name} is the only voter besides the witness, which has no CA key and cannot "
            "stay the leader: promote another node, or remove the witness first"
        )


def with_description(state: ClusterState, member: MemberRecord, node: NodeRecord) -> ClusterState:
    """Record a witness's version and feature level in its member record."""
    witness = WitnessRecord(version=node.version, level=node.level or 0)
    return replace(
        state, members=state.members.insert(member.name, replace(member, witness=witness))
    )


def _full_voters(state: ClusterState) -> list[MemberRecord]:
    return [member for member in state.voters() if member.is_full_voter]


def _check_even_voters(state: ClusterState) -> None:
    if (count := len(_full_voters(state))) % 2:
        raise _refusal(
            f"a witness needs an even number of other voters, and the cluster has {count}: with "
            "an odd number, a witness adds no fault tolerance. Join the other hosts first"
        )


def _refusal(message: str) -> Refused:
    return Refused(Code.FAILED_PRECONDITION, message, field="witness", reason=Reason.WITNESS)
