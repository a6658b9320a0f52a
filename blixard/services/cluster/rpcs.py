"""Declares the RPCs for cluster status, membership, certificates and cluster-wide rules."""

from __future__ import annotations

import re

from blixard.model import requests as r
from blixard.model.errors import invalid
from blixard.model.placement import PlacementRules
from blixard.model.syntax.rule import Rule, optional
from blixard.model.syntax.validate import SHA256, TOKEN_ID, VM_NAME, line
from blixard.services.base.rpc import Rpc, bound
from blixard.services.cluster import (
    bmcs,
    certificates,
    enrolments,
    join,
    maintenance,
    placement_rules,
    platform,
)
from blixard.services.cluster.members import MemberService
from blixard.services.cluster.restore_pause import (
    declare_lost,
    get_restore_pause,
    set_restore_pause,
)
from blixard.services.cluster.resync import ResyncService
from blixard.services.cluster.service import ClusterService
from blixard.services.cluster.state_backup import backup_state
from blixard.services.cluster.transports import get_transport_status
from blixard.services.validation import bmc as bmc_checks
from blixard.services.validation import join as join_checks
from blixard.services.validation import placement as placement_checks
from blixard.services.validation.fields import DAY_SECONDS, NAME, SECRET, SIZE, required, seconds

ENROLMENT_SECONDS_MAX = 30 * DAY_SECONDS
ENROLMENT_USES_MAX = 1000
LOCK_REASON_MAX = 256
_LOCK_OWNER_PATTERN = "[A-Za-z0-9][A-Za-z0-9@:._-]{0,127}"
"""An owner needs no quoting in the commands that messages suggest."""


def _check_uses(value: int, field: str) -> None:
    if value > ENROLMENT_USES_MAX:
        raise invalid(field, f"{value} is out of range: 1 to {ENROLMENT_USES_MAX}")


def _check_names(names: tuple[str, ...], field: str) -> None:
    for name in names:
        VM_NAME.check(name, field)


def _check_lock_owner(owner: str, field: str) -> None:
    if not re.fullmatch(_LOCK_OWNER_PATTERN, owner):
        raise invalid(
            field, "use 1 to 128 letters, digits and @:._-, and begin with a letter or a digit"
        )


_LOCK_OWNER = {
    "owner": Rule(_check_lock_owner, {"pattern": f"^{_LOCK_OWNER_PATTERN}$"}, required=True)
}
_NAMES = Rule(_check_names, {"items": {"type": "string", **VM_NAME.keywords}})
_OPTIONAL_MEMBER = {"name": optional(VM_NAME)}

_members = MemberService()

RPCS = (
    Rpc(r.GetPlatformRequest, platform.get_platform),
    Rpc(r.RaisePlatformRequest, platform.raise_platform),
    Rpc(r.GetPlacementRulesRequest, placement_rules.get_placement_rules),
    Rpc(
        r.SetPlacementRulesRequest,
        placement_rules.set_placement_rules,
        {
            "update_mask": required(
                "the rules to change, one or more of "
                f"{', '.join(PlacementRules.__struct_fields__)}",
                placement_checks.PLACEMENT_MASK,
                minItems=1,
            ),
            "rules": placement_checks.PLACEMENT_RULES,
        },
        check=placement_checks.check_placement_rules,
    ),
    Rpc(r.GetMaintenanceLockRequest, maintenance.get_lock),
    Rpc(
        r.AcquireMaintenanceLockRequest,
        maintenance.acquire_lock,
        {
            **_LOCK_OWNER,
            "reason": line(LOCK_REASON_MAX),
            "nodes": _NAMES,
            "ttl_seconds": seconds(DAY_SECONDS),
        },
    ),
    Rpc(r.RenewMaintenanceLockRequest, maintenance.renew_lock, _LOCK_OWNER),
    Rpc(r.ReleaseMaintenanceLockRequest, maintenance.release_lock, _LOCK_OWNER),
    Rpc(r.GetRestorePauseRequest, get_restore_pause),
    Rpc(r.SetRestorePauseRequest, set_restore_pause),
    Rpc(r.DeclareLostRequest, declare_lost, {"pools": _NAMES}),
    Rpc(r.GetClusterStatusRequest, bound(ClusterService, lambda s: s.get_cluster_status)),
    Rpc(r.HealthCheckRequest, bound(ClusterService, lambda s: s.health_check)),
    Rpc(r.ListNodesRequest, bound(ClusterService, lambda s: s.list_nodes)),
    Rpc(
        r.JoinClusterRequest,
        join.join_cluster,
        {
            "name": join_checks.NODE_NAME,
            "address": join_checks.ADDRESS,
            "certificate_request": join_checks.CERTIFICATE_REQUEST,
            "version": line(join_checks.VERSION_MAX),
            "shows": optional(SHA256),
            "relays": join_checks.RELAYS,
        },
    ),
    Rpc(r.RenewCertificateRequest, join.renew_certificate),
    Rpc(
        r.EnterClusterRequest,
        join.enter_cluster,
        {"addresses": join_checks.ADDRESSES, "enrolment_token": join_checks.ENROLMENT_TOKEN},
        check=join_checks.check_enter_cluster,
    ),
    Rpc(r.LeaveClusterRequest, join.leave_cluster),
    Rpc(r.ListMembersRequest, _members.list_members),
    Rpc(
        r.SetMemberRoleRequest,
        _members.set_member_role,
        {**NAME, "role": required("voter, learner or agent")},
    ),
    Rpc(r.RemoveMemberRequest, _members.remove_member, NAME),
    Rpc(r.TransferLeadershipRequest, _members.transfer_leadership, NAME),
    Rpc(r.LocateMemberRequest, _members.locate_member, {**NAME, "address": join_checks.ADDRESS}),
    Rpc(
        r.CreateEnrolmentRequest,
        enrolments.create_enrolment,
        {
            **SECRET,
            "ttl_seconds": seconds(ENROLMENT_SECONDS_MAX),
            "uses": Rule(_check_uses, {"maximum": ENROLMENT_USES_MAX}),
            "replaces": optional(VM_NAME),
        },
    ),
    Rpc(r.ListEnrolmentsRequest, enrolments.list_enrolments),
    Rpc(r.RevokeEnrolmentRequest, enrolments.revoke_enrolment, {"id": TOKEN_ID}),
    Rpc(
        r.SetNodeBmcRequest,
        bmcs.set_node_bmc,
        {**NAME, "settings": bmc_checks.SETTINGS, "password": bmc_checks.PASSWORD},
        check=bmc_checks.check_set_request,
    ),
    Rpc(r.DeleteNodeBmcRequest, bmcs.delete_node_bmc, NAME),
    Rpc(r.CheckNodeBmcRequest, bmcs.check_node_bmc, {**NAME, "timeout_seconds": seconds(600)}),
    Rpc(r.ListNodeBmcsRequest, bmcs.list_node_bmcs),
    Rpc(r.GetHardwareIdsRequest, bmcs.get_hardware_ids),
    Rpc(r.BackupStateRequest, backup_state),
    Rpc(
        r.ResyncStateRequest,
        bound(ResyncService, lambda s: s.resync_state),
        {**NAME, "source": VM_NAME},
    ),
    Rpc(
        r.ReadStateRequest,
        bound(ResyncService, lambda s: s.read_state),
        {"index": SIZE, "offset": SIZE},
    ),
    Rpc(r.GetMemberCertificateRequest, certificates.get_member_certificate, _OPTIONAL_MEMBER),
    Rpc(r.RenewMemberCertificateRequest, certificates.renew_member_certificate, _OPTIONAL_MEMBER),
    Rpc(r.GetTransportStatusRequest, get_transport_status, _OPTIONAL_MEMBER),
)
