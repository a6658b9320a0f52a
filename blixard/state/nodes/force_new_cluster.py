"""Builds the state for forcing a new cluster on one node after quorum was lost.

The records of nodes and VMs are kept. A surviving host joins again under its old name and finds its
VMs. The records of a lost host and its VMs stay until an operator removes that node.
"""

from __future__ import annotations

from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.model.replicated.members import MemberRecord, MemberRole
from blixard.state.cluster import ClusterState
from blixard.state.ha.arming import after_disaster_recovery


def with_single_member(state: ClusterState, name: str, member_id: int) -> ClusterState:
    """Return the state with `name` as the only member and without enrolment tokens.

    The IDs of all other members are refused from now on, because their logs have diverged.
    """
    old = state.members.get(name)
    address = "" if old is None else old.address
    own = MemberRecord(
        name=name,
        id=member_id,
        role=MemberRole.VOTER,
        address=address,
        joined_at_ms=state.clock_ms if old is None else old.joined_at_ms,
    )
    gone = {member.id for member in state.members.values()} - {member_id}
    return replace(
        after_disaster_recovery(state),
        members=HashTrieMap({name: own}),
        removed_members=state.removed_members.update(gone),
        enrolments=HashTrieMap(),
    )


def with_others_unreachable(state: ClusterState, name: str, now_ms: int) -> ClusterState:
    """Mark all nodes but `name` as unreachable, so that their last reports are not believed."""
    marked = {
        node.name: replace(node, silent_since_ms=node.silent_since_ms or now_ms)
        for node in state.nodes.values()
        if node.name != name
    }
    return replace(state, nodes=state.nodes.update(marked))


def revoke_all_tokens(state: ClusterState) -> ClusterState:
    """Return the state with all API tokens revoked.

    A state backup may list a token as valid although the token was revoked after the backup.
    """
    revoked = {key: replace(token, revoked=True) for key, token in state.tokens.items()}
    return replace(state, tokens=HashTrieMap(revoked))
