"""The rules that start a new incarnation of the cluster without replacing the log."""

from __future__ import annotations

from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.model.data_version import DataVersion
from blixard.model.replicated import commands as c
from blixard.model.restore_pause import AcknowledgeRestore, PrepareRestoredState, RaiseIncarnation
from blixard.state.cluster import ClusterState
from blixard.state.descriptions.history import with_gap
from blixard.state.ha.arming import after_disaster_recovery
from blixard.state.nodes.restore_pause import new_pause
from blixard.state.nodes.state_restore import restored
from blixard.state.recovery.progress import begin_catch_up


def next_incarnation(known: int, now_ms: int) -> int:
    """Return an incarnation above `known`.

    The time distinguishes two recoveries from the same state, which know nothing of each other.
    """
    return max(known + 1, now_ms // 1000)


def prepare_restored_state(
    state: ClusterState, command: c.Command, body: PrepareRestoredState
) -> tuple[ClusterState, str]:
    """Treat the state as ``blixardd --restore`` does, but keep the members.

    Every node reports the same restore, possibly days after the first node. A repeated reset would
    revoke new tokens and forget running migrations, so the later reports only pause the cluster.
    """
    state = replace(state, restore_pause=state.restore_pause or new_pause(state, body.state_at_ms))
    if command.proposer in state.restore_unacknowledged_by:
        return state, ""
    state = replace(
        begin_catch_up(after_disaster_recovery(restored(state)), body.position),
        enrolments=HashTrieMap(),
        restore_unacknowledged_by=tuple(sorted(state.members)),
    )
    known = max(state.incarnation, body.position.incarnation)
    return with_gap(state, body.position, next_incarnation(known, command.at_ms)), ""


def acknowledge_restore(
    state: ClusterState, command: c.Command, body: AcknowledgeRestore
) -> tuple[ClusterState, str]:
    """Let the proposer's next report count as a new restore."""
    remaining = tuple(name for name in state.restore_unacknowledged_by if name != command.proposer)
    return replace(state, restore_unacknowledged_by=remaining), ""


def raise_incarnation(
    state: ClusterState, command: c.Command, body: RaiseIncarnation
) -> tuple[ClusterState, str]:
    """Start an incarnation above that of another site. The members stay connected."""
    incarnation = next_incarnation(max(state.incarnation, body.above), command.at_ms)
    if body.above > state.incarnation:  # The other site may have written to a shared pool.
        return with_gap(state, DataVersion(body.above), incarnation), ""
    return replace(state, incarnation=incarnation), ""
