"""``blixard quota``: manages tenants' limits, and shows their usage."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Annotated, Any

import typer
from msgspec.structs import replace

from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.base.tables import table
from blixard.cli.base.values import size_mib
from blixard.model.governing import Amounts, BackupAmounts, ExtraAmounts, TenantQuota
from blixard.model.syntax.sizes import format_bytes, format_mib

Tenant = Annotated[
    str, typer.Argument(metavar="TENANT", help="Name of the tenant, or '*' for the default quota.")
]


def _count(what: str) -> Any:
    return typer.Option(min=0, metavar="N", help=f"Maximum number of {what}. 0 means no limit.")


def _total(what: str) -> Any:
    return typer.Option(
        parser=size_mib, metavar="SIZE", help=f"Maximum total {what}. 0 means no limit."
    )


@command(
    "quota set",
    option_groups={
        "Limit options": "--vms --vcpus --memory --disk --images --backups --backup-size "
        "--image-size --saved-memory --devices"
    },
)
async def set_(
    session: Session,
    tenant: Tenant,
    vms: Annotated[int | None, _count("VMs")] = None,
    vcpus: Annotated[int | None, _count("virtual CPUs")] = None,
    memory: Annotated[int | None, _total("memory, such as 64GiB")] = None,
    disk: Annotated[int | None, _total("size of root disks and volumes")] = None,
    images: Annotated[int | None, _count("images")] = None,
    backups: Annotated[int | None, _count("backups in each store")] = None,
    backup_size: Annotated[int | None, _total("size of the backups in each store")] = None,
    image_size: Annotated[int | None, _total("size of the image files")] = None,
    saved_memory: Annotated[int | None, _total("guest memory in snapshots")] = None,
    devices: Annotated[int | None, _count("host devices")] = None,
) -> None:
    """Set a tenant's resource limits.

    Limits that you do not give are unchanged. A tenant that exceeds a new limit keeps its
    resources. For the backup limits, the size of a backup is the full size of its disks. The quota
    '*' applies to tenants that have no quota of their own.

    Examples:
        blixard quota set acme --vms 20 --vcpus 64 --memory 256GiB --disk 2TiB
    """
    changes = _given(vms=vms, vcpus=vcpus, memory_mib=memory, disk_mib=disk, images=images)
    backup_changes = _given(backups=backups, backup_mib=backup_size)
    extra_changes = _given(image_mib=image_size, saved_memory_mib=saved_memory, devices=devices)
    if not (changes or backup_changes or extra_changes):
        raise typer.BadParameter(
            "give at least one limit", param_hint="--vms, --vcpus, --memory ..."
        )
    quota = await session.client.quota(tenant)
    reply = await session.client.set_quota(
        tenant,
        replace(quota.limits, **changes),
        backup_limits=replace(quota.backup_limits, **backup_changes) if backup_changes else None,
        extra_limits=replace(quota.extra_limits, **extra_changes) if extra_changes else None,
        expect_revision=quota.revision,
    )
    session.show_result(
        reply, f"the quota of {tenant} is {'set' if reply.changed else 'unchanged'}"
    )


@command("quota get")
async def get(session: Session, tenant: Tenant) -> None:
    """Show a tenant's limits and usage.

    Examples:
        blixard quota get acme
    """
    quota = await session.client.quota(tenant)
    session.show(quota, lambda: _table([quota]))


@command("quota list", watchable=True)
async def list_(session: Session) -> None:
    """List the limits and usage of all tenants.

    Examples:
        blixard quota list
    """
    quotas = await session.client.quotas()
    session.show_list(quotas, [quota.tenant for quota in quotas], lambda: _table(quotas))


@command("quota remove")
async def remove(session: Session, tenant: Tenant) -> None:
    """Remove a tenant's own quota.

    The default quota '*' then applies to the tenant. The tenant is unlimited only if there is no
    default quota.

    Examples:
        blixard quota remove acme
    """
    await session.client.remove_quota(tenant)
    session.show_result({"tenant": tenant}, f"the quota of {tenant} is removed")


def _given(**limits: int | None) -> dict[str, int]:
    return {name: value for name, value in limits.items() if value is not None}


def _table(quotas: Sequence[TenantQuota]) -> str:
    headers = ["TENANT", "VMS", "VCPUS", "MEMORY", "DISK", "IMAGES"]
    rows = [[quota.tenant, *_usage_cells(quota.used, quota.limits)] for quota in quotas]
    if any(quota.backup_limits != BackupAmounts() for quota in quotas):
        headers += ["BACKUPS", "BACKUP SIZE"]
        for row, quota in zip(rows, quotas, strict=True):
            row.extend(_usage_cells(quota.backup_used, quota.backup_limits))
    if any(quota.extra_limits != ExtraAmounts() for quota in quotas):
        headers += ["IMAGE SIZE", "SAVED MEMORY", "DEVICES"]
        for row, quota in zip(rows, quotas, strict=True):
            row.extend(_usage_cells(quota.extra_used, quota.extra_limits))
    return table(headers, rows)


def _usage_cells(
    used: Amounts | BackupAmounts | ExtraAmounts | None,
    limits: Amounts | BackupAmounts | ExtraAmounts,
) -> Iterable[str]:
    for name in limits.__struct_fields__:
        format_amount = _format_size if name.endswith("_mib") else str
        usage, limit = (
            "" if used is None else format_amount(getattr(used, name)),
            getattr(limits, name),
        )
        yield f"{usage or '?'} of {format_amount(limit)}" if limit else usage


def _format_size(mib: int) -> str:
    """Return the shorter of a size's exact and rounded forms, or the exact form on a tie."""
    return min(format_mib(mib), format_bytes(mib << 20), key=len)
