"""Planners pass over a VM whose work would only wait, and would meanwhile occupy a slot."""

from __future__ import annotations

from datetime import UTC

import pytest
from msgspec.structs import replace

from blixard.model.schedule import BackupScheduleSpec, PutSchedule
from blixard.model.vm import Power, VmState
from blixard.scheduler.backup.due import next_backups_on, schedule_statuses
from blixard.scheduler.drain.balance import can_migrate
from blixard.services.tenants.postponed import vm_blocker
from blixard.state.activities.admissions import VM_ADMISSIONS
from blixard.state.activities.kinds import Action, Activity
from tests.state.activities.situations import Situation


@pytest.mark.parametrize("activity", Activity)
def test_a_schedule_begins_only_admitted_backups_and_explains_waits(activity: Activity) -> None:
    cluster, row = Situation(activity), VM_ADMISSIONS[Action.BACK_UP]
    spec = BackupScheduleSpec(name="hourly", vms=("web",), every_seconds=3600)
    cluster.commit(PutSchedule(spec=spec, expect_revision=0))
    state, now_ms = cluster.state, cluster.now_ms + 1000
    assert bool(next_backups_on(state, "n1", now_ms, lambda _: UTC)) is (activity in row.admitted)
    (status,) = schedule_statuses(state, state.schedules["hourly"], now_ms, UTC)
    assert bool(status.message) is (activity not in row.admitted)


@pytest.mark.parametrize("activity", [each for each in Activity if each is not Activity.REVERT])
def test_balancing_chooses_only_admitted_migrations(activity: Activity) -> None:
    cluster = Situation(activity)
    cluster.edit(power=Power.RUNNING, report=replace(cluster.vm().report, state=VmState.RUNNING))
    is_admitted = activity in VM_ADMISSIONS[Action.MIGRATE].admitted
    assert can_migrate(cluster.state, cluster.vm(), ()) is is_admitted


@pytest.mark.parametrize("activity", VM_ADMISSIONS[Action.DELETE].refused)
def test_the_removal_of_a_tenant_postpones_a_refused_deletion(activity: Activity) -> None:
    cluster = Situation(activity)
    assert activity in vm_blocker(cluster.state, cluster.vm())
