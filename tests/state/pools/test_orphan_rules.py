"""Disks and domains that the state explains are not offered for deletion as orphans."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from blixard.model.operation import OperationKind, OperationState
from blixard.model.pool import DiskLocation
from blixard.model.replicated.backup_operations import BackupOperationRecord
from blixard.model.replicated.deleted_vms import DeletedVmRecord
from blixard.state.pools import orphans
from tests.support.clusters.records import ON_NAS, old_disk, state_with, vm, volume
from tests.support.migration.operations import migration_record


def test_pool_expects_disks_that_are_stored_arriving_or_leaving() -> None:
    state = state_with(
        vm("stored", root_location=ON_NAS),
        DeletedVmRecord(vm("retained", root_location=ON_NAS)),
        volume("arriving", file_location=DiskLocation(target="nas")),
        volume("leaving", file_location=DiskLocation(obsolete="nas")),
        volume("local"),
    )
    assert orphans.expected_in(state, "nas") == {"stored", "retained", "arriving", "leaving"}


@pytest.mark.parametrize(
    ("kind", "phase", "is_restoring"),
    [
        (OperationKind.RESTORE_VM, OperationState.TRANSFERRING, True),
        (OperationKind.RESTORE_VM, OperationState.FAILED, False),
        (OperationKind.BACKUP_VM, OperationState.TRANSFERRING, False),
    ],
)
def test_only_a_running_restore_has_unrecorded_disks(
    kind: OperationKind, phase: OperationState, is_restoring: bool
) -> None:
    record = BackupOperationRecord("op", kind, "n1", "web", "web", "acme", "nas", "b1", state=phase)
    assert orphans.is_restoring(state_with(backup_operations={"op": record})) is is_restoring


MIGRATION = migration_record("move", "web", target="n2")
FAILED_MIGRATION = replace(MIGRATION, state=OperationState.FAILED, left_on=("n2",))


@pytest.mark.parametrize(
    ("records", "is_misplaced"),
    [
        pytest.param([vm()], True, id="unexplained"),
        pytest.param([vm(), old_disk()], True, id="after the cleanup of a failover"),
        pytest.param([], False, id="unknown VM"),
        pytest.param([vm(node="n2")], False, id="own VM"),
        pytest.param([vm(moving="move"), MIGRATION], False, id="migrating"),
        pytest.param([vm(), FAILED_MIGRATION], False, id="left by a migration"),
        pytest.param([vm(), old_disk(paths=())], False, id="left by a failover"),
    ],
)
def test_misplaced_domain(records: list[object], is_misplaced: bool) -> None:
    assert orphans.is_misplaced(state_with(*records), "web", "n2") is is_misplaced
