"""The rule by which a host takes the place of a member that has lost its system disk or its log.

The host is a new member for Raft, because a voter that has forgotten its log and its votes must not
answer under its former ID. All records that refer to the node by name stay.
"""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.replicated.members import EnrolmentRecord, MemberRecord
from blixard.state.cluster import ClusterState
from blixard.state.ha import arming, bmcs
from blixard.state.outcome import Refused


def replaced_member(
    state: ClusterState, enrolment: EnrolmentRecord, host: MemberRecord
) -> MemberRecord:
    """Return the member that a replacement token names, if `host` may take its place."""
    if host.name != enrolment.replaces:
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"the enrolment token replaces {enrolment.replaces}, but this host is named "
            f"{host.name}: set node.name to {enrolment.replaces}, or use another token",
            field="name",
        )
    old = state.members.get(host.name)
    if old is None or old.id != enrolment.replaces_id:
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"{host.name} was removed or replaced after the enrolment token was created: create "
            "another token",
            field="token",
        )
    if old.is_witness != host.is_witness:
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"the member {old.name} is {'a' if old.is_witness else 'not a'} witness: set "
            f"node.witness to {str(old.is_witness).lower()} on this host",
            field="witness",
        )
    return old


def retire(state: ClusterState, old: MemberRecord, new: MemberRecord) -> ClusterState:
    """Refuse the old member's ID from now on, and forget what only its host has vouched for.

    The new host has not promised to fence any guest, and can be other hardware with another BMC.
    """
    state = bmcs.unverified(arming.disarm_node(state, old.name), old.name)
    state = replace(state, removed_members=state.removed_members.insert(old.id))
    if state.catch_up is None:
        return state
    # Storage that has caught up with a recovery has nothing newer than the state, and a second
    # catch-up could take an outdated copy for the newest.
    keys = (key.partition("/") for key in state.catch_up.scanned)
    scanned = (f"{new.id if owner == str(old.id) else owner}/{pool}" for owner, _, pool in keys)
    return replace(state, catch_up=replace(state.catch_up, scanned=tuple(sorted(scanned))))
