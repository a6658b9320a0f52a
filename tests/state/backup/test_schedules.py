"""Rules of backup schedules in combination with other commands."""

from __future__ import annotations

import pytest

from blixard.model.schedule import BackupScheduleSpec, BeginRun, DropSchedule, PutSchedule
from blixard.state.nodes import removal
from tests.state.migration.test_operations import told
from tests.state.placement.test_cordons import cluster, record

SPEC = BackupScheduleSpec(name="nightly", all_vms=True, every_seconds=86400, store="nas")


@pytest.mark.parametrize(
    "change",
    [PutSchedule(spec=SPEC, expect_revision=1), DropSchedule(name="nightly", expect_revision=1)],
    ids=["changed", "deleted"],
)
def test_schedule_can_be_changed_after_its_vm_was_removed_with_its_node(
    change: PutSchedule | DropSchedule,
) -> None:
    state = told(cluster(record("a", node="n2")), PutSchedule(spec=SPEC))
    run = BeginRun(schedule="nightly", uuid="a", number=1, expect_revision=1)
    state = removal.without_node(told(state, run, proposer="n2"), "n2")
    assert not told(state, change).runs
