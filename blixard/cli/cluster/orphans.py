"""``blixard pool orphans`` and ``adopt``: disks in a shared pool that have no record."""

from __future__ import annotations

from typing import Annotated, Any

import typer
from msgspec.structs import replace

from blixard.cli.base import vm_fields
from blixard.cli.base.completion import node_names
from blixard.cli.base.options import Tenant, command
from blixard.cli.base.session import Session
from blixard.cli.base.tables import table
from blixard.cli.base.wait import Timeout, Wait, wait_for_vm
from blixard.cli.views.records import vm_line
from blixard.model.requests import OrphanedDisk
from blixard.model.syntax.sizes import format_mib
from blixard.model.vm import WaitCondition

Pool = Annotated[str, typer.Argument(metavar="POOL", help="Name of a shared pool.")]
Node = Annotated[
    str,
    typer.Option(
        "--node", metavar="NODE", help="A node that has the pool.", autocompletion=node_names
    ),
]
_SETTINGS = {
    name: option
    for name, option in vm_fields.CREATE_OPTIONS.items()
    if name not in {"pool", "disk"}
}


@command("pool orphans")
async def orphans(
    session: Session,
    pool: Annotated[str, typer.Argument(metavar="POOL", help="Name of a pool.")],
    node: Node = "",
) -> None:
    """List the disks that belong to no VM or volume.

    'blixard unused list' shows these disks together with all other unused data.

    Examples:
        blixard pool orphans ceph
    """
    disks = await session.client.orphaned_disks(pool, node=node)
    session.show_list(
        disks,
        [disk.uuid for disk in disks],
        lambda: table(("UUID", "KIND", "SIZE", "NOTE"), [_row(disk) for disk in disks]),
    )


@command("pool adopt", option_groups=vm_fields.OPTION_GROUPS, extra_options=_SETTINGS)
async def adopt(
    session: Session,
    /,
    pool: Pool,
    uuid: Annotated[str, typer.Argument(metavar="UUID", help="UUID of the orphaned disk.")],
    name: Annotated[str, typer.Option("--name", metavar="NAME", help="Name of the VM or volume.")],
    node: Node = "",
    tenant: Tenant = "",
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Check, but adopt nothing.")] = False,
    wait: Wait = True,
    wait_timeout: Timeout = None,
    **settings: Any,
) -> None:
    """Turn an orphaned disk into a stopped VM or a volume.

    No data is copied. The VM gets the settings that you give. To restore its former settings, use
    'blixard unused adopt'. If NAME exists and has lost its disk, the orphan takes that place.

    Examples:
        blixard pool adopt ceph 6f1d0c1e-8a52-4c57-9d0b-3f6a1c2b7e90 \\
        --name db2 --firmware uefi
    """
    spec, _ = vm_fields.spec_from_options(name=name, **vm_fields.setting_values(settings))
    reply = await session.client.adopt_disk(
        pool, uuid, spec, node=node, tenant=tenant, dry_run=dry_run
    )
    if dry_run or reply.vm is None or reply.vm.status.lost_volumes:
        verb = "would be" if dry_run and reply.changed else "is"
        session.show_result(reply, f"the disk {verb} adopted as {name}")
        return
    session.vm = name
    vm = await wait_for_vm(session, reply.vm, WaitCondition.DEFINED, wait, wait_timeout)
    session.show_result(replace(reply, vm=vm), vm_line(vm))


def _row(disk: OrphanedDisk) -> tuple[str, ...]:
    notes = (
        "in use" if disk.in_use else "",
        disk.recorded_as and f"a copy of {disk.recorded_as}",
        disk.error,
    )
    kind = "volume" if disk.is_volume else "root disk"
    return disk.uuid, kind, format_mib(disk.size_mib), "; ".join(filter(None, notes))
