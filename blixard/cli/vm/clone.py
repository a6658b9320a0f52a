"""``blixard vm clone`` and ``blixard vm rename``."""

from __future__ import annotations

from typing import Annotated

import typer

from blixard.cli.base import vm_fields
from blixard.cli.base.completion import vm_names
from blixard.cli.base.options import command
from blixard.cli.base.progress import waiting
from blixard.cli.base.session import Session
from blixard.cli.base.values import mapping, seconds
from blixard.cli.base.wait import Wait
from blixard.cli.views import hardware
from blixard.cli.views.records import vm_line
from blixard.cli.vm.commands import Name
from blixard.model.validate import vm_name
from blixard.model.vm import Power, WaitCondition

COPY_SECONDS = 3600
"""Default timeout for a clone. Copying a disk takes much longer than starting a VM."""

Source = Annotated[
    str, typer.Argument(metavar="NAME", help="The VM to copy.", autocompletion=vm_names)
]
NewName = Annotated[str, typer.Argument(metavar="NEW", help="The new name.")]

CopyPatience = Annotated[
    int | None,
    typer.Option(
        "--timeout",
        parser=seconds,
        metavar="TIME",
        help="How long to wait: 90s, 5m, 1h. Default: 1h.",
    ),
]


def add_to(app: typer.Typer) -> None:
    """Add the commands to ``blixard vm``."""
    command(app, "clone")(clone)
    command(app, "rename")(rename)


async def clone(
    session: Session,
    name: Source,
    new: NewName,
    snapshot: Annotated[
        str, typer.Option(metavar="NAME", help="Copy the disks as this snapshot holds them.")
    ] = "",
    no_volumes: Annotated[
        bool, typer.Option("--no-volumes", help="Copy the root disk alone.")
    ] = False,
    vcpus: vm_fields.Vcpus = None,
    memory: vm_fields.Memory = None,
    disk: vm_fields.Disk = None,
    description: vm_fields.Description = None,
    label: vm_fields.Labels = None,
    hostname: vm_fields.Hostname = None,
    user_data: vm_fields.UserData = None,
    network_config: vm_fields.NetworkConfig = None,
    tpm: hardware.Tpm = None,
    start: Annotated[bool, typer.Option("--start/--no-start", help="Start the clone.")] = False,
    wait: Wait = True,
    patience: CopyPatience = None,
) -> None:
    """Make a VM like another, with copies of its disks and an identity of its own.

    A guest that runs goes on, and its disks are copied as they were at one moment.
    What is not given is as the other VM has it, but for the host name, which is the new name,
    and the addresses of its network cards. Example: blixard vm clone web1 web2 --memory 4GiB
    """
    session.vm, session.new = name, new
    spec, mask = vm_fields.given_spec(
        name=new,
        vcpus=vcpus,
        memory_mib=memory,
        disk_mib=disk,
        description=description,
        labels=mapping(label, "--label") if label else None,
        hostname=hostname,
        user_data=user_data,
        network_config=network_config,
        tpm=tpm,
        disks=() if no_volumes else None,
    )
    power, goal = (
        (Power.RUNNING, WaitCondition.RUNNING) if start else (Power.STOPPED, WaitCondition.DEFINED)
    )
    with waiting(f"cloning {name}", quiet=session.settings.quiet):
        vm = await session.client.clone_vm(
            name, spec, update_mask=mask, power=power, from_snapshot=snapshot
        )
        session.vm = new
        if wait:
            limit = COPY_SECONDS if patience is None else patience
            vm = (await session.client.wait_vm(new, [goal], timeout_seconds=limit)).vm or vm
    session.result(vm, vm_line(vm))


async def rename(session: Session, name: Name, new: NewName) -> None:
    """Give a VM another name. Its guest runs on, and keeps its host name.

    Example: blixard vm rename web1 shop
    """
    session.vm, session.new = name, new
    vm_name(new, "new_name")
    vm = await session.client.rename_vm(name, new)
    session.result(vm, f"{name} is {new} now")
