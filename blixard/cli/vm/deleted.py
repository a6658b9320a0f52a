"""``blixard vm deleted``, ``undelete`` and ``purge``, and ``blixard cluster retention``."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Annotated

import typer

from blixard.cli.base.completion import node_names
from blixard.cli.base.options import TenantFilter, command
from blixard.cli.base.ownership import IfTenant
from blixard.cli.base.session import Session
from blixard.cli.base.tables import tenant_table
from blixard.cli.base.values import seconds
from blixard.cli.base.wait import Timeout, Wait, vm_spinner, wait_for_vm
from blixard.cli.views.records import format_time, vm_line
from blixard.client.calls.base import present
from blixard.model.deleted_vm import DeletedVm
from blixard.model.errors import BlixardError
from blixard.model.syntax.durations import roughly
from blixard.model.syntax.parse import short_retention_warnings
from blixard.model.syntax.sizes import format_bytes
from blixard.model.vm import WaitCondition
from blixard.model.vm_recovery import OldDisk, OldDiskCause, OldDiskState

Name = Annotated[str, typer.Argument(metavar="NAME", help="Name of the deleted VM.")]
Uuid = Annotated[
    str,
    typer.Option("--uuid", metavar="UUID", help="Required if several deleted VMs have the name."),
]
_AS_HELP = "New name of the VM, which then has no labels, replicas or high availability."


@command("cluster retention")
async def retention(
    session: Session,
    keep: Annotated[
        int | None,
        typer.Option(
            "--keep",
            parser=seconds,
            metavar="TIME",
            help="Time to retain deleted VMs, such as 12h or 7d. 0 turns retention off.",
        ),
    ] = None,
) -> None:
    """Show or set how long deleted VMs are retained.

    A change applies to later deletions. Retention is off by default.

    Examples:
        blixard cluster retention --keep 7d
    """
    client = session.client
    reply = await (client.vm_retention() if keep is None else client.set_vm_retention(keep))
    for warning in short_retention_warnings(keep or 0):
        session.print_warning(f"blixard: warning: {warning}")
    fate = f"retained for {roughly(reply.seconds)}" if reply.seconds else "not retained"
    session.show(reply, lambda: f"deleted VMs are {fate}\n")


@command("vm deleted")
async def deleted(
    session: Session,
    name: Annotated[str, typer.Argument(metavar="[NAME]", help="Filter by name.")] = "",
    node: Annotated[
        str,
        typer.Option("--node", metavar="NODE", help="Filter by node.", autocompletion=node_names),
    ] = "",
    tenant: TenantFilter = "",
) -> None:
    """List deleted VMs and the space that they use.

    Examples:
        blixard vm deleted
    """
    vms = await session.client.deleted_vms(name, node=node, tenant=tenant)
    session.show_list(vms, [vm.name for vm in vms], lambda: _table(vms))


@command("vm undelete")
async def undelete(
    session: Session,
    name: Name,
    uuid: Uuid = "",
    new_name: Annotated[str, typer.Option("--as", metavar="NAME", help=_AS_HELP)] = "",
    without_nics: Annotated[
        bool,
        typer.Option(
            "--without-nics",
            help="Omit the network interfaces, and security groups that no longer exist.",
        ),
    ] = False,
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Only show what the VM would not get back.")
    ] = False,
    wait: Wait = True,
    wait_timeout: Timeout = None,
) -> None:
    """Turn a deleted VM into a stopped VM.

    This works for the time that 'blixard cluster retention' showed when the VM was deleted.

    Examples:
        blixard vm undelete web1
        blixard vm undelete web1 --as web1-old
    """
    reply = await session.client.undelete_vm(
        name, uuid=uuid, new_name=new_name, without_nics=without_nics, dry_run=dry_run
    )
    vm = present(reply.vm, "vm")
    if dry_run:
        session.show_result(vm, f"{vm.spec.name} would be undeleted on {vm.node}")
        return
    session.vm = vm.spec.name
    with vm_spinner(session, f"undeleting {name}", session.vm):
        vm = await wait_for_vm(session, vm, WaitCondition.DEFINED, wait, wait_timeout)
    session.show_result(vm, vm_line(vm))


@command("vm purge", prompt="Permanently remove the deleted VM {name}, including the root disk")
async def purge(session: Session, name: Name, uuid: Uuid = "", if_tenant: IfTenant = "") -> None:
    """Remove a deleted VM permanently.

    Examples:
        blixard vm purge web1 --yes
    """
    reply = await session.client.purge_deleted_vm(name, uuid=uuid, tenant=if_tenant)
    session.show_result(reply, f"{name} is {'being purged' if reply.pending else 'purged'}")
    with suppress(BlixardError):  # The purge has succeeded, even if a policy forbids this list.
        disks = await session.client.old_disks(name)
        if ids := ", ".join(disk.id for disk in disks if _outlasts_purge(disk, reply.pending)):
            session.print_warning(
                f"old disks remain ({ids}): see 'blixard vm old-disk list {name}'"
            )


def _outlasts_purge(disk: OldDisk, is_pending: bool) -> bool:
    """The end of a purge deletes the old disks that restores, rebuilds and returns have left."""
    was_requested = bool(disk.expires_at_ms) or disk.cause is OldDiskCause.REBUILD
    is_deleted = disk.state is OldDiskState.DELETING or (is_pending and was_requested)
    return not (disk.vm_name or is_deleted)


def _table(vms: Sequence[DeletedVm]) -> str:
    headers = ("NAME", "STATE", "NODE", "SIZE", "DELETED", "EXPIRES", "UUID")
    rows = (
        (
            vm.name,
            vm.state.value,
            vm.node,
            format_bytes(vm.size_bytes) if vm.deleted_at_ms else "",
            format_time(vm.deleted_at_ms),
            format_time(vm.expires_at_ms),
            vm.uuid,
        )
        for vm in vms
    )
    return tenant_table(headers, rows, (vm.tenant for vm in vms))
