"""Defines the commands in the Raft log and their encoding.

Applying a command must be deterministic: `apply` reads no clock and generates no random values.
Each command therefore carries the proposer's decisions, any generated IDs, and the time of the
proposal.

A run permit is the exclusive right of one node to run a VM (a fencing token). A CPU baseline is the
CPU model and machine type that all nodes support; field names call it ``platform``. `age_ms`, the
age of the state, is a cluster-wide monotonic clock. The nodes advance that clock from their own
monotonic clocks. A wrong wall clock cannot distort the age.
"""

from __future__ import annotations

import msgspec
from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.model.base import Value
from blixard.model.governing import PolicyRecord, QuotaRecord
from blixard.model.image import ImageRules, Placing
from blixard.model.offsite import (
    BeginOffsiteRun,
    DropOffsiteCopy,
    EndOffsiteRun,
    PutOffsiteCopy,
    RequestOffsiteRun,
)
from blixard.model.operation import (
    DataPathChoice,
    OperationRecord,
    OperationState,
    Progress,
    ReplicaPlanRecord,
    StepRecord,
)
from blixard.model.placement import PlacementRules, RoomRecord
from blixard.model.platform import Platform
from blixard.model.replicated import (
    backup_operations,
    bmc,
    boot_traces,
    ceph_clients,
    crashes,
    deleted_vms,
    ha,
    networks,
    notifications,
    pools,
    rollbacks,
    sessions,
)
from blixard.model.replicated.backup_commands import NoteVmBackups, VmRestored
from blixard.model.replicated.backup_transfers import BackupTransfer
from blixard.model.replicated.catch_up import CatchUp, FinishScan
from blixard.model.replicated.cpus import ReportCpuTopology
from blixard.model.replicated.descriptions import stored_description
from blixard.model.replicated.devices import DropDeviceClass, PutDeviceClass, ReportDevices
from blixard.model.replicated.disk_damage import ReportDiskDamage
from blixard.model.replicated.firmware_state import ReportFirmwareState
from blixard.model.replicated.handover import BeginHandover, CancelHandover, ConfirmHandover
from blixard.model.replicated.health import ReportHealth
from blixard.model.replicated.host_shutdown import ReportHostShutdown
from blixard.model.replicated.live_changes import ReportLiveChange
from blixard.model.replicated.live_copy import CancelLiveCopy, FinishLiveCopy, ReportLiveCopy
from blixard.model.replicated.log_disk import ReportFlushTime
from blixard.model.replicated.logins import LoginChange, ReportLogins
from blixard.model.replicated.lost_disks import ReplaceLostDisk
from blixard.model.replicated.machine_layout import ReportLayout
from blixard.model.replicated.maintenance import (
    AcquireMaintenanceLock,
    ReleaseMaintenanceLock,
    RenewMaintenanceLock,
)
from blixard.model.replicated.members import EnrolmentRecord, MemberPaths, MemberRecord, MemberRole
from blixard.model.replicated.records import (
    ImageRecord,
    NodeRecord,
    TokenRecord,
    VmRecord,
    VmReport,
)
from blixard.model.replicated.secret import Sealed
from blixard.model.replicated.security_groups import DropSecurityGroup, PutSecurityGroup
from blixard.model.replicated.snapshots import SnapshotRecord
from blixard.model.replicated.state_check import CheckState
from blixard.model.replicated.stored_spec import (
    stored,
    stored_image,
    stored_placement_rules,
    stored_rules,
    stored_spec,
)
from blixard.model.restore_pause import (
    AcknowledgeRestore,
    DeclareLost,
    PrepareRestoredState,
    RaiseIncarnation,
    SetRestorePause,
)
from blixard.model.schedule import BeginRun, DropSchedule, EndRun, PutSchedule
from blixard.model.standby import AdvanceReplicas, LoseStandby, ReportStandbys
from blixard.model.verification import ReportVerification
from blixard.model.vm import Power, PowerAction, SnapshotState, VmSpec
from blixard.model.vm_recovery import (
    DeleteOldDisk,
    FinishRecovery,
    KeepOldDisk,
    RebuildVm,
    RecoverVm,
    ReleaseReplica,
    ReportOldDisk,
    ReportSplitBrain,
    ReturnToOldDisk,
)
from blixard.model.volume import VolumeRecord, VolumeReport

FEATURE_LEVEL = 24
"""The feature level of this version. A release has one level, whose rules never change."""
OLDEST_SERVED_LEVEL = 23
"""The feature level of the last release. Below it, a node only waits for the others' upgrade."""


class Initialise(Value, frozen=True, tag="initialise"):
    """The first command of a log. `result_window_ms` is how long request results are kept."""

    cluster_id: str
    result_window_ms: int


class PutNode(Value, frozen=True, tag="put_node"):
    """Registers a node or updates its record. Proposed by the node itself."""

    node: NodeRecord


class CreateVm(Value, frozen=True, tag="create_vm"):
    """Creates a VM whose UUID, node, image and interface addresses are already chosen.

    `volumes` are the volumes to create for its disks. If the VM needs a CPU baseline and the
    cluster has none yet, the command also creates the baseline given in `platform`. Otherwise
    `platform` is UNSET. From level 22 on, `source_tenant` is the tenant that a clone's
    source had when the request was authorized.
    """

    vm: VmRecord
    volumes: tuple[VolumeRecord, ...] = ()
    platform: Platform | UnsetType = UNSET
    source_tenant: str | UnsetType = UNSET


class ChangeVm(Value, frozen=True, tag="change_vm"):
    """Changes a VM's spec, its desired power state, or both, if it is at `expect_revision`.

    If the spec changes `disk_mib`, `disk_bytes` is the new disk size; 0 keeps the size. `volumes`
    are the volumes to create for its disks. `cdrom_sha256` and `drivers_sha256` identify the images
    in `cdrom` and `drivers`. `new_name` renames the VM; `spec` still has the old name.

    `user_data` is the new user-data, None to remove it, or UNSET to keep it. The scheduler builds
    the command with the user-data as clear text in `spec`. Before proposing the command, the node
    encrypts that text and moves it to `user_data`. `logins` is set if the guest has booted.

    `tenant` transfers the VM to another tenant, with its volumes and the images that no other VM
    needs: see :mod:`blixard.state.vm.tenant_transfer`. `platform` is the number of the CPU baseline
    to use from the next start, or 0 for none. `home` is the node to which the VM returns after a
    drain, or '' for none. `again` marks a restart after a host reboot. No capacity limit prevents
    such a restart, because the VM was already running before the reboot.
    """

    uuid: str
    expect_revision: int
    spec: VmSpec
    power: Power | None = None
    stop_force: bool = False
    stop_timeout_seconds: int = 0
    action: PowerAction | None = None
    disk_bytes: int = 0
    volumes: tuple[VolumeRecord, ...] = ()
    cdrom_sha256: str = ""
    new_name: str = ""
    user_data: Sealed | UnsetType | None = UNSET
    platform: int | UnsetType = UNSET
    tenant: str | UnsetType = UNSET
    home: str | UnsetType = UNSET
    again: bool | UnsetType = UNSET
    drivers_sha256: str | UnsetType = UNSET
    backup_transfer: BackupTransfer | UnsetType = UNSET
    logins: LoginChange | UnsetType = UNSET

    def drivers_after(self, vm: VmRecord) -> str | UnsetType:
        """Return the SHA-256 of the drivers image that the VM has after the change."""
        return vm.drivers_sha256 if self.spec.drivers == vm.spec.drivers else self.drivers_sha256


class DeleteVm(Value, frozen=True, tag="delete_vm"):
    """Requests a VM's deletion. The VM's node stops and removes it, then proposes RemoveVm.

    The VM must be at `expect_revision`; 0 matches any revision.
    """

    uuid: str
    stop_force: bool
    stop_timeout_seconds: int
    expect_revision: int = 0


class RemoveVm(Value, frozen=True, tag="remove_vm"):
    """Reports that the VM's node has removed all resources of a VM that was being deleted."""

    uuid: str


class ReportVm(Value, frozen=True, tag="report_vm"):
    """Reports a VM's observed state. Proposed by the VM's node.

    `fenced` means that the guest has failed because the guard killed it when the lease ended.
    """

    uuid: str
    report: VmReport
    unexamined: bool | UnsetType = UNSET
    shutdown_overdue: bool | UnsetType = UNSET
    fenced: bool | UnsetType = UNSET


class PutImage(Value, frozen=True, tag="put_image"):
    """Records an image, or updates its metadata, replica nodes or tenant.

    `owner` is the tenant that the proposing node expects to own the image: the current owner, or
    the future owner of a new image. The command is rejected if the image exists with another owner,
    for example because another tenant has taken the name meanwhile.
    """

    image: ImageRecord
    owner: str | UnsetType = UNSET


class DropImage(Value, frozen=True, tag="drop_image"):
    """Deletes an image's record. Rejected while a VM is based on the image."""

    name: str
    version: str


class CreateToken(Value, frozen=True, tag="create_token"):
    """Adds an API token."""

    token: TokenRecord


class RevokeToken(Value, frozen=True, tag="revoke_token"):
    """Revokes an API token."""

    id: str


class SealVm(Value, frozen=True, tag="seal_vm"):
    """Replaces a VM's clear-text user-data with its encrypted form. Proposed by the VM's node.

    Only logs that version 0.1.0 wrote contain clear-text user-data.
    """

    uuid: str
    user_data: Sealed


class ReportImage(Value, frozen=True, tag="report_image"):
    """Reports that a node's image replica is damaged or missing, or is intact again."""

    sha256: str
    node: str
    damaged: bool


class NoteGuestAccess(Value, frozen=True, tag="note_guest_access"):
    """Records in the audit log that a caller is about to run a command or copy a file in a guest.

    Nothing else in the state changes.

    `subject` identifies the target, as in ``command=/bin/ls`` or ``path=/etc/motd``. It never
    contains arguments, input or file content.
    """

    uuid: str
    subject: str


class CreateVmSnapshot(Value, frozen=True, tag="create_vm_snapshot"):
    """Requests a snapshot of a VM at `expect_revision`. Replaces a failed snapshot of that name."""

    uuid: str
    expect_revision: int
    name: str
    description: str = ""
    disk_only: bool | UnsetType = UNSET


class DeleteVmSnapshot(Value, frozen=True, tag="delete_vm_snapshot"):
    """Requests the deletion of a snapshot of a VM at `expect_revision`."""

    uuid: str
    expect_revision: int
    name: str


class RevertVm(Value, frozen=True, tag="revert_vm"):
    """Requests that a VM at `expect_revision` revert to a snapshot.

    `power` is the VM's desired power state after the revert.
    """

    uuid: str
    expect_revision: int
    snapshot: str
    power: Power


class ReportVmSnapshot(Value, frozen=True, tag="report_vm_snapshot"):
    """Reports a change of a snapshot that was in state `seen`. Proposed by the VM's node.

    If `gone` is true, the snapshot was removed. Otherwise `snapshot` is its new record.
    """

    uuid: str
    seen: SnapshotState
    snapshot: SnapshotRecord
    gone: bool = False


class CreateVolume(Value, frozen=True, tag="create_volume"):
    """Creates a volume whose UUID and node are already chosen."""

    volume: VolumeRecord


class ChangeVolume(Value, frozen=True, tag="change_volume"):
    """Resizes a volume that is at `expect_revision`, and requests its move to `pool`, if set.

    `deletion_protection` is UNSET for no change. `node` requests a move to that node, and the
    volume's own node cancels a move.
    """

    name: str
    expect_revision: int
    size_mib: int
    pool: str | UnsetType = UNSET
    deletion_protection: bool | UnsetType = UNSET
    node: str | UnsetType = UNSET


class EndVolumeMove(Value, frozen=True, tag="end_volume_move"):
    """Reports the result of copying a volume, as it was at `expect_revision`, to another node.

    Proposed by the volume's node. A move with an `error` stays pending. Without `moved` and
    `error`, the move is given up.
    """

    name: str
    uuid: str
    expect_revision: int
    moved: bool = False
    error: str = ""


class ForgetVolumeCopy(Value, frozen=True, tag="forget_volume_copy"):
    """Reports that the proposer has no obsolete copy of a volume that is at `expect_revision`."""

    name: str
    uuid: str
    expect_revision: int


class DeleteVolume(Value, frozen=True, tag="delete_volume"):
    """Requests a volume's deletion.

    The volume's node removes the file, then proposes RemoveVolume.
    """

    name: str
    expect_revision: int


class RemoveVolume(Value, frozen=True, tag="remove_volume"):
    """Reports that the volume's node has removed a volume that was being deleted."""

    name: str
    uuid: str


class ReportVolume(Value, frozen=True, tag="report_volume"):
    """Reports a volume's observed state. Proposed by the volume's node."""

    name: str
    uuid: str
    report: VolumeReport


class GiveAddresses(Value, frozen=True, tag="give_addresses"):
    """Assigns addresses, keyed by MAC, to a VM's interfaces on network `nat`.

    Proposed by the VM's node. The VM must be at `expect_revision`.
    """

    uuid: str
    expect_revision: int
    addresses: dict[str, str]


class ReleaseVolumes(Value, frozen=True, tag="release_volumes"):
    """Reports that a VM has released its detached volumes. Proposed by the VM's node.

    The VM's configuration at `config_revision` lists the disks that stay attached. All other disks
    are gone from both the domain definition and the running guest.
    """

    uuid: str
    config_revision: int


class CloneMade(Value, frozen=True, tag="clone_made"):
    """Reports that the VM's node has finished copying the disks of a clone."""

    uuid: str


class ImportVm(Value, frozen=True, tag="import_vm"):
    """Creates a VM together with its base image, both imported from an archive.

    `volumes` are the volumes to create for its disks. If the VM needs a CPU baseline and the
    cluster has none yet, the command also creates the baseline given in `platform`. Otherwise
    `platform` is UNSET.
    """

    image: ImageRecord
    vm: VmRecord
    volumes: tuple[VolumeRecord, ...] = ()
    platform: Platform | UnsetType = UNSET


class CreateEnrolment(Value, frozen=True, tag="create_enrolment"):
    """Adds an enrolment token, with which hosts can join the cluster."""

    enrolment: EnrolmentRecord


class RevokeEnrolment(Value, frozen=True, tag="revoke_enrolment"):
    """Revokes an enrolment token."""

    id: str


class AdmitMember(Value, frozen=True, tag="admit_member"):
    """Adds a host as a member, and consumes one use of its enrolment token.

    `enrolment` is the token's ID; it is empty for the bootstrap node, which admits itself. `level`
    is the newest feature level that the host supports.
    """

    member: MemberRecord
    level: int
    enrolment: str = ""


class ChangeMember(Value, frozen=True, tag="change_member"):
    """Changes a member's role, addresses or paths. A field that is None or unset is unchanged.

    `paths` holds the member's peer ID and relays, and requires level 15. `standby_addresses`
    requires level 23.
    """

    name: str
    role: MemberRole | None = None
    address: str | None = None
    paths: MemberPaths | UnsetType = UNSET
    standby_addresses: tuple[str, ...] | UnsetType = UNSET


class RemoveMember(Value, frozen=True, tag="remove_member"):
    """Removes a member, and permanently rejects its `id`. A voter must be demoted first.

    `data_lost` accepts the loss of the VMs, volumes and images that only this node has. Without
    `data_lost`, a node that has any of them is not removed. `id` is 0 for a node that already lost
    its membership in a disaster recovery.
    """

    name: str
    id: int
    data_lost: bool = False


class ActivateLevel(Value, frozen=True, tag="activate_level"):
    """Activates a feature level that every member supports. Later commands use this level."""

    level: int


class PutPolicy(Value, frozen=True, tag="put_policy"):
    """Creates or replaces a named authorization policy."""

    policy: PolicyRecord
    before: str | UnsetType | None = UNSET  # if set, the text that is still stored; None: no policy


class DropPolicy(Value, frozen=True, tag="drop_policy"):
    """Deletes the policies stored under a name."""

    name: str


class PutQuota(Value, frozen=True, tag="put_quota"):
    """Sets a tenant's limits."""

    quota: QuotaRecord
    before: QuotaRecord | UnsetType | None = UNSET  # if set, the quota that must still be stored


class DropQuota(Value, frozen=True, tag="drop_quota"):
    """Removes a tenant's own quota."""

    tenant: str


class PlaceImage(Value, frozen=True, tag="place_image"):
    """Sets an image's placement to `after`, if the placement is still `before`."""

    name: str
    version: str
    before: Placing
    after: Placing


class HoldImage(Value, frozen=True, tag="hold_image"):
    """Reports that a node has a fully verified image replica.

    `manifest` is the digest of the image's manifest, or empty.
    """

    sha256: str
    node: str
    manifest: str = ""


class DropReplica(Value, frozen=True, tag="drop_replica"):
    """Requests removal of a node's image replica.

    The node deletes the replica once the command is accepted.

    `confirmed` are the other nodes that have just confirmed that their replicas are intact.
    """

    sha256: str
    node: str
    confirmed: tuple[str, ...]


class SetImageRules(Value, frozen=True, tag="set_image_rules"):
    """Replaces the cluster's rules for image replicas."""

    rules: ImageRules
    before: ImageRules | UnsetType = UNSET  # if set, the rules that must still apply


class NoteSilence(Value, frozen=True, tag="note_silence"):
    """Records that the leader has lost or regained contact with a node."""

    node: str
    silent: bool


class ReportClock(Value, frozen=True, tag="report_clock"):
    """Reports whether the proposer's clock differs from the clocks of most voters."""

    wrong: bool


class PutPlatform(Value, frozen=True, tag="put_platform"):
    """Sets the CPU baseline for new VMs.

    Baselines are numbered consecutively, and `platform` has the next number.
    """

    platform: Platform


class BeginMigration(Value, frozen=True, tag="begin_migration"):
    """Starts the migration of a VM at `expect_revision`. The source node then drives it.

    `forced` is True if an advisory check was overridden; otherwise UNSET. `balancing_reason` is set
    if load balancing starts the migration, which then counts toward the limit per hour.
    """

    operation: OperationRecord
    expect_revision: int
    forced: bool | UnsetType = UNSET
    balancing_reason: str | UnsetType = UNSET


class AdvanceOperation(Value, frozen=True, tag="advance_operation"):
    """Reports the progress of an operation that was in state `seen`. Proposed by a participant.

    When a migration changes to COMPLETING, the right to run the VM (its run permit) is transferred,
    so the VM belongs to the target from then on. `arrived` says whether the target has received the
    complete guest; None keeps the stored value.

    `turn` is the value that the operation's transition counter had when the command was proposed.
    The command is stale if the counter has changed since. `sends` means that the source is about to
    send the guest. A command with `sends` increments the counter, so any earlier command that is
    still in flight is rejected as stale. `data_path` is set only from level 17 on, and
    `replica` from level 17 on. For both, UNSET keeps the stored value.
    """

    id: str
    seen: OperationState
    state: OperationState
    message: str = ""
    progress: Progress | None = None
    arrived: bool | None = None
    turn: int | UnsetType = UNSET
    sends: bool = False
    data_path: DataPathChoice | UnsetType = UNSET
    replica: ReplicaPlanRecord | UnsetType = UNSET


class CancelOperation(Value, frozen=True, tag="cancel_operation"):
    """Requests that an operation be cancelled and rolled back."""

    id: str


class ResolveOperation(Value, frozen=True, tag="resolve_operation"):
    """Lets a migrating VM resume on the target after the source host was fenced.

    The guest must not run on both hosts, so the command needs evidence that it has stopped on the
    source. If `expired_renewal` is UNSET, an operator has confirmed that the source host is off.
    The host may boot again later, because a node confirms with the cluster which VMs it owns before
    starting them.

    From level 15 on, the leader also proposes this command when the source node's lease has
    expired, which means that the node is fenced. `expired_renewal` is then the sequence number of
    the lease's last renewal. The command is rejected if the node has renewed its lease since.
    """

    id: str
    expired_renewal: int | UnsetType = UNSET


class ExpireOperation(Value, frozen=True, tag="expire_operation"):
    """Reports that a migration missed a deadline. Proposed by the leader.

    `seen` and `turn` are the operation's state and transition counter when the deadline passed.
    `cancelled` is true if a cancellation was requested and the source did not act on it in time.
    The migration then counts as cancelled instead of failed.
    """

    id: str
    seen: OperationState
    turn: int
    reason: str
    cancelled: bool = False


class TidyOperation(Value, frozen=True, tag="tidy_operation"):
    """Reports that a node has cleaned up after a finished operation."""

    id: str
    node: str


class SetPlacementRules(Value, frozen=True, tag="set_placement_rules"):
    """Replaces the cluster's placement rules.

    `balancing_author` is the encoded principal of a caller who changes the load balancing settings.
    """

    rules: PlacementRules
    balancing_author: bytes | UnsetType = UNSET
    before: PlacementRules | UnsetType = UNSET  # if set, the rules that must still be stored


class ReportRoom(Value, frozen=True, tag="report_room"):
    """Reports a node's free disk space."""

    room: RoomRecord


class CordonNode(Value, frozen=True, tag="cordon_node"):
    """Cordons a node: it accepts no new VMs and starts none."""

    node: str
    reason: str = ""
    admitted_vms: tuple[str, ...] | UnsetType = UNSET


class UncordonNode(Value, frozen=True, tag="uncordon_node"):
    """Uncordons a node, ends any drain of it, and trusts its host again if that is unstable."""

    node: str


class BeginPlan(Value, frozen=True, tag="begin_plan"):
    """Starts a plan: an operation on several VMs, which the leader drives.

    A plan drains a node, migrates VMs back to a node after a drain, or rebalances the cluster.

    A drain also cordons its node. The command is rejected if another plan is in progress.
    When VMs migrate back to a node, `uncordon` uncordons that node in the same command. If the
    uncordon were a separate command, another caller could migrate a VM to that node before the plan
    starts.
    """

    operation: OperationRecord
    uncordon: bool = False


class AdvancePlan(Value, frozen=True, tag="advance_plan"):
    """Reports the progress of a plan (an operation on several VMs). Proposed by the leader.

    `turn` is the operation's transition counter when the command was proposed. `steps` are the
    changed steps, keyed by index; a new step takes the next index. When a shutdown or start step
    becomes RUNNING, the VM's desired power state is set accordingly. The guest has
    `stop_timeout_seconds` to shut down.
    """

    id: str
    state: OperationState
    turn: int
    steps: dict[int, StepRecord] = {}
    message: str = ""
    stop_timeout_seconds: int = 0


Body = (
    Initialise
    | PutNode
    | CreateVm
    | ChangeVm
    | DeleteVm
    | RemoveVm
    | AcquireMaintenanceLock
    | RenewMaintenanceLock
    | ReleaseMaintenanceLock
    | SetRestorePause
    | DeclareLost
    | PrepareRestoredState
    | AcknowledgeRestore
    | RaiseIncarnation
    | CatchUp
    | FinishScan
    | deleted_vms.SetVmRetention
    | deleted_vms.RetainVm
    | deleted_vms.UndeleteVm
    | deleted_vms.PurgeDeletedVm
    | deleted_vms.RemoveDeletedVm
    | ReportVm
    | PutImage
    | DropImage
    | CreateToken
    | RevokeToken
    | SealVm
    | ReportImage
    | NoteGuestAccess
    | CreateVmSnapshot
    | DeleteVmSnapshot
    | RevertVm
    | ReportVmSnapshot
    | CreateVolume
    | ChangeVolume
    | EndVolumeMove
    | ForgetVolumeCopy
    | DeleteVolume
    | RemoveVolume
    | ReportVolume
    | ReleaseVolumes
    | ReplaceLostDisk
    | ReportLiveCopy
    | FinishLiveCopy
    | CancelLiveCopy
    | ReportLiveChange
    | ReportLogins
    | ReportLayout
    | CloneMade
    | ImportVm
    | NoteVmBackups
    | VmRestored
    | backup_operations.BeginBackupOperation
    | backup_operations.ReportBackupProgress
    | backup_operations.AdvanceBackupOperation
    | backup_operations.CancelBackupOperation
    | backup_operations.AbandonBackupOperation
    | CreateEnrolment
    | RevokeEnrolment
    | AdmitMember
    | ChangeMember
    | RemoveMember
    | ActivateLevel
    | PutPolicy
    | DropPolicy
    | PutQuota
    | DropQuota
    | PutSchedule
    | DropSchedule
    | BeginRun
    | EndRun
    | PutOffsiteCopy
    | DropOffsiteCopy
    | RequestOffsiteRun
    | BeginOffsiteRun
    | EndOffsiteRun
    | PlaceImage
    | HoldImage
    | DropReplica
    | SetImageRules
    | NoteSilence
    | ReportClock
    | ReportHostShutdown
    | CheckState
    | ReportHealth
    | ReportFlushTime
    | BeginHandover
    | ConfirmHandover
    | CancelHandover
    | PutPlatform
    | GiveAddresses
    | BeginMigration
    | AdvanceOperation
    | CancelOperation
    | ResolveOperation
    | ExpireOperation
    | TidyOperation
    | SetPlacementRules
    | ReportRoom
    | CordonNode
    | UncordonNode
    | BeginPlan
    | AdvancePlan
    | ReportStandbys
    | AdvanceReplicas
    | LoseStandby
    | RecoverVm
    | ReturnToOldDisk
    | RebuildVm
    | FinishRecovery
    | ReportOldDisk
    | KeepOldDisk
    | ReleaseReplica
    | DeleteOldDisk
    | ReportSplitBrain
    | ReportDiskDamage
    | rollbacks.RecordCaptures
    | rollbacks.ReportUnknownAges
    | rollbacks.ReportRollback
    | rollbacks.KeepRolledBackDisks
    | ReportFirmwareState
    | ReportVerification
    | ha.RenewLease
    | ha.ArmVms
    | ha.DisarmVms
    | ha.ReleaseLease
    | ha.BanRenewals
    | ha.LiftBan
    | ha.ExpireLease
    | ha.SetHaArmed
    | ha.NoteOutageWait
    | ha.EndFailoverWait
    | ha.NoteHostFailure
    | ha.ForgetHostFailures
    | crashes.RestartCrashedVm
    | bmc.PutBmc
    | bmc.DropBmc
    | bmc.RequestBmcCheck
    | bmc.ReportBmcCheck
    | notifications.PutNotificationTarget
    | notifications.DropNotificationTarget
    | notifications.NoteNotificationTest
    | notifications.ReportEvent
    | notifications.ReportProblems
    | notifications.ReportDelivery
    | sessions.CreateSession
    | sessions.RedeemSignInLink
    | sessions.EndSession
    | pools.PutPool
    | pools.DropPool
    | pools.ReportPool
    | pools.AcceptEmptyPool
    | ceph_clients.InvalidateCephClients
    | ceph_clients.RecordCephClients
    | pools.BeginDiskMove
    | pools.EndDiskMove
    | pools.ForgetObsoleteDisk
    | boot_traces.RecordBootTrace
    | networks.PutNetwork
    | networks.DropNetwork
    | PutSecurityGroup
    | DropSecurityGroup
    | PutDeviceClass
    | DropDeviceClass
    | ReportDevices
    | ReportCpuTopology
)


class Command(Value, frozen=True):
    """One entry of the Raft log.

    `at_ms` is the proposer's clock (Unix ms), `proposer` is the node, and `principal` is the
    authenticated identity, as returned by Principal.describe(). `request_id` is empty for the
    daemon's own commands; otherwise `digest` is a hash of the request, which detects the reuse of
    the ID for another request. `method` (``Service/Method``) and `caller` (the name that the client
    declared) are used only for the audit log.

    `age_ms` is the proposer's current value for the age of the state (a counter of elapsed
    monotonic time). `seen_age_ms` is the value of that counter in the state that the proposer read
    to make its decision. `address` is the caller's IP address. These three fields stay UNSET at
    older feature levels, because members that run an older version cannot decode them.

    `memo` is data that is stored with the result, so that a retried request gets the same reply.
    """

    level: int
    at_ms: int
    proposer: str
    body: Body
    principal: str = ""
    request_id: str = ""
    digest: str = ""
    memo: bytes = b""
    caller: str = ""
    method: str = ""
    age_ms: int | UnsetType = UNSET
    seen_age_ms: int | UnsetType = UNSET
    address: str | UnsetType = UNSET


_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(Command)


def encode(command: Command) -> bytes:
    """Encode a command for the log (MessagePack)."""
    body = command.body
    if isinstance(body, PutImage | ImportVm):
        body = replace(body, image=stored_image(body.image))
        command = replace(command, body=body)
    if isinstance(body, CreateVm | ImportVm):
        command = replace(command, body=replace(body, vm=stored(body.vm)))
    elif isinstance(body, ChangeVm | deleted_vms.UndeleteVm) and body.spec:
        command = replace(command, body=replace(body, spec=stored_spec(body.spec)))
    elif isinstance(body, CatchUp):
        description = stored_description(body.description)
        command = replace(command, body=replace(body, description=description))
    elif isinstance(body, SetImageRules):
        command = replace(command, body=replace(body, rules=stored_rules(body.rules)))
    elif isinstance(body, SetPlacementRules):
        command = replace(command, body=replace(body, rules=stored_placement_rules(body.rules)))
    return _encoder.encode(command)


def decode(data: bytes) -> Command:
    """Decode a log entry.

    :raises msgspec.DecodeError: if the bytes are not a command of this or an older version.
    """
    return _decoder.decode(data)
