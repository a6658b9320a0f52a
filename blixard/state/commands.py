"""The command table: the rule, audit description and restrictions of each command type.

To add a command, define its class, add the class to `Body` in
:mod:`blixard.model.replicated.commands`, write its rule, and add a row here.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from blixard.model import offsite as o
from blixard.model import schedule as s
from blixard.model import vm_recovery as recovery
from blixard.model.replicated import backup_operations as backup_commands
from blixard.model.replicated import bmc, deleted_vms, ha
from blixard.model.replicated import commands as c
from blixard.model.replicated import notifications as n
from blixard.model.replicated import pools as pool_commands
from blixard.model.replicated import rollbacks as rollback_commands
from blixard.model.replicated.backup_commands import NoteVmBackups, VmRestored
from blixard.model.replicated.boot_traces import RecordBootTrace
from blixard.model.replicated.catch_up import CatchUp, FinishScan
from blixard.model.replicated.ceph_clients import InvalidateCephClients, RecordCephClients
from blixard.model.replicated.cpus import ReportCpuTopology
from blixard.model.replicated.crashes import RestartCrashedVm
from blixard.model.replicated.devices import DropDeviceClass, PutDeviceClass, ReportDevices
from blixard.model.replicated.disk_damage import ReportDiskDamage
from blixard.model.replicated.firmware_state import ReportFirmwareState
from blixard.model.replicated.handover import BeginHandover, CancelHandover, ConfirmHandover
from blixard.model.replicated.health import ReportHealth
from blixard.model.replicated.host_shutdown import ReportHostShutdown
from blixard.model.replicated.live_changes import ReportLiveChange
from blixard.model.replicated.live_copy import CancelLiveCopy, FinishLiveCopy, ReportLiveCopy
from blixard.model.replicated.log_disk import ReportFlushTime
from blixard.model.replicated.logins import ReportLogins
from blixard.model.replicated.lost_disks import ReplaceLostDisk
from blixard.model.replicated.machine_layout import ReportLayout
from blixard.model.replicated.maintenance import (
    AcquireMaintenanceLock,
    ReleaseMaintenanceLock,
    RenewMaintenanceLock,
)
from blixard.model.replicated.networks import DropNetwork, PutNetwork
from blixard.model.replicated.security_groups import DropSecurityGroup, PutSecurityGroup
from blixard.model.replicated.sessions import CreateSession, EndSession, RedeemSignInLink
from blixard.model.replicated.state_check import CheckState
from blixard.model.restore_pause import (
    AcknowledgeRestore,
    DeclareLost,
    PrepareRestoredState,
    RaiseIncarnation,
    SetRestorePause,
)
from blixard.model.standby import AdvanceReplicas, LoseStandby, ReportStandbys
from blixard.model.verification import ReportVerification
from blixard.state import (
    audit_descriptions,
    disk_moves,
    failover,
    feature_levels,
    liveness,
    notifications,
    old_disk_return,
    rebuild,
    undelete,
)
from blixard.state.access import policies, quotas, sessions, tokens
from blixard.state.backup import coverage, imports, live_copies, offsite, restores, schedules
from blixard.state.backup import operations as backup_operations
from blixard.state.cluster import ClusterState
from blixard.state.cpus import inventory as cpu_inventory
from blixard.state.devices import records as devices
from blixard.state.ha import arming, bmcs, host_failures, leases, waits
from blixard.state.images import boot_traces, replicas
from blixard.state.images import records as images
from blixard.state.migration import drain as drain_rules
from blixard.state.migration import operations
from blixard.state.network import records as networks
from blixard.state.network import security_groups
from blixard.state.nodes import (
    clock_skew,
    enrolments,
    health,
    host_shutdown,
    incarnations,
    log_disks,
    maintenance,
    members,
    nodes,
    restore_pause,
    site_losses,
    state_check,
)
from blixard.state.placement import capacity, cordons, platforms
from blixard.state.pools import ceph_clients
from blixard.state.pools import records as pools
from blixard.state.recovery import catch_up
from blixard.state.replication import old_disks, replaced_disks, split_brains
from blixard.state.replication import replicas as replica_rules
from blixard.state.vm import (
    addresses,
    clones,
    crashes,
    disk_damage,
    empty_pools,
    firmware_state,
    handover,
    live_changes,
    logins,
    lost_disks,
    machine_layout,
    permits,
    retention,
    rollbacks,
    snapshots,
    verification,
    volume_moves,
    volumes,
)
from blixard.state.vm import lifecycle as vms


def _allow_any_proposer(state: ClusterState, command: c.Command, body: object) -> None:
    """Allow any node to propose the command, for a caller or on its own behalf."""


class CommandSpec(NamedTuple):
    """The rule, audit description and restrictions of one command type.

    `rule` returns the next state and the key of the affected record. `audit_resource` names the
    resource for the audit log. If `audit_resource` is empty, the command is not audited. That is
    used for routine reports, such as a node's reports on its guests or the leader's reports on
    nodes. `audit_fields` returns the audit record's fields. `check_proposer` refuses nodes that may
    not propose the command.
    """

    rule: Callable[[ClusterState, c.Command, Any], tuple[ClusterState, str]]
    audit_resource: str | Callable[[ClusterState, Any], str]
    audit_fields: Callable[[ClusterState, c.Command, Any], tuple[str, ...]] = (
        audit_descriptions.no_fields
    )
    check_proposer: Callable[[ClusterState, c.Command, Any], None] = _allow_any_proposer


COMMANDS: Mapping[type, CommandSpec] = {
    c.Initialise: CommandSpec(nodes.initialise, "cluster/{0.cluster_id}"),
    c.PutNode: CommandSpec(nodes.put, "node/{0.node.name}", check_proposer=nodes.check_proposer),
    c.CreateVm: CommandSpec(vms.create, "vm/{0.vm.name}", audit_descriptions.creation_fields),
    c.ChangeVm: CommandSpec(
        vms.change, audit_descriptions.vm_resource, audit_descriptions.change_vm_fields
    ),
    c.DeleteVm: CommandSpec(
        vms.delete, audit_descriptions.vm_resource, audit_descriptions.deletion_fields
    ),
    c.RemoveVm: CommandSpec(
        vms.remove, audit_descriptions.vm_resource, check_proposer=permits.check_proposer
    ),
    DeclareLost: CommandSpec(
        site_losses.declare_lost,
        "cluster/recovery",
        site_losses.audit_fields,
    ),
    AcquireMaintenanceLock: CommandSpec(
        maintenance.acquire,
        "cluster/maintenance",
        maintenance.acquire_audit_fields,
    ),
    RenewMaintenanceLock: CommandSpec(maintenance.renew, ""),
    ReleaseMaintenanceLock: CommandSpec(
        maintenance.release,
        "cluster/maintenance",
        maintenance.release_audit_fields,
    ),
    PrepareRestoredState: CommandSpec(incarnations.prepare_restored_state, "cluster/recovery"),
    AcknowledgeRestore: CommandSpec(incarnations.acknowledge_restore, ""),
    RaiseIncarnation: CommandSpec(incarnations.raise_incarnation, "cluster/recovery"),
    CatchUp: CommandSpec(
        catch_up.catch_up,
        "cluster/recovery",
        catch_up.audit_fields,
        catch_up.check_proposer,
    ),
    FinishScan: CommandSpec(catch_up.finish_scan, "", check_proposer=catch_up.check_proposer),
    SetRestorePause: CommandSpec(
        restore_pause.set_pause,
        "cluster/recovery",
        restore_pause.audit_fields,
    ),
    deleted_vms.SetVmRetention: CommandSpec(
        retention.set_retention,
        "cluster/retention",
        retention.audit_fields,
    ),
    deleted_vms.RetainVm: CommandSpec(
        retention.retain,
        audit_descriptions.vm_resource,
        retention.audit_fields,
        check_proposer=permits.check_proposer,
    ),
    deleted_vms.UndeleteVm: CommandSpec(
        undelete.undelete,
        retention.audit_resource,
        retention.audit_fields,
    ),
    deleted_vms.PurgeDeletedVm: CommandSpec(
        retention.purge,
        retention.audit_resource,
        retention.audit_fields,
    ),
    deleted_vms.RemoveDeletedVm: CommandSpec(
        retention.remove,
        retention.audit_resource,
        retention.audit_fields,
        check_proposer=retention.check_proposer,
    ),
    c.ReportVm: CommandSpec(vms.report, "", check_proposer=permits.check_proposer),
    c.PutImage: CommandSpec(
        images.put,
        "image/{0.image.key}",
        audit_descriptions.put_image_fields,
        check_proposer=images.check_importing_proposer,
    ),
    c.DropImage: CommandSpec(
        images.drop, "image/{0.name}:{0.version}", audit_descriptions.deletion_fields
    ),
    c.CreateToken: CommandSpec(
        tokens.create, "token/{0.token.id}", audit_descriptions.create_token_fields
    ),
    c.RevokeToken: CommandSpec(
        tokens.revoke, "token/{0.id}", audit_descriptions.revoke_token_fields
    ),
    CreateSession: CommandSpec(
        sessions.create,
        "session/{0.token.id}",
        audit_descriptions.create_session_fields,
    ),
    RedeemSignInLink: CommandSpec(
        sessions.redeem, "session/{0.id}", audit_descriptions.session_fields
    ),
    EndSession: CommandSpec(sessions.end, "session/{0.id}", audit_descriptions.session_fields),
    c.SealVm: CommandSpec(
        vms.encrypt_user_data, audit_descriptions.vm_resource, check_proposer=permits.check_proposer
    ),
    c.ReportImage: CommandSpec(
        images.report,
        audit_descriptions.image_resource,
        audit_descriptions.image_replica_fields,
        check_proposer=images.check_replica_proposer,
    ),
    c.NoteGuestAccess: CommandSpec(
        vms.audit_guest_access,
        audit_descriptions.vm_resource,
        audit_descriptions.guest_access_fields,
        check_proposer=permits.check_proposer,
    ),
    c.CreateVmSnapshot: CommandSpec(
        snapshots.create, audit_descriptions.vm_resource, audit_descriptions.snapshot_fields
    ),
    c.DeleteVmSnapshot: CommandSpec(
        snapshots.delete, audit_descriptions.vm_resource, audit_descriptions.snapshot_fields
    ),
    c.RevertVm: CommandSpec(
        snapshots.revert, audit_descriptions.vm_resource, audit_descriptions.revert_fields
    ),
    c.ReportVmSnapshot: CommandSpec(snapshots.report, "", check_proposer=permits.check_proposer),
    c.CreateVolume: CommandSpec(
        volumes.create, "volume/{0.volume.name}", audit_descriptions.creation_fields
    ),
    c.ChangeVolume: CommandSpec(
        volumes.change, "volume/{0.name}", audit_descriptions.resize_fields
    ),
    c.EndVolumeMove: CommandSpec(
        volume_moves.end,
        "volume/{0.name}",
        volume_moves.audit_fields,
        check_proposer=volumes.check_proposer,
    ),
    c.ForgetVolumeCopy: CommandSpec(volume_moves.forget_copy, ""),
    c.DeleteVolume: CommandSpec(
        volumes.delete, "volume/{0.name}", audit_descriptions.deletion_fields
    ),
    c.RemoveVolume: CommandSpec(
        volumes.remove, "volume/{0.name}", check_proposer=volumes.check_proposer
    ),
    c.ReportVolume: CommandSpec(volumes.report, "", check_proposer=volumes.check_proposer),
    ReportLayout: CommandSpec(machine_layout.report, "", check_proposer=permits.check_proposer),
    ReportLiveChange: CommandSpec(live_changes.report, "", check_proposer=permits.check_proposer),
    ReportLogins: CommandSpec(
        logins.report, logins.audit_resource, logins.audit_fields, permits.check_proposer
    ),
    c.ReleaseVolumes: CommandSpec(
        volumes.release, audit_descriptions.vm_resource, check_proposer=permits.check_proposer
    ),
    c.CloneMade: CommandSpec(
        clones.finish_clone, audit_descriptions.vm_resource, check_proposer=permits.check_proposer
    ),
    c.ImportVm: CommandSpec(
        imports.import_vm,
        "vm/{0.vm.name}",
        imports.audit_fields,
        check_proposer=images.check_importing_proposer,
    ),
    NoteVmBackups: CommandSpec(
        coverage.note_backups, restores.audit_resource, restores.audit_fields
    ),
    VmRestored: CommandSpec(restores.finish_restore, "", check_proposer=permits.check_proposer),
    backup_commands.BeginBackupOperation: CommandSpec(
        backup_operations.begin,
        backup_operations.audit_resource,
        backup_operations.audit_fields,
    ),
    backup_commands.ReportBackupProgress: CommandSpec(
        backup_operations.report_progress,
        "",
        check_proposer=backup_operations.check_proposer,
    ),
    backup_commands.AdvanceBackupOperation: CommandSpec(
        backup_operations.advance,
        backup_operations.audit_resource,
        backup_operations.audit_fields,
        check_proposer=backup_operations.check_proposer,
    ),
    backup_commands.CancelBackupOperation: CommandSpec(
        backup_operations.cancel,
        backup_operations.audit_resource,
        backup_operations.audit_fields,
    ),
    backup_commands.AbandonBackupOperation: CommandSpec(
        backup_operations.abandon,
        backup_operations.audit_resource,
        backup_operations.audit_fields,
    ),
    c.CreateEnrolment: CommandSpec(
        enrolments.create, "enrolment/{0.enrolment.id}", audit_descriptions.enrolment_fields
    ),
    c.RevokeEnrolment: CommandSpec(enrolments.revoke, "enrolment/{0.id}"),
    c.AdmitMember: CommandSpec(
        members.admit, "member/{0.member.name}", audit_descriptions.admit_member_fields
    ),
    c.ChangeMember: CommandSpec(
        members.change, "member/{0.name}", audit_descriptions.change_member_fields
    ),
    c.RemoveMember: CommandSpec(
        members.remove, "member/{0.name}", audit_descriptions.remove_member_fields
    ),
    c.ActivateLevel: CommandSpec(feature_levels.activate, "level/{0.level}"),
    c.PutPolicy: CommandSpec(
        policies.put,
        "policy/{0.policy.name}",
        audit_descriptions.policy_fields,
    ),
    c.DropPolicy: CommandSpec(policies.drop, "policy/{0.name}", audit_descriptions.deletion_fields),
    c.PutQuota: CommandSpec(quotas.put, "quota/{0.quota.tenant}", audit_descriptions.quota_fields),
    c.DropQuota: CommandSpec(quotas.drop, "quota/{0.tenant}", audit_descriptions.deletion_fields),
    s.PutSchedule: CommandSpec(schedules.put, "schedule/{0.spec.name}", schedules.put_audit_fields),
    s.DropSchedule: CommandSpec(
        schedules.drop,
        "schedule/{0.name}",
        audit_descriptions.deletion_fields,
    ),
    s.BeginRun: CommandSpec(schedules.begin_run, "", check_proposer=permits.check_proposer),
    s.EndRun: CommandSpec(
        schedules.end_run,
        audit_descriptions.vm_resource,
        schedules.end_run_audit_fields,
        permits.check_proposer,
    ),
    o.PutOffsiteCopy: CommandSpec(
        offsite.put, "offsite-copy/{0.spec.name}", offsite.put_audit_fields
    ),
    o.DropOffsiteCopy: CommandSpec(
        offsite.drop,
        "offsite-copy/{0.name}",
        audit_descriptions.deletion_fields,
    ),
    o.RequestOffsiteRun: CommandSpec(
        offsite.request_run,
        "offsite-copy/{0.name}",
        offsite.request_audit_fields,
    ),
    o.BeginOffsiteRun: CommandSpec(offsite.begin_run, ""),
    o.EndOffsiteRun: CommandSpec(
        offsite.end_run,
        "offsite-copy/{0.name}",
        offsite.end_run_audit_fields,
    ),
    c.PlaceImage: CommandSpec(
        replicas.set_placement,
        "image/{0.name}:{0.version}",
        audit_descriptions.image_placement_fields,
    ),
    c.HoldImage: CommandSpec(
        replicas.add_replica,
        audit_descriptions.image_resource,
        audit_descriptions.image_replica_fields,
        check_proposer=images.check_replica_proposer,
    ),
    c.DropReplica: CommandSpec(
        replicas.drop,
        audit_descriptions.image_resource,
        check_proposer=images.check_replica_proposer,
    ),
    c.SetImageRules: CommandSpec(
        replicas.set_rules,
        "cluster/images",
        audit_descriptions.image_rules_fields,
    ),
    RecordBootTrace: CommandSpec(
        boot_traces.record,
        boot_traces.audit_resource,
        boot_traces.audit_fields,
        check_proposer=boot_traces.check_proposer,
    ),
    c.NoteSilence: CommandSpec(liveness.record_liveness, ""),
    CheckState: CommandSpec(
        state_check.mark,
        state_check.audit_resource,
        state_check.audit_fields,
    ),
    ReportHostShutdown: CommandSpec(host_shutdown.report, ""),
    c.ReportClock: CommandSpec(clock_skew.report, ""),
    ReportFlushTime: CommandSpec(log_disks.report, ""),
    ReportHealth: CommandSpec(health.report, ""),
    c.PutPlatform: CommandSpec(
        platforms.put,
        "cluster/platform",
        audit_descriptions.platform_fields,
    ),
    c.GiveAddresses: CommandSpec(addresses.assign, "", check_proposer=permits.check_proposer),
    c.BeginMigration: CommandSpec(
        operations.begin,
        "vm/{0.operation.name}",
        audit_descriptions.begin_migration_fields,
    ),
    c.AdvanceOperation: CommandSpec(
        operations.advance,
        audit_descriptions.operation_resource,
        audit_descriptions.advance_operation_fields,
        check_proposer=operations.check_participant_proposer,
    ),
    c.CancelOperation: CommandSpec(
        operations.cancel,
        audit_descriptions.operation_resource,
        audit_descriptions.cancel_operation_fields,
    ),
    c.ResolveOperation: CommandSpec(
        operations.resolve,
        audit_descriptions.operation_resource,
        audit_descriptions.resolve_operation_fields,
    ),
    c.ExpireOperation: CommandSpec(
        operations.expire,
        audit_descriptions.operation_resource,
        operations.expire_audit_fields,
    ),
    c.TidyOperation: CommandSpec(
        operations.record_cleanup,
        "",
        check_proposer=operations.check_cleanup_proposer,
    ),
    c.SetPlacementRules: CommandSpec(
        capacity.set_rules,
        "cluster/placement",
        audit_descriptions.placement_rules_fields,
    ),
    c.ReportRoom: CommandSpec(
        capacity.report_disk_space,
        "",
        check_proposer=capacity.check_proposer,
    ),
    c.CordonNode: CommandSpec(cordons.cordon, "node/{0.node}", audit_descriptions.cordon_fields),
    c.UncordonNode: CommandSpec(
        drain_rules.uncordon,
        "node/{0.node}",
        audit_descriptions.uncordon_fields,
    ),
    c.BeginPlan: CommandSpec(
        drain_rules.begin,
        audit_descriptions.begin_plan_resource,
        audit_descriptions.begin_plan_fields,
    ),
    c.AdvancePlan: CommandSpec(
        drain_rules.advance,
        audit_descriptions.advance_plan_resource,
        audit_descriptions.advance_plan_fields,
    ),
    ReportStandbys: CommandSpec(replica_rules.report, "", check_proposer=permits.check_proposer),
    AdvanceReplicas: CommandSpec(replica_rules.advance, ""),
    LoseStandby: CommandSpec(
        replica_rules.record_loss,
        "",
        check_proposer=replica_rules.check_proposer,
    ),
    ReportLiveCopy: CommandSpec(live_copies.report, "", check_proposer=permits.check_proposer),
    FinishLiveCopy: CommandSpec(
        live_copies.finish,
        audit_descriptions.vm_resource,
        live_copies.audit_fields,
        check_proposer=permits.check_proposer,
    ),
    CancelLiveCopy: CommandSpec(
        live_copies.cancel,
        audit_descriptions.vm_resource,
        live_copies.audit_fields,
    ),
    ReplaceLostDisk: CommandSpec(
        lost_disks.replace_lost_disk,
        lost_disks.audit_resource,
        lost_disks.audit_fields,
    ),
    ReportDiskDamage: CommandSpec(
        disk_damage.report,
        audit_descriptions.vm_resource,
        disk_damage.audit_fields,
        permits.check_proposer,
    ),
    rollback_commands.RecordCaptures: CommandSpec(
        rollbacks.record_captures,
        "",
        check_proposer=permits.check_proposer,
    ),
    rollback_commands.ReportUnknownAges: CommandSpec(
        replaced_disks.keep_possibly_newer_replicas,
        "",
        check_proposer=permits.check_proposer,
    ),
    rollback_commands.ReportRollback: CommandSpec(
        rollbacks.report,
        audit_descriptions.vm_resource,
        rollbacks.report_audit_fields,
        permits.check_proposer,
    ),
    rollback_commands.KeepRolledBackDisks: CommandSpec(
        replaced_disks.keep_rolled_back,
        audit_descriptions.vm_resource,
        rollbacks.keep_audit_fields,
    ),
    ReportFirmwareState: CommandSpec(
        firmware_state.report,
        audit_descriptions.vm_resource,
        firmware_state.audit_fields,
        permits.check_proposer,
    ),
    ReportVerification: CommandSpec(
        verification.report,
        verification.audit_resource,
        verification.audit_fields,
        permits.check_proposer,
    ),
    recovery.RecoverVm: CommandSpec(
        failover.fail_over,
        audit_descriptions.vm_resource,
        failover.audit_fields,
    ),
    recovery.ReturnToOldDisk: CommandSpec(
        old_disk_return.return_to_old_disk,
        audit_descriptions.vm_resource,
        old_disk_return.audit_fields,
    ),
    recovery.RebuildVm: CommandSpec(
        rebuild.rebuild,
        audit_descriptions.vm_resource,
        rebuild.audit_fields,
    ),
    recovery.FinishRecovery: CommandSpec(
        failover.finish,
        audit_descriptions.vm_resource,
        failover.finish_audit_fields,
        check_proposer=permits.check_proposer,
    ),
    recovery.ReportOldDisk: CommandSpec(
        old_disks.report, "", check_proposer=old_disks.check_proposer
    ),
    recovery.KeepOldDisk: CommandSpec(
        replaced_disks.keep,
        "",
        check_proposer=replaced_disks.check_proposer,
    ),
    recovery.ReleaseReplica: CommandSpec(replaced_disks.release_replica, ""),
    recovery.ReportSplitBrain: CommandSpec(
        split_brains.report,
        split_brains.audit_resource,
        split_brains.audit_fields,
        check_proposer=old_disks.check_proposer,
    ),
    recovery.DeleteOldDisk: CommandSpec(
        old_disks.delete,
        old_disks.audit_resource,
        old_disks.audit_fields,
    ),
    BeginHandover: CommandSpec(
        handover.begin,
        audit_descriptions.vm_resource,
        handover.begin_audit_fields,
    ),
    ConfirmHandover: CommandSpec(
        handover.confirm,
        audit_descriptions.vm_resource,
        check_proposer=permits.check_proposer,
    ),
    CancelHandover: CommandSpec(handover.cancel, audit_descriptions.vm_resource),
    ha.RenewLease: CommandSpec(leases.renew, ""),
    ha.ArmVms: CommandSpec(arming.arm, ""),
    ha.DisarmVms: CommandSpec(arming.disarm, ""),
    ha.ReleaseLease: CommandSpec(arming.release, ""),
    ha.BanRenewals: CommandSpec(leases.ban, "node/{0.node}"),
    ha.LiftBan: CommandSpec(leases.lift_ban, "node/{0.node}"),
    ha.NoteOutageWait: CommandSpec(waits.note_outage, ""),
    ha.EndFailoverWait: CommandSpec(waits.end, "cluster/ha", waits.end_audit_fields),
    ha.NoteHostFailure: CommandSpec(host_failures.note, "node/{0.node}"),
    ha.ForgetHostFailures: CommandSpec(
        host_failures.forget, "cluster/ha", host_failures.forget_audit_fields
    ),
    ha.ExpireLease: CommandSpec(leases.expire, "node/{0.node}", leases.expire_audit_fields),
    RestartCrashedVm: CommandSpec(
        crashes.restart,
        audit_descriptions.vm_resource,
        crashes.audit_fields,
        check_proposer=permits.check_proposer,
    ),
    bmc.PutBmc: CommandSpec(bmcs.put, "node/{0.node}", bmcs.put_audit_fields),
    bmc.DropBmc: CommandSpec(bmcs.drop, "node/{0.node}"),
    bmc.RequestBmcCheck: CommandSpec(bmcs.request_check, "node/{0.node}"),
    bmc.ReportBmcCheck: CommandSpec(
        bmcs.report_check, bmcs.report_audit_resource, bmcs.report_audit_fields
    ),
    n.PutNotificationTarget: CommandSpec(
        notifications.put_target,
        "notification-target/{0.target.spec.name}",
        notifications.put_audit_fields,
    ),
    n.DropNotificationTarget: CommandSpec(
        notifications.drop_target, "notification-target/{0.name}"
    ),
    n.NoteNotificationTest: CommandSpec(notifications.audit_only, "notification-target/{0.name}"),
    n.ReportEvent: CommandSpec(notifications.report_event, ""),
    n.ReportProblems: CommandSpec(notifications.report_problems, ""),
    n.ReportDelivery: CommandSpec(notifications.report_delivery, ""),
    pool_commands.PutPool: CommandSpec(pools.put, "pool/{0.spec.name}", pools.put_audit_fields),
    pool_commands.DropPool: CommandSpec(
        pools.drop, "pool/{0.name}", audit_descriptions.deletion_fields
    ),
    pool_commands.ReportPool: CommandSpec(pools.report, ""),
    pool_commands.AcceptEmptyPool: CommandSpec(
        empty_pools.accept,
        "pool/{0.name}",
        empty_pools.audit_fields,
    ),
    InvalidateCephClients: CommandSpec(ceph_clients.invalidate, ""),
    RecordCephClients: CommandSpec(ceph_clients.record, ""),
    pool_commands.BeginDiskMove: CommandSpec(
        disk_moves.begin, "", check_proposer=disk_moves.check_proposer
    ),
    pool_commands.EndDiskMove: CommandSpec(
        disk_moves.end,
        disk_moves.audit_resource,
        disk_moves.audit_fields,
        check_proposer=disk_moves.check_proposer,
    ),
    pool_commands.ForgetObsoleteDisk: CommandSpec(
        disk_moves.forget_obsolete,
        "",
        check_proposer=disk_moves.check_proposer,
    ),
    PutNetwork: CommandSpec(networks.put, "network/{0.spec.name}", networks.put_audit_fields),
    DropNetwork: CommandSpec(
        networks.drop,
        "network/{0.name}",
        audit_descriptions.deletion_fields,
    ),
    PutDeviceClass: CommandSpec(
        devices.put, "device-class/{0.spec.name}", devices.put_audit_fields
    ),
    DropDeviceClass: CommandSpec(
        devices.drop,
        "device-class/{0.name}",
        audit_descriptions.deletion_fields,
    ),
    ReportDevices: CommandSpec(devices.report, ""),
    ReportCpuTopology: CommandSpec(cpu_inventory.report, ""),
    PutSecurityGroup: CommandSpec(
        security_groups.put,
        "security-group/{0.spec.name}",
        security_groups.put_audit_fields,
    ),
    DropSecurityGroup: CommandSpec(
        security_groups.drop,
        "security-group/{0.name}",
        audit_descriptions.deletion_fields,
    ),
    ha.SetHaArmed: CommandSpec(arming.set_armed, "cluster/ha", arming.set_armed_audit_fields),
}
