"""``blixard vm start``, ``stop``, ``delete`` and related commands, for one VM or several."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Annotated

import typer

from blixard.cli.base.completion import vm_names
from blixard.cli.base.options import command
from blixard.cli.base.parallel import raise_for, side_by_side
from blixard.cli.base.progress import waiting
from blixard.cli.base.session import Session
from blixard.cli.base.values import seconds
from blixard.cli.base.wait import Patience, Wait, settled, telling
from blixard.cli.views.records import vm_line
from blixard.model.validate import vm_name
from blixard.model.vm import Vm, WaitCondition

Names = Annotated[
    list[str],
    typer.Argument(metavar="NAME", help="Names of the VMs.", autocompletion=vm_names),
]
Force = Annotated[
    bool,
    typer.Option(
        "--force",
        help="Power off without a graceful shutdown. Data that the guest has not written to "
        "disk is lost.",
    ),
]
Grace = Annotated[
    int | None,
    typer.Option(
        "--grace",
        parser=seconds,
        metavar="TIME",
        help="Time for the guest to shut down before it is powered off. Default: the node's "
        "vm.stop_timeout_seconds.",
    ),
]
Alone = Annotated[
    bool,
    typer.Option(
        "--alone",
        help="Start the VMs while the cluster has no quorum. Run this on the VMs' own node. "
        "If another host already runs a VM, it will run twice (split brain).",
    ),
]
ALONE = (
    "The cluster has no quorum, so it is unknown whether another host already runs "
    "{names}. A VM that runs twice (split brain) can corrupt shared data, and its "
    "newest disks may be on another host. Start {names} on this node"
)


@command("vm start", asks=ALONE, asks_with="alone")
async def start(
    session: Session,
    names: Names,
    wait: Wait = True,
    patience: Patience = None,
    alone: Alone = False,
) -> None:
    """Start VMs.

    Examples:
        blixard vm start web1 web2
    """

    async def one(name: str) -> Vm:
        if alone:
            return await session.client.start_vm_alone(name)
        vm = await session.client.start_vm(name)
        return await settled(session, vm, WaitCondition.RUNNING, wait, patience)

    if alone:
        await _each(
            session,
            names,
            "starting",
            one,
            lambda vm: f"{vm.spec.name} was started",
        )
    else:
        await _each(session, names, "starting", one)


@command("vm stop")
async def stop(
    session: Session,
    names: Names,
    force: Force = False,
    grace: Grace = None,
    wait: Wait = True,
    patience: Patience = None,
) -> None:
    """Shut down VMs gracefully.

    A guest that has not shut down within the grace period is powered off.

    Examples:
        blixard vm stop web1 web2
        blixard vm stop web1 --grace 5m
    """

    async def one(name: str) -> Vm:
        vm = await session.client.stop_vm(name, force=force, timeout_seconds=grace or 0)
        return await settled(session, vm, WaitCondition.STOPPED, wait, patience)

    await _each(session, names, "stopping", one)


@command("vm pause")
async def pause(
    session: Session, names: Names, wait: Wait = True, patience: Patience = None
) -> None:
    """Pause running VMs, keeping their memory.

    Examples:
        blixard vm pause web1
    """

    async def one(name: str) -> Vm:
        vm = await session.client.pause_vm(name)
        return await settled(session, vm, WaitCondition.PAUSED, wait, patience)

    await _each(session, names, "pausing", one)


@command("vm resume")
async def resume(
    session: Session, names: Names, wait: Wait = True, patience: Patience = None
) -> None:
    """Resume paused VMs.

    Examples:
        blixard vm resume web1
    """

    async def one(name: str) -> Vm:
        vm = await session.client.resume_vm(name)
        return await settled(session, vm, WaitCondition.RUNNING, wait, patience)

    await _each(session, names, "resuming", one)


@command("vm restart")
async def restart(
    session: Session,
    names: Names,
    force: Force = False,
    grace: Grace = None,
    wait: Wait = True,
    patience: Patience = None,
) -> None:
    """Shut down VMs gracefully and start them again.

    A restart applies pending changes to the VM's settings. A stopped VM is started.

    Examples:
        blixard vm restart web1 --grace 2m
    """

    async def one(name: str) -> Vm:
        vm = await session.client.restart_vm(name, force=force, timeout_seconds=grace or 0)
        return await settled(session, vm, WaitCondition.RUNNING, wait, patience)

    await _each(session, names, "restarting", one)


@command("vm reset")
async def reset(
    session: Session, names: Names, wait: Wait = True, patience: Patience = None
) -> None:
    """Reset running VMs without a graceful shutdown.

    This acts like a hardware reset button. Data that the guest has not written to disk is lost.

    Examples:
        blixard vm reset web1
    """

    async def one(name: str) -> Vm:
        vm = await session.client.reset_vm(name)
        return await settled(session, vm, WaitCondition.RUNNING, wait, patience)

    await _each(session, names, "resetting", one)


@command("vm delete", asks="Permanently delete VM {names}, including the root disk")
async def delete(
    session: Session,
    names: Names,
    force: Annotated[
        bool,
        typer.Option(
            "--force", help="Delete running VMs too. Their guests are powered off immediately."
        ),
    ] = False,
    wait: Wait = True,
    patience: Patience = None,
) -> None:
    """Delete VMs with their root disks and snapshots.

    Volumes and backups are kept.

    Examples:
        blixard vm delete web1 web2 --yes
    """

    async def one(name: str) -> Vm:
        vm = await session.client.delete_vm(name, force=force)
        await settled(session, vm, WaitCondition.ABSENT, wait, patience)
        return vm

    end = "deleted" if wait else "being deleted"
    await _each(session, names, "deleting", one, lambda vm: f"{vm.spec.name} is {end}")


async def _each(
    session: Session,
    names: list[str],
    doing: str,
    act: Callable[[str], Awaitable[Vm]],
    line: Callable[[Vm], str] = vm_line,
) -> None:
    """Run `act` for each VM concurrently, and print the results in the order of `names`.

    :raises SomeFailed: for several VMs: before any is changed if a name is unknown, and otherwise
        after all have finished if any of them failed.
    """
    under_way = {name: session.about(name) for name in names}
    if len(under_way) == 1:
        session.vm = names[0]
        with telling(session, f"{doing} {session.vm}", session.vm):
            vm = await act(session.vm)
        session.result(vm, line(vm))
        return

    # Only the syntax is checked first. A script that lists a deleted VM must still stop the others.
    for name in names:
        vm_name(name, "name")

    async def left() -> str:
        return ", ".join(under_way)

    with waiting(f"{doing} {len(under_way)} VMs", quiet=session.settings.quiet, ask=left):
        done, failed = await side_by_side(under_way, act)
    vms = list(done.values())
    session.result(vms, *map(line, vms))
    raise_for(failed, names)
