"""``blixard vm recover`` and ``blixard vm old-disk``: failover after a host or disk is lost."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Any

import typer

from blixard.cli.base.completion import node_names, vm_names
from blixard.cli.base.options import TenantFilter, command
from blixard.cli.base.parallel import raise_if_any_failed, run_concurrently
from blixard.cli.base.precheck import missing_names
from blixard.cli.base.session import Session
from blixard.cli.base.tables import tenant_table
from blixard.cli.base.wait import Timeout, Wait, vm_spinner, wait_for_vm
from blixard.cli.views.records import format_time
from blixard.model.errors import BlixardError, Code
from blixard.model.requests import RecoverVmReply
from blixard.model.syntax.durations import roughly
from blixard.model.syntax.sizes import format_bytes
from blixard.model.syntax.validate import vm_name
from blixard.model.vm import VmState, WaitCondition
from blixard.model.vm_recovery import OldDisk, OldDiskCause


@command(
    "vm recover",
    option_groups={
        "Failed node options": "--from --all --host-is-off",
        "Target options": "--node --old-disk --tenant --keep-disks --force",
    },
)
async def recover(
    session: Session,
    names: Annotated[
        list[str] | None,
        typer.Argument(metavar="[NAME]...", help="Names of the VMs.", autocompletion=vm_names),
    ] = None,
    node: Annotated[
        str,
        typer.Option(
            "--node",
            metavar="NODE",
            help="Fail over to this node. Default: the node with the newest replica, or the least "
            "used node of a shared pool.",
            autocompletion=node_names,
        ),
    ] = "",
    old_disk: Annotated[
        str,
        typer.Option(
            "--old-disk",
            metavar="ID",
            help="Return the VM to this old disk, from 'blixard vm old-disk list'. The disks that "
            "the VM leaves become an old disk.",
        ),
    ] = "",
    tenant: Annotated[
        str,
        typer.Option(
            "--tenant",
            metavar="TENANT",
            help="With an old disk of the VM's former tenant: give its data to the VM's tenant, "
            "which this option must name.",
        ),
    ] = "",
    keep_disks: Annotated[
        bool,
        typer.Option(
            "--keep-disks",
            help="Do not fail over. Keep disks that have gone back in time. The newer replicas "
            "become old disks, and new backups rank above the existing ones.",
        ),
    ] = False,
    host_is_off: Annotated[
        bool,
        typer.Option(
            "--host-is-off",
            help="Confirm that the failed host is powered off (fencing). If it is still "
            "running, the VM will run twice (split brain).",
        ),
    ] = False,
    from_node: Annotated[
        str,
        typer.Option(
            "--from",
            metavar="NODE",
            help="The failed node. VMs on other nodes are skipped.",
            autocompletion=node_names,
        ),
    ] = "",
    all_: Annotated[
        bool, typer.Option("--all", help="Fail over all VMs of the node given by --from.")
    ] = False,
    force: Annotated[
        bool,
        typer.Option(
            "--force",
            help="Fail over even if that violates the VM's placement rules, or the replica's "
            "node is cordoned. With --old-disk, also accept the risks that the refusal names.",
        ),
    ] = False,
    dry_run: Annotated[
        bool,
        typer.Option(
            "--dry-run",
            help="Show which replica would be used and what would be lost. Change nothing.",
        ),
    ] = False,
    wait: Wait = True,
    wait_timeout: Timeout = None,
) -> None:
    """Fail over VMs to other nodes.

    Use this when a VM's host or disk is lost, or when a VM is down because of a fault of its host,
    such as a lost pool or a full disk. A reachable node ends the guest first.

    A VM on a shared pool loses only its unflushed writes. If such a VM is being deleted, the new
    node finishes the deletion.

    Any other VM needs a replica ('blixard vm update NAME --copies 1', beforehand), and loses the
    writes after the last replication. Any disks that remain on the old host are kept: see 'blixard
    vm old-disk list'. With --old-disk, the VM returns to such a disk, even from a healthy node.
    That option also undoes 'blixard vm rebuild' and a restore in place.

    For a VM with neither a shared pool nor a replica, use 'blixard vm backup restore'. For a VM on
    a healthy node, use 'blixard vm migrate'. See docs/guides/replication.md.

    Examples:
        blixard vm recover web1 --dry-run
        blixard vm recover --all --from node2 --host-is-off
        blixard vm recover web1 --old-disk 5f3a9c01
        blixard vm recover web1 --keep-disks
    """
    if bool(names) == all_:
        raise typer.BadParameter("give either VM names or --all", param_hint="NAME")
    if all_ and not from_node:
        raise typer.BadParameter("name the failed node with --from", param_hint="--all")
    if old_disk and len(names or ()) != 1:
        raise typer.BadParameter("give the name of one VM", param_hint="--old-disk")
    for name in names or ():
        vm_name(name, "name")
    names = names or await _list_vm_names(session, from_node)
    if not names:
        session.show_result([], f"no VM is on {from_node}: nothing to do")
        return

    async def recover_vm(name: str) -> RecoverVmReply:
        reply = await session.client.recover_vm(
            name,
            node,
            from_node=from_node,
            host_is_off=host_is_off,
            force=force,
            dry_run=dry_run,
            old_disk=old_disk,
            keep_disks=keep_disks,
            tenant=tenant,
        )
        if reply.vm is None or reply.recovery is None:
            return reply
        for note in reply.recovery.notes:
            session.print_note(f"{name}: {note}")
        if dry_run or not (reply.changed or reply.vm.status.state is VmState.CREATING):
            return reply
        if reply.vm.status.state is VmState.DELETING:
            await wait_for_vm(session, reply.vm, WaitCondition.ABSENT, wait, wait_timeout)
            return reply
        goal = WaitCondition.RUNNING if reply.recovery.starts else WaitCondition.STOPPED
        vm = await wait_for_vm(session, reply.vm, goal, wait, wait_timeout)
        return RecoverVmReply(vm=vm, recovery=reply.recovery, changed=reply.changed)

    sessions = {name: session.for_vm(name) for name in names}
    if len(sessions) == 1 and not all_:
        session.vm = names[0]
        with vm_spinner(session, f"failing over {names[0]}", names[0]):
            reply = await recover_vm(names[0])
        session.show_result(reply, _format_result(reply, dry_run=dry_run))
        return
    done, failed = await run_concurrently(sessions, recover_vm)
    session.show_result(
        list(done.values()), *(_format_result(result, dry_run=dry_run) for result in done.values())
    )
    raise_if_any_failed(failed, names)


async def _list_vm_names(session: Session, node: str) -> list[str]:
    """Return the names of a node's VMs, or raise NOT_FOUND if the node does not exist."""
    vms = await session.client.list_vms(node=node)
    if not vms and node not in {known.name for known in (await session.client.nodes()).nodes}:
        raise BlixardError(Code.NOT_FOUND, f"there is no node {node}", field="from_node")
    return [vm.spec.name for vm in vms if vm.status.state is not VmState.DELETING]


def _format_result(reply: RecoverVmReply, *, dry_run: bool) -> str:
    vm, failover = reply.vm, reply.recovery
    assert vm is not None, "every reply has it"
    if failover is None and reply.changed:
        return f"{vm.spec.name} {'would keep' if dry_run else 'keeps'} its older disks"
    if failover is None:
        return f"{vm.spec.name} is on {vm.node}: nothing to do"
    if vm.status.state is VmState.DELETING:
        action = "would take" if dry_run else "has taken"
        return f"{failover.target} {action} over the deletion of {failover.name}"
    age = roughly(max(failover.at_ms - failover.copy_at_ms, 0) / 1000)
    replica = f"its replica of {format_time(failover.copy_at_ms)}"
    if failover.from_pool:
        replica = "its disks on a shared pool"
    if failover.old_disk:
        replica = f"old disk {failover.old_disk} of {format_time(failover.copy_at_ms)}"
    if not reply.changed:
        return (
            f"{failover.name} has already failed over to {failover.target}, from {replica}: "
            "nothing to do"
        )
    lost = f"{replica}, {age} old: later writes on {failover.source} are lost"
    if failover.off_since:
        lost = f"{replica}: the VM has been stopped since then, so no data is lost"
    if failover.from_pool:
        lost = replica
    if failover.old_disk:
        lost = f"{replica}, {age} old: any later writes stay in an old disk on {failover.source}"
        if dry_run:
            return f"{failover.name} would return on {failover.target} to {lost}"
    if dry_run:
        return f"{failover.name} would fail over to {failover.target} from {lost}"
    return f"{failover.name} is {vm.status.state.value} on {failover.target}, from {lost}"


@command("vm old-disk list", watchable=True)
async def list_(
    session: Session,
    name: Annotated[
        str,
        typer.Argument(
            metavar="[NAME]", help="Name of a VM. Default: all VMs.", autocompletion=vm_names
        ),
    ] = "",
    node: Annotated[
        str,
        typer.Option("--node", metavar="NODE", help="Filter by node.", autocompletion=node_names),
    ] = "",
    tenant: TenantFilter = "",
) -> None:
    """List old disks and their files.

    Examples:
        blixard vm old-disk list
    """
    disks = await session.client.old_disks(name, node=node, tenant=tenant)
    quiet = "".join(f"{disk.id}\n" for disk in disks)
    session.show(list(disks), lambda: quiet if session.settings.quiet else _table(disks))


def _table(disks: Sequence[OldDisk]) -> str:
    rows = (
        (
            disk.id,
            disk.name,
            disk.node,
            disk.state.value
            + (" (split brain)" if disk.split_brain_at_ms else "")
            + (f" ({_root_disk_note(disk)})" if disk.root_only else ""),
            disk.cause.value,
            format_time(disk.at_ms),
            format_time(disk.expires_at_ms) if disk.expires_at_ms else "never",
            format_bytes(disk.size_bytes) if disk.paths else "",
            " ".join(disk.paths),
        )
        for disk in disks
    )
    headers = ("ID", "VM", "NODE", "STATE", "CAUSE", "SINCE", "EXPIRES", "SIZE", "FILES")
    return tenant_table(headers, rows, (disk.tenant for disk in disks))


def _root_disk_note(disk: OldDisk) -> str:
    has_other_image = disk.image or disk.cause is OldDiskCause.REBUILD
    return f"root disk from {disk.image or 'no image'}" if has_other_image else "root disk"


async def _name_old_disks(session: Session, arguments: dict[str, Any]) -> None:
    owners = {
        disk.id: f" of VM {disk.name}, from {format_time(disk.at_ms)}"
        for disk in await session.client.old_disks()
    }
    arguments["disks"] = " and ".join(key + owners.get(key, "") for key in arguments["ids"])


@command(
    "vm old-disk delete",
    prompt="Permanently delete old disk {disks}",
    resolve_arguments=_name_old_disks,
)
async def delete(
    session: Session,
    ids: Annotated[
        list[str], typer.Argument(metavar="ID", help="IDs from 'blixard vm old-disk list'.")
    ],
    data_lost: Annotated[
        bool,
        typer.Option(
            "--data-lost",
            help="Delete an old disk even if it is the best reachable copy of its VM. "
            "Writes that only the old disk has are lost.",
        ),
    ] = False,
) -> None:
    """Delete old disks.

    An old disk is what a failover left on the VM's former node, or what a restore or a rebuild
    replaced. Any data that only the old disk has is lost permanently.

    Examples:
        blixard vm old-disk delete 5f3a9c01
    """

    async def known_ids() -> list[str]:
        return [disk.id for disk in await session.client.old_disks()]

    if missing := await missing_names(ids, known_ids):
        raise BlixardError(Code.NOT_FOUND, f"there is no old disk {', '.join(missing)}", field="id")
    pending = {
        key: await session.client.delete_old_disk(key, data_lost=data_lost)
        for key in dict.fromkeys(ids)
    }
    session.show_result(
        [{"id": key, "deleted": disk is None} for key, disk in pending.items()],
        *(
            f"old disk {key} is deleted"
            if disk is None
            else f"old disk {key} is marked for deletion on {disk.node}"
            for key, disk in pending.items()
        ),
    )
