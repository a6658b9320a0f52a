"""Maps each API method to its handler."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from blixard.services.access.policies_quotas import PolicyService, QuotaService
from blixard.services.access.tokens import TokenService
from blixard.services.audit.service import AuditService
from blixard.services.backup import schedules
from blixard.services.backup import service as vm_backup
from blixard.services.backup.restore import RestoreService
from blixard.services.backup.restore_volume import VolumeRestoreService
from blixard.services.base.context import Request
from blixard.services.capacity_warnings import minding_room
from blixard.services.cluster import certificates, enrolments, placement_rules, platform
from blixard.services.cluster import join as joining
from blixard.services.cluster.members import MemberService
from blixard.services.cluster.service import ClusterService
from blixard.services.cluster.state_backup import backup_state
from blixard.services.cluster.transports import get_transport_status
from blixard.services.guest import agent
from blixard.services.images import distribution
from blixard.services.images import replicas as image_copies
from blixard.services.images import transfers as image_transfers
from blixard.services.images.export import export_vm_image
from blixard.services.images.imports import ImageImports
from blixard.services.images.orphan_sweep import Arrivals
from blixard.services.images.service import ImageService
from blixard.services.importing.adopt import discard_foreign_domain, list_foreign_domains
from blixard.services.importing.export import export_vm
from blixard.services.migration import drain as nodes
from blixard.services.migration import estimate as operation_forecast
from blixard.services.migration import operations as operation
from blixard.services.replication import failover, old_disks
from blixard.services.tenant_warnings import minding_tenants
from blixard.services.vm.service import VmService
from blixard.services.vm.snapshots import SnapshotService
from blixard.services.vm.start_without_quorum import start_vm_alone
from blixard.services.vm.volumes import VolumeService
from blixard.services.vm.warnings import advised, advised_at_last


def handlers(
    readiness: Callable[[], str], arrivals: Arrivals
) -> Mapping[str, Callable[[Request, Any], Any]]:
    """Return the handlers, indexed by method key."""
    vm, image, cluster, token, audit = (
        VmService(arrivals),
        ImageService(arrivals),
        ClusterService(readiness),
        TokenService(),
        AuditService(),
    )
    imports, snapshots = ImageImports(arrivals), SnapshotService()
    volume, member = VolumeService(), MemberService()
    policies, quotas = PolicyService(), QuotaService()
    found: dict[str, Callable[..., Any]] = {
        "VmService/CreateVm": advised(vm.create_vm),
        "VmService/UpdateVm": advised(vm.update_vm),
        "VmService/ApplyVm": advised(vm.apply_vm),
        "VmService/StartVm": vm.start_vm,
        "VmService/StopVm": vm.stop_vm,
        "VmService/DeleteVm": vm.delete_vm,
        "VmService/ListVms": vm.list_vms,
        "VmService/GetVmStatus": vm.get_vm_status,
        "VmService/WaitVm": vm.wait_vm,
        "VmService/ReadVmConsole": vm.read_vm_console,
        "VmImageService/ShareVmImage": imports.share_vm_image,
        "VmImageService/UploadVmImage": imports.upload_vm_image,
        "VmImageService/GetVmImageUpload": imports.get_vm_image_upload,
        "VmImageService/ApplyVmImage": image.apply_vm_image,
        "VmImageService/GetVmImage": image.get_vm_image,
        "VmImageService/ListVmImages": image.list_vm_images,
        "VmImageService/DeleteVmImage": image.delete_vm_image,
        "VmImageService/FetchVmImage": imports.fetch_vm_image,
        "VmImageService/VerifyVmImage": image.verify_vm_image,
        "VmImageService/ExportVmImage": export_vm_image,
        "VmImageService/PrefetchVmImage": distribution.prefetch_vm_image,
        "VmImageService/PinVmImage": distribution.pin_vm_image,
        "VmImageService/ReplicateVmImage": distribution.replicate_vm_image,
        "VmImageService/DropVmImageCopy": image_copies.drop_vm_image_copy,
        "VmImageService/ListVmImageCopies": image_copies.list_vm_image_copies,
        "VmImageService/ListImageTransfers": image_transfers.list_image_transfers,
        "VmImageService/WatchImageTransfers": image_transfers.watch_image_transfers,
        "VmImageService/CancelImageTransfer": image_transfers.cancel_image_transfer,
        "ClusterService/GetPlatform": platform.get_platform,
        "ClusterService/RaisePlatform": platform.raise_platform,
        "ClusterService/GetPlacementRules": placement_rules.get_placement_rules,
        "ClusterService/SetPlacementRules": placement_rules.set_placement_rules,
        "ClusterService/GetImageRules": distribution.get_image_rules,
        "ClusterService/SetImageRules": distribution.set_image_rules,
        "ClusterService/GetClusterStatus": cluster.get_cluster_status,
        "ClusterService/HealthCheck": cluster.health_check,
        "ClusterService/JoinCluster": joining.join_cluster,
        "ClusterService/RenewCertificate": joining.renew_certificate,
        "NodeService/ListNodes": cluster.list_nodes,
        "NodeService/EnterCluster": joining.enter_cluster,
        "NodeService/LeaveCluster": joining.leave_cluster,
        "NodeService/StartVmAlone": start_vm_alone,
        "NodeService/CordonNode": nodes.cordon_node,
        "NodeService/UncordonNode": nodes.uncordon_node,
        "NodeService/DrainNode": nodes.drain_node,
        "NodeService/ReturnVms": nodes.return_vms,
        "ClusterService/BalanceCluster": nodes.balance_cluster,
        "TokenService/CreateToken": token.create_token,
        "TokenService/ListTokens": token.list_tokens,
        "TokenService/RevokeToken": token.revoke_token,
        "VmService/PauseVm": vm.pause_vm,
        "VmService/ResumeVm": vm.resume_vm,
        "VmService/RestartVm": vm.restart_vm,
        "VmService/ResetVm": vm.reset_vm,
        "VmService/OpenVmConsole": vm.open_vm_console,
        "AuditService/ListAuditEvents": audit.list_audit_events,
        "AuditService/VerifyAudit": audit.verify_audit,
        "VmService/ExecInVm": agent.exec_in_vm,
        "VmService/CopyToVm": agent.copy_to_vm,
        "VmService/CopyFromVm": agent.copy_from_vm,
        "VmService/OpenVmDisplay": vm.open_vm_display,
        "VmService/CreateVmSnapshot": snapshots.create_vm_snapshot,
        "VmService/DeleteVmSnapshot": snapshots.delete_vm_snapshot,
        "VmService/RevertVmSnapshot": snapshots.revert_vm_snapshot,
        "VmService/ListVmSnapshots": snapshots.list_vm_snapshots,
        "VmService/WaitVmSnapshot": snapshots.wait_vm_snapshot,
        "VolumeService/CreateVolume": volume.create_volume,
        "VolumeService/ResizeVolume": volume.resize_volume,
        "VolumeService/DeleteVolume": volume.delete_volume,
        "VolumeService/ApplyVolume": volume.apply_volume,
        "VolumeService/GetVolume": volume.get_volume,
        "VolumeService/ListVolumes": volume.list_volumes,
        "VmService/CloneVm": advised(vm.clone_vm),
        "VmService/RenameVm": vm.rename_vm,
        "VmService/ExportVm": export_vm,
        "VmService/ImportVm": advised(vm.import_vm),
        "VmService/ListForeignDomains": list_foreign_domains,
        "VmService/AdoptVm": advised_at_last(vm.adopt_vm),
        "VmService/DiscardForeignDomain": discard_foreign_domain,
        "VmService/BackupVm": vm_backup.backup_vm,
        "VmService/ListVmBackups": vm_backup.list_vm_backups,
        "VmService/VerifyVmBackups": vm_backup.verify_vm_backups,
        "VmService/DeleteVmBackups": vm_backup.delete_vm_backups,
        "VmService/RestoreVm": RestoreService(arrivals).restore_vm,
        "VmService/RestoreVmDisk": VolumeRestoreService(arrivals).restore_vm_disk,
        "VmService/ListVmBackupStores": vm_backup.list_vm_backup_stores,
        "VmService/InitVmBackupStore": vm_backup.init_vm_backup_store,
        "MemberService/ListMembers": member.list_members,
        "MemberService/SetMemberRole": member.set_member_role,
        "MemberService/RemoveMember": member.remove_member,
        "MemberService/TransferLeadership": member.transfer_leadership,
        "MemberService/CreateEnrolment": enrolments.create_enrolment,
        "MemberService/ListEnrolments": enrolments.list_enrolments,
        "MemberService/RevokeEnrolment": enrolments.revoke_enrolment,
        "MemberService/BackupState": backup_state,
        "PolicyService/ListPolicies": policies.list_policies,
        "PolicyService/SetPolicy": policies.set_policy,
        "PolicyService/DeletePolicy": policies.delete_policy,
        "PolicyService/CheckPolicy": policies.check_policy,
        "QuotaService/SetTenantQuota": quotas.set_tenant_quota,
        "QuotaService/GetTenantQuota": quotas.get_tenant_quota,
        "QuotaService/ListTenantQuotas": quotas.list_tenant_quotas,
        "QuotaService/RemoveTenantQuota": quotas.remove_tenant_quota,
        "BackupScheduleService/SetBackupSchedule": schedules.set_backup_schedule,
        "BackupScheduleService/GetBackupSchedule": schedules.get_backup_schedule,
        "BackupScheduleService/ListBackupSchedules": schedules.list_backup_schedules,
        "BackupScheduleService/DeleteBackupSchedule": schedules.delete_backup_schedule,
        "BackupScheduleService/PruneBackupSchedule": schedules.prune_backup_schedule,
        "MemberService/GetMemberCertificate": certificates.get_member_certificate,
        "MemberService/RenewMemberCertificate": certificates.renew_member_certificate,
        "MemberService/GetTransportStatus": get_transport_status,
        "MemberService/LocateMember": member.locate_member,
        "VmService/MigrateVm": operation.migrate_vm,
        "OperationService/ListOperations": operation.list_operations,
        "OperationService/GetOperation": operation.get_operation,
        "OperationService/FollowOperation": operation.follow_operation,
        "OperationService/CancelOperation": operation.cancel_operation,
        "OperationService/ResolveOperation": operation.resolve_operation,
        "OperationService/AdmitMigration": operation.admit_migration,
        "OperationService/MeasureVm": operation_forecast.measure_vm,
        "VmService/RecoverVm": failover.recover_vm,
        "OperationService/CheckVmDisks": failover.check_vm_disks,
        "NodeService/ListOldDisks": old_disks.list_old_disks,
        "NodeService/DeleteOldDisk": old_disks.delete_old_disk,
    }
    return {key: minding_room(key, minding_tenants(key, handle)) for key, handle in found.items()}
