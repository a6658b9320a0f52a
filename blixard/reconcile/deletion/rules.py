"""Decides whether guest data may be deleted or overwritten. Pure."""

from __future__ import annotations

from enum import Enum, auto
from typing import NamedTuple

from blixard.model.trash import RefusalReason
from blixard.state.activities import node_activities
from blixard.state.activities.kinds import NodeAction
from blixard.state.cluster import ClusterState


class Cause(Enum):
    """Why a node is about to delete or overwrite data."""

    ORDERED = auto()  # A record orders the deletion, or names the copy that replaces the data.
    OVERWRITE = auto()  # A record orders a change within a VM's current disks, such as a revert.
    EXPIRED = auto()  # A retention has ended, or the node has seen the data's record go away.
    UNRECORDED = auto()  # A cleanup has found data without a record.
    OBSTRUCTING = auto()  # Data without a record has the paths that an incoming VM needs.
    FORGOTTEN = auto()  # The node has received the data in a migration that the state lacks.
    DISCARDED = auto()  # An operator has named the data itself, and not a record.


class Verdict(Enum):
    """What happens to data that is not refused."""

    DELETE = auto()
    TRASH = auto()
    WAIT = auto()  # until the pause after a state restore has ended
    KEEP = auto()  # because an operator has restored the data from the trash


class Evidence(NamedTuple):
    """What a node has found out about data.

    :param is_unknown: a disk lacks the description that its kind of data should have.
    """

    has_disks: bool = True
    is_in_use: bool = False
    is_newer: bool = False
    is_unknown: bool = False
    is_restored: bool = False


WITHOUT_RECORD = frozenset({Cause.UNRECORDED, Cause.OBSTRUCTING, Cause.FORGOTTEN})


def must_wait(state: ClusterState, node: str, cause: Cause) -> bool:
    """Return whether a cleanup waits, because a restored state may still gain the data's record."""
    is_cleanup = cause in {Cause.EXPIRED, Cause.UNRECORDED}
    return is_cleanup and bool(node_activities.blocker(state, node, NodeAction.CLEAN_UP))


def decide(
    state: ClusterState, node: str, cause: Cause, evidence: Evidence
) -> Verdict | RefusalReason:
    """Return what happens to the data, or why the data must stay."""
    if must_wait(state, node, cause):
        return Verdict.WAIT
    if evidence.is_restored and cause in {*WITHOUT_RECORD, Cause.EXPIRED}:
        return Verdict.KEEP
    if evidence.is_in_use:
        return RefusalReason.IN_USE
    if cause in {Cause.UNRECORDED, Cause.FORGOTTEN} and evidence.is_newer:
        return RefusalReason.NEWER  # Even without disks: a replica's disks can be in a newer pool.
    if cause in WITHOUT_RECORD:
        return _decide_without_record(state, cause, evidence)
    if evidence.is_newer:
        return Verdict.TRASH if cause is Cause.DISCARDED else RefusalReason.NEWER
    # A record identifies the data, so a missing description, as after an upgrade, does not matter.
    return Verdict.DELETE


def _decide_without_record(
    state: ClusterState, cause: Cause, evidence: Evidence
) -> Verdict | RefusalReason:
    if not evidence.has_disks:
        return Verdict.DELETE
    if evidence.is_newer:
        return RefusalReason.NEWER
    if cause is Cause.FORGOTTEN:  # The migration's note identifies the data.
        return Verdict.TRASH
    if evidence.is_unknown:
        return RefusalReason.UNKNOWN
    return Verdict.TRASH
