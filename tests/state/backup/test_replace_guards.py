"""When a restore may replace the disks of an existing VM."""

from __future__ import annotations

from typing import Any

import pytest

from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.disk_damage import MISSING, DiskDamageRecord
from blixard.model.replicated.records import Restoring, VmRecord, VmReport
from blixard.model.replicated.snapshots import SnapshotRecord
from blixard.model.vm import SnapshotState
from tests.support.clusters.records import (
    ON_NAS,
    RUNNING,
    accepted,
    image,
    refusal,
    state_with,
    unreachable,
    vm,
    volume,
)

LOST = (DiskDamageRecord("", MISSING),)
PROTECTED = {"deletion_protection": True}
SNAPSHOTS = (SnapshotRecord("before", state=SnapshotState.READY),)


def restore(node: str = "n1", **fields: Any) -> c.ImportVm:
    restoring = Restoring("restore", "store", "b1", revision=1, **fields)
    return c.ImportVm(image(holders=(node,)), vm(node=node, restoring=restoring, report=VmReport()))


@pytest.mark.parametrize(
    "fields",
    [{"spec": PROTECTED}, {"snapshots": SNAPSHOTS}, {"report": VmReport()}],
    ids=["protected", "snapshots", "being created"],
)
def test_obstacle_counts_only_while_the_disk_exists(fields: dict[str, Any]) -> None:
    assert refusal(state_with(vm(**fields)), restore()) is Code.FAILED_PRECONDITION
    assert refusal(state_with(vm(disk_damage=LOST, **fields)), restore()) is None


def test_running_guest_is_not_replaced_even_if_its_disk_is_lost() -> None:
    state = state_with(vm(disk_damage=LOST, **RUNNING))
    assert refusal(state, restore()) is Code.FAILED_PRECONDITION


def test_source_of_an_unfinished_clone_is_not_replaced() -> None:
    state = state_with(vm(), vm("clone", clone_of="web", report=VmReport()))
    assert refusal(state, restore()) is Code.FAILED_PRECONDITION


def test_protected_volume_is_not_replaced() -> None:
    state = state_with(vm("web", "data"), volume(deletion_protection=True))
    assert refusal(state, restore(volumes=("data",))) is Code.FAILED_PRECONDITION
    assert "data" in accepted(state, restore()).volumes


@pytest.mark.parametrize(
    "record", [vm("other"), vm(revision=2), vm(node="n2")], ids=["deleted", "changed", "moved"]
)
def test_vm_that_changed_during_the_restore_is_not_replaced(record: VmRecord) -> None:
    state = state_with(record, unreachable("n1"))
    assert refusal(state, restore()) is Code.CONFLICT
    assert refusal(state, restore("n2", host_is_off=True), "n2") is Code.CONFLICT


def test_shared_disk_of_an_unreachable_node_is_not_replaced() -> None:
    takeover = restore("n2", host_is_off=True)
    assert refusal(state_with(vm(), unreachable("n1")), takeover, "n2") is None
    shared = state_with(vm(root_location=ON_NAS), unreachable("n1"))
    assert refusal(shared, takeover, "n2") is Code.FAILED_PRECONDITION
