"""Decides what a node serves while an upgrade is unfinished. Does no I/O.

A node of the last release would ignore a new field of a forwarded call, and could not read a new
command in the log. Every upgraded node that a call passes therefore refuses the new features.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.model.requests.offsite import SetOffsiteCopyRequest
from blixard.model.requests.policies import SetPolicyRequest, SetTenantQuotaRequest
from blixard.model.schedule import Retention
from blixard.model.sparse_json import given_fields
from blixard.model.vm import DiskSpec, VmSpec
from blixard.schema.methods import Method
from blixard.security import cedar
from blixard.state.cluster import ClusterState
from blixard.state.feature_levels import is_too_old_to_serve, nodes_to_upgrade, upgrade_is_finished

NEW_METHODS: frozenset[str] = frozenset(
    {
        "UsageService/ListDiskSpace",
        "UsageService/MeasureLocalDisks",
    }
)
"""The keys of the methods that the last release lacks. Emptied after each release."""
NEW_FIELDS: Mapping[type[Value], frozenset[str]] = {
    r.CreateTokenRequest: frozenset({"dry_run"}),
    r.RecoverVmRequest: frozenset({"tenant", "expect_uuid"}),
    r.RestoreVmRequest: frozenset(
        {"discard_disks", "new_identity", "labels_from_backup", "expect_uuid"}
    ),
    VmSpec: frozenset(
        {
            *("allow_duplicate_addresses", "isolation", "allow_host_loopback"),
            *("cpu_weight", "cpu_limit", "dedicated_cpus"),
        }
    ),
    DiskSpec: frozenset({"pool", "backup", "replicate", "limit_mib_per_second", "limit_iops"}),
    SetTenantQuotaRequest: frozenset({"vm_limits", "create_only"}),
    Retention: frozenset({"yearly"}),
    r.GetVmStatusRequest: frozenset({"with_ssh_keys"}),
    r.GetNodeObservationsRequest: frozenset({"open_migration_port"}),
    r.AdoptUnusedDataRequest: frozenset({"spec", "update_mask", "tenant", "host_is_off"}),
    r.DeleteUnusedDataRequest: frozenset({"to_trash", "ignore_protection"}),
    r.CreateVmRequest: frozenset({"allow_unprotected"}),
    r.UpdateVmRequest: frozenset({"allow_unprotected", "first_boot_only"}),
    r.ApplyVmRequest: frozenset(
        {"allow_unprotected", "first_boot_only", "create_only", "expect_uuid"}
    ),
    SetOffsiteCopyRequest: frozenset({"allow_unencrypted", "create_only"}),
    r.ApplyVolumeRequest: frozenset({"create_only", "expect_revision", "expect_uuid"}),
    r.SetBackupScheduleRequest: frozenset({"create_only"}),
    r.SetNotificationTargetRequest: frozenset({"create_only", "expect_revision"}),
    r.SetPlacementRulesRequest: frozenset({"expect_revision"}),
    r.SetVmRetentionRequest: frozenset({"expect_revision"}),
    SetPolicyRequest: frozenset({"create_only"}),
    r.StartVmRequest: frozenset({"expect_uuid"}),
    r.StopVmRequest: frozenset({"expect_uuid"}),
    r.DeleteVmRequest: frozenset({"expect_uuid"}),
    r.PauseVmRequest: frozenset({"expect_uuid"}),
    r.ResumeVmRequest: frozenset({"expect_uuid"}),
    r.RestartVmRequest: frozenset({"expect_uuid"}),
    r.CancelLiveCopyRequest: frozenset({"expect_uuid"}),
    r.RebuildVmRequest: frozenset({"expect_uuid"}),
    r.RecreateVmDiskRequest: frozenset({"expect_uuid"}),
    r.CreateVmSnapshotRequest: frozenset({"expect_uuid"}),
    r.DeleteVmSnapshotRequest: frozenset({"expect_uuid"}),
    r.RevertVmSnapshotRequest: frozenset({"expect_uuid"}),
    r.BackupVmRequest: frozenset({"expect_uuid"}),
    r.RestoreVmDiskRequest: frozenset({"expect_uuid"}),
    r.MigrateVmRequest: frozenset({"expect_uuid"}),
}
"""The fields that the last release lacks, for each type in a request. Emptied likewise."""

SERVED_DURING_JOINT_UPGRADE = frozenset(
    {
        "ClusterService/GetClusterStatus",
        "ClusterService/GetHaStatus",
        "ClusterService/GetImageRules",
        "ClusterService/GetPlacementRules",
        "ClusterService/GetPlatform",
        "ClusterService/RenewCertificate",
        "MemberService/BackupState",
        "MemberService/GetMemberCertificate",
        "MemberService/GetPowerProgress",
        "MemberService/ListMembers",
        "MemberService/LocateMember",
        "MemberService/RemoveMember",
        "MemberService/RenewMemberCertificate",
        "NodeService/EnterCluster",
        "NodeService/LeaveCluster",
        "NodeService/ListNodes",
        "OperationService/CheckVmDisks",
        "VmService/ListVms",
    }
)
"""What an operator needs to find, remove and rejoin a member, and what the nodes need to meet."""


def joint_upgrade_reason(state: ClusterState, node: str) -> str:
    """Return what a node waits for if its state is too old to serve, or ''."""
    if not is_too_old_to_serve(state):
        return ""
    names = nodes_to_upgrade(state)
    if not names:
        return "finishing the upgrade from a version before 0.19.0"
    if node in names or (state.members and node not in state.members):
        return (
            "the upgrade from a version before 0.19.0 needs a quorum: start blixardd on the other "
            f"members. If the cluster has removed {node}, run 'blixard cluster join' here, with a "
            "new token from 'blixard cluster token create'"
        )
    lost = names[0] if len(names) == 1 else "NAME"
    remedy = f"If a host is lost for good, run 'blixard cluster remove {lost}'"
    if any(state.vms_by_node.get(name) for name in names):
        remedy += ". To recover a lost host's VMs before that, return to the former version"
    return (
        "the upgrade from a version before 0.19.0 needs this version on all members, and waits for "
        f"{', '.join(names)}: install it there, and start blixardd. {remedy}"
    )


def check_new_features(state: ClusterState, method: Method, request: Value) -> None:
    """Raise FAILED_PRECONDITION if the call needs this version, and a node does not run it yet."""
    if upgrade_is_finished(state):
        return
    field = next(_new_fields_in_use(request, ""), "")
    feature = field or (method.key if method.key in NEW_METHODS else "")
    # The last release compiles a policy's JSON form, and fails every call if it cannot.
    if isinstance(request, SetPolicyRequest) and cedar.is_too_deep_for_json(request.text):
        field, feature = "text", "a condition of this length"
    if feature:
        waiting = ", ".join(nodes_to_upgrade(state))
        remedy = f"upgrade {waiting} first" if waiting else "try again in a moment"
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"{feature} is new in this version, and the cluster's upgrade is not "
            f"finished: {remedy}",
            field=field,
        )


def _new_fields_in_use(value: object, path: str) -> Iterator[str]:
    if isinstance(value, Value):
        for name, item in given_fields(value).items():
            item_path = f"{path}.{name}" if path else name
            if name in NEW_FIELDS.get(type(value), ()):
                yield item_path
            yield from _new_fields_in_use(item, item_path)
    elif isinstance(value, tuple):
        for position, item in enumerate(value):
            yield from _new_fields_in_use(item, f"{path}[{position}]")
