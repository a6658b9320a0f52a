"""Tells whether data was described in a part of the cluster's history that the state lacks."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.data_version import UNVERSIONED, DataVersion, HistoryGap
from blixard.model.replicated.descriptions import Description
from blixard.state.catch_up_status import is_settled, is_undecided, repeats_confirmed_record
from blixard.state.cluster import ClusterState
from blixard.state.replay_levels import DESCRIPTIONS_LEVEL


def is_in_history(state: ClusterState, version: DataVersion) -> bool:
    """Return False if a recovery has dropped the log entry of this version."""
    return not any(gap.contains(version) for gap in state.history_gaps)


def is_newer(state: ClusterState, description: Description, position: DataVersion) -> bool:
    """Return whether the description may record changes that the state does not know.

    :param position: the log position of `state`. A node that lags behind the log gets True for a
        description that another node has just written to a shared pool.
    """
    return (
        description.cluster_id != state.cluster_id
        or description.version > position
        or not (
            is_in_history(state, description.version)
            or is_settled(state, description)
            or repeats_confirmed_record(state, description)
        )
        or is_undecided(state, description)
    )


def with_gap(state: ClusterState, after: DataVersion, incarnation: int) -> ClusterState:
    """Start an incarnation that continues the history at `after`."""
    gaps = (*state.history_gaps, HistoryGap(after, incarnation))
    return replace(state, history_gaps=gaps, incarnation=incarnation, backup_position=UNVERSIONED)


def for_backup(state: ClusterState, position: DataVersion) -> ClusterState:
    """Return the state to store in a state backup. `position` must not be ahead of the state."""
    return replace(state, backup_position=position) if state.level >= DESCRIPTIONS_LEVEL else state
