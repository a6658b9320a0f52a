"""``blixard vm list`` and ``show``.

These commands have their own module with few imports, so that they start quickly.
"""

from __future__ import annotations

from typing import Annotated

import typer

from blixard.cli.base.completion import vm_names
from blixard.cli.base.options import TenantFilter, command
from blixard.cli.base.session import Session
from blixard.cli.base.values import mapping
from blixard.cli.views.records import vm_details, vm_table
from blixard.cli.views.space import DISKS, entries_or_nothing
from blixard.model.requests import DiskSpace
from blixard.model.vm import Vm

Name = Annotated[
    str, typer.Argument(metavar="NAME", help="Name of the VM.", autocompletion=vm_names)
]


@command("vm list", watchable=True)
async def list_(
    session: Session,
    node: Annotated[str, typer.Option(metavar="NODE", help="Filter by node.")] = "",
    label: Annotated[
        list[str] | None, typer.Option(metavar="KEY=VALUE", help="Filter by label. Repeatable.")
    ] = None,
    tenant: TenantFilter = "",
    no_backup_schedule: Annotated[
        bool,
        typer.Option("--no-backup-schedule", help="List only the VMs that no schedule backs up."),
    ] = False,
) -> None:
    """List VMs.

    Examples:
        blixard vm list
        blixard vm list --node node2 --label role=web --watch
        blixard vm list --no-backup-schedule
    """
    vms = await session.client.list_vms(node=node, labels=mapping(label, "--label"), tenant=tenant)
    if no_backup_schedule:
        vms = tuple(filter(_lacks_backup_schedule, vms))
    disks: tuple[DiskSpace, ...] = ()
    if vms and session.shows_tables:
        call = session.client.disk_space(kinds=DISKS, node=node, tenant=tenant)
        disks = await entries_or_nothing(call)
    session.show_list(vms, [vm.spec.name for vm in vms], lambda: vm_table(vms, disks))


@command("vm show")
async def show(session: Session, name: Name) -> None:
    """Show the details of a VM.

    Examples:
        blixard vm show web1
        blixard vm show web1 -o yaml
    """
    session.vm = name
    vm = await session.client.vm(name)
    space: tuple[DiskSpace, ...] = ()
    if session.is_text_output:
        space = await entries_or_nothing(session.client.disk_space(vm_names=[vm.spec.name]))
    session.show(vm, lambda: vm_details(vm, space=space))


def _lacks_backup_schedule(vm: Vm) -> bool:
    # A drill's VM and a VM that is being deleted have no backup status.
    return vm.status.backup is not None and not vm.status.backup.scheduled
