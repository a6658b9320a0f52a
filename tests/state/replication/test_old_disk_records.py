"""The record of an old disk lasts as long as its files, and tells how new its data is."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.live_copy import LiveCopyStatus
from blixard.model.replicated.live_copy import LiveCopy
from blixard.model.replicated.records import VmRecord
from blixard.model.vm_recovery import DeleteOldDisk
from blixard.state.replay_levels import ACTIVITIES_LEVEL, OLD_DISK_RETURN_LEVEL
from blixard.state.replication import old_disks
from tests.support.clusters.records import (
    NOW_MS,
    ROOT_DAMAGE,
    accepted,
    old_disk,
    recovery,
    refusal,
    replica,
    state_with,
    unreachable,
    vm,
    volume,
)

RETURNING = recovery(old_disk="old", awaits_old_disk=True)
VOLUME_PATH = "/data/volumes/old/data.qcow2"


@pytest.mark.parametrize(
    ("web", "others", "data_at_ms"),
    [
        pytest.param(vm(recovery=recovery()), [], NOW_MS, id="reachable"),
        pytest.param(vm(), [unreachable("n1")], 500, id="unreachable"),
        pytest.param(
            vm(standbys=(replica(taken_at_ms=600),)), [unreachable("n1")], 600, id="newer replica"
        ),
        pytest.param(vm(recovery=recovery(awaits_takeover=True)), [], 50, id="never started"),
    ],
)
def test_age_of_the_data(web: VmRecord, others: list[object], data_at_ms: int) -> None:
    state = state_with(web, *others, level=OLD_DISK_RETURN_LEVEL)
    (record,) = old_disks.record_old_disk(state, web, "n1", ()).old_disks.values()
    assert record.data_at_ms == data_at_ms


def test_interrupted_return_sets_the_same_old_disk_aside_again() -> None:
    web = vm(node="n2", recovery=RETURNING)
    state = state_with(web, old_disk())
    assert dict(old_disks.record_old_disk(state, web, "n2", ()).old_disks) == {
        "old": old_disk(paths=())
    }
    assert old_disks.record_old_disk(state, web, "n3", ()).old_disks["old"] == old_disk()
    not_begun = state_with(web, old_disk(), old_disk(id="in the way", paths=()))
    assert old_disks.record_old_disk(not_begun, web, "n2", ()).old_disks == not_begun.old_disks


def test_return_leaves_the_volumes_that_the_vm_did_not_take() -> None:
    state = state_with(old_disk(paths=(*old_disk().paths, VOLUME_PATH)))
    without_volume = old_disks.after_return(state, vm(recovery=RETURNING))
    assert without_volume.old_disks["old"].paths == (VOLUME_PATH,)
    assert not old_disks.after_return(state, vm("web", "data", recovery=RETURNING)).old_disks


def test_deletion_of_a_returning_vm_deletes_the_old_disk() -> None:
    state = old_disks.after_return(state_with(old_disk()), vm(recovery=RETURNING, deleting=True))
    assert state.old_disks["old"].deleting


@pytest.mark.parametrize(
    ("fields", "is_blocked"),
    [
        ({}, True),
        ({"vm": "other", "volumes": {"data": "data"}}, True),
        ({"vm": "other"}, False),
        ({"node": "n3"}, False),
        ({"paths": (VOLUME_PATH,)}, False),
    ],
)
def test_files_that_are_not_set_aside_must_not_be_overwritten(
    fields: dict[str, Any], is_blocked: bool
) -> None:
    state = state_with(volume(), replace(old_disk(paths=()), **fields))
    assert bool(old_disks.old_files_blocker(state, vm("web", "data"), "n2")) is is_blocked


def test_newest_old_disk_belongs_to_the_vm_and_the_node() -> None:
    state = state_with(
        old_disk(),
        old_disk(id="older", at_ms=99),
        old_disk(id="deleting", at_ms=101, deleting=True),
        old_disk(id="other VM", at_ms=101, vm="other"),
        old_disk(id="other node", at_ms=101, node="n3"),
    )
    assert old_disks.newest_old_disk(state, "web", "n2") == old_disk()


def test_old_disk_cannot_be_deleted_during_the_return_to_it() -> None:
    state = state_with(vm(node="n2", recovery=RETURNING), old_disk(), old_disk(id="other"))
    assert refusal(state, DeleteOldDisk("old")) is Code.FAILED_PRECONDITION
    assert refusal(state, DeleteOldDisk("other")) is None
    assert refusal(state, DeleteOldDisk("unknown")) is Code.NOT_FOUND


def test_data_is_given_up_only_on_request_and_then_stays_given_up() -> None:
    state = state_with(old_disk())
    for requested, recorded in ((UNSET, UNSET), (True, True), (UNSET, True)):
        state = accepted(state, DeleteOldDisk("old", data_lost=requested))
        assert state.old_disks["old"] == old_disk(deleting=True, data_lost=recorded)


@pytest.mark.parametrize(
    ("fields", "level"),
    [
        ({"disk_damage": ROOT_DAMAGE}, OLD_DISK_RETURN_LEVEL),
        ({"live_copy": LiveCopy("copy", LiveCopyStatus())}, ACTIVITIES_LEVEL),
    ],
)
def test_damaged_and_partial_disks_are_marked_from_their_feature_level(
    fields: dict[str, Any], level: int
) -> None:
    for active in (level - 1, level):
        state = old_disks.record_old_disk(state_with(level=active), vm(**fields), "n1", ())
        assert [old.is_damaged for old in state.old_disks.values()] == [active == level]


def test_old_disk_of_a_deleted_vm_can_be_deleted() -> None:
    assert accepted(state_with(old_disk()), DeleteOldDisk("old")).old_disks["old"].deleting
