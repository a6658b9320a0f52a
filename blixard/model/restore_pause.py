"""The pause that follows a restore of the cluster state.

A restored state is older than the disks, stores and buckets that it describes. Automatic work that
trusts the state could therefore displace or delete newer data, and waits for an operator.
"""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.data_version import UNVERSIONED, DataVersion

NOT_EXAMINED = "the node has not examined the VM since the state restore"
"""The status message of a VM whose recorded state may be out of date."""


class RestorePause(Value, frozen=True):
    """While this record exists, schedules, off-site copies, pruning and cleanup do not run.

    :param state_at_ms: the time of the newest change in the restored state.
    :param rehearsal: whether the cluster is a copy of a site that still runs. A rehearsal cannot
        be resumed.
    :param running_vms: the sorted UUIDs of the VMs that were running in the restored state.
    """

    state_at_ms: int = 0
    rehearsal: bool = False
    running_vms: tuple[str, ...] = ()


class RecoveryPlan(Value, frozen=True):
    """How far the state has caught up with the data, and what the end of the pause deletes.

    :param is_catching_up: whether a reachable node is still comparing its data with the state.
    :param awaited_nodes: the nodes whose data has not been compared. Nothing is deleted there.
    :param awaited_pools: likewise for pools.
    :param changes: the records that the latest recovery has taken from newer data.
    :param undecided: what is kept until an operator decides.
    :param deleted_vms: the UUIDs of the VMs that seem to have been deleted after the state backup.
    """

    is_catching_up: bool = False
    awaited_nodes: tuple[str, ...] = ()
    awaited_pools: tuple[str, ...] = ()
    changes: tuple[str, ...] = ()
    undecided: tuple[str, ...] = ()
    deletions: tuple[str, ...] = ()
    deleted_vms: tuple[str, ...] = ()


class SetRestorePause(Value, frozen=True, tag="set_restore_pause"):
    """Begins or ends the pause. `state_at_ms` is used only when the pause begins."""

    paused: bool
    state_at_ms: int = 0


class PrepareRestoredState(Value, frozen=True, tag="prepare_restored_state"):
    """Reports that the log was restored in etcd. Only the first node's report resets the state.

    `position` is the end of the restored log.
    """

    state_at_ms: int
    position: DataVersion = UNVERSIONED


class AcknowledgeRestore(Value, frozen=True, tag="acknowledge_restore"):
    """States that the proposer will not report the latest restore of the log again."""


class RaiseIncarnation(Value, frozen=True, tag="raise_incarnation"):
    """Makes this site newer than the incarnation `above`, which has claimed a backup store."""

    above: int


class DeclareLost(Value, frozen=True, tag="declare_lost"):
    """Gives up nodes and pools of the restored state, and keeps the records of their disks."""

    nodes: tuple[str, ...] = ()
    pools: tuple[str, ...] = ()


def is_legacy_unexamined(message: str, node: str) -> bool:
    """Return `VmStatus.unexamined` for a status message from before level 22."""
    return NOT_EXAMINED in message or f"is not available on node {node}" in message
