"""``blixard volume``: manages disks that outlive the VMs they are attached to."""

from __future__ import annotations

from typing import Annotated

import typer

from blixard.cli.base.completion import node_names, pool_names, volume_names
from blixard.cli.base.options import Tenant, TenantFilter, command
from blixard.cli.base.ownership import IfTenant, require_tenant
from blixard.cli.base.progress import spinner
from blixard.cli.base.session import Session
from blixard.cli.base.tables import pairs, tenant_table
from blixard.cli.base.values import seconds, size_mib
from blixard.cli.base.wait import Wait, effective_timeout
from blixard.cli.views.records import format_time
from blixard.cli.views.space import entries_or_nothing, format_used
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.requests import DiskSpace, DiskSpaceKind
from blixard.model.syntax.sizes import format_mib
from blixard.model.volume import Volume, VolumeState

NewName = Annotated[str, typer.Argument(metavar="NAME", help="Name of the volume.")]
Name = Annotated[
    str, typer.Argument(metavar="NAME", help="Name of the volume.", autocompletion=volume_names)
]
Size = Annotated[
    int,
    typer.Option(
        "--size",
        parser=size_mib,
        metavar="SIZE",
        help="Size of the volume, such as 10GiB or 512MiB.",
    ),
]
Pool = Annotated[
    str,
    typer.Option(
        "--pool",
        metavar="POOL",
        help="Storage pool of the volume; default is the node's data directory.",
        autocompletion=pool_names,
    ),
]
Node = Annotated[
    str,
    typer.Option(
        "--node", metavar="NODE", help="Node of the detached volume.", autocompletion=node_names
    ),
]
Protection = Annotated[
    bool,
    typer.Option(
        "--deletion-protection/--no-deletion-protection",
        help="Refuse to delete the volume, or to replace it from a backup.",
    ),
]
Timeout = Annotated[
    int | None,
    typer.Option(
        "--timeout", parser=seconds, metavar="TIME", help="Maximum time to wait. Default: 5m."
    ),
]


@command("volume create")
async def create(
    session: Session,
    name: NewName,
    size: Size,
    wait: Wait = True,
    wait_timeout: Timeout = None,
    tenant: Tenant = "",
    pool: Pool = "",
    deletion_protection: Protection = False,
    node: Node = "",
) -> None:
    """Create an empty volume.

    Without --node, the volume follows the first VM that attaches it.

    Examples:
        blixard volume create data --size 10GiB
    """
    with spinner(f"creating {name}", quiet=session.settings.quiet):
        volume = await session.client.create_volume(
            name, size, tenant=tenant, pool=pool, deletion_protection=deletion_protection, node=node
        )
        volume = await _wait_applied(session, volume, wait, wait_timeout)
    session.show_result(volume, _format_status(volume))


@command("volume list", watchable=True)
async def list_(
    session: Session,
    node: Annotated[str, typer.Option(metavar="NODE", help="Filter by node.")] = "",
    vm: Annotated[
        str, typer.Option(metavar="VM", help="Filter by the VM that the volume is attached to.")
    ] = "",
    tenant: TenantFilter = "",
) -> None:
    """List volumes.

    Examples:
        blixard volume list --vm web1
    """
    volumes = await session.client.volumes(node=node, vm=vm, tenant=tenant)
    names = [volume.name for volume in volumes]
    space: tuple[DiskSpace, ...] = ()
    if volumes and session.shows_tables:
        call = session.client.disk_space(
            kinds=[DiskSpaceKind.VOLUME], vm_names=[vm] if vm else (), node=node, tenant=tenant
        )
        space = await entries_or_nothing(call)
    session.show_list(volumes, names, lambda: _table(volumes, space))


@command("volume show")
async def show(session: Session, name: Name) -> None:
    """Show the details of a volume.

    Examples:
        blixard volume show data
    """
    volume = await session.client.volume(name)
    space: tuple[DiskSpace, ...] = ()
    if session.is_text_output:
        space = await entries_or_nothing(session.client.disk_space(volume=volume.name))
    session.show(volume, lambda: _details(volume, format_used(*space)))


@command("volume resize")
async def resize(
    session: Session, name: Name, size: Size, wait: Wait = True, wait_timeout: Timeout = None
) -> None:
    """Grow a volume.

    A running guest sees the new size immediately. A volume cannot shrink.

    Examples:
        blixard volume resize data --size 20GiB
    """
    with spinner(f"growing {name}", quiet=session.settings.quiet):
        volume = await session.client.resize_volume(name, size)
        volume = await _wait_applied(session, volume, wait, wait_timeout)
    session.show_result(volume, _format_status(volume))


@command("volume move")
async def move(
    session: Session,
    name: Name,
    pool: Pool = "",
    node: Node = "",
    wait: Wait = False,
    wait_timeout: Timeout = None,
) -> None:
    """Move a volume to another storage pool or node.

    The move continues in the background. Use --wait to wait until the move has finished. A volume
    can change its pool while a guest uses it, but only a detached volume can change its node.

    Examples:
        blixard volume move data --pool nas
        blixard volume move data --node node2 --wait
    """
    if bool(pool) == bool(node):
        raise typer.BadParameter("give either --pool or --node")
    # Look the volume up first, so that an unknown name fails with NOT_FOUND. `apply_volume` would
    # try to create the volume, and fail with a misleading error about the missing size.
    before = await session.client.volume(name)
    reply = await session.client.apply_volume(name, pool=pool, node=node)
    if node and not reply.changed and reply.warnings:
        raise BlixardError(Code.FAILED_PRECONDITION, reply.warnings[0], field="node")
    with spinner(f"moving {name}", quiet=session.settings.quiet):
        limit = effective_timeout(wait_timeout) if wait else 0
        volume = await session.client.volume(name, wait_seconds=limit, wait_for_move=wait)
    if volume.move_error:
        raise BlixardError(Code.FAILED_PRECONDITION, volume.message, reason=Reason.CHANGE_FAILED)
    if before.target_node and node == before.node == volume.node and not volume.target_node:
        status = "is no longer moving, and stays on"
    elif volume.current_pool != volume.pool or volume.target_node or (reply.changed and not wait):
        status = "is moving to"
    else:
        status = (
            "has moved to" if reply.changed else "already has the pool" if pool else "is already on"
        )
    session.show_result(volume, f"{name} {status} {pool or node}")


@command("volume update")
async def update(
    session: Session, name: Name, deletion_protection: Protection, if_tenant: IfTenant = ""
) -> None:
    """Turn deletion protection on or off.

    Examples:
        blixard volume update data --deletion-protection
    """
    await session.client.volume(name)  # See `move`.
    reply = await session.client.apply_volume(
        name, tenant=if_tenant, deletion_protection=deletion_protection
    )
    status = "has" if deletion_protection else "has no"
    session.show_result(reply.volume or {}, f"{name} {status} deletion protection")


@command("volume delete", prompt="Permanently delete volume {name} and its data")
async def delete(
    session: Session,
    name: Name,
    if_tenant: IfTenant = "",
    wait: Wait = True,
    wait_timeout: Timeout = None,
) -> None:
    """Delete a detached volume and its data.

    Examples:
        blixard volume delete data --yes
    """
    if if_tenant:
        require_tenant(f"volume {name}", (await session.client.volume(name)).tenant, if_tenant)
    with spinner(f"deleting {name}", quiet=session.settings.quiet):
        reply = await session.client.delete_volume(name)
        if wait:
            await _wait_deleted(session, name, wait_timeout)
    session.show_result(reply.volume or {}, f"{name} is {'deleted' if wait else 'being deleted'}")


async def _wait_applied(
    session: Session, volume: Volume, wait: bool, timeout_seconds: int | None
) -> Volume:
    """Wait until the node has applied the change, if `wait` is set, and return the volume."""
    if not wait:
        return volume
    volume = await session.client.volume(
        volume.name, wait_seconds=effective_timeout(timeout_seconds)
    )
    if volume.state is VolumeState.FAILED:
        raise BlixardError(Code.FAILED_PRECONDITION, volume.message)
    return volume


async def _wait_deleted(session: Session, name: str, timeout_seconds: int | None) -> None:
    try:
        await session.client.volume(name, wait_seconds=effective_timeout(timeout_seconds))
    except BlixardError as error:
        if error.code is not Code.NOT_FOUND:
            raise


def _format_status(volume: Volume) -> str:
    return f"{volume.name} is {volume.state.value} on {volume.node}, {format_mib(volume.size_mib)}"


def _table(volumes: tuple[Volume, ...], space: tuple[DiskSpace, ...]) -> str:
    headers = ["NAME", "STATE", "NODE", "SIZE", "USED", "VM"]
    used = {entry.name: format_used(entry) for entry in space}
    rows = [
        [v.name, v.state.value, v.node, format_mib(v.size_mib), used.get(v.name, ""), v.attached_to]
        for v in volumes
    ]
    if any(volume.current_pool for volume in volumes):
        headers.append("POOL")
        for row, volume in zip(rows, volumes, strict=True):
            row.append(volume.current_pool)
    return tenant_table(headers, rows, (volume.tenant for volume in volumes))


def _details(volume: Volume, used: str = "") -> str:
    grown = volume.seen_mib == volume.size_mib
    return pairs(
        (
            ("name", volume.name),
            ("tenant", volume.tenant),
            ("state", volume.state.value),
            ("message", volume.message),
            ("node", volume.node),
            ("pool", volume.current_pool),
            ("size", format_mib(volume.size_mib)),
            ("size so far", "" if grown else format_mib(volume.seen_mib)),
            ("space used", used),
            ("attached to", volume.attached_to),
            ("deletion protection", "yes" if volume.deletion_protection else ""),
            ("uuid", volume.uuid),
            ("created", format_time(volume.created_at_ms)),
        )
    )
