"""The dependencies that the daemon passes to the code that takes and prunes backups."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Protocol

from blixard.aiokit.watermark import Watch
from blixard.backups.stores import BackupStores
from blixard.hypervisor.bulk.budget import BulkBudget
from blixard.hypervisor.contract.checkpoints import CheckpointBackend
from blixard.model.data_version import DataVersion
from blixard.model.errors import BlixardError
from blixard.model.offsite import OffsiteCopyRecord
from blixard.model.replicated.commands import Body
from blixard.model.replicated.records import Outcome, VmRecord
from blixard.model.schedule import ScheduleRecord
from blixard.model.vm_backup import VmBackup
from blixard.reconcile.backup.operations import BackupOperations
from blixard.reconcile.captures import CaptureMarkers
from blixard.reconcile.images.replicas import ImageReplicas
from blixard.reconcile.pending_changes import PendingChanges
from blixard.security.secretbox import SecretBox
from blixard.state.cluster import ClusterState


@dataclass(frozen=True, kw_only=True)
class BackupPorts:
    """The dependencies of a backup, whether an API call or a schedule starts the backup.

    `state` contains the resources of all tenants. `propose` commits a command on behalf of this
    node. `hypervisor`, `captures` and `pending_changes` raise UNAVAILABLE until the hypervisor is
    available.
    """

    node: str
    state: Callable[[], ClusterState]
    watch: Watch
    read_index: Callable[[], Awaitable[int]]
    propose: Callable[[Body], Awaitable[Outcome]]
    now_ms: Callable[[], int]
    log_position: Callable[[], DataVersion]
    stores: BackupStores
    bulk: BulkBudget
    images: ImageReplicas
    hypervisor: Callable[[], CheckpointBackend]
    captures: Callable[[], CaptureMarkers]
    pending_changes: Callable[[], PendingChanges]
    find_lost_disks: Callable[[str], Awaitable[None]]
    secrets: Callable[[], SecretBox]
    operations: BackupOperations


class ScheduleAuthorizer(Protocol):
    """Authorizes the actions of a schedule or an off-site copy, and audits each denial.

    The actions are checked against the policies that apply to the author of the schedule or copy.
    """

    async def check_backup(self, schedule: ScheduleRecord, vm: VmRecord) -> None:
        """Raise PERMISSION_DENIED unless the schedule may back up the VM."""

    async def deletable(
        self, schedule: ScheduleRecord, vm: VmRecord, backups: Sequence[VmBackup]
    ) -> tuple[list[VmBackup], BlixardError | None]:
        """Return the backups that the schedule may delete, and an error if a policy protects any.

        :raises BlixardError: PERMISSION_DENIED if the schedule may delete no backup of the VM.
        """

    async def protected_ids(self, copy: OffsiteCopyRecord, backups: Sequence[VmBackup]) -> set[str]:
        """Return the IDs of the backups that the off-site copy must not delete."""
