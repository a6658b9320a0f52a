"""Rejects requests that a node with an older version would not understand. Does no I/O.

During a rolling upgrade, an upgraded node may forward a call to an older leader, which would
silently ignore unknown fields. The forwarding node therefore checks the request against the
cluster's feature level. A feature level is a number that increases when a release adds features,
and the cluster's level is the highest that all nodes support. A leader that is already upgraded
rejects these requests with the same message as the forwarding node.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.drill import DRILLS_LEVEL
from blixard.model.errors import BlixardError, Code
from blixard.model.image import ImageRules
from blixard.model.list_edits import LIST_EDITS_LEVEL
from blixard.model.live_copy import LIVE_COPY_LEVEL
from blixard.model.network import GATEWAY_FIELDS, GATEWAY_LEVEL, NetworkSpec
from blixard.model.notification import WEBHOOK_FORMATS_LEVEL, NotificationTargetSpec
from blixard.model.placement import ADMITTED_VMS_LEVEL, PlacementRules
from blixard.model.pool import CEPH_OPTIONS, CEPH_OPTIONS_LEVEL, PoolSpec
from blixard.model.replicated import commands as c
from blixard.model.replicated.backup_commands import LOCK_RELEASE_LEVEL
from blixard.model.replicated.backup_operations import BACKUP_OPERATIONS_LEVEL
from blixard.model.replicated.firmware_state import (
    FIRMWARE_STATE_LEVEL,
)
from blixard.model.replicated.live_changes import LIVE_CHANGES_LEVEL
from blixard.model.replicated.lost_disks import LOST_DISKS_LEVEL
from blixard.model.replicated.members import REPLACEMENT_LEVEL
from blixard.model.replicated.rollbacks import ROLLBACKS_LEVEL
from blixard.model.requests import CreateVmRequest
from blixard.model.requests.member import ROLE_DRY_RUN_LEVEL
from blixard.model.restore_pause import INCARNATIONS_LEVEL
from blixard.model.schedule import BackupScheduleSpec
from blixard.model.sparse_json import given_fields
from blixard.model.tenant import OWNERSHIP_LEVEL
from blixard.model.vm import CLOUD_INIT_WAIT_LEVEL, VmSpec, WaitCondition
from blixard.model.vm_fields import required_levels
from blixard.model.vm_recovery import OLD_DISK_RETURN_LEVEL
from blixard.model.volume import VOLUME_MOVES_LEVEL
from blixard.schema.methods import Method
from blixard.state.cluster import ClusterState
from blixard.state.feature_levels import (
    is_too_old_to_serve,
    level_blocker,
    nodes_to_upgrade,
    upgrade_is_finished,
)

MULTILINE_DESCRIPTION_LEVEL = 19
"""An older node would refuse to restore or import a VM whose description has several lines."""

_FIELD_LEVELS = {
    "admitted_vms": ADMITTED_VMS_LEVEL,
    "platform": c.PLATFORM_LEVEL,
    "checksum": c.SOURCE_LEVEL,
    "new_tenant": c.TEAMS_LEVEL,
    "backups_from": OWNERSHIP_LEVEL,
    "extra_limits": OWNERSHIP_LEVEL,
    "delegated": c.TEAMS_LEVEL,
    "home": c.PLACEMENT_LEVEL,
    "by_load": c.BALANCING_LEVEL,
    "from_snapshot": c.CLONING_LEVEL,
    "backup_limits": c.INTEGRITY_LEVEL,
    "new_labels": c.INTEGRITY_LEVEL,
    "drop_labels": c.INTEGRITY_LEVEL,
    **dict.fromkeys(("add_labels", "remove_labels", "add", "remove"), LIST_EDITS_LEVEL),
    "disk_only": c.SNAPSHOT_DISKS_LEVEL,
    "release": LOCK_RELEASE_LEVEL,
    "keep_volumes": LOST_DISKS_LEVEL,
    "firmware_state": FIRMWARE_STATE_LEVEL,
    "old_disk": OLD_DISK_RETURN_LEVEL,
    "keep_disks": ROLLBACKS_LEVEL,
    "take_over": INCARNATIONS_LEVEL,
    "witness": c.HA_LEVEL,
    "deletion_protection": c.DELETION_PROTECTION_LEVEL,
    "pool": c.POOLS_LEVEL,
    "wait_for_move": LIVE_CHANGES_LEVEL,
    "detach": BACKUP_OPERATIONS_LEVEL,
}
_CHANGE_CONDITIONS = {WaitCondition.UPDATED, WaitCondition.DISKS_MOVED, WaitCondition.APPLIED}


def check_levels(state: ClusterState, request: Value, method_level: int) -> None:
    """Raise FAILED_PRECONDITION if some nodes do not support the method or one of its fields."""
    for field, level in _gated_fields(request, method_level):
        if reason := level_blocker(state, level):
            raise BlixardError(Code.FAILED_PRECONDITION, reason, field=field)


def _gated_fields(request: Value, method_level: int) -> Iterator[tuple[str, int]]:
    """Yield (field name, required feature level) for each newer field that the request uses.

    If the method itself requires a level, that level is yielded with the field name ''.
    """
    if method_level:
        yield "", method_level
    for name, level in _FIELD_LEVELS.items():
        if getattr(request, name, None):
            yield name, level
    if _CHANGE_CONDITIONS.intersection(getattr(request, "conditions", ())):
        yield "conditions", LIVE_CHANGES_LEVEL
    if isinstance(request, r.RestoreVmRequest | r.RestoreVmDiskRequest) and request.pool:
        yield "pool", c.POOL_RESTORES_LEVEL
    if isinstance(request, r.CreateVolumeRequest | r.ApplyVolumeRequest) and request.node:
        yield "node", VOLUME_MOVES_LEVEL
    if isinstance(request, r.RestoreVmRequest) and request.live:
        yield "live", LIVE_COPY_LEVEL
    if isinstance(request, r.ApplyVmRequest) and request.selector:
        yield "selector", OWNERSHIP_LEVEL
    if WaitCondition.COPIED in getattr(request, "conditions", ()):
        yield "conditions", LIVE_COPY_LEVEL
    if WaitCondition.CLOUD_INIT in getattr(request, "conditions", ()):
        yield "conditions", CLOUD_INIT_WAIT_LEVEL
    if isinstance(request, r.SetMemberRoleRequest) and request.dry_run:
        yield "dry_run", ROLE_DRY_RUN_LEVEL
    if isinstance(request, r.RemoveMemberRequest) and request.dry_run:
        yield "dry_run", REPLACEMENT_LEVEL
    if isinstance(request, r.CreateEnrolmentRequest) and request.replaces:
        yield "replaces", REPLACEMENT_LEVEL
    rules = getattr(request, "rules", None)
    if isinstance(rules, ImageRules) and rules.streaming:
        yield "rules.streaming", c.STREAMING_LEVEL
    if isinstance(request, r.SetPlacementRulesRequest):
        for name, default in PlacementRules().balancing.items():
            if name in request.update_mask and getattr(request.rules, name) != default:
                yield f"rules.{name}", c.BALANCING_LEVEL
    spec = getattr(request, "spec", None)
    if isinstance(spec, BackupScheduleSpec) and spec.drill:
        yield "spec.drill", DRILLS_LEVEL
    if isinstance(request, r.SetPoolRequest) and (request.spec.is_rbd or request.ceph_key):
        yield "spec.driver", c.RBD_LEVEL
    if isinstance(spec, NotificationTargetSpec) and spec.format:
        yield "spec.format", WEBHOOK_FORMATS_LEVEL
    if isinstance(spec, NetworkSpec):
        yield from (
            (f"spec.{name}", GATEWAY_LEVEL) for name in GATEWAY_FIELDS if getattr(spec, name)
        )
    if isinstance(spec, PoolSpec):
        yield from (
            (f"spec.{name}", CEPH_OPTIONS_LEVEL) for name in CEPH_OPTIONS if getattr(spec, name)
        )
    if not isinstance(spec, VmSpec):
        return
    yield from required_levels(spec)
    if "\n" in spec.description:
        yield "spec.description", MULTILINE_DESCRIPTION_LEVEL
    if isinstance(request, CreateVmRequest) and not spec.image:
        yield "spec.image", c.INSTALLATION_LEVEL
    for number, nic in enumerate(spec.nics):
        if nic.address:
            yield f"spec.nics[{number}].address", c.ADDRESSES_LEVEL
        if nic.forwards:
            yield f"spec.nics[{number}].forwards", c.FORWARDS_LEVEL


NEW_METHODS: frozenset[str] = frozenset()
"""The keys of the methods that the last release lacks. Emptied after each release."""
NEW_FIELDS: Mapping[type[Value], frozenset[str]] = {
    r.RecoverVmRequest: frozenset({"tenant"}),
    r.RestoreVmRequest: frozenset({"discard_disks"}),
}
"""The fields that the last release lacks, for each type in a request. Emptied likewise."""

SERVED_DURING_JOINT_UPGRADE = frozenset(
    {
        "ClusterService/GetClusterStatus",
        "ClusterService/GetHaStatus",
        "ClusterService/RenewCertificate",
        "MemberService/BackupState",
        "MemberService/GetMemberCertificate",
        "MemberService/GetPowerProgress",
        "MemberService/ListMembers",
        "MemberService/LocateMember",
        "MemberService/RemoveMember",
        "MemberService/RenewMemberCertificate",
        "NodeService/ListNodes",
        "OperationService/CheckVmDisks",
        "VmService/ListVms",
    }
)
"""What an operator needs to find and remove a dead member, and what the nodes need to meet."""


def joint_upgrade_reason(state: ClusterState) -> str:
    """Return what a node waits for if its state is too old to serve, or ''."""
    if not is_too_old_to_serve(state):
        return ""
    names = nodes_to_upgrade(state)
    if not names:
        return "finishing the upgrade from a version before 0.19.0"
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
    if field or method.key in NEW_METHODS:
        waiting = ", ".join(nodes_to_upgrade(state))
        remedy = f"upgrade {waiting} first" if waiting else "try again in a moment"
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"{field or method.key} is new in this version, and the cluster's upgrade is not "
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
