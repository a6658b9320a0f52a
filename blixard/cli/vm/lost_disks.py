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


@command("vm recreate-disk", prompt="Give up the lost data of {name}, and start blank")
async def recreate_disk(
    session: Session,
    name: Annotated[
        str, typer.Argument(metavar="NAME", help="Name of the VM.", autocompletion=vm_names)
    ],
    volume: Annotated[
        str,
        typer.Option("--volume", metavar="VOLUME", help="A lost volume. Default: the root disk."),
    ] = "",
    firmware_state: Annotated[
        bool,
        typer.Option(
            "--firmware-state",
            help="Replace the lost TPM state or UEFI variables instead. Their keys are gone.",
        ),
    ] = False,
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
    reply = await session.client.recreate_vm_disk(
        name, volume=volume, firmware_state=firmware_state
    )
    disk, blank = f"volume {volume}" if volume else "the root disk", "a blank disk"
    if firmware_state:
        disk, blank = "the firmware state", "a blank state"
    if not reply.changed:
        message = f"{disk} of VM {name} is not lost: 'blixard status' names the lost disks"
        raise BlixardError(Code.FAILED_PRECONDITION, message)
    vm = present(reply.vm, "vm")
    note = f"{disk} is replaced with {blank}, whose backups will displace the earlier backups"
    if vm.status.root_disk_lost or vm.status.lost_volumes or vm.status.lost_firmware_state:
        session.show_result(vm, note, f"{name} still cannot start: {vm.status.disk_damage}")
        return
    vm = await wait_for_vm(session, vm, WaitCondition.DEFINED, wait, wait_timeout)
    session.show_result(vm, note, vm_line(vm))
