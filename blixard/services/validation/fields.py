"""Defines the rule for each request field, used for validation and for the OpenAPI document.

Rules that span several fields are in :mod:`blixard.services.validation.stage`. Fields that accept
any value of their type are not listed.
"""

from __future__ import annotations

from collections.abc import Mapping
from difflib import get_close_matches
from functools import partial
from typing import Any

from blixard.images.remote.urls import URL_MAX, parse_url
from blixard.model import governing_requests as g
from blixard.model import requests as r
from blixard.model import validate as v
from blixard.model.errors import invalid
from blixard.model.image import ImageRules
from blixard.model.placement import PlacementRules
from blixard.model.rule import NO_RULE, Rule, if_given, optional
from blixard.model.snapshot import DESCRIPTION_MAX
from blixard.model.tenant import SHARED
from blixard.model.validate import (
    IMAGE_NAME,
    IMAGE_VERSION,
    NETWORKS,
    SHA256,
    SPEC,
    TOKEN_ID,
    VM_NAME,
    VOLUME_SIZE,
    line,
)
from blixard.model.vm import Power, WaitCondition
from blixard.model.vm_backup import BACKUP_ID, BACKUP_IDS, DROPPED_LABELS
from blixard.model.vm_fields import BY_NAME
from blixard.scheduler.drain.batch import AT_ONCE_MAX
from blixard.services.audit import search
from blixard.services.base.pages import PAGED
from blixard.services.images import sources as image_sources
from blixard.services.validation import guest, images, placement, schedules
from blixard.services.validation import join as joining
from blixard.services.validation import policies as governing

DAY = 24 * 3600
STOP_SECONDS_MAX = DAY
WAIT_SECONDS_MAX = DAY
TOKEN_SECONDS_MAX = 10 * 365 * DAY
ENROLMENT_SECONDS_MAX = 30 * DAY
ENROLMENT_USES_MAX = 1000
TOKEN_TENANTS_MAX = 32
PATH_MAX = 4096
CONSOLE_TEXT_MAX = 1024
DOMAIN_MAX = 255
TOKEN_NAME_MAX = 128
OPERATION_ID_MAX = 32
REASON_MAX = 256
STORE_NAME_MAX = 128
SIZE_MAX = 2**63 - 1
"""The maximum for sizes and offsets, because OpenAPI has no unsigned integers."""


def _said(missing: str, rule: Rule = NO_RULE, **least: int) -> Rule:
    """Return the rule for a required field. `missing` describes the expected value.

    :param least: the JSON Schema keyword that requires a non-empty string or list.
    """

    def check(value: Any, field: str) -> None:
        if not value:
            raise invalid(field, f"missing: {missing}")
        rule.check(value, field)

    return Rule(check, {**least, **rule.keywords}, required=True)


def _seconds(maximum: int) -> Rule:
    limits = {"minimum": 0, "maximum": maximum}
    return Rule(lambda value, field: v.seconds(value, field, maximum=maximum), limits)


def _not_paused(right: str) -> Rule:
    def check(value: Power | None, field: str) -> None:
        if value is Power.PAUSED:
            raise invalid(field, right)

    return Rule(check, {"not": {"const": Power.PAUSED.value}})


def _one_of(known: frozenset[str]) -> Rule:
    """Return a rule that accepts '' or a known value; a typo would silently match no events."""

    def check(value: str, field: str) -> None:
        if value and value not in known:
            near = get_close_matches(value, known, n=1) or sorted(known)[:1]
            raise invalid(field, f"{v.shown(value)} is never recorded: as {near[0]}, for example")

    return Rule(check, {"enum": ["", *sorted(known)]})


def _size(value: int, field: str) -> None:
    if value < 0:
        raise invalid(field, f"{value} is too small: at least 0")
    if value > SIZE_MAX:
        raise invalid(field, f"{value} is too large: at most {SIZE_MAX}")


def _path(value: str, field: str) -> None:
    if not value.startswith("/"):
        raise invalid(field, f"{v.shown(value)} is not an absolute path on the node")
    v.text(field, value, PATH_MAX)


def _at_once(value: int, field: str) -> None:
    if not 0 <= value <= AT_ONCE_MAX:
        raise invalid(field, f"{value} is out of range: 0 to {AT_ONCE_MAX}")


def _uses(value: int, field: str) -> None:
    if value > ENROLMENT_USES_MAX:
        raise invalid(field, f"{value} is out of range: 1 to {ENROLMENT_USES_MAX}")


def _tenants(value: tuple[str, ...], field: str) -> None:
    if len(value) > TOKEN_TENANTS_MAX:
        raise invalid(field, f"{len(value)} are too many: at most {TOKEN_TENANTS_MAX}")
    for tenant in value:
        v.tenant(tenant, field)


_ANY_TENANT = Rule(partial(v.tenant, shared=True), VM_NAME.keywords)
_TENANT = Rule(v.tenant, {**VM_NAME.keywords, "not": {"const": SHARED}})
_OWNER = {"tenant": optional(_TENANT)}
_NEW_OWNER = {"new_tenant": optional(_TENANT)}
_IMAGE_OWNER = {"tenant": optional(_ANY_TENANT)}
_QUOTA = {"tenant": _said("whose quota it is", governing.quota_of(_ANY_TENANT))}
_VM = {"name": VM_NAME}
_NEW_POWER = _not_paused("a new VM is running or stopped: pause it once it runs")
_SPEC = {
    "spec": NO_RULE._replace(required=True),  # the mask determines which fields are validated
    "update_mask": Rule(
        v.mask, {"items": {"type": "string", "enum": sorted(set(BY_NAME) - {"name"})}}
    ),
}
_NEW_VM = {**_OWNER, **_SPEC, "power": _NEW_POWER}
_STOP = {**_VM, "timeout_seconds": _seconds(STOP_SECONDS_MAX)}
_SIZE = Rule(_size, {"minimum": 0})
_IMAGE = {"name": IMAGE_NAME, "version": IMAGE_VERSION}
_IMPORT = {**_IMAGE_OWNER, **_IMAGE, "metadata": images.METADATA}
_IMPORT |= dict.fromkeys(("sha256", "checksum"), image_sources.CHECKSUM)
_NODE = {"node": optional(VM_NAME)}
_STORE = {"store": line(STORE_NAME_MAX)}
_BACKUPS_OF = {"name": optional(VM_NAME), **_STORE, **_NODE}
_MAYBE_IMAGE = {"name": optional(IMAGE_NAME), "version": optional(IMAGE_VERSION)}
_MEMBER_OR_ASKED = {"name": optional(VM_NAME)}
_SNAPSHOT = {**_VM, "snapshot": VM_NAME}
_OPERATION = {"id": _said("the operation's id, as its list has it", line(OPERATION_ID_MAX))}
_PLAN = {
    "at_once": Rule(_at_once, {"minimum": 0, "maximum": AT_ONCE_MAX}),
    "deadline_seconds": _seconds(WAIT_SECONDS_MAX),
}
_VOLUME = {"name": VM_NAME, "size_mib": VOLUME_SIZE}
_SECRET = {"id": TOKEN_ID, "secret_sha256": SHA256}
# Only the first message of a stream has a name.
_FIRST_OF_STREAM = {"name": Rule(v.vm_name, optional(VM_NAME).keywords)}
_POLICY_TEXT = {"text": governing.POLICY_TEXT}

REQUESTS: Mapping[type, Mapping[str, Rule]] = {
    r.CreateVmRequest: {
        **_OWNER,
        "spec": _SPEC["spec"],
        "power": _NEW_POWER,
        "given": _SPEC["update_mask"],
    },
    r.UpdateVmRequest: {**_SPEC, **_NEW_OWNER},
    r.ApplyVmRequest: {
        **_OWNER,
        **_NEW_OWNER,
        **_SPEC,
        "stop_timeout_seconds": _seconds(STOP_SECONDS_MAX),
        "clone_of": optional(VM_NAME),
        "from_snapshot": optional(VM_NAME),
        "new_name": optional(VM_NAME),
    },
    r.CloneVmRequest: {**_OWNER, **_VM, **_NEW_VM, "from_snapshot": optional(VM_NAME)},
    r.RenameVmRequest: {**_VM, "new_name": VM_NAME},
    r.ImportVmRequest: {
        **_OWNER,
        "name": optional(VM_NAME),
        **{name: if_given(SPEC[name]) for name in ("vcpus", "memory_mib", "disk_mib", "hostname")},
        "networks": NETWORKS,
        "root_disk": line(255),
        "power": _NEW_POWER,
    },
    r.AdoptVmRequest: {
        **_OWNER,
        "domain": _said(
            "the name of a domain of the node that is not ours", line(DOMAIN_MAX), minLength=1
        ),
        **_NEW_VM,
        "networks": NETWORKS,
    },
    r.DiscardForeignDomainRequest: {
        "domain": _said(
            "the name of a domain that is left over on the node", line(DOMAIN_MAX), minLength=1
        ),
    },
    r.ExportVmRequest: _VM,
    r.BackupVmRequest: {**_VM, **_STORE},
    r.ListVmBackupsRequest: {**_BACKUPS_OF, **_OWNER, **PAGED},
    r.VerifyVmBackupsRequest: {**_BACKUPS_OF, "backups": BACKUP_IDS},
    r.DeleteVmBackupsRequest: {**_BACKUPS_OF, "backups": BACKUP_IDS},
    r.RestoreVmRequest: {
        **_BACKUPS_OF,
        **_VM,
        **_OWNER,
        "backup": optional(BACKUP_ID),
        "from_node": optional(VM_NAME),
        "new_name": optional(VM_NAME),
        "networks": NETWORKS,
        "power": _NEW_POWER,
        "new_labels": v.SPEC["labels"],
        "drop_labels": DROPPED_LABELS,
    },
    r.RestoreVmDiskRequest: {
        **_BACKUPS_OF,
        **_VM,
        **_OWNER,
        "backup": optional(BACKUP_ID),
        "disk": optional(VM_NAME),
        "volume": VM_NAME,
    },
    r.ListVmBackupStoresRequest: _NODE,
    r.InitVmBackupStoreRequest: {**_STORE, **_NODE},
    r.StartVmRequest: _VM,
    r.StartVmAloneRequest: _VM,
    r.StopVmRequest: _STOP,
    r.PauseVmRequest: _VM,
    r.ResumeVmRequest: _VM,
    r.RestartVmRequest: _STOP,
    r.ResetVmRequest: _VM,
    r.DeleteVmRequest: _VM,
    r.GetVmStatusRequest: _VM,
    r.ListVmsRequest: {**_OWNER, **PAGED},
    r.ListAuditEventsRequest: {
        **_IMAGE_OWNER,
        "method": _one_of(search.METHODS_KNOWN),
        "result": _one_of(search.RESULTS),
        "from_index": _SIZE,
    },
    r.WaitVmRequest: {
        **_VM,
        "timeout_seconds": _seconds(WAIT_SECONDS_MAX),
        "conditions": _said(
            f"one or more of {', '.join(condition.value for condition in WaitCondition)}",
            minItems=1,
        ),
        "console_text": line(CONSOLE_TEXT_MAX),
    },
    r.ReadVmConsoleRequest: {**_VM, "tail_bytes": _SIZE, "from_byte": _SIZE},
    r.ConsoleInput: {**_FIRST_OF_STREAM, "from_byte": _SIZE},
    r.DisplayInput: _FIRST_OF_STREAM,
    r.ExecInVmRequest: {
        **_VM,
        "command": guest.COMMAND,
        "environment": guest.ENVIRONMENT,
        "stdin": guest.STDIN,
        "timeout_seconds": _seconds(guest.EXEC_SECONDS_MAX),
    },
    r.CopyToVmRequest: {
        **_VM,
        **guest.PLACE,
        "mode": guest.MODE,
        "size_bytes": _SIZE,
        "sha256": optional(SHA256),
    },
    r.CopyFromVmRequest: {**_VM, **guest.PLACE},
    r.MigrateVmRequest: {"vm_name": VM_NAME, "target_node_id": optional(VM_NAME)},
    r.ListOperationsRequest: {**_OWNER, **PAGED, **_NODE, "vm_name": optional(VM_NAME)},
    r.GetOperationRequest: {**_OPERATION, "wait_seconds": _seconds(WAIT_SECONDS_MAX)},
    r.FollowOperationRequest: _OPERATION,
    r.CancelOperationRequest: _OPERATION,
    r.ResolveOperationRequest: {
        **_OPERATION,
        "host_is_off": _said("look whether the host is off, for then alone may the copy go on"),
    },
    r.AdmitMigrationRequest: _OPERATION,
    r.MeasureVmRequest: _VM,
    r.RecoverVmRequest: {**_VM, **_NODE, "from_node": optional(VM_NAME)},
    r.CheckVmDisksRequest: _VM,
    r.ListOldDisksRequest: {**_OWNER, **PAGED, **_NODE, "name": optional(VM_NAME)},
    r.DeleteOldDiskRequest: {"id": _said("its id, as the list has it", line(OPERATION_ID_MAX))},
    r.CordonNodeRequest: {**_VM, "reason": line(REASON_MAX)},
    r.UncordonNodeRequest: _VM,
    r.DrainNodeRequest: {**_VM, **_PLAN, "reason": line(REASON_MAX)},
    r.ReturnVmsRequest: {**_VM, **_PLAN},
    r.BalanceClusterRequest: {**_PLAN, "moves": _SIZE},
    r.CreateVmSnapshotRequest: {**_SNAPSHOT, "description": line(DESCRIPTION_MAX)},
    r.DeleteVmSnapshotRequest: _SNAPSHOT,
    r.RevertVmSnapshotRequest: {
        **_SNAPSHOT,
        "power": _not_paused("running, stopped, or left out: as it was when it was taken"),
    },
    r.ListVmSnapshotsRequest: _VM,
    r.WaitVmSnapshotRequest: {**_SNAPSHOT, "timeout_seconds": _seconds(WAIT_SECONDS_MAX)},
    r.CreateVolumeRequest: {**_OWNER, **_VOLUME},
    r.ResizeVolumeRequest: _VOLUME,
    r.DeleteVolumeRequest: {"name": VM_NAME},
    r.ApplyVolumeRequest: {**_OWNER, "name": VM_NAME, "size_mib": optional(VOLUME_SIZE, 0)},
    r.GetVolumeRequest: {"name": VM_NAME, "wait_seconds": _seconds(WAIT_SECONDS_MAX)},
    r.ListVolumesRequest: {**_OWNER, **PAGED},
    r.ShareVmImageRequest: {
        **_IMPORT,
        "path": Rule(_path, v.absolute(PATH_MAX), required=True),
    },
    r.UploadVmImageRequest: {
        **_IMPORT,
        "size_bytes": _SIZE,
        "offset_bytes": _SIZE,
        "offset_sha256": optional(SHA256),
    },
    r.GetVmImageUploadRequest: _IMAGE,
    r.FetchVmImageRequest: {
        **_IMPORT,
        **image_sources.LOGIN,
        "url": Rule(lambda value, field: parse_url(value), {"maxLength": URL_MAX}, required=True),
    },
    r.ApplyVmImageRequest: {
        "size_bytes": _SIZE,
        **_IMPORT,
        "placing_mask": images.PLACING_MASK,
        "placing": images.WHERE,
    },
    r.GetVmImageRequest: {**_MAYBE_IMAGE, "sha256": optional(SHA256)},
    r.ListVmImagesRequest: {**_IMAGE_OWNER, **PAGED},
    r.DeleteVmImageRequest: _IMAGE,
    r.VerifyVmImageRequest: _IMAGE,
    r.ExportVmImageRequest: _IMAGE,
    r.PrefetchVmImageRequest: {**_IMAGE, "on": images.SELECTORS},
    r.PinVmImageRequest: {**_IMAGE, "on": images.SELECTORS},
    r.ReplicateVmImageRequest: {**_IMAGE, "replicas": images.COPIES},
    r.DropVmImageCopyRequest: {**_IMAGE, **_NODE},
    r.CancelImageTransferRequest: {**_IMAGE, **_NODE},
    r.ListVmImageCopiesRequest: {**_NODE, "sha256": optional(SHA256)},
    r.ListImageTransfersRequest: {**_MAYBE_IMAGE, **_NODE},
    r.WatchImageTransfersRequest: {
        **_MAYBE_IMAGE,
        **_NODE,
        "timeout_seconds": _seconds(WAIT_SECONDS_MAX),
    },
    r.SetImageRulesRequest: {
        "update_mask": _said(
            f"the rules to change, of {', '.join(ImageRules.__struct_fields__)}",
            images.RULES_MASK,
            minItems=1,
        ),
        "rules": images.RULES,
    },
    r.SetPlacementRulesRequest: {
        "update_mask": _said(
            f"the rules to change, of {', '.join(PlacementRules.__struct_fields__)}",
            placement.PLACEMENT_MASK,
            minItems=1,
        ),
        "rules": placement.PLACEMENT_RULES,
    },
    r.CreateTokenRequest: {
        **_SECRET,
        "name": _said("say whom or what the token is for", line(TOKEN_NAME_MAX), minLength=1),
        "role": _said("admin, operator, viewer, auditor or metrics"),
        "ttl_seconds": _seconds(TOKEN_SECONDS_MAX),
        "tenants": Rule(
            _tenants,
            {"maxItems": TOKEN_TENANTS_MAX, "items": {"type": "string", **_TENANT.keywords}},
        ),
    },
    r.RevokeTokenRequest: {"id": TOKEN_ID},
    r.SetMemberRoleRequest: {**_VM, "role": _said("voter, learner or agent")},
    r.RemoveMemberRequest: _VM,
    r.TransferLeadershipRequest: _VM,
    r.GetMemberCertificateRequest: _MEMBER_OR_ASKED,
    r.RenewMemberCertificateRequest: _MEMBER_OR_ASKED,
    r.GetTransportStatusRequest: _MEMBER_OR_ASKED,
    r.LocateMemberRequest: {**_VM, "address": joining.ADDRESS},
    r.CreateEnrolmentRequest: {
        **_SECRET,
        "ttl_seconds": _seconds(ENROLMENT_SECONDS_MAX),
        "uses": Rule(_uses, {"maximum": ENROLMENT_USES_MAX}),
    },
    r.RevokeEnrolmentRequest: {"id": TOKEN_ID},
    r.JoinClusterRequest: {
        "name": joining.NODE_NAME,
        "address": joining.ADDRESS,
        "certificate_request": joining.CERTIFICATE_REQUEST,
        "version": line(joining.VERSION_MAX),
        "shows": optional(SHA256),
    },
    r.EnterClusterRequest: {
        "addresses": joining.ADDRESSES,
        "enrolment_token": joining.ENROLMENT_TOKEN,
    },
    r.SetBackupScheduleRequest: {
        **_OWNER,
        "spec": schedules.SCHEDULE,
        "update_mask": schedules.MASK,
    },
    r.GetBackupScheduleRequest: {"name": VM_NAME},
    r.ListBackupSchedulesRequest: {**_OWNER, **PAGED},
    r.DeleteBackupScheduleRequest: {"name": VM_NAME},
    r.PruneBackupScheduleRequest: {"name": VM_NAME, **_NODE},
    g.SetPolicyRequest: {"name": VM_NAME, **_POLICY_TEXT},
    g.DeletePolicyRequest: {"name": VM_NAME},
    g.CheckPolicyRequest: _POLICY_TEXT,
    g.SetTenantQuotaRequest: {
        **_QUOTA,
        "limits": governing.LIMITS,
        "backup_limits": governing.BACKUP_LIMITS,
    },
    g.GetTenantQuotaRequest: _QUOTA,
    g.RemoveTenantQuotaRequest: _QUOTA,
}
