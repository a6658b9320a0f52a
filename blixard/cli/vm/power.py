"""``blixard vm start``, ``stop``, ``delete`` and related commands, for one VM or several."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Annotated

import typer

from blixard.cli.base.completion import vm_names
from blixard.cli.base.options import command
from blixard.cli.base.ownership import IfTenant, require_tenant
from blixard.cli.base.parallel import raise_if_any_failed, run_concurrently
from blixard.cli.base.progress import spinner
from blixard.cli.base.session import Session
from blixard.cli.base.values import seconds
from blixard.cli.base.wait import Timeout, Wait, vm_spinner, wait_for_vm
from blixard.cli.views.records import vm_line
from blixard.model.errors import BlixardError
from blixard.model.syntax.validate import vm_name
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
        help="Power the guest off if it has not shut down after this time. Without this option, "
        "the command fails after the node's vm.stop_timeout_seconds.",
    ),
]
WithoutQuorum = Annotated[
    bool,
    typer.Option(
        "--alone",
        help="Start the VMs while the cluster has no quorum. Run this on the VMs' own node. "
        "If another host already runs a VM, it will run twice (split brain).",
    ),
]
WITHOUT_QUORUM_PROMPT = (
    "The cluster has no quorum, so it is unknown whether another host already runs "
    "{names}. A VM that runs twice (split brain) can corrupt shared data, and its "
    "newest disks may be on another host. Start {names} on this node"
)


@command("vm start", prompt=WITHOUT_QUORUM_PROMPT, prompt_if="alone")
async def start(
    session: Session,
    names: Names,
    wait: Wait = True,
    wait_timeout: Timeout = None,
    alone: WithoutQuorum = False,
) -> None:
    """Start VMs.

    Examples:
        blixard vm start web1 web2
    """

    async def start_vm(name: str) -> Vm:
        if alone:
            return await session.client.start_vm_alone(name)
        vm = await session.client.start_vm(name)
        return await wait_for_vm(session, vm, WaitCondition.RUNNING, wait, wait_timeout)

    format_line = _started_line if alone else vm_line
    await _run_for_each(session, names, "starting", start_vm, format_line)


def _started_line(vm: Vm) -> str:
    return f"{vm.spec.name} was started"


@command("vm stop")
async def stop(
    session: Session,
    names: Names,
    force: Force = False,
    grace: Grace = None,
    wait: Wait = True,
    wait_timeout: Timeout = None,
) -> None:
    """Shut down VMs gracefully.

    A guest that does not shut down is powered off only with --force or --grace. If a stopped VM
    has failed, a stop makes its node try again.

    Examples:
        blixard vm stop web1 web2
        blixard vm stop web1 --grace 5m
    """

    async def stop_vm(name: str) -> Vm:
        vm = await session.client.stop_vm(name, force=force, timeout_seconds=grace or 0)
        return await wait_for_vm(session, vm, WaitCondition.STOPPED, wait, wait_timeout)

    await _run_for_each(session, names, "stopping", stop_vm)


@command("vm pause")
async def pause(
    session: Session, names: Names, wait: Wait = True, wait_timeout: Timeout = None
) -> None:
    """Pause running VMs, keeping their memory.

    Examples:
        blixard vm pause web1
    """

    async def pause_vm(name: str) -> Vm:
        vm = await session.client.pause_vm(name)
        return await wait_for_vm(session, vm, WaitCondition.PAUSED, wait, wait_timeout)

    await _run_for_each(session, names, "pausing", pause_vm)


@command("vm resume")
async def resume(
    session: Session, names: Names, wait: Wait = True, wait_timeout: Timeout = None
) -> None:
    """Resume paused VMs.

    Examples:
        blixard vm resume web1
    """

    async def resume_vm(name: str) -> Vm:
        vm = await session.client.resume_vm(name)
        return await wait_for_vm(session, vm, WaitCondition.RUNNING, wait, wait_timeout)

    await _run_for_each(session, names, "resuming", resume_vm)


@command("vm restart")
async def restart(
    session: Session,
    names: Names,
    force: Force = False,
    grace: Grace = None,
    wait: Wait = True,
    wait_timeout: Timeout = None,
) -> None:
    """Shut down VMs gracefully and start them again.

    A restart applies pending changes to the VM's settings. A stopped VM is started.

    Examples:
        blixard vm restart web1 --grace 2m
    """

    async def restart_vm(name: str) -> Vm:
        vm = await session.client.restart_vm(name, force=force, timeout_seconds=grace or 0)
        return await wait_for_vm(session, vm, WaitCondition.RUNNING, wait, wait_timeout)

    await _run_for_each(session, names, "restarting", restart_vm)


@command("vm reset")
async def reset(
    session: Session, names: Names, wait: Wait = True, wait_timeout: Timeout = None
) -> None:
    """Reset running VMs without a graceful shutdown.

    This acts like a hardware reset button. Data that the guest has not written to disk is lost.

    Examples:
        blixard vm reset web1
    """

    async def reset_vm(name: str) -> Vm:
        vm = await session.client.reset_vm(name)
        return await wait_for_vm(session, vm, WaitCondition.RUNNING, wait, wait_timeout)

    await _run_for_each(session, names, "resetting", reset_vm)


@command("vm delete", prompt="Delete VM {names}, including the root disk")
async def delete(
    session: Session,
    names: Names,
    force: Annotated[
        bool,
        typer.Option(
            "--force", help="Delete running VMs too. Their guests are powered off immediately."
        ),
    ] = False,
    if_tenant: IfTenant = "",
    wait: Wait = True,
    wait_timeout: Timeout = None,
) -> None:
    """Delete VMs with their root disks and snapshots.

    Their replicas are deleted too. Volumes and backups are kept. The deletion is permanent unless
    'blixard cluster retention' is turned on. Snapshots that include a volume are never retained.

    Examples:
        blixard vm delete web1 web2 --yes
    """
    retained: set[str] = set()

    async def delete_vm(name: str) -> Vm:
        if if_tenant:
            require_tenant(f"VM {name}", (await session.client.vm(name)).tenant, if_tenant)
        vm = await session.client.delete_vm(name, force=force)
        await wait_for_vm(session, vm, WaitCondition.ABSENT, wait, wait_timeout)
        # The deletion has succeeded, even if a policy refuses this list.
        with suppress(BlixardError):
            retained.update(old.uuid for old in await session.client.deleted_vms(name=name))
        return vm

    def format_line(vm: Vm) -> str:
        line = f"{vm.spec.name} is {'deleted' if wait else 'being deleted'}"
        if vm.uuid not in retained:
            return line
        command = f"blixard vm undelete {vm.spec.name} --uuid {vm.uuid}"
        return f"{line}; until its retention ends, '{command}' brings it back"

    await _run_for_each(session, names, "deleting", delete_vm, format_line)


async def _run_for_each(
    session: Session,
    names: list[str],
    progress_text: str,
    action: Callable[[str], Awaitable[Vm]],
    format_line: Callable[[Vm], str] = vm_line,
) -> None:
    """Run `action` for each VM concurrently, and print the results in the order of `names`.

    :raises MultiTargetError: if several VMs were named and any action failed. The error is raised
        after all actions have finished.
    """
    sessions = {name: session.for_vm(name) for name in names}
    if len(sessions) == 1:
        session.vm = names[0]
        with vm_spinner(session, f"{progress_text} {session.vm}", session.vm):
            vm = await action(session.vm)
        session.show_result(vm, format_line(vm))
        return

    # Check only the syntax of the names, and not whether the VMs exist. If a script names a deleted
    # VM, the command then still acts on the other VMs.
    for name in names:
        vm_name(name, "name")

    async def pending_names() -> str:
        return ", ".join(sessions)

    with spinner(
        f"{progress_text} {len(sessions)} VMs",
        quiet=session.settings.quiet,
        get_status=pending_names,
    ):
        done, failed = await run_concurrently(sessions, action)
    vms = list(done.values())
    session.show_result(vms, *map(format_line, vms))
    raise_if_any_failed(failed, names)
