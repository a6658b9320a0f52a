"""``blixard quota``: manages tenants' limits, and shows their usage."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Annotated

import typer
from msgspec.structs import replace

from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.base.tables import table
from blixard.cli.base.values import size_mib
from blixard.model.governing import Amounts, BackupAmounts, TenantQuota
from blixard.model.sizes import format_bytes, format_mib

app = typer.Typer(help="Limit what tenants may have.")

Tenant = Annotated[str, typer.Argument(metavar="TENANT", help="Name of the tenant.")]
Count = Annotated[
    int | None, typer.Option(min=0, metavar="N", help="At most so many; 0: no limit.")
]
Size = Annotated[
    int | None,
    typer.Option(parser=size_mib, metavar="SIZE", help="At most so much, as 64GiB; 0: no limit."),
]


@command(app, "set")
async def set_(
    session: Session,
    tenant: Tenant,
    vms: Count = None,
    vcpus: Count = None,
    memory: Size = None,
    disk: Size = None,
    images: Count = None,
    backups: Count = None,
    backup_size: Size = None,
) -> None:
    """Change a tenant's limits; those that are not given stay. What it has already stays too.

    --backups and --backup-size apply to each store. A backup counts with the size of its disks.

    Example: blixard quota set acme --vms 20 --vcpus 64 --memory 256GiB --disk 2TiB
    """
    given = {"vms": vms, "vcpus": vcpus, "memory_mib": memory, "disk_mib": disk, "images": images}
    changes = {name: value for name, value in given.items() if value is not None}
    given = {"backups": backups, "backup_mib": backup_size}
    backup_changes = {name: value for name, value in given.items() if value is not None}
    if not changes and not backup_changes:
        raise typer.BadParameter("say what to limit", param_hint="--vms, --vcpus, --memory ...")
    quota = await session.client.quota(tenant)
    reply = await session.client.set_quota(
        tenant,
        replace(quota.limits, **changes),
        backup_limits=replace(quota.backup_limits, **backup_changes) if backup_changes else None,
    )
    session.result(reply, f"the quota of {tenant} is {'set' if reply.changed else 'as it was'}")


@command(app, "get")
async def get(session: Session, tenant: Tenant) -> None:
    """Show a tenant's limits, and what it uses."""
    quota = await session.client.quota(tenant)
    session.show(quota, lambda: _table([quota]))


@command(app, "list")
async def list_(session: Session) -> None:
    """Show what each tenant uses, of what it may have."""
    quotas = await session.client.quotas()
    session.show_list(quotas, [quota.tenant for quota in quotas], lambda: _table(quotas))


@command(app, "remove")
async def remove(session: Session, tenant: Tenant) -> None:
    """Let a tenant have as much as there is."""
    await session.client.remove_quota(tenant)
    session.result({"tenant": tenant}, f"{tenant} has no quota now")


def _table(quotas: Sequence[TenantQuota]) -> str:
    headers = ["TENANT", "VMS", "VCPUS", "MEMORY", "DISK", "IMAGES"]
    rows = [[quota.tenant, *_row(quota.used, quota.limits)] for quota in quotas]
    if any(quota.backup_limits != BackupAmounts() for quota in quotas):
        headers += ["BACKUPS", "BACKUP SIZE"]
        for row, quota in zip(rows, quotas, strict=True):
            row.extend(_row(quota.backup_used, quota.backup_limits))
    return table(headers, rows)


def _row(used: Amounts | BackupAmounts | None, limits: Amounts | BackupAmounts) -> Iterable[str]:
    for name in limits.__struct_fields__:
        shown = _size if name.endswith("_mib") else str
        have, most = "" if used is None else shown(getattr(used, name)), getattr(limits, name)
        yield f"{have or '?'} of {shown(most)}" if most else have


def _size(mib: int) -> str:
    """Format a size exactly, unless the rounded form is shorter."""
    return min(format_mib(mib), format_bytes(mib << 20), key=len)
