"""Fields give the cause of a report. Only the reports of older levels are read by their text."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.standby import DAMAGED, LoseStandby, ReplicaFault, StandbyRecord
from blixard.reconcile.replication.plan import replica_error_after
from blixard.replication.index import ReplicaDamagedError
from blixard.services.views.records import status
from blixard.state.feature_levels import with_level
from blixard.state.nodes.state_restore import restored
from blixard.state.replay_levels import REPORT_CAUSES_LEVEL
from tests.support.clusters.ha_model import HaCluster

LEVELS = [REPORT_CAUSES_LEVEL - 1, REPORT_CAUSES_LEVEL]


@pytest.mark.parametrize("level", LEVELS)
def test_a_restored_vm_is_unexamined_also_after_an_upgrade(level: int) -> None:
    cluster = HaCluster()
    cluster.add_vm()
    state = restored(replace(cluster.state, level=level))
    assert (state.vms["web"].unexamined is UNSET) is (level < REPORT_CAUSES_LEVEL)
    state = with_level(state, REPORT_CAUSES_LEVEL)
    assert status(state.vms["web"], state).unexamined


def test_damage_outlasts_other_errors() -> None:
    replica = StandbyRecord("n2")
    for failure in (
        ReplicaDamagedError(Path("disk"), "is missing"),
        BlixardError(Code.UNAVAILABLE, "timed out"),
    ):
        error, fault = replica_error_after(replica, failure)
        replica = replace(replica, error=error, fault=fault)
        assert replica.is_damaged


def test_the_wording_of_a_replica_error_decides_nothing() -> None:
    full = BlixardError(Code.RESOURCE_EXHAUSTED, DAMAGED, reason=Reason.NODE_FULL)
    assert replica_error_after(StandbyRecord("n2"), full)[1] is ReplicaFault.FULL
    cluster = HaCluster()
    cluster.add_vm()
    cluster.commit(LoseStandby("web", "n2", "c", "other words", ReplicaFault.DAMAGED), "n2")
    assert cluster.vm().kept_standbys[0].is_damaged
