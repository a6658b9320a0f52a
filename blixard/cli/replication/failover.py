"""``blixard vm recover`` and ``blixard vm old-disk``: failover after a host or disk is lost."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated

import typer

from blixard.cli.base.completion import node_names, vm_names
from blixard.cli.base.options import OfTenant, command
from blixard.cli.base.parallel import raise_for, side_by_side
from blixard.cli.base.session import Session
from blixard.cli.base.tables import owned
from blixard.cli.base.wait import Patience, Wait, settled, telling
from blixard.cli.views.records import moment
from blixard.model.durations import roughly
from blixard.model.errors import BlixardError, Code
from blixard.model.requests import RecoverVmReply
from blixard.model.sizes import format_bytes
from blixard.model.vm import VmState, WaitCondition
from blixard.model.vm_recovery import OldDisk

old_disks = typer.Typer(help="The disks that recovered VMs have left on their old hosts.")


def add_to(app: typer.Typer) -> None:
    """Add the commands to ``blixard vm``."""
    command(app, "recover")(recover)
    app.add_typer(old_disks, name="old-disk")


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
            help="Whose copy to take. Default: the newest.",
            autocompletion=node_names,
        ),
    ] = "",
    host_is_off: Annotated[
        bool,
        typer.Option(
            "--host-is-off", help="You have made sure that it is. If it is not, two copies run."
        ),
    ] = False,
    from_node: Annotated[
        str,
        typer.Option(
            "--from",
            metavar="NODE",
            help="The node that has failed: VMs that are elsewhere are left alone.",
            autocompletion=node_names,
        ),
    ] = "",
    all_: Annotated[
        bool, typer.Option("--all", help="Recover all VMs of the node that --from names.")
    ] = False,
    force: Annotated[
        bool,
        typer.Option("--force", help="Override placement rules, and a cordon of the new node."),
    ] = False,
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Only say what would be done, and what is lost.")
    ] = False,
    wait: Wait = True,
    patience: Patience = None,
) -> None:
    """Start VMs from their copies on other nodes, where their host or its disk is lost.

    What a guest wrote after its copy was taken is not in it. Whatever the old host still has of the
    disks is kept there: see blixard vm old-disk list.

    Example: blixard vm recover web1 --node node3 --host-is-off
    """
    if bool(names) == all_:
        raise typer.BadParameter("give names or --all", param_hint="NAME")
    if all_ and not from_node:
        raise typer.BadParameter("name the failed node with --from", param_hint="--all")
    names = names or await _vms_of(session, from_node)
    if not names:
        session.result([], f"no VM is on {from_node}: nothing to do")
        return

    async def one(name: str) -> RecoverVmReply:
        reply = await session.client.recover_vm(
            name, node, from_node=from_node, host_is_off=host_is_off, force=force, dry_run=dry_run
        )
        if reply.vm is None or reply.recovery is None:
            return reply
        for note in reply.recovery.notes:
            session.note(f"{name}: {note}")
        if dry_run or not (reply.changed or reply.vm.status.state is VmState.CREATING):
            return reply
        goal = WaitCondition.RUNNING if reply.recovery.starts else WaitCondition.STOPPED
        vm = await settled(session, reply.vm, goal, wait, patience)
        return RecoverVmReply(vm=vm, recovery=reply.recovery, changed=reply.changed)

    under_way = {name: session.about(name) for name in names}
    if len(under_way) == 1 and not all_:
        session.vm = names[0]
        with telling(session, f"recovering {names[0]}", names[0]):
            reply = await one(names[0])
        session.result(reply, _line(reply, dry_run=dry_run))
        return
    done, failed = await side_by_side(under_way, one)
    session.result(
        list(done.values()), *(_line(result, dry_run=dry_run) for result in done.values())
    )
    raise_for(failed, names)


async def _vms_of(session: Session, node: str) -> list[str]:
    """Return the names of a node's VMs, or raise NOT_FOUND if the node does not exist."""
    vms = await session.client.list_vms(node=node)
    if not vms and node not in {known.name for known in (await session.client.nodes()).nodes}:
        raise BlixardError(Code.NOT_FOUND, f"there is no node {node}", field="from_node")
    return [vm.spec.name for vm in vms if vm.status.state is not VmState.DELETING]


def _line(reply: RecoverVmReply, *, dry_run: bool) -> str:
    vm, failover = reply.vm, reply.recovery
    assert vm is not None, "every reply has it"
    if failover is None:
        return f"{vm.spec.name} is on {vm.node}: nothing to do"
    age = roughly(max(failover.at_ms - failover.copy_at_ms, 0) / 1000)
    copy = f"its copy of {moment(failover.copy_at_ms)}"
    if not reply.changed:
        return (
            f"{failover.name} was recovered on {failover.target} already, "
            f"from {copy}: nothing to do"
        )
    lost = f"{copy}, {age} old: what it wrote on {failover.source} after that is lost"
    if failover.off_since:
        lost = f"{copy}: it has been off since, so nothing is lost"
    if dry_run:
        return f"{failover.name} would be recovered on {failover.target} from {lost}"
    return f"{failover.name} is {vm.status.state.value} on {failover.target}, from {lost}"


@command(old_disks, "list")
async def list_(
    session: Session,
    name: Annotated[
        str, typer.Argument(metavar="[NAME]", help="Only this VM's.", autocompletion=vm_names)
    ] = "",
    node: Annotated[
        str,
        typer.Option("--node", metavar="NODE", help="Only those there.", autocompletion=node_names),
    ] = "",
    tenant: OfTenant = "",
) -> None:
    """List old disks, with their files. They stay until they are deleted."""
    found = await session.client.old_disks(name, node=node, tenant=tenant)
    quiet = "".join(f"{disk.id}\n" for disk in found)
    session.show(list(found), lambda: quiet if session.settings.quiet else _table(found))


def _table(found: Sequence[OldDisk]) -> str:
    rows = (
        (
            disk.id,
            disk.name,
            disk.node,
            disk.state.value + (" (split brain)" if disk.split_brain_at_ms else ""),
            moment(disk.at_ms),
            format_bytes(disk.size_bytes) if disk.paths else "",
            " ".join(disk.paths),
        )
        for disk in found
    )
    headers = ("ID", "VM", "NODE", "STATE", "RECOVERED", "SIZE", "FILES")
    return owned(headers, rows, (disk.tenant for disk in found))


@command(old_disks, "delete", asks="Delete the old disk {ids} for good")
async def delete(
    session: Session,
    ids: Annotated[list[str], typer.Argument(metavar="ID", help="As the list has them.")],
) -> None:
    """Delete old disks, with all that their guests wrote after the last copy."""
    left = {key: await session.client.delete_old_disk(key) for key in dict.fromkeys(ids)}
    session.result(
        [{"id": key, "deleted": disk is None} for key, disk in left.items()],
        *(
            f"old disk {key} is deleted"
            if disk is None
            else f"old disk {key} is deleted as soon as {disk.node} gets to it"
            for key, disk in left.items()
        ),
    )
