"""``blixard vm rebuild``: gives a VM a new root disk from another image."""

from __future__ import annotations

from typing import Annotated

import typer
from msgspec.structs import replace

from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.base.wait import Timeout, vm_spinner, wait_for_vm
from blixard.cli.images.catalog import pull_with_progress
from blixard.cli.views.records import vm_line
from blixard.cli.vm.power import Force, Grace
from blixard.cli.vm.query import Name
from blixard.client.calls.base import present
from blixard.model.errors import BlixardError, Reason
from blixard.model.vm import Power, VmState, WaitCondition

_OFF = {VmState.STOPPED, VmState.STOPPING, VmState.FAILED}


@command("vm rebuild", prompt="Replace the root disk of {name} with a new disk from {image}")
async def rebuild(
    session: Session,
    name: Name,
    image: Annotated[str, typer.Option("--image", metavar="NAME:VERSION", help="The new image.")],
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Only check whether the VM can be rebuilt.")
    ] = False,
    force: Force = False,
    grace: Grace = None,
    wait_timeout: Timeout = None,
) -> None:
    """Replace a VM's root disk with a disk from another image.

    The VM keeps its identity, addresses, volumes and backups. A running guest is shut down and
    started again. The former root disk becomes an old disk, to which the VM can return.

    Examples:
        blixard vm rebuild app1 --image golden:2
    """
    session.vm, client = name, session.client
    try:
        reply = await client.rebuild_vm(name, image, dry_run=True)
    except BlixardError as error:
        if dry_run or error.reason != Reason.IMAGE_NOT_PULLED:
            raise
        await pull_with_progress(session, image)
        reply = await client.rebuild_vm(name, image, dry_run=True)
    if dry_run or not reply.changed:
        outcome = "would be rebuilt from" if reply.changed else "already has the image"
        session.show_result(reply, f"{name} {outcome} {image}")
        return
    vm = present(reply.vm, "vm")
    restarts = vm.status.state not in _OFF and vm.power is not Power.STOPPED
    with vm_spinner(session, f"rebuilding {name}", name):
        if vm.status.state is not VmState.FAILED:
            await client.stop_vm(name, force=force, timeout_seconds=grace or 0)
            await wait_for_vm(session, vm, WaitCondition.STOPPED, True, wait_timeout)
        try:
            reply = await client.rebuild_vm(name, image)
        finally:  # After a refusal, the guest runs again from the disk that it had.
            if restarts:
                await client.start_vm(name)
        goal = WaitCondition.RUNNING if restarts else WaitCondition.STOPPED
        vm = await wait_for_vm(session, vm, goal, True, wait_timeout)
    undo = f"to return to the former root disk: blixard vm recover {name} --old-disk"
    session.show_result(replace(reply, vm=vm), vm_line(vm), f"{undo} {reply.old_disk}")
