"""Requests and replies for the pause after a state restore."""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.restore_pause import RecoveryPlan, RestorePause


class GetRestorePauseRequest(Value, frozen=True):
    pass


class SetRestorePauseRequest(Value, frozen=True):
    """Ends the pause if `resume` is set, and otherwise begins a pause."""

    resume: bool = False
    dry_run: bool = False


class RestorePauseReply(Value, frozen=True):
    """`pause` is None if the cluster is not paused."""

    pause: RestorePause | None = None
    changed: bool = False
    plan: RecoveryPlan | None = None


class DeclareLostRequest(Value, frozen=True):
    """Gives up what will not come back after a state restore, so that its VMs can be restored.

    :param hosts_are_off: confirms that the hosts of all nodes that have not joined again are off.
        Their VMs and volumes are assigned to the other nodes.
    :param pools: the pools to delete. Their disks count as lost. Unknown names are ignored.
    """

    hosts_are_off: bool = False
    pools: tuple[str, ...] = ()
