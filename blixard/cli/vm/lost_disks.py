"""``blixard vm recreate-disk``: replaces a lost disk with a blank disk."""

from __future__ import annotations

from typing import Annotated

import typer

from blixard.cli.base.completion import vm_names
from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.base.wait import Timeout, Wait, wait_for_vm
from blixard.cli.views.records import vm_line
from blixard.client.calls.base import present
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import WaitCondition


@command("vm recreate-disk", prompt="Give up the lost disk of {name}, and create a blank disk")
async def recreate_disk(
    session: Session,
    name: Annotated[
        str, typer.Argument(metavar="NAME", help="Name of the VM.", autocompletion=vm_names)
    ],
    volume: Annotated[
        str,
        typer.Option("--volume", metavar="VOLUME", help="A lost volume. Default: the root disk."),
    ] = "",
    wait: Wait = True,
    wait_timeout: Timeout = None,
) -> None:
    """Replace a lost disk with a blank disk.

    A new root disk has only the content of the VM's image. Scheduled backups resume, and in time
    displace the backups of the lost disk. To get the data back, use 'blixard vm backup restore'.

    Examples:
        blixard vm recreate-disk web1 --volume cache
    """
    session.vm = name
    reply = await session.client.recreate_vm_disk(name, volume=volume)
    disk = f"volume {volume}" if volume else "the root disk"
    if not reply.changed:
        raise BlixardError(Code.FAILED_PRECONDITION, f"{disk} of VM {name} is not lost")
    vm = present(reply.vm, "vm")
    note = f"{disk} is replaced with a blank disk, whose backups will displace the earlier backups"
    if vm.status.root_disk_lost or vm.status.lost_volumes:
        session.show_result(vm, note, f"{name} still cannot start: {vm.status.disk_damage}")
        return
    vm = await wait_for_vm(session, vm, WaitCondition.DEFINED, wait, wait_timeout)
    session.show_result(vm, note, vm_line(vm))
