"""A schedule's retention applies only to the backups that this very schedule has taken."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.schedule import BackupScheduleSpec, RunRecord, ScheduleRecord
from blixard.model.vm_backup import VmBackup
from blixard.scheduler.backup.ownership import is_owned_by_schedule, scheduled_backup_id

SCHEDULE = ScheduleRecord(BackupScheduleSpec(name="nightly"), tenant="acme", uuid="first")
RUN = RunRecord("nightly", "web", number=1, node="n1", first_ms=1000, began_ms=1000)


@pytest.mark.parametrize(
    ("schedule_fields", "backup_fields", "is_owned"),
    [
        pytest.param({}, {}, True, id="own backup"),
        pytest.param({"tenant": ""}, {}, True, id="schedule of all tenants"),
        pytest.param({"uuid": UNSET}, {}, True, id="schedule of an old version"),
        pytest.param({"uuid": "second"}, {}, False, id="schedule created again"),
        pytest.param({}, {"schedule": ""}, False, id="manual backup"),
        pytest.param({}, {"cluster_id": "other"}, False, id="other cluster"),
        pytest.param({}, {"tenant": "rival"}, False, id="other tenant"),
    ],
)
def test_ownership(
    schedule_fields: dict[str, Any], backup_fields: dict[str, Any], is_owned: bool
) -> None:
    id_ = scheduled_backup_id("c", SCHEDULE, RUN)
    backup = VmBackup(id=id_, uuid="web", schedule="nightly", cluster_id="c", tenant="acme")
    schedule = replace(SCHEDULE, **schedule_fields)
    assert is_owned_by_schedule("c", schedule, replace(backup, **backup_fields)) is is_owned
