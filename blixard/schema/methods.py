"""Lists every RPC method with the properties that transports, clients and the pipeline need.

To add an RPC, add a message pair and an rpc line in ``schema/proto``, the Structs in
`blixard.model.requests`, a row here and a handler in `blixard.services`. Transports need no change.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from blixard.model import governing_requests as g
from blixard.model import requests as r
from blixard.model.base import Value


class Kind(StrEnum):
    """The streaming pattern of a call."""

    UNARY = "unary"
    SERVER_STREAM = "server_stream"
    UPLOAD = "upload"  # one request followed by a byte stream; one reply
    BIDIRECTIONAL = "bidirectional"  # two concurrent streams; the first request is immediate


class Effect(StrEnum):
    """The effect of a call, which determines whether the call may be retried."""

    READ = "read"  # changes nothing
    REPLICATED = "replicated"  # idempotent when retried with the same request ID
    LOCAL = "local"  # acts on one node; never retried, on the same node or on another


class Where(StrEnum):
    """The node that executes a call, regardless of which node receives the call."""

    HERE = "here"  # the receiving node
    LEADER = "leader"  # the leader, whose decisions are based on the latest state
    VM_NODE = "vm_node"  # the node of the VM `name`
    MEMBER = "member"  # the node `name`, or the receiving node if `name` is empty
    IMAGE_NODE = "image_node"  # a node that stores the image `name`:`version`, if there is any
    EVERY = "every"  # the receiving node, which also gathers data from the other nodes
    NODE = "node"  # the node `node`, or the receiving node if `node` is empty
    STORE_NODE = "store_node"  # the node `node`, or the node of the VM `name` if `node` is empty


@dataclass(frozen=True, kw_only=True)
class Method:
    """A row of the method table. `permission` is a permission from `blixard.security.policy`.

    If `waits` is true, the call can last as long as the caller wants and ends when the node stops.
    """

    service: str
    name: str
    request: type[Value]
    reply: type[Value]
    permission: str
    effect: Effect
    kind: Kind = Kind.UNARY
    waits: bool = False
    where: Where = Where.HERE

    @property
    def key(self) -> str:
        """``Service/Method``, the key of every table of methods."""
        return f"{self.service}/{self.name}"


def _row(
    service: str,
    name: str,
    request: type[Value],
    reply: type[Value],
    permission: str = "read",
    effect: Effect = Effect.READ,
    kind: Kind = Kind.UNARY,
    *,
    waits: bool = False,
    where: Where | None = None,
) -> Method:
    decides = effect is Effect.REPLICATED and kind is Kind.UNARY
    return Method(
        service=service,
        name=name,
        request=request,
        reply=reply,
        permission=permission,
        effect=effect,
        kind=kind,
        waits=waits,
        where=where or (Where.LEADER if decides else Where.HERE),
    )


_VM, _IMAGE, _TOKEN = "VmService", "VmImageService", "TokenService"
_VOLUME, _MEMBER = "VolumeService", "MemberService"
_POLICY, _QUOTA = "PolicyService", "QuotaService"
_NODE = "NodeService"
_SCHEDULE = "BackupScheduleService"
_OPERATION = "OperationService"
_REPLICATED = Effect.REPLICATED
_STREAM = Kind.SERVER_STREAM

METHODS: tuple[Method, ...] = (
    _row(_VM, "CreateVm", r.CreateVmRequest, r.VmReply, "vm.write", _REPLICATED),
    _row(_VM, "UpdateVm", r.UpdateVmRequest, r.VmReply, "vm.write", _REPLICATED),
    _row(_VM, "ApplyVm", r.ApplyVmRequest, r.ApplyVmReply, "vm.write", _REPLICATED),
    _row(_VM, "StartVm", r.StartVmRequest, r.VmReply, "vm.write", _REPLICATED),
    _row(_VM, "StopVm", r.StopVmRequest, r.VmReply, "vm.write", _REPLICATED),
    _row(_VM, "DeleteVm", r.DeleteVmRequest, r.VmReply, "vm.write", _REPLICATED),
    _row(_VM, "ListVms", r.ListVmsRequest, r.ListVmsReply),
    _row(_VM, "GetVmStatus", r.GetVmStatusRequest, r.VmReply),
    _row(_VM, "WaitVm", r.WaitVmRequest, r.WaitVmReply, waits=True, where=Where.VM_NODE),
    _row(
        _VM,
        "ReadVmConsole",
        r.ReadVmConsoleRequest,
        r.ConsoleChunk,
        "console.read",
        kind=_STREAM,
        waits=True,
        where=Where.VM_NODE,
    ),
    _row(
        _IMAGE,
        "ShareVmImage",
        r.ShareVmImageRequest,
        r.ImportProgress,
        "image.import_path",
        _REPLICATED,
        _STREAM,
    ),
    _row(
        _IMAGE,
        "UploadVmImage",
        r.UploadVmImageRequest,
        r.ImageReply,
        "image.write",
        _REPLICATED,
        Kind.UPLOAD,
    ),
    _row(
        _IMAGE,
        "GetVmImageUpload",
        r.GetVmImageUploadRequest,
        r.GetVmImageUploadReply,
        "image.write",
    ),
    _row(
        _IMAGE,
        "ApplyVmImage",
        r.ApplyVmImageRequest,
        r.ApplyVmImageReply,
        "image.write",
        _REPLICATED,
        where=Where.IMAGE_NODE,
    ),
    _row(_IMAGE, "GetVmImage", r.GetVmImageRequest, r.ImageReply),
    _row(_IMAGE, "ListVmImages", r.ListVmImagesRequest, r.ListVmImagesReply),
    _row(_IMAGE, "DeleteVmImage", r.DeleteVmImageRequest, r.ImageReply, "image.write", _REPLICATED),
    _row(
        _IMAGE,
        "FetchVmImage",
        r.FetchVmImageRequest,
        r.ImportProgress,
        "image.write",
        _REPLICATED,
        _STREAM,
    ),
    _row(
        _IMAGE,
        "VerifyVmImage",
        r.VerifyVmImageRequest,
        r.VerifyProgress,
        "image.write",
        Effect.LOCAL,
        _STREAM,
        where=Where.IMAGE_NODE,
    ),
    _row(
        _IMAGE,
        "ExportVmImage",
        r.ExportVmImageRequest,
        r.ImageExtent,
        "image.write",
        kind=_STREAM,
        where=Where.IMAGE_NODE,
    ),
    _row("ClusterService", "GetClusterStatus", r.GetClusterStatusRequest, r.GetClusterStatusReply),
    _row("ClusterService", "HealthCheck", r.HealthCheckRequest, r.HealthCheckReply),
    _row(
        "ClusterService",
        "JoinCluster",
        r.JoinClusterRequest,
        r.JoinClusterReply,
        "cluster.join",
        _REPLICATED,
    ),
    _row(
        "ClusterService",
        "RenewCertificate",
        r.RenewCertificateRequest,
        r.RenewCertificateReply,
        "cluster.renew",
        Effect.LOCAL,
    ),
    _row("NodeService", "ListNodes", r.ListNodesRequest, r.ListNodesReply),
    _row(
        "NodeService",
        "EnterCluster",
        r.EnterClusterRequest,
        r.EnterClusterReply,
        "cluster.enter",
        Effect.LOCAL,
    ),
    _row(
        "NodeService",
        "LeaveCluster",
        r.LeaveClusterRequest,
        r.LeaveClusterReply,
        "cluster.enter",
        Effect.LOCAL,
    ),
    _row("NodeService", "StartVmAlone", r.StartVmAloneRequest, r.VmReply, "vm.alone", Effect.LOCAL),
    _row(_TOKEN, "CreateToken", r.CreateTokenRequest, r.TokenReply, "token.write", _REPLICATED),
    _row(_TOKEN, "ListTokens", r.ListTokensRequest, r.ListTokensReply, "token.read"),
    _row(_TOKEN, "RevokeToken", r.RevokeTokenRequest, r.TokenReply, "token.write", _REPLICATED),
    _row(_VM, "PauseVm", r.PauseVmRequest, r.VmReply, "vm.write", _REPLICATED),
    _row(_VM, "ResumeVm", r.ResumeVmRequest, r.VmReply, "vm.write", _REPLICATED),
    _row(_VM, "RestartVm", r.RestartVmRequest, r.VmReply, "vm.write", _REPLICATED),
    _row(_VM, "ResetVm", r.ResetVmRequest, r.VmReply, "vm.write", _REPLICATED),
    _row(
        _VM,
        "OpenVmConsole",
        r.ConsoleInput,
        r.ConsoleChunk,
        "console.write",
        Effect.LOCAL,
        Kind.BIDIRECTIONAL,
        waits=True,
        where=Where.VM_NODE,
    ),
    _row(
        "AuditService",
        "ListAuditEvents",
        r.ListAuditEventsRequest,
        r.ListAuditEventsReply,
        "audit.read",
        kind=_STREAM,
        where=Where.EVERY,
    ),
    _row("AuditService", "VerifyAudit", r.VerifyAuditRequest, r.VerifyAuditReply, "audit.read"),
    _row(
        _VM,
        "ExecInVm",
        r.ExecInVmRequest,
        r.ExecInVmReply,
        "vm.exec",
        Effect.LOCAL,
        _STREAM,
        waits=True,
        where=Where.VM_NODE,
    ),
    _row(
        _VM,
        "CopyToVm",
        r.CopyToVmRequest,
        r.CopyToVmReply,
        "vm.exec",
        Effect.LOCAL,
        Kind.UPLOAD,
        where=Where.VM_NODE,
    ),
    _row(
        _VM,
        "CopyFromVm",
        r.CopyFromVmRequest,
        r.CopyFromVmReply,
        "vm.exec",
        Effect.LOCAL,
        _STREAM,
        where=Where.VM_NODE,
    ),
    _row(
        _VM,
        "OpenVmDisplay",
        r.DisplayInput,
        r.DisplayChunk,
        "console.write",
        Effect.LOCAL,
        Kind.BIDIRECTIONAL,
        waits=True,
        where=Where.VM_NODE,
    ),
    _row(
        _VM,
        "CreateVmSnapshot",
        r.CreateVmSnapshotRequest,
        r.VmSnapshotReply,
        "vm.write",
        _REPLICATED,
    ),
    _row(
        _VM,
        "DeleteVmSnapshot",
        r.DeleteVmSnapshotRequest,
        r.VmSnapshotReply,
        "vm.write",
        _REPLICATED,
    ),
    _row(
        _VM,
        "RevertVmSnapshot",
        r.RevertVmSnapshotRequest,
        r.VmSnapshotReply,
        "vm.write",
        _REPLICATED,
    ),
    _row(_VM, "ListVmSnapshots", r.ListVmSnapshotsRequest, r.ListVmSnapshotsReply),
    _row(_VM, "WaitVmSnapshot", r.WaitVmSnapshotRequest, r.VmSnapshotReply, waits=True),
    _row(_VOLUME, "CreateVolume", r.CreateVolumeRequest, r.VolumeReply, "vm.write", _REPLICATED),
    _row(_VOLUME, "ResizeVolume", r.ResizeVolumeRequest, r.VolumeReply, "vm.write", _REPLICATED),
    _row(_VOLUME, "DeleteVolume", r.DeleteVolumeRequest, r.VolumeReply, "vm.write", _REPLICATED),
    _row(_VOLUME, "ApplyVolume", r.ApplyVolumeRequest, r.ApplyVolumeReply, "vm.write", _REPLICATED),
    _row(_VOLUME, "GetVolume", r.GetVolumeRequest, r.VolumeReply, waits=True),
    _row(_VOLUME, "ListVolumes", r.ListVolumesRequest, r.ListVolumesReply),
    _row(_VM, "CloneVm", r.CloneVmRequest, r.VmReply, "vm.write", _REPLICATED),
    _row(_VM, "RenameVm", r.RenameVmRequest, r.VmReply, "vm.write", _REPLICATED),
    _row(
        _VM,
        "ExportVm",
        r.ExportVmRequest,
        r.VmArchivePart,
        "vm.write",
        kind=_STREAM,
        where=Where.VM_NODE,
    ),
    _row(_VM, "ImportVm", r.ImportVmRequest, r.VmReply, "vm.write", _REPLICATED, Kind.UPLOAD),
    _row(
        _VM,
        "ListForeignDomains",
        r.ListForeignDomainsRequest,
        r.ListForeignDomainsReply,
        "image.import_path",
    ),
    _row(
        _VM,
        "DiscardForeignDomain",
        r.DiscardForeignDomainRequest,
        r.DiscardForeignDomainReply,
        "image.import_path",
        Effect.LOCAL,
    ),
    _row(
        _VM,
        "AdoptVm",
        r.AdoptVmRequest,
        r.AdoptProgress,
        "image.import_path",
        _REPLICATED,
        _STREAM,
    ),
    _row(
        _VM,
        "BackupVm",
        r.BackupVmRequest,
        r.BackupVmProgress,
        "vm.write",
        _REPLICATED,
        _STREAM,
        waits=True,
        where=Where.VM_NODE,
    ),
    _row(
        _VM, "ListVmBackups", r.ListVmBackupsRequest, r.ListVmBackupsReply, where=Where.STORE_NODE
    ),
    _row(
        _VM,
        "VerifyVmBackups",
        r.VerifyVmBackupsRequest,
        r.VerifyVmBackupsProgress,
        "vm.write",
        Effect.LOCAL,
        _STREAM,
        waits=True,
        where=Where.STORE_NODE,
    ),
    _row(
        _VM,
        "DeleteVmBackups",
        r.DeleteVmBackupsRequest,
        r.DeleteVmBackupsReply,
        "vm.write",
        _REPLICATED,
        waits=True,
        where=Where.STORE_NODE,
    ),
    _row(
        _VM,
        "RestoreVm",
        r.RestoreVmRequest,
        r.RestoreVmProgress,
        "vm.write",
        _REPLICATED,
        _STREAM,
        waits=True,
        where=Where.STORE_NODE,
    ),
    _row(
        _VM,
        "RestoreVmDisk",
        r.RestoreVmDiskRequest,
        r.RestoreVmDiskProgress,
        "vm.write",
        _REPLICATED,
        _STREAM,
        waits=True,
        where=Where.STORE_NODE,
    ),
    _row(
        _VM,
        "ListVmBackupStores",
        r.ListVmBackupStoresRequest,
        r.ListVmBackupStoresReply,
        where=Where.NODE,
    ),
    _row(
        _VM,
        "InitVmBackupStore",
        r.InitVmBackupStoreRequest,
        r.InitVmBackupStoreReply,
        "node.write",
        Effect.LOCAL,
        where=Where.NODE,
    ),
    _row(_MEMBER, "ListMembers", r.ListMembersRequest, r.ListMembersReply, where=Where.LEADER),
    _row(
        _MEMBER, "SetMemberRole", r.SetMemberRoleRequest, r.MemberReply, "member.write", _REPLICATED
    ),
    _row(
        _MEMBER,
        "RemoveMember",
        r.RemoveMemberRequest,
        r.MemberReply,
        "member.write",
        _REPLICATED,
        waits=True,
    ),
    _row(
        _MEMBER,
        "TransferLeadership",
        r.TransferLeadershipRequest,
        r.MemberReply,
        "member.write",
        Effect.LOCAL,
        where=Where.LEADER,
    ),
    _row(
        _MEMBER,
        "CreateEnrolment",
        r.CreateEnrolmentRequest,
        r.EnrolmentReply,
        "member.write",
        _REPLICATED,
    ),
    _row(_MEMBER, "ListEnrolments", r.ListEnrolmentsRequest, r.ListEnrolmentsReply, "token.read"),
    _row(
        _MEMBER,
        "RevokeEnrolment",
        r.RevokeEnrolmentRequest,
        r.EnrolmentReply,
        "member.write",
        _REPLICATED,
    ),
    _row(_MEMBER, "BackupState", r.BackupStateRequest, r.BackupPart, "state.read", kind=_STREAM),
    _row(
        _MEMBER,
        "GetMemberCertificate",
        r.GetMemberCertificateRequest,
        r.MemberCertificateReply,
        where=Where.MEMBER,
    ),
    _row(
        _MEMBER,
        "RenewMemberCertificate",
        r.RenewMemberCertificateRequest,
        r.MemberCertificateReply,
        "member.write",
        Effect.LOCAL,
        where=Where.MEMBER,
    ),
    _row(
        _MEMBER,
        "GetTransportStatus",
        r.GetTransportStatusRequest,
        r.TransportStatusReply,
        where=Where.MEMBER,
    ),
    _row(
        _MEMBER,
        "LocateMember",
        r.LocateMemberRequest,
        r.LocateMemberReply,
        "member.write",
        Effect.LOCAL,
    ),
    _row(
        _IMAGE,
        "PrefetchVmImage",
        r.PrefetchVmImageRequest,
        r.ImageReply,
        "image.write",
        _REPLICATED,
    ),
    _row(_IMAGE, "PinVmImage", r.PinVmImageRequest, r.ImageReply, "image.write", _REPLICATED),
    _row(
        _IMAGE,
        "ReplicateVmImage",
        r.ReplicateVmImageRequest,
        r.ImageReply,
        "image.write",
        _REPLICATED,
    ),
    _row(
        _IMAGE,
        "DropVmImageCopy",
        r.DropVmImageCopyRequest,
        r.ImageReply,
        "image.write",
        Effect.LOCAL,
        where=Where.NODE,
    ),
    _row(
        _IMAGE,
        "ListVmImageCopies",
        r.ListVmImageCopiesRequest,
        r.ListVmImageCopiesReply,
        where=Where.NODE,
    ),
    _row(_IMAGE, "ListImageTransfers", r.ListImageTransfersRequest, r.ImageTransfersReply),
    _row(
        _IMAGE,
        "WatchImageTransfers",
        r.WatchImageTransfersRequest,
        r.ImageTransfersReply,
        kind=_STREAM,
        waits=True,
    ),
    _row(
        _IMAGE,
        "CancelImageTransfer",
        r.CancelImageTransferRequest,
        r.CancelImageTransferReply,
        "image.write",
        Effect.LOCAL,
        where=Where.NODE,
    ),
    _row("ClusterService", "GetPlatform", r.GetPlatformRequest, r.PlatformReply),
    _row(
        "ClusterService",
        "RaisePlatform",
        r.RaisePlatformRequest,
        r.PlatformReply,
        "platform.write",
        _REPLICATED,
    ),
    _row("ClusterService", "GetPlacementRules", r.GetPlacementRulesRequest, r.PlacementRulesReply),
    _row(
        "ClusterService",
        "SetPlacementRules",
        r.SetPlacementRulesRequest,
        r.PlacementRulesReply,
        "placement.write",
        _REPLICATED,
    ),
    _row("ClusterService", "GetImageRules", r.GetImageRulesRequest, r.ImageRulesReply),
    _row(
        "ClusterService",
        "SetImageRules",
        r.SetImageRulesRequest,
        r.ImageRulesReply,
        "image.rules",
        _REPLICATED,
    ),
    _row(_POLICY, "ListPolicies", g.ListPoliciesRequest, g.ListPoliciesReply, "policy.read"),
    _row(_POLICY, "SetPolicy", g.SetPolicyRequest, g.PolicyReply, "policy.write", _REPLICATED),
    _row(
        _POLICY, "DeletePolicy", g.DeletePolicyRequest, g.PolicyReply, "policy.write", _REPLICATED
    ),
    _row(_POLICY, "CheckPolicy", g.CheckPolicyRequest, g.CheckPolicyReply, "policy.read"),
    _row(
        _QUOTA,
        "SetTenantQuota",
        g.SetTenantQuotaRequest,
        g.TenantQuotaReply,
        "quota.write",
        _REPLICATED,
    ),
    _row(_QUOTA, "GetTenantQuota", g.GetTenantQuotaRequest, g.TenantQuotaReply),
    _row(_QUOTA, "ListTenantQuotas", g.ListTenantQuotasRequest, g.ListTenantQuotasReply),
    _row(
        _QUOTA,
        "RemoveTenantQuota",
        g.RemoveTenantQuotaRequest,
        g.TenantQuotaReply,
        "quota.write",
        _REPLICATED,
    ),
    _row(
        _SCHEDULE,
        "SetBackupSchedule",
        r.SetBackupScheduleRequest,
        r.BackupScheduleReply,
        "vm.write",
        _REPLICATED,
    ),
    _row(_SCHEDULE, "GetBackupSchedule", r.GetBackupScheduleRequest, r.BackupScheduleReply),
    _row(
        _SCHEDULE, "ListBackupSchedules", r.ListBackupSchedulesRequest, r.ListBackupSchedulesReply
    ),
    _row(
        _SCHEDULE,
        "DeleteBackupSchedule",
        r.DeleteBackupScheduleRequest,
        r.BackupScheduleReply,
        "vm.write",
        _REPLICATED,
    ),
    _row(
        _SCHEDULE,
        "PruneBackupSchedule",
        r.PruneBackupScheduleRequest,
        r.PruneBackupScheduleReply,
        "vm.write",
        Effect.LOCAL,
        waits=True,
        where=Where.NODE,
    ),
    _row(_VM, "MigrateVm", r.MigrateVmRequest, r.MigrateVmReply, "vm.write", _REPLICATED),
    _row(_OPERATION, "ListOperations", r.ListOperationsRequest, r.ListOperationsReply),
    _row(_OPERATION, "GetOperation", r.GetOperationRequest, r.OperationReply, waits=True),
    _row(
        _OPERATION,
        "FollowOperation",
        r.FollowOperationRequest,
        r.OperationReply,
        kind=_STREAM,
        waits=True,
    ),
    _row(
        _OPERATION,
        "CancelOperation",
        r.CancelOperationRequest,
        r.OperationReply,
        "vm.write",
        _REPLICATED,
    ),
    _row(
        _OPERATION,
        "ResolveOperation",
        r.ResolveOperationRequest,
        r.OperationReply,
        "member.write",
        _REPLICATED,
    ),
    _row(
        _OPERATION,
        "AdmitMigration",
        r.AdmitMigrationRequest,
        r.AdmitMigrationReply,
        "cluster.migrate",
        Effect.LOCAL,
    ),
    _row(_OPERATION, "MeasureVm", r.MeasureVmRequest, r.MeasureVmReply, "cluster.migrate"),
    _row(_VM, "RecoverVm", r.RecoverVmRequest, r.RecoverVmReply, "member.write", _REPLICATED),
    _row(
        _OPERATION,
        "CheckVmDisks",
        r.CheckVmDisksRequest,
        r.CheckVmDisksReply,
        "cluster.migrate",
        Effect.LOCAL,
    ),
    _row(_NODE, "ListOldDisks", r.ListOldDisksRequest, r.ListOldDisksReply),
    _row(
        _NODE,
        "DeleteOldDisk",
        r.DeleteOldDiskRequest,
        r.DeleteOldDiskReply,
        "node.write",
        _REPLICATED,
    ),
    _row(_NODE, "CordonNode", r.CordonNodeRequest, r.NodeReply, "node.write", _REPLICATED),
    _row(_NODE, "UncordonNode", r.UncordonNodeRequest, r.NodeReply, "node.write", _REPLICATED),
    _row(_NODE, "DrainNode", r.DrainNodeRequest, r.PlanReply, "node.write", _REPLICATED),
    _row(_NODE, "ReturnVms", r.ReturnVmsRequest, r.PlanReply, "node.write", _REPLICATED),
    _row(
        "ClusterService",
        "BalanceCluster",
        r.BalanceClusterRequest,
        r.PlanReply,
        "node.write",
        _REPLICATED,
    ),
)

BY_KEY: dict[str, Method] = {method.key: method for method in METHODS}


def method(service: str, name: str) -> Method:
    """Return the row of a method.

    :raises KeyError: if the method does not exist.
    """
    return BY_KEY[f"{service}/{name}"]
