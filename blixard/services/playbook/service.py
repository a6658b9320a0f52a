"""Handles ExportPlaybook, which reveals only what the caller can read with other methods."""

from __future__ import annotations

from blixard.aiokit.pacing import compute_in_bulk
from blixard.model import requests as r
from blixard.model.errors import BlixardError
from blixard.schema.methods import BY_KEY
from blixard.services.audit.service import record_denied
from blixard.services.base.context import CallContext
from blixard.services.playbook.document import render
from blixard.services.playbook.selection import Section, select
from blixard.services.playbook.tasks import build_play

_READ_METHODS = {
    Section.SETTINGS: (
        "ClusterService/GetPlacementRules",
        "ClusterService/GetImageRules",
        "ClusterService/GetVmRetention",
    ),
    Section.POOLS: ("PoolService/ListPools",),
    Section.NETWORKS: ("NetworkService/ListNetworks",),
    Section.SECURITY_GROUPS: ("SecurityGroupService/ListSecurityGroups",),
    Section.DEVICE_CLASSES: ("DeviceService/ListDeviceClasses",),
    Section.IMAGES: ("VmImageService/ListVmImages",),
    Section.VOLUMES: ("VolumeService/ListVolumes",),
    Section.SCHEDULES: ("BackupScheduleService/ListBackupSchedules",),
    Section.NOTIFICATION_TARGETS: ("NotificationService/ListNotificationTargets",),
    Section.OFFSITE_COPIES: ("OffsiteCopyService/ListOffsiteCopies",),
    Section.QUOTAS: ("QuotaService/ListTenantQuotas",),
    Section.POLICIES: ("PolicyService/ListPolicies",),
}


async def export_playbook(
    ctx: CallContext, request: r.ExportPlaybookRequest
) -> r.ExportPlaybookReply:
    """Write a playbook from one version of the state."""
    if error := _denial(ctx, "VmService/ListVms"):
        record_denied(ctx.node_ctx, ctx.call, error)
        raise error
    denied = {
        section for section in Section if any(_denial(ctx, key) for key in _READ_METHODS[section])
    }
    state, caller_tenants = ctx.node_ctx.state, ctx.call.principal.tenants
    stores = ctx.node_ctx.backups
    unencrypted_buckets = {name for name in stores.buckets if name not in stores.keys}

    def export() -> r.ExportPlaybookReply:
        play = build_play(
            state, select(state, request, caller_tenants, denied), unencrypted_buckets
        )
        return r.ExportPlaybookReply(
            playbook=render(play), variables=play.variables, warnings=tuple(play.warnings)
        )

    return await compute_in_bulk(export)


def _denial(ctx: CallContext, key: str) -> BlixardError | None:
    method = BY_KEY[key]
    return ctx.denial(method, method.request())
