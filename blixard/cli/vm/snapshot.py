"""``blixard vm snapshot``: creates, lists, deletes and reverts to VM snapshots."""

from __future__ import annotations

import time
from collections.abc import Iterable, Sequence
from enum import StrEnum
from typing import Annotated, Any, NamedTuple

import typer
from msgspec.structs import asdict

from blixard.cli.base.completion import snapshot_names, vm_names
from blixard.cli.base.options import TenantFilter, command
from blixard.cli.base.progress import spinner
from blixard.cli.base.session import Session
from blixard.cli.base.tables import tenant_table
from blixard.cli.base.wait import Timeout, Wait, effective_timeout
from blixard.cli.views.records import format_time, vm_line
from blixard.cli.views.space import entries_or_nothing, format_used
from blixard.cli.vm.query import Name
from blixard.model.errors import invalid
from blixard.model.requests import DiskSpace, DiskSpaceKind
from blixard.model.syntax.durations import roughly
from blixard.model.syntax.sizes import format_mib
from blixard.model.vm import Power, VmSnapshot

NewSnapshot = Annotated[str, typer.Argument(metavar="SNAPSHOT", help="Name of the snapshot.")]
Snapshot = Annotated[
    str,
    typer.Argument(metavar="SNAPSHOT", help="Name of the snapshot.", autocompletion=snapshot_names),
]


class PowerAfter(StrEnum):
    """A VM's power state after a revert."""

    AS_IT_WAS = "as-it-was"
    RUNNING = "running"
    STOPPED = "stopped"


class _Listed(NamedTuple):
    vm: str
    tenant: str
    snapshot: VmSnapshot


@command("vm snapshot create")
async def create(
    session: Session,
    name: Name,
    snapshot: NewSnapshot,
    description: Annotated[str, typer.Option(metavar="TEXT", help="Free-form description.")] = "",
    disk_only: Annotated[
        bool, typer.Option("--disk-only", help="Omit the memory, so that the guest is not paused.")
    ] = False,
    wait: Wait = True,
    wait_timeout: Timeout = None,
) -> None:
    """Take a snapshot of a VM's disks and memory.

    Memory is included only if the VM is running or paused. The guest is paused while its memory is
    written.

    Examples:
        blixard vm snapshot create web1 before-upgrade
        blixard vm snapshot create web1 nightly --disk-only
    """
    session.vm = name
    with spinner(f"taking snapshot {snapshot} of {name}", quiet=session.settings.quiet):
        created = await session.client.create_snapshot(
            name, snapshot, description=description, disk_only=disk_only
        )
        if wait:
            reply = await session.client.wait_snapshot(
                name, snapshot, timeout_seconds=effective_timeout(wait_timeout)
            )
            created = reply.snapshot or created
    session.show_result(
        created, f"snapshot {snapshot} of {name} is {created.state}{_memory_suffix(created)}"
    )


@command("vm snapshot list", watchable=True)
async def list_(
    session: Session,
    name: Annotated[
        str,
        typer.Argument(
            metavar="[NAME]", help="Name of the VM. Default: all VMs.", autocompletion=vm_names
        ),
    ] = "",
    *,
    node: Annotated[str, typer.Option(metavar="NODE", help="Filter by node.")] = "",
    tenant: TenantFilter = "",
) -> None:
    """List the snapshots of one VM or of all VMs, oldest first.

    USED is the space that the deletion of the snapshot would free.

    Examples:
        blixard vm snapshot list web1
        blixard vm snapshot list --node node2
    """
    values: Sequence[object]
    if name:
        if node or tenant:
            raise invalid("name", "cannot be combined with --node or --tenant")
        session.vm = name
        reply = await session.client.snapshots(name)
        if reply.reverting_to:
            session.print_note(f"{name} is being reverted to {reply.reverting_to}")
        found = [_Listed(name, "", snapshot) for snapshot in reply.snapshots]
        values, labels = reply.snapshots, [snapshot.name for snapshot in reply.snapshots]
    else:
        vms = await session.client.list_vms(node=node, tenant=tenant)
        found = [_Listed(vm.spec.name, vm.tenant, each) for vm in vms for each in vm.snapshots]
        found.sort(key=lambda listed: listed.snapshot.created_at_ms)
        values = [{"vm": vm, "tenant": owner, **asdict(each)} for vm, owner, each in found]
        labels = [f"{listed.vm} {listed.snapshot.name}" for listed in found]
    space: tuple[DiskSpace, ...] = ()
    if found and session.shows_tables:
        call = session.client.disk_space(
            kinds=[DiskSpaceKind.SNAPSHOT],
            vm_names=[name] if name else (),
            node=node,
            tenant=tenant,
        )
        space = await entries_or_nothing(call)
    session.show_list(values, labels, lambda: _table(found, space, with_vms=not name))


@command("vm snapshot delete", prompt="Delete snapshot {snapshot} of {name}")
async def delete(
    session: Session,
    name: Name,
    snapshot: Snapshot,
    wait: Wait = True,
    wait_timeout: Timeout = None,
) -> None:
    """Delete a snapshot.

    The VM and its other snapshots are not affected.

    Examples:
        blixard vm snapshot delete web1 before-upgrade --yes
    """
    session.vm = name
    with spinner(f"deleting snapshot {snapshot} of {name}", quiet=session.settings.quiet):
        vm = await session.client.delete_snapshot(name, snapshot)
        if wait:
            reply = await session.client.wait_snapshot(
                name, snapshot, timeout_seconds=effective_timeout(wait_timeout)
            )
            vm = reply.vm or vm
    done = "deleted" if wait else "being deleted"
    session.show_result(vm, f"snapshot {snapshot} of {name} is {done}")


async def _add_age(session: Session, arguments: dict[str, Any]) -> None:
    session.vm = arguments["name"]
    reply = await session.client.snapshots(arguments["name"])
    age = _age(reply.snapshots, arguments["snapshot"])
    arguments["age"] = age and f", which is {age} old,"


def _age(snapshots: Iterable[VmSnapshot], name: str) -> str:
    for snapshot in snapshots:
        if snapshot.name == name:
            return roughly(max(0, time.time() - snapshot.created_at_ms / 1000))
    return ""


@command(
    "vm snapshot revert",
    prompt="Revert {name} to snapshot {snapshot}{age} and discard all later changes",
    resolve_arguments=_add_age,
)
async def revert(
    session: Session,
    name: Name,
    snapshot: Snapshot,
    power: Annotated[
        PowerAfter,
        typer.Option(
            help="Power state after the revert. as-it-was is the state at the time of the snapshot."
        ),
    ] = PowerAfter.AS_IT_WAS,
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Only check the revert, and show its warnings.")
    ] = False,
    wait: Wait = True,
    wait_timeout: Timeout = None,
) -> None:
    """Revert a VM to a snapshot, discarding later changes.

    If the snapshot contains no memory, the VM next boots with its current settings, not with the
    settings that it had when the snapshot was taken.

    Examples:
        blixard vm snapshot revert web1 before-upgrade --yes
    """
    session.vm = name
    wanted = None if power is PowerAfter.AS_IT_WAS else Power(power.value)
    if dry_run:
        vm = await session.client.revert_vm(name, snapshot, power=wanted, dry_run=True)
        session.show_result(vm, f"{name} would be reverted to {snapshot}")
        return
    with spinner(f"reverting {name} to {snapshot}", quiet=session.settings.quiet):
        vm = await session.client.revert_vm(name, snapshot, power=wanted)
        if wait:
            reply = await session.client.wait_snapshot(
                name, snapshot, timeout_seconds=effective_timeout(wait_timeout)
            )
            vm = reply.vm or vm
    if age := _age(vm.snapshots, snapshot):
        session.print_note(f"snapshot {snapshot} is {age} old")
    done = f"reverted to {snapshot}" if wait else f"being reverted to {snapshot}"
    session.show_result(vm, f"{name} is {done}; {vm_line(vm)}" if wait else f"{name} is {done}")


def _table(found: Sequence[_Listed], space: Iterable[DiskSpace], *, with_vms: bool) -> str:
    used = {(entry.vm, entry.name): format_used(entry) for entry in space}
    headers = ("NAME", "STATE", "CONTENT", "DISK", "USED", "CREATED", "DESCRIPTION")
    return tenant_table(
        ("VM", *headers) if with_vms else headers,
        (
            (
                *([vm] if with_vms else []),
                snapshot.name,
                snapshot.state.value,
                _content(snapshot),
                format_mib(snapshot.disk_mib) if snapshot.disk_mib else "",
                used.get((vm, snapshot.name), ""),
                format_time(snapshot.created_at_ms),
                snapshot.message or snapshot.description,
            )
            for vm, _, snapshot in found
        ),
        (listed.tenant for listed in found),
    )


def _content(snapshot: VmSnapshot) -> str:
    parts = ["disks only" if snapshot.disk_only else snapshot.power.value]
    if snapshot.memory:
        parts.append("with memory")
    return ", ".join((*parts, *(f"without {volume}" for volume in snapshot.later_volumes)))


def _memory_suffix(snapshot: VmSnapshot) -> str:
    return ", with the guest's memory" if snapshot.memory else ""
