"""Work that spans a transfer, or a live restore, stays within its tenant and its quota."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.backup_coverage import RecentBackup
from blixard.model.data_version import UNVERSIONED
from blixard.model.errors import Code
from blixard.model.live_copy import LiveCopyStatus
from blixard.model.operation import OperationKind
from blixard.model.replicated import commands as c
from blixard.model.replicated.backup_operations import BackupOperationRecord, BeginBackupOperation
from blixard.model.replicated.backup_transfers import BackupTransfer
from blixard.model.replicated.live_copy import LiveCopy
from blixard.model.replicated.records import VmReport
from blixard.model.vm import VmState
from blixard.state.access.quotas import tenant_usage
from blixard.state.backup.coverage import with_backup
from blixard.state.backup.live_copies import as_replaced
from tests.support.clusters.records import accepted, refusal, state_with, vm

TRANSFER = c.ChangeVm(uuid="web", expect_revision=1, spec=vm().spec, tenant="blue")


def test_a_failed_clone_holds_up_the_transfer_of_its_source() -> None:
    clone = vm("clone", clone_of="web", report=VmReport(state=VmState.FAILED))
    assert refusal(state_with(vm(), clone), TRANSFER) is Code.FAILED_PRECONDITION


def test_a_running_backup_stays_with_the_former_tenant() -> None:
    running = BackupOperationRecord(
        "op", OperationKind.BACKUP_VM, "n1", "web", "web", "default", "nas", "b1"
    )
    state = accepted(state_with(vm()), BeginBackupOperation(running))
    with_backups = replace(TRANSFER, backup_transfer=BackupTransfer("default", "blue", UNVERSIONED))
    assert refusal(state, with_backups) is Code.FAILED_PRECONDITION
    state = with_backup(accepted(state, TRANSFER), "web", RecentBackup("b1", "nas", 1))
    assert not state.vms["web"].recent_backups


def test_the_vm_that_a_live_restore_replaces_keeps_counting() -> None:
    large = replace(vm(), spec=replace(vm().spec, vcpus=8, memory_mib=8192), disk_bytes=1 << 40)
    before = state_with(large)
    copy = LiveCopy("copy", LiveCopyStatus(), replaced=as_replaced(before, large, ()))
    during = state_with(vm(live_copy=copy))
    assert tenant_usage(during, "default", 22) == tenant_usage(before, "default", 22)
    assert tenant_usage(during, "default", 21) == tenant_usage(state_with(vm()), "default", 21)
