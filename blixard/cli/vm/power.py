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
from blixard.model.vm import Vm, WaitCondition

Names = Annotated[
    list[str],
    typer.Argument(metavar="NAME", help="Names of the VMs.", autocompletion=vm_names),
]
Force = Annotated[bool, typer.Option("--force", help="Cut the power instead of asking the guest.")]
Grace = Annotated[
    int | None,
    typer.Option("--grace", parser=seconds, metavar="TIME", help="How long the guest may take."),
]
Alone = Annotated[
    bool,
    typer.Option(
        "--alone",
        help="On their own node, without the cluster, where most voters are gone. Say it there.",
    ),
]
ALONE = (
    "Most voters do not answer, so nobody knows whether another host runs {names} by now. Two "
    "copies that run ruin what they share, and the newer disk may be elsewhere. Start {names} here"
)


def add_to(app: typer.Typer) -> None:
    """Add the commands to ``blixard vm``."""

    @command(app, "start", asks=ALONE, asks_with="alone")
    async def start(
        session: Session,
        names: Names,
        wait: Wait = True,
        patience: Patience = None,
        alone: Alone = False,
    ) -> None:
        """Start VMs."""

        async def one(name: str) -> Vm:
            if alone:
                return await session.client.start_vm_alone(name)
            vm = await session.client.start_vm(name)
            return await settled(session, vm, WaitCondition.RUNNING, wait, patience)

        if alone:
            await _each(session, names, "starting", one, lambda vm: f"{vm.spec.name} was started")
        else:
            await _each(session, names, "starting", one)

    @command(app, "stop")
    async def stop(
        session: Session,
        names: Names,
        force: Force = False,
        grace: Grace = None,
        wait: Wait = True,
        patience: Patience = None,
    ) -> None:
        """Stop VMs: ask their guests to shut down."""

        async def one(name: str) -> Vm:
            vm = await session.client.stop_vm(name, force=force, timeout_seconds=grace or 0)
            return await settled(session, vm, WaitCondition.STOPPED, wait, patience)

        await _each(session, names, "stopping", one)

    @command(app, "pause")
    async def pause(
        session: Session, names: Names, wait: Wait = True, patience: Patience = None
    ) -> None:
        """Halt running VMs; they keep their memory."""

        async def one(name: str) -> Vm:
            vm = await session.client.pause_vm(name)
            return await settled(session, vm, WaitCondition.PAUSED, wait, patience)

        await _each(session, names, "pausing", one)

    @command(app, "resume")
    async def resume(
        session: Session, names: Names, wait: Wait = True, patience: Patience = None
    ) -> None:
        """Let paused VMs go on."""

        async def one(name: str) -> Vm:
            vm = await session.client.resume_vm(name)
            return await settled(session, vm, WaitCondition.RUNNING, wait, patience)

        await _each(session, names, "resuming", one)

    @command(app, "restart")
    async def restart(
        session: Session,
        names: Names,
        force: Force = False,
        grace: Grace = None,
        wait: Wait = True,
        patience: Patience = None,
    ) -> None:
        """Stop VMs, asking their guests first, and start them. What is off is started."""

        async def one(name: str) -> Vm:
            vm = await session.client.restart_vm(name, force=force, timeout_seconds=grace or 0)
            return await settled(session, vm, WaitCondition.RUNNING, wait, patience)

        await _each(session, names, "restarting", one)

    @command(app, "reset")
    async def reset(
        session: Session, names: Names, wait: Wait = True, patience: Patience = None
    ) -> None:
        """Press the reset button of running VMs: their guests are not asked."""

        async def one(name: str) -> Vm:
            vm = await session.client.reset_vm(name)
            return await settled(session, vm, WaitCondition.RUNNING, wait, patience)

        await _each(session, names, "resetting", one)

    @command(app, "delete", asks="Delete VM and root disk of {names}")
    async def delete(
        session: Session,
        names: Names,
        force: Annotated[bool, typer.Option("--force", help="Even if they run.")] = False,
        wait: Wait = True,
        patience: Patience = None,
    ) -> None:
        """Delete VMs and their root disks. Their volumes are kept."""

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

    :raises SomeFailed: after all have finished, if several VMs were named and any of them failed.
    """
    under_way = {name: session.about(name) for name in names}
    if len(under_way) == 1:
        session.vm = names[0]
        with telling(session, f"{doing} {session.vm}", session.vm):
            vm = await act(session.vm)
        session.result(vm, line(vm))
        return

    async def left() -> str:
        return ", ".join(under_way)

    with waiting(f"{doing} {len(under_way)} VMs", quiet=session.settings.quiet, ask=left):
        done, failed = await side_by_side(under_way, act)
    vms = list(done.values())
    session.result(vms, *map(line, vms))
    raise_for(failed, names)
