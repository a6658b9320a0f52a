"""``blixard quota``: manages tenants' limits, and shows their usage."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Annotated, Any

import typer
from msgspec.structs import replace

from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.base.tables import table
from blixard.cli.base.values import mbit_per_second, mib_per_second, size_mib
from blixard.model.governing import (
    LIMITED_SETTINGS,
    Amounts,
    BackupAmounts,
    ExtraAmounts,
    TenantQuota,
)
from blixard.model.syntax.sizes import format_bytes, format_mib
from blixard.model.vm_fields import BY_NAME

Tenant = Annotated[
    str, typer.Argument(metavar="TENANT", help="Name of the tenant, or '*' for the default quota.")
]


def _count(what: str) -> Any:
    return typer.Option(min=0, metavar="N", help=f"Maximum number of {what}. 0 means no limit.")


def _total(what: str) -> Any:
    return typer.Option(
        parser=size_mib, metavar="SIZE", help=f"Maximum total {what}. 0 means no limit."
    )


def _default(flag: str, metavar: str = "N", **arguments: Any) -> Any:
    text = f"The --{flag} of a new VM that does not set it. 0 means no default."
    return typer.Option(metavar=metavar, help=text, **arguments)


def _highest(flag: str, metavar: str = "N", unset: str = "no maximum", **arguments: Any) -> Any:
    text = f"The highest --{flag} of each VM. 0 means {unset}."
    return typer.Option(metavar=metavar, help=text, **arguments)


@command(
    "quota set",
    option_groups={
        "Limit options": "--vms --vcpus --memory --disk --images --backups --backup-size "
        "--image-size --saved-memory --devices --dedicated-cpus",
        "Options for each VM": " ".join(
            f"--{bound}-{BY_NAME[name].flag_name}"
            for name in LIMITED_SETTINGS
            for bound in ("default", "max")
        ),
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
    dedicated_cpus: Annotated[
        int | None,
        typer.Option(min=0, metavar="N", help="Maximum number of dedicated CPUs. 0 allows none."),
    ] = None,
    default_cpu_weight: Annotated[int | None, _default("cpu-weight")] = None,
    max_cpu_weight: Annotated[
        int | None, _highest("cpu-weight", unset="the default weight, and at least 100")
    ] = None,
    default_cpu_limit: Annotated[float | None, _default("cpu-limit")] = None,
    max_cpu_limit: Annotated[float | None, _highest("cpu-limit")] = None,
    default_disk_rate_limit: Annotated[
        int | None, _default("disk-rate-limit", "SIZE", parser=mib_per_second)
    ] = None,
    max_disk_rate_limit: Annotated[
        int | None, _highest("disk-rate-limit", "SIZE", parser=mib_per_second)
    ] = None,
    default_disk_iops_limit: Annotated[int | None, _default("disk-iops-limit")] = None,
    max_disk_iops_limit: Annotated[int | None, _highest("disk-iops-limit")] = None,
    default_network_rate_limit: Annotated[
        int | None, _default("network-rate-limit", "RATE", parser=mbit_per_second)
    ] = None,
    max_network_rate_limit: Annotated[
        int | None, _highest("network-rate-limit", "RATE", parser=mbit_per_second)
    ] = None,
) -> None:
    """Set a tenant's resource limits.

    Limits that you do not give are unchanged. A tenant that exceeds a new limit keeps its
    resources. For the backup limits, the size of a backup is the full size of its disks. The quota
    '*' applies to tenants that have no quota of their own.

    Examples:
        blixard quota set acme --vms 20 --vcpus 64 --memory 256GiB --disk 2TiB
        blixard quota set acme --max-cpu-limit 4 --default-disk-iops-limit 2000
    """
    changes = _given(vms=vms, vcpus=vcpus, memory_mib=memory, disk_mib=disk, images=images)
    backup_changes = _given(backups=backups, backup_mib=backup_size)
    extra_changes = _given(image_mib=image_size, saved_memory_mib=saved_memory, devices=devices)
    vm_changes = _given(
        dedicated_cpus=dedicated_cpus,
        default_cpu_weight=default_cpu_weight,
        max_cpu_weight=max_cpu_weight,
        default_cpu_limit=default_cpu_limit,
        max_cpu_limit=max_cpu_limit,
        default_disk_limit_mib_per_second=default_disk_rate_limit,
        max_disk_limit_mib_per_second=max_disk_rate_limit,
        default_disk_limit_iops=default_disk_iops_limit,
        max_disk_limit_iops=max_disk_iops_limit,
        default_network_limit_mbit_per_second=default_network_rate_limit,
        max_network_limit_mbit_per_second=max_network_rate_limit,
    )
    if not (changes or backup_changes or extra_changes or vm_changes):
        raise typer.BadParameter(
            "give at least one limit", param_hint="--vms, --vcpus, --memory ..."
        )
    quota = await session.client.quota(tenant)
    reply = await session.client.set_quota(
        tenant,
        replace(quota.limits, **changes),
        backup_limits=replace(quota.backup_limits, **backup_changes) if backup_changes else None,
        extra_limits=replace(quota.extra_limits, **extra_changes) if extra_changes else None,
        vm_limits=replace(quota.vm_limits, **vm_changes) if vm_changes else None,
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


def _given(**limits: float | None) -> dict[str, float]:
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
    if any(quota.vm_limits.dedicated_cpus or quota.dedicated_cpus_used for quota in quotas):
        headers.append("DEDICATED CPUS")
        for row, quota in zip(rows, quotas, strict=True):
            used, limit = quota.dedicated_cpus_used, quota.vm_limits.dedicated_cpus
            row.append(f"{used} of {limit}" if limit else str(used))
    return table(headers, rows) + _vm_limits_table(quotas)


def _vm_limits_table(quotas: Sequence[TenantQuota]) -> str:
    rows = []
    for quota in quotas:
        for field in (BY_NAME[name] for name in LIMITED_SETTINGS):
            values = [getattr(quota.vm_limits, f"{b}_{field.name}") for b in ("default", "max")]
            cells = [f"{value} {field.unit}".rstrip() if value else "" for value in values]
            rows += [[quota.tenant, field.flag_name, *cells]] if any(values) else []
    return "\n" + table(["TENANT", "EACH VM", "DEFAULT", "MAXIMUM"], rows) if rows else ""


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
