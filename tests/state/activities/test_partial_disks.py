"""Disks that an activity has yet to complete never count as the best copy of their VM."""

from __future__ import annotations

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import BlixardError
from blixard.model.recovery_point import PointKind
from blixard.model.replicated.live_copy import CancelLiveCopy
from blixard.scheduler.replication.old_disk_return import plan_return, return_advice
from blixard.state.activities.kinds import Activity
from blixard.state.replay_levels import ACTIVITIES_LEVEL
from blixard.state.replication.last_copies import is_needed, vms_with_last_replica_on
from blixard.state.replication.recovery_points import recorded_points
from tests.state.activities.situations import Situation


def without_replica(
    activity: Activity = Activity.LIVE_COPY, level: int = ACTIVITIES_LEVEL
) -> Situation:
    cluster = Situation(activity)
    cluster.edit(standbys=UNSET)
    cluster.state = replace(cluster.state, level=level)
    return cluster


@pytest.mark.parametrize("level", [ACTIVITIES_LEVEL - 1, ACTIVITIES_LEVEL])
@pytest.mark.parametrize("activity", [Activity.LIVE_COPY, Activity.RESTORE])
def test_the_old_disk_ranks_first_and_is_kept(activity: Activity, level: int) -> None:
    state = without_replica(activity, level).state
    best, disks = recorded_points(state, state.vms["web"], state.clock_ms)
    assert (best.kind, disks.is_usable) == (PointKind.OLD_DISK, False)
    assert is_needed(state, state.old_disks["old"])
    assert bool(vms_with_last_replica_on(state, "n3")) is (level == ACTIVITIES_LEVEL)


def test_a_refused_return_names_the_cancellation() -> None:
    cluster = without_replica()
    with pytest.raises(BlixardError, match="first end the copy with vm cancel-copy"):
        plan_return(cluster.state, cluster.vm(), "old", host_is_off=False)


def test_after_the_loss_of_the_new_host_the_advised_return_ends_the_copy() -> None:
    cluster = without_replica()
    cluster.lose_host()
    assert "--old-disk old' (add --host-is-off" in return_advice(cluster.state, cluster.vm())
    cluster.commit(plan_return(cluster.state, cluster.vm(), "old", host_is_off=True).body)
    assert (cluster.vm().node, cluster.vm().live_copy) == ("n3", UNSET)
    assert [old.node for old in cluster.state.old_disks.values() if old.is_damaged] == ["n1"]


def test_with_older_nodes_the_return_follows_a_cancellation() -> None:
    cluster = without_replica(level=ACTIVITIES_LEVEL - 1)
    cluster.lose_host()
    with pytest.raises(BlixardError, match="vm cancel-copy"):
        plan_return(cluster.state, cluster.vm(), "old", host_is_off=True)
    cluster.commit(CancelLiveCopy("web", "copy"))
    cluster.commit(plan_return(cluster.state, cluster.vm(), "old", host_is_off=True).body)
    assert cluster.vm().returning_to == "old"
