"""The rules that retain and purge deleted VMs, and that delete volumes."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.drill import DrillOrigin
from blixard.model.errors import Code
from blixard.model.live_copy import LiveCopyStatus
from blixard.model.replicated import commands as c
from blixard.model.replicated.deleted_vms import (
    DeletedVmRecord,
    PurgeDeletedVm,
    RemoveDeletedVm,
    RetainVm,
    UndeleteVm,
)
from blixard.model.replicated.disk_damage import DiskDamageRecord
from blixard.model.replicated.live_copy import LiveCopy
from blixard.model.replicated.records import VmReport
from blixard.model.replicated.snapshots import SnapshotRecord, SnapshotScope
from blixard.model.vm import SnapshotState
from blixard.state.replay_levels import RETAINED_DAMAGE_LEVEL, RETAINED_SNAPSHOTS_LEVEL
from blixard.state.vm import retention
from tests.support.clusters.records import (
    NOW_MS,
    ROOT_DAMAGE,
    accepted,
    refusal,
    state_with,
    vm,
    volume,
)

READY = SnapshotRecord("ready", state=SnapshotState.READY)


@pytest.mark.parametrize(
    ("fields", "seconds"),
    [
        ({}, 60),
        ({"deleting": True, "retention_seconds": 5}, 5),
        ({"clone_of": "source"}, UNSET),
        ({"drill": DrillOrigin("drill", "source")}, UNSET),
        ({"live_copy": LiveCopy("copy", LiveCopyStatus())}, UNSET),
    ],
)
def test_only_a_vm_with_its_own_data_is_retained(fields: dict[str, Any], seconds: object) -> None:
    assert retention.seconds_for(state_with(vm_retention_seconds=60), vm(**fields)) == seconds


def test_retained_vm_has_its_expiry_volumes_and_damage() -> None:
    damage = (*ROOT_DAMAGE, DiskDamageRecord("data", "has a damaged header"))
    web = vm("web", "data", deleting=True, retention_seconds=60, disk_damage=damage)

    def retained(level: int) -> DeletedVmRecord:
        state = state_with(web, volume(uuid="v1"), level=level)
        return accepted(state, RetainVm("web", size_bytes=1)).deleted_vms["web"]

    deleted = retained(RETAINED_DAMAGE_LEVEL)
    assert (deleted.expires_at_ms, deleted.volumes) == (NOW_MS + 60_000, {"data": "v1"})
    assert deleted.vm.disk_damage == damage
    assert retained(RETAINED_DAMAGE_LEVEL - 1).vm.disk_damage == ROOT_DAMAGE


def test_only_complete_snapshots_without_volumes_are_retained() -> None:
    snapshots = (READY, replace(READY, name="with-volume"), SnapshotRecord("unfinished"))
    scope = SnapshotScope(later_volumes=("data",))
    web = vm(
        "web", "data", snapshots=snapshots, snapshot_scopes={"ready": scope, "unfinished": scope}
    )
    retained = retention.at_rest(web, RETAINED_SNAPSHOTS_LEVEL)
    assert (retained.snapshots, retained.snapshot_scopes) == ((READY,), {"ready": scope})
    earlier_level = RETAINED_SNAPSHOTS_LEVEL - 1
    assert retention.at_rest(web, earlier_level).snapshots is UNSET
    assert retention.at_rest(vm(snapshots=(READY,)), earlier_level).snapshots == (READY,)


@pytest.mark.parametrize(
    ("filters", "uuids"),
    [
        ({}, {"first", "second", "db", "web"}),
        ({"name": "web"}, {"first", "second", "web"}),
        ({"name": "web", "uuid": "first"}, {"first"}),
        ({"name": "web", "tenant": "acme"}, {"second"}),
    ],
)
def test_search_for_deleted_vms_applies_every_filter(
    filters: dict[str, str], uuids: set[str]
) -> None:
    deleted = map(DeletedVmRecord, [vm(uuid="first"), vm(uuid="second", tenant="acme"), vm("db")])
    state = state_with(*deleted, vm(deleting=True, retention_seconds=60), vm("existing"))
    assert {found.vm.uuid for found in retention.find(state, **filters)} == uuids


def test_delayed_purge_is_refused() -> None:
    purge = PurgeDeletedVm("web", expect_revision=1)
    assert refusal(state_with(DeletedVmRecord(vm(revision=3))), purge) is Code.CONFLICT
    assert refusal(state_with(), purge) is Code.CONFLICT


def test_purge_during_the_deletion_cancels_the_retention() -> None:
    state = state_with(vm(deleting=True, retention_seconds=60))
    state = accepted(state, PurgeDeletedVm("web", expect_revision=1))
    assert state.vms["web"] == vm(deleting=True, revision=2)
    assert refusal(state, RetainVm("web", size_bytes=1)) is Code.CONFLICT


def test_only_its_node_removes_a_deleted_vm_and_only_after_a_purge() -> None:
    state, remove = state_with(DeletedVmRecord(vm())), RemoveDeletedVm("web")
    assert refusal(state, remove) is Code.FAILED_PRECONDITION
    state = accepted(state, PurgeDeletedVm("web", expect_revision=1))
    assert refusal(state, remove, "n2") is Code.PERMISSION_DENIED
    assert refusal(accepted(state, remove), remove) is Code.FAILED_PRECONDITION


@pytest.mark.parametrize(
    ("records", "code"),
    [
        pytest.param([volume(revision=2)], Code.CONFLICT, id="changed"),
        pytest.param([volume(deletion_protection=True)], Code.FAILED_PRECONDITION, id="protected"),
        pytest.param([volume(), vm(detaching=("data",))], Code.FAILED_PRECONDITION, id="in use"),
        pytest.param([volume()], None, id="free"),
    ],
)
def test_volume_deletion(records: list[object], code: Code | None) -> None:
    assert refusal(state_with(*records), c.DeleteVolume("data", expect_revision=1)) is code


def test_vm_is_not_retained_while_retention_is_off() -> None:
    assert retention.seconds_for(state_with(), vm()) is UNSET


@pytest.mark.parametrize(("home", "kept"), [("n2", "n2"), ("removed", UNSET)])
def test_undeleted_vm_keeps_only_a_home_that_exists(home: str, kept: object) -> None:
    state = state_with(DeletedVmRecord(vm(home=home, report=VmReport())))
    assert accepted(state, UndeleteVm("web", 1, "web")).vms["web"].home == kept


def test_volume_deletion_outdates_concurrent_changes() -> None:
    state = accepted(state_with(volume()), c.DeleteVolume("data", expect_revision=1))
    assert state.volumes["data"] == volume(deleting=True, revision=2)
