"""Lists every RPC method with the properties that transports, clients and request handling need.

A method's handler and validation rules are declared in the `rpcs` module of its package under
`blixard.services`. Transports need no change for a new method.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum
from typing import NamedTuple

from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.requests import policies as g
from blixard.model.transport import ServiceGroup


class Kind(StrEnum):
    """The streaming pattern of a call."""

    UNARY = "unary"
    SERVER_STREAM = "server_stream"
    UPLOAD = "upload"  # one request followed by a byte stream; one reply
    BIDIRECTIONAL = "bidirectional"  # two concurrent streams; the first request is sent at once


class Effect(StrEnum):
    """The effect of a call, which determines whether the call may be retried."""

    READ = "read"  # changes nothing
    REPLICATED = "replicated"  # idempotent when retried with the same request ID
    LOCAL = "local"  # acts on one node; never retried, on the same node or on another


class Routing(StrEnum):
    """The node that executes a call, regardless of which node receives the call.

    In the comments below, `name`, `node` and `version` are fields of the request.
    """

    HERE = "here"  # the receiving node
    LEADER = "leader"  # the leader, whose decisions are based on the latest state
    VM_NODE = "vm_node"  # the node of the VM `name`
    MEMBER = "member"  # the node `name`, or the receiving node if `name` is empty
    IMAGE_NODE = "image_node"  # a node that stores the image `name`:`version`, if there is any
    EVERY = "every"  # the receiving node, which also gathers data from the other nodes
    NODE = "node"  # the node `node`, or the receiving node if `node` is empty
    STORE_NODE = "store_node"  # the node `node`, or the node of the VM `name` if `node` is empty


class ResourceKind(StrEnum):
    """What a request refers to, which determines the resource that authorization checks."""

    CLUSTER = "cluster"
    NODE = "node"  # the node `name`
    VM = "vm"  # the VM `name`, `vm_name` or `spec.name`
    DELETED_VM = "deleted_vm"  # the deleted VM that `name`, `uuid` and `tenant` select
    BACKUPS = "backups"  # the VM that the backups were taken of, which may no longer exist
    VOLUME = "volume"  # the volume `name`
    IMAGE = "image"  # the image `name`:`version`, or the image with the content `sha256`
    IMAGE_LIST = "image_list"  # any number of images; `name` is only a filter
    OPERATION = "operation"  # the VM or node of the operation `id`
    SCHEDULE = "schedule"  # the backup schedule `name` or `spec.name`
    SECURITY_GROUP = "security_group"  # the security group `name` or `spec.name`


@dataclass(frozen=True, kw_only=True)
class Method:
    """A row of the method table.

    - `permission`: a permission from `blixard.security.policy`.
    - `waits`: the call can last as long as the caller wants, so a node that shuts down ends the
      call.
    - `needs_quorum`: false for a method that needs only the local node and its own view of the
      cluster.
    - `group`: the category of traffic, which selects the preferred transport (gRPC or QUIC) when a
      node forwards the call.
    - `equivalents`: set for a declarative method such as ApplyVm. It lists the keys of the
      imperative methods that make the same changes, such as CreateVm. A caller who is allowed to
      make a change with those methods is also allowed to make it with the declarative method.
    """

    service: str
    name: str
    request: type[Value]
    reply: type[Value]
    permission: str
    effect: Effect
    kind: Kind = Kind.UNARY
    waits: bool = False
    where: Routing = Routing.HERE
    needs_quorum: bool = True
    group: ServiceGroup = ServiceGroup.STATUS
    resource: ResourceKind = ResourceKind.CLUSTER
    equivalents: tuple[str, ...] = ()

    @property
    def key(self) -> str:
        """``Service/Method``, the key of every table of methods."""
        return f"{self.service}/{self.name}"


class _Service(NamedTuple):
    """A service's name, and the defaults for its methods."""

    name: str
    group: ServiceGroup = ServiceGroup.STATUS
    resource: ResourceKind = ResourceKind.CLUSTER


def _row(
    service: _Service,
    request: type[Value],
    reply: type[Value],
    permission: str = "read",
    effect: Effect = Effect.READ,
    kind: Kind = Kind.UNARY,
    *,
    name: str = "",
    waits: bool = False,
    where: Routing | None = None,
    needs_quorum: bool = True,
    group: ServiceGroup | None = None,
    resource: ResourceKind | None = None,
    equivalents: tuple[str, ...] = (),
) -> Method:
    """Return a row. By default, the method of ``StartVmRequest`` is named ``StartVm``."""
    runs_on_leader = effect is Effect.REPLICATED and kind is Kind.UNARY
    return Method(
        service=service.name,
        name=name or request.__name__.removesuffix("Request"),
        request=request,
        reply=reply,
        permission=permission,
        effect=effect,
        kind=kind,
        waits=waits,
        where=where or (Routing.LEADER if runs_on_leader else Routing.HERE),
        needs_quorum=needs_quorum,
        group=group or service.group,
        resource=resource or service.resource,
        equivalents=tuple(f"{service.name}/{equivalent}" for equivalent in equivalents),
    )


_VM = _Service("VmService", ServiceGroup.VM_OPS, ResourceKind.VM)
_VOLUME = _Service("VolumeService", ServiceGroup.VM_OPS, ResourceKind.VOLUME)
_IMAGE = _Service("VmImageService", ServiceGroup.VM_IMAGES, ResourceKind.IMAGE)
_UNUSED = _Service("UnusedDataService", ServiceGroup.VM_OPS)
_OPERATION = _Service("OperationService", ServiceGroup.MIGRATION, ResourceKind.OPERATION)
_SCHEDULE = _Service("BackupScheduleService", resource=ResourceKind.SCHEDULE)
_OFFSITE = _Service("OffsiteCopyService")
_MEMBER = _Service("MemberService", ServiceGroup.RAFT)
_AUDIT = _Service("AuditService", ServiceGroup.MONITORING)
_WATCH = _Service("WatchService", ServiceGroup.MONITORING)
_USAGE = _Service("UsageService", ServiceGroup.MONITORING, ResourceKind.VM)
_PROBLEM = _Service("ProblemService", ServiceGroup.MONITORING)
_NOTIFICATION = _Service("NotificationService", ServiceGroup.MONITORING)
_POOL = _Service("PoolService")
_NETWORK = _Service("NetworkService")
_DEVICE = _Service("DeviceService")
_GROUP = _Service("SecurityGroupService", resource=ResourceKind.SECURITY_GROUP)
_CLUSTER, _NODE = _Service("ClusterService"), _Service("NodeService")
_SESSION = _Service("SessionService")
_TOKEN, _POLICY, _QUOTA = map(_Service, ("TokenService", "PolicyService", "QuotaService"))
_REPLICATED, _LOCAL, _STREAM = Effect.REPLICATED, Effect.LOCAL, Kind.SERVER_STREAM
_POWER_METHODS = ("StartVm", "StopVm", "RestartVm", "PauseVm")
_DISTRIBUTION_METHODS = ("PinVmImage", "PrefetchVmImage", "ReplicateVmImage")

METHODS: tuple[Method, ...] = (
    _row(_VM, r.CreateVmRequest, r.VmReply, "vm.write", _REPLICATED, group=ServiceGroup.SCHEDULING),
    _row(_VM, r.UpdateVmRequest, r.VmReply, "vm.write", _REPLICATED),
    _row(_VM, r.ApplyVmRequest, r.ApplyVmReply, "vm.write", _REPLICATED,
         group=ServiceGroup.SCHEDULING,
         equivalents=("CreateVm", "CloneVm", "UpdateVm", "RenameVm", "DeleteVm", *_POWER_METHODS)),
    _row(_VM, r.StartVmRequest, r.VmReply, "vm.write", _REPLICATED),
    _row(_VM, r.StopVmRequest, r.VmReply, "vm.write", _REPLICATED),
    _row(_VM, r.DeleteVmRequest, r.VmReply, "vm.write", _REPLICATED),
    _row(_VM, r.ListDeletedVmsRequest, r.ListDeletedVmsReply, resource=ResourceKind.DELETED_VM),
    _row(_VM, r.UndeleteVmRequest, r.UndeleteVmReply, "vm.write", _REPLICATED,
         resource=ResourceKind.DELETED_VM),
    _row(_VM, r.PurgeDeletedVmRequest, r.PurgeDeletedVmReply, "vm.write", _REPLICATED,
         resource=ResourceKind.DELETED_VM),
    _row(_VM, r.CancelLiveCopyRequest, r.CancelLiveCopyReply, "vm.write", _REPLICATED),
    _row(_VM, r.RebuildVmRequest, r.RebuildVmReply, "vm.write", _REPLICATED),
    _row(_VM, r.RecreateVmDiskRequest, r.RecreateVmDiskReply, "vm.write", _REPLICATED),
    _row(_VM, r.ListVmsRequest, r.ListVmsReply),
    _row(_VM, r.GetVmStatusRequest, r.VmReply),
    _row(_VM, r.WaitVmRequest, r.WaitVmReply, waits=True, where=Routing.VM_NODE),
    _row(_VM, r.ReadVmConsoleRequest, r.ConsoleChunk, "console.read",
         kind=_STREAM, waits=True, where=Routing.VM_NODE),
    _row(_IMAGE, r.ShareVmImageRequest, r.ImportProgress, "image.import_path", _REPLICATED,
         _STREAM),
    _row(_IMAGE, r.UploadVmImageRequest, r.ImageReply, "image.write", _REPLICATED, Kind.UPLOAD),
    _row(_IMAGE, r.GetVmImageUploadRequest, r.GetVmImageUploadReply, "image.write"),
    _row(_IMAGE, r.ApplyVmImageRequest, r.ApplyVmImageReply, "image.write", _REPLICATED,
         where=Routing.IMAGE_NODE,
         equivalents=("UploadVmImage", "DeleteVmImage", *_DISTRIBUTION_METHODS)),
    _row(_IMAGE, r.GetVmImageRequest, r.ImageReply),
    _row(_IMAGE, r.ListVmImagesRequest, r.ListVmImagesReply, resource=ResourceKind.IMAGE_LIST),
    _row(_IMAGE, r.ListImageCatalogRequest, r.ListImageCatalogReply,
         resource=ResourceKind.IMAGE_LIST),
    _row(_IMAGE, r.DeleteVmImageRequest, r.ImageReply, "image.write", _REPLICATED),
    _row(_IMAGE, r.FetchVmImageRequest, r.ImportProgress, "image.write", _REPLICATED, _STREAM),
    _row(_IMAGE, r.VerifyVmImageRequest, r.VerifyProgress, "image.write", _LOCAL, _STREAM,
         where=Routing.IMAGE_NODE),
    _row(_IMAGE, r.ExportVmImageRequest, r.ImageExtent, "image.write",
         kind=_STREAM, where=Routing.IMAGE_NODE),
    _row(_CLUSTER, r.GetClusterStatusRequest, r.GetClusterStatusReply),
    _row(_CLUSTER, r.HealthCheckRequest, r.HealthCheckReply,
         needs_quorum=False, group=ServiceGroup.HEALTH),
    _row(_CLUSTER, r.JoinClusterRequest, r.JoinClusterReply, "cluster.join", _REPLICATED),
    _row(_CLUSTER, r.RenewCertificateRequest, r.RenewCertificateReply, "cluster.renew", _LOCAL),
    _row(_NODE, r.ListNodesRequest, r.ListNodesReply),
    _row(_NODE, r.EnterClusterRequest, r.EnterClusterReply, "cluster.enter", _LOCAL,
         needs_quorum=False),
    _row(_NODE, r.LeaveClusterRequest, r.LeaveClusterReply, "cluster.enter", _LOCAL,
         needs_quorum=False),
    _row(_NODE, r.StartVmAloneRequest, r.VmReply, "vm.alone", _LOCAL, needs_quorum=False),
    _row(_TOKEN, r.CreateTokenRequest, r.TokenReply, "token.write", _REPLICATED),
    _row(_TOKEN, r.ListTokensRequest, r.ListTokensReply, "token.read"),
    _row(_TOKEN, r.RevokeTokenRequest, r.TokenReply, "token.write", _REPLICATED),
    # The permission to read is enough, because a sign-in link never grants more access than its
    # creator has.
    _row(_SESSION, r.CreateSignInLinkRequest, r.CreateSignInLinkReply, "read", _REPLICATED,
         where=Routing.HERE),
    _row(_SESSION, r.ListSessionsRequest, r.ListSessionsReply, "token.read"),
    _row(_VM, r.PauseVmRequest, r.VmReply, "vm.write", _REPLICATED),
    _row(_VM, r.ResumeVmRequest, r.VmReply, "vm.write", _REPLICATED),
    _row(_VM, r.RestartVmRequest, r.VmReply, "vm.write", _REPLICATED),
    _row(_VM, r.ResetVmRequest, r.VmReply, "vm.write", _REPLICATED),
    _row(_VM, r.ConsoleInput, r.ConsoleChunk, "console.write", _LOCAL, Kind.BIDIRECTIONAL,
         waits=True, where=Routing.VM_NODE, name="OpenVmConsole"),
    _row(_AUDIT, r.ListAuditEventsRequest, r.ListAuditEventsReply, "audit.read",
         kind=_STREAM, where=Routing.EVERY),
    _row(_AUDIT, r.VerifyAuditRequest, r.VerifyAuditReply, "audit.read"),
    _row(_VM, r.ExecInVmRequest, r.ExecInVmReply, "vm.exec", _LOCAL, _STREAM,
         waits=True, where=Routing.VM_NODE),
    _row(_VM, r.CopyToVmRequest, r.CopyToVmReply, "vm.exec", _LOCAL, Kind.UPLOAD,
         where=Routing.VM_NODE),
    _row(_VM, r.CopyFromVmRequest, r.CopyFromVmReply, "vm.exec", _LOCAL, _STREAM,
         where=Routing.VM_NODE),
    _row(_VM, r.DisplayInput, r.DisplayChunk, "console.write", _LOCAL, Kind.BIDIRECTIONAL,
         waits=True, where=Routing.VM_NODE, name="OpenVmDisplay"),
    _row(_VM, r.CreateVmSnapshotRequest, r.VmSnapshotReply, "vm.write", _REPLICATED),
    _row(_VM, r.DeleteVmSnapshotRequest, r.VmSnapshotReply, "vm.write", _REPLICATED),
    _row(_VM, r.RevertVmSnapshotRequest, r.VmSnapshotReply, "vm.write", _REPLICATED),
    _row(_VM, r.ListVmSnapshotsRequest, r.ListVmSnapshotsReply),
    _row(_VM, r.WaitVmSnapshotRequest, r.VmSnapshotReply, waits=True),
    _row(_VOLUME, r.CreateVolumeRequest, r.VolumeReply, "vm.write", _REPLICATED),
    _row(_VOLUME, r.ResizeVolumeRequest, r.VolumeReply, "vm.write", _REPLICATED),
    _row(_VOLUME, r.DeleteVolumeRequest, r.VolumeReply, "vm.write", _REPLICATED),
    _row(_VOLUME, r.ApplyVolumeRequest, r.ApplyVolumeReply, "vm.write", _REPLICATED,
         equivalents=("CreateVolume", "ResizeVolume", "DeleteVolume")),
    _row(_VOLUME, r.GetVolumeRequest, r.VolumeReply, waits=True),
    _row(_VOLUME, r.ListVolumesRequest, r.ListVolumesReply),
    _row(_VM, r.CloneVmRequest, r.VmReply, "vm.write", _REPLICATED, group=ServiceGroup.SCHEDULING),
    _row(_VM, r.RenameVmRequest, r.VmReply, "vm.write", _REPLICATED),
    _row(_VM, r.ExportVmRequest, r.VmArchivePart, "vm.write",
         kind=_STREAM, where=Routing.VM_NODE, group=ServiceGroup.MIGRATION),
    _row(_VM, r.ImportVmRequest, r.VmReply, "vm.write", _REPLICATED, Kind.UPLOAD,
         group=ServiceGroup.MIGRATION),
    _row(_VM, r.ListForeignDomainsRequest, r.ListForeignDomainsReply, "image.import_path",
         group=ServiceGroup.MIGRATION),
    _row(_VM, r.AdoptVmRequest, r.AdoptProgress, "image.import_path", _REPLICATED, _STREAM,
         group=ServiceGroup.MIGRATION),
    _row(_VM, r.BackupVmRequest, r.BackupVmProgress, "vm.write", _REPLICATED, _STREAM,
         waits=True, where=Routing.VM_NODE),
    _row(_VM, r.ListVmBackupsRequest, r.ListVmBackupsReply,
         where=Routing.STORE_NODE, resource=ResourceKind.BACKUPS),
    _row(_VM, r.ListRecoveryPointsRequest, r.ListRecoveryPointsReply,
         waits=True, where=Routing.STORE_NODE, resource=ResourceKind.BACKUPS),
    _row(_VM, r.VerifyVmBackupsRequest, r.VerifyVmBackupsProgress, "vm.write", _LOCAL, _STREAM,
         waits=True, where=Routing.STORE_NODE, resource=ResourceKind.BACKUPS),
    _row(_VM, r.DeleteVmBackupsRequest, r.DeleteVmBackupsReply, "vm.write", _REPLICATED,
         waits=True, where=Routing.STORE_NODE, resource=ResourceKind.BACKUPS),
    _row(_VM, r.RestoreVmRequest, r.RestoreVmProgress, "vm.write", _REPLICATED, _STREAM,
         waits=True, where=Routing.STORE_NODE, resource=ResourceKind.BACKUPS),
    _row(_VM, r.RestoreVmDiskRequest, r.RestoreVmDiskProgress, "vm.write", _REPLICATED, _STREAM,
         waits=True, where=Routing.STORE_NODE, resource=ResourceKind.BACKUPS),
    _row(_VM, r.DrillVmBackupRequest, r.OperationReply, "vm.write", _REPLICATED,
         waits=True, where=Routing.STORE_NODE, resource=ResourceKind.BACKUPS),
    _row(_VM, r.BrowseVmBackupRequest, r.BrowseVmBackupReply, "vm.write",
         waits=True, where=Routing.STORE_NODE, resource=ResourceKind.BACKUPS),
    _row(_VM, r.ReadVmBackupFileRequest, r.VmBackupFilePart, "vm.write", _LOCAL, _STREAM,
         waits=True, where=Routing.STORE_NODE, resource=ResourceKind.BACKUPS),
    _row(_VM, r.ListVmBackupStoresRequest, r.ListVmBackupStoresReply, where=Routing.NODE),
    _row(_VM, r.InitVmBackupStoreRequest, r.InitVmBackupStoreReply, "node.write", _LOCAL,
         where=Routing.NODE),
    _row(_MEMBER, r.ListMembersRequest, r.ListMembersReply, where=Routing.LEADER,
         needs_quorum=False),
    _row(_MEMBER, r.SetMemberRoleRequest, r.MemberReply, "member.write", _REPLICATED),
    _row(_MEMBER, r.RemoveMemberRequest, r.MemberReply, "member.write", _REPLICATED, waits=True),
    _row(_MEMBER, r.TransferLeadershipRequest, r.MemberReply, "member.write", _LOCAL,
         where=Routing.LEADER),
    _row(_MEMBER, r.CreateEnrolmentRequest, r.EnrolmentReply, "member.write", _REPLICATED),
    _row(_MEMBER, r.ListEnrolmentsRequest, r.ListEnrolmentsReply, "token.read"),
    _row(_MEMBER, r.RevokeEnrolmentRequest, r.EnrolmentReply, "member.write", _REPLICATED),
    _row(_MEMBER, r.BackupStateRequest, r.BackupPart, "state.read", kind=_STREAM),
    _row(_MEMBER, r.ResyncStateRequest, r.ResyncStateReply, "member.write", _LOCAL, waits=True,
         where=Routing.MEMBER),
    _row(_MEMBER, r.ReadStateRequest, r.BackupPart, "state.read"),
    _row(_MEMBER, r.GetMemberCertificateRequest, r.MemberCertificateReply,
         where=Routing.MEMBER, needs_quorum=False),
    _row(_MEMBER, r.RenewMemberCertificateRequest, r.MemberCertificateReply, "member.write",
         _LOCAL, where=Routing.MEMBER, needs_quorum=False),
    _row(_MEMBER, r.GetTransportStatusRequest, r.TransportStatusReply,
         where=Routing.MEMBER, needs_quorum=False),
    _row(_MEMBER, r.RenewLeaseRequest, r.RenewLeaseReply, "cluster.renew", _LOCAL,
         needs_quorum=False),
    _row(_MEMBER, r.GetPowerProgressRequest, r.PowerProgress, "cluster.migrate",
         needs_quorum=False),
    _row(_MEMBER, r.LocateMemberRequest, r.LocateMemberReply, "member.write", _LOCAL,
         needs_quorum=False),
    _row(_IMAGE, r.PrefetchVmImageRequest, r.ImageReply, "image.write", _REPLICATED),
    _row(_IMAGE, r.PinVmImageRequest, r.ImageReply, "image.write", _REPLICATED),
    _row(_IMAGE, r.ReplicateVmImageRequest, r.ImageReply, "image.write", _REPLICATED),
    _row(_IMAGE, r.DropVmImageCopyRequest, r.ImageReply, "image.write", _LOCAL, where=Routing.NODE),
    _row(_IMAGE, r.ListVmImageCopiesRequest, r.ListVmImageCopiesReply,
         where=Routing.NODE, resource=ResourceKind.IMAGE_LIST),
    _row(_IMAGE, r.ListImageTransfersRequest, r.ImageTransfersReply,
         resource=ResourceKind.IMAGE_LIST),
    _row(_IMAGE, r.WatchImageTransfersRequest, r.ImageTransfersReply,
         kind=_STREAM, waits=True, resource=ResourceKind.IMAGE_LIST),
    _row(_IMAGE, r.CancelImageTransferRequest, r.CancelImageTransferReply, "image.write", _LOCAL,
         where=Routing.NODE),
    _row(_CLUSTER, r.GetPlatformRequest, r.PlatformReply),
    _row(_CLUSTER, r.RaisePlatformRequest, r.PlatformReply, "platform.write", _REPLICATED),
    _row(_CLUSTER, r.GetPlacementRulesRequest, r.PlacementRulesReply),
    _row(_CLUSTER, r.SetPlacementRulesRequest, r.PlacementRulesReply, "placement.write",
         _REPLICATED),
    _row(_CLUSTER, r.GetVmRetentionRequest, r.VmRetentionReply),
    _row(_CLUSTER, r.SetVmRetentionRequest, r.VmRetentionReply, "retention.write", _REPLICATED),
    _row(_CLUSTER, r.GetMaintenanceLockRequest, r.MaintenanceLockReply, "node.write"),
    _row(_CLUSTER, r.AcquireMaintenanceLockRequest, r.MaintenanceLockReply, "node.write",
         _REPLICATED),
    _row(_CLUSTER, r.RenewMaintenanceLockRequest, r.MaintenanceLockReply, "node.write",
         _REPLICATED),
    _row(_CLUSTER, r.ReleaseMaintenanceLockRequest, r.MaintenanceLockReply, "node.write",
         _REPLICATED),
    _row(_CLUSTER, r.GetRestorePauseRequest, r.RestorePauseReply, "state.read"),
    _row(_CLUSTER, r.SetRestorePauseRequest, r.RestorePauseReply, "member.write", _REPLICATED),
    _row(_CLUSTER, r.DeclareLostRequest, r.RestorePauseReply, "member.write", _REPLICATED),
    _row(_CLUSTER, r.GetHaStatusRequest, r.HaStatusReply),
    _row(_CLUSTER, r.PlanHaRequest, r.HaPlanReply),
    _row(_CLUSTER, r.SetHaArmedRequest, r.HaStatusReply, "member.write", _REPLICATED),
    _row(_CLUSTER, r.EndFailoverWaitRequest, r.HaStatusReply, "member.write", _REPLICATED),
    _row(_CLUSTER, r.GetImageRulesRequest, r.ImageRulesReply),
    _row(_CLUSTER, r.SetImageRulesRequest, r.ImageRulesReply, "image.rules", _REPLICATED),
    _row(_POLICY, g.ListPoliciesRequest, g.ListPoliciesReply, "policy.read"),
    _row(_POLICY, g.SetPolicyRequest, g.PolicyReply, "policy.write", _REPLICATED),
    _row(_POLICY, g.DeletePolicyRequest, g.PolicyReply, "policy.write", _REPLICATED),
    _row(_POLICY, g.CheckPolicyRequest, g.CheckPolicyReply, "policy.read"),
    _row(_QUOTA, g.SetTenantQuotaRequest, g.TenantQuotaReply, "quota.write", _REPLICATED),
    _row(_QUOTA, g.GetTenantRequest, g.GetTenantReply),
    _row(_QUOTA, g.GetTenantQuotaRequest, g.TenantQuotaReply),
    _row(_QUOTA, g.ListTenantQuotasRequest, g.ListTenantQuotasReply),
    _row(_QUOTA, g.RemoveTenantQuotaRequest, g.TenantQuotaReply, "quota.write", _REPLICATED),
    _row(_SCHEDULE, r.SetBackupScheduleRequest, r.BackupScheduleReply, "vm.write", _REPLICATED),
    _row(_SCHEDULE, r.GetBackupScheduleRequest, r.BackupScheduleReply),
    _row(_SCHEDULE, r.ListBackupSchedulesRequest, r.ListBackupSchedulesReply),
    _row(_SCHEDULE, r.DeleteBackupScheduleRequest, r.BackupScheduleReply, "vm.write", _REPLICATED),
    _row(_SCHEDULE, r.PruneBackupScheduleRequest, r.PruneBackupScheduleReply, "vm.write", _LOCAL,
         waits=True, where=Routing.NODE),
    _row(_OFFSITE, r.SetOffsiteCopyRequest, r.OffsiteCopyReply, "offsite.write", _REPLICATED),
    _row(_OFFSITE, r.ListOffsiteCopiesRequest, r.ListOffsiteCopiesReply),
    _row(_OFFSITE, r.StartOffsiteCopyRequest, r.OffsiteCopyReply, "offsite.write", _REPLICATED),
    _row(_OFFSITE, r.DeleteOffsiteCopyRequest, r.OffsiteCopyReply, "offsite.write", _REPLICATED),
    _row(_VM, r.MigrateVmRequest, r.MigrateVmReply, "vm.write", _REPLICATED,
         group=ServiceGroup.MIGRATION),
    _row(_OPERATION, r.ListOperationsRequest, r.ListOperationsReply),
    _row(_OPERATION, r.GetOperationRequest, r.OperationReply, waits=True),
    _row(_OPERATION, r.FollowOperationRequest, r.OperationReply, kind=_STREAM, waits=True),
    _row(_OPERATION, r.CancelOperationRequest, r.OperationReply, "vm.write", _REPLICATED),
    _row(_OPERATION, r.ResolveOperationRequest, r.OperationReply, "member.write", _REPLICATED),
    _row(_OPERATION, r.AdmitMigrationRequest, r.AdmitMigrationReply, "cluster.migrate", _LOCAL),
    _row(_OPERATION, r.ProbeMigrationRequest, r.ProbeMigrationReply, "cluster.migrate",
         needs_quorum=False),
    _row(_OPERATION, r.MeasureVmRequest, r.MeasureVmReply, "cluster.migrate"),
    _row(_VM, r.RecoverVmRequest, r.RecoverVmReply, "member.write", _REPLICATED),
    _row(_OPERATION, r.CheckVmDisksRequest, r.CheckVmDisksReply, "cluster.migrate", _LOCAL),
    _row(_NODE, r.ListOldDisksRequest, r.ListOldDisksReply),
    _row(_NODE, r.DeleteOldDiskRequest, r.DeleteOldDiskReply, "node.write", _REPLICATED),
    _row(_NODE, r.SetNodeBmcRequest, r.NodeBmcReply, "member.write", _REPLICATED,
         resource=ResourceKind.NODE),
    _row(_NODE, r.DeleteNodeBmcRequest, r.NodeBmcReply, "member.write", _REPLICATED,
         resource=ResourceKind.NODE),
    _row(_NODE, r.CheckNodeBmcRequest, r.NodeBmcReply, "node.write", _REPLICATED, waits=True,
         resource=ResourceKind.NODE),
    _row(_NODE, r.ListNodeBmcsRequest, r.ListNodeBmcsReply, "node.write"),
    _row(_NODE, r.GetHardwareIdsRequest, r.GetHardwareIdsReply, "cluster.migrate",
         needs_quorum=False),
    _row(_NODE, r.CordonNodeRequest, r.NodeReply, "node.write", _REPLICATED,
         resource=ResourceKind.NODE),
    _row(_NODE, r.UncordonNodeRequest, r.NodeReply, "node.write", _REPLICATED,
         resource=ResourceKind.NODE),
    _row(_NODE, r.DrainNodeRequest, r.PlanReply, "node.write", _REPLICATED,
         resource=ResourceKind.NODE),
    _row(_NODE, r.ReturnVmsRequest, r.PlanReply, "node.write", _REPLICATED,
         resource=ResourceKind.NODE),
    _row(_CLUSTER, r.BalanceClusterRequest, r.PlanReply, "node.write", _REPLICATED),
    _row(_CLUSTER, r.GetBalancingStatusRequest, r.BalancingStatusReply, where=Routing.LEADER),
    _row(_WATCH, r.WatchRequest, r.WatchReply, kind=_STREAM, waits=True),
    _row(_TOKEN, r.WhoAmIRequest, r.WhoAmIReply, needs_quorum=False),
    _row(_VM, r.BuildUserDataRequest, r.BuildUserDataReply, resource=ResourceKind.CLUSTER),
    _row(_VM, r.ListAllowedActionsRequest, r.ListAllowedActionsReply),
    _row(_VM, r.ListVmEventsRequest, r.ListVmEventsReply),
    _row(_VM, r.ListBackupJobsRequest, r.ListBackupJobsReply),
    _row(_USAGE, r.GetUsageRequest, r.GetUsageReply),
    _row(_USAGE, r.ListUsageRequest, r.ListUsageReply),
    _row(_USAGE, r.GetLocalUsageRequest, r.GetLocalUsageReply, "cluster.migrate",
         needs_quorum=False, resource=ResourceKind.CLUSTER),
    _row(_USAGE, r.GetRecentUsageRequest, r.GetRecentUsageReply, "cluster.migrate",
         needs_quorum=False, resource=ResourceKind.CLUSTER),
    _row(_USAGE, r.ListLocalUsageRequest, r.ListLocalUsageReply, "cluster.migrate",
         needs_quorum=False, resource=ResourceKind.CLUSTER),
    _row(_USAGE, r.ListDiskSpaceRequest, r.ListDiskSpaceReply),
    _row(_USAGE, r.MeasureLocalDisksRequest, r.MeasureLocalDisksReply, "cluster.migrate",
         needs_quorum=False, resource=ResourceKind.CLUSTER),
    _row(_CLUSTER, r.ExportPlaybookRequest, r.ExportPlaybookReply),
    _row(_PROBLEM, r.ListProblemsRequest, r.ListProblemsReply, needs_quorum=False),
    _row(_PROBLEM, r.GetNodeObservationsRequest, r.NodeObservations, "cluster.migrate",
         needs_quorum=False),
    _row(_PROBLEM, r.GetNodeDiagnosticsRequest, r.NodeDiagnostics, "state.read", _LOCAL,
         waits=True, where=Routing.MEMBER, needs_quorum=False),
    _row(_PROBLEM, r.ExportSupportArchiveRequest, r.SupportArchivePart, "state.read", kind=_STREAM,
         waits=True, needs_quorum=False),
    _row(_NOTIFICATION, r.SetNotificationTargetRequest, r.NotificationTargetReply,
         "notification.write", _REPLICATED),
    _row(_NOTIFICATION, r.DeleteNotificationTargetRequest, r.NotificationTargetReply,
         "notification.write", _REPLICATED),
    _row(_NOTIFICATION, r.ListNotificationTargetsRequest, r.ListNotificationTargetsReply,
         "notification.write"),
    _row(_NOTIFICATION, r.SendTestNotificationRequest, r.SendTestNotificationReply,
         "notification.write", _LOCAL, waits=True, where=Routing.NODE),
    _row(_UNUSED, r.ListUnusedDataRequest, r.ListUnusedDataReply, "pool.write",
         where=Routing.NODE),
    _row(_UNUSED, r.AdoptUnusedDataRequest, r.AdoptUnusedDataReply, "pool.write", _REPLICATED,
         where=Routing.NODE),
    _row(_UNUSED, r.DeleteUnusedDataRequest, r.DeleteUnusedDataReply, "pool.write", _LOCAL,
         where=Routing.NODE),
    _row(_POOL, r.SetPoolRequest, r.PoolReply, "pool.write", _REPLICATED),
    _row(_POOL, r.DeletePoolRequest, r.PoolReply, "pool.write", _REPLICATED),
    _row(_POOL, r.AcceptEmptyPoolRequest, r.AcceptEmptyPoolReply, "pool.write", _REPLICATED),
    _row(_POOL, r.GetPoolRequest, r.PoolReply),
    _row(_POOL, r.ListPoolsRequest, r.ListPoolsReply),
    _row(_POOL, r.CheckPoolPathRequest, r.CheckPoolPathReply, "cluster.migrate",
         needs_quorum=False),
    _row(_POOL, r.CheckCephPoolRequest, r.CheckCephPoolReply, "cluster.migrate",
         needs_quorum=False),
    _row(_NETWORK, r.SetNetworkRequest, r.NetworkReply, "network.write", _REPLICATED),
    _row(_NETWORK, r.DeleteNetworkRequest, r.NetworkReply, "network.write", _REPLICATED),
    _row(_NETWORK, r.GetNetworkRequest, r.NetworkReply),
    _row(_NETWORK, r.ListNetworksRequest, r.ListNetworksReply),
    _row(_GROUP, r.SetSecurityGroupRequest, r.SecurityGroupReply, "vm.write", _REPLICATED),
    _row(_GROUP, r.DeleteSecurityGroupRequest, r.SecurityGroupReply, "vm.write", _REPLICATED),
    _row(_GROUP, r.GetSecurityGroupRequest, r.SecurityGroupReply),
    _row(_GROUP, r.ListSecurityGroupsRequest, r.ListSecurityGroupsReply),
    _row(_DEVICE, r.SetDeviceClassRequest, r.DeviceClassReply, "device.write", _REPLICATED),
    _row(_DEVICE, r.DeleteDeviceClassRequest, r.DeviceClassReply, "device.write", _REPLICATED),
    _row(_DEVICE, r.GetDeviceClassRequest, r.DeviceClassReply),
    _row(_DEVICE, r.ListDeviceClassesRequest, r.ListDeviceClassesReply),
    _row(_DEVICE, r.ListDevicesRequest, r.ListDevicesReply),
)  # fmt: skip

BY_KEY: dict[str, Method] = {method.key: method for method in METHODS}

PREDECESSORS = {
    "UnusedDataService/ListUnusedData": ("TrashService/ListTrash", "PoolService/ListOrphanedDisks"),
    "UnusedDataService/AdoptUnusedData": ("TrashService/RestoreFromTrash", "PoolService/AdoptDisk"),
    "UnusedDataService/DeleteUnusedData": (
        "TrashService/AddToTrash",
        "TrashService/PurgeTrash",
        "VmService/DiscardForeignDomain",
    ),
}
"""The removed methods whose work a method does. Stored policies and audit records name them."""


def method(service: str, name: str) -> Method:
    """Return the row of a method.

    :raises KeyError: if the method does not exist.
    """
    return BY_KEY[f"{service}/{name}"]
