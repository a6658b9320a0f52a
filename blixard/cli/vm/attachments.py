"""The options of ``blixard vm update`` that attach and detach single volumes."""

from __future__ import annotations

from typing import Annotated, Any

import typer

from blixard.cli.base.completion import volume_names
from blixard.cli.base.session import Session
from blixard.cli.base.values import disks
from blixard.model.syntax.disk_options import VOLUME_KEYS, VOLUME_METAVAR
from blixard.model.vm import DiskSpec, Vm

AddVolumes = Annotated[
    list[str] | None,
    typer.Option(
        "--add-volume",
        metavar=VOLUME_METAVAR,
        help="Attach a volume, and keep the others. With a size, a missing volume is created. "
        f"For an attached volume, the options replace all current ones. Keys: {VOLUME_KEYS}. "
        "Repeatable.",
        autocompletion=volume_names,
    ),
]
RemoveVolumes = Annotated[
    list[str] | None,
    typer.Option(
        "--remove-volume",
        metavar="NAME",
        help="Detach a volume, and keep the others. The volume is not deleted. Repeatable.",
        autocompletion=volume_names,
    ),
]
DETACH_PROMPT = (
    "--volume replaces the list of volumes, while --add-volume keeps the others. Detach {detached} "
    "from VM {name}, and omit that data from its future backups"
)


async def resolve_detached(session: Session, arguments: dict[str, Any]) -> None:
    """Add `detached` to the arguments: the attached volumes that --volume omits."""
    arguments["detached"] = []
    if arguments["volume"] and not arguments["no_volumes"]:
        listed = {disk.volume for disk in disks(arguments["volume"])}
        session.vm = arguments["name"]
        attached = (await session.client.vm(session.vm)).spec.disks
        arguments["detached"] = [disk.volume for disk in attached if disk.volume not in listed]


def edited(vm: Vm, added: list[str] | None, removed: list[str] | None) -> tuple[DiskSpec, ...]:
    """Return the VM's list of volumes after the options. Repeating them changes nothing."""
    by_name = {disk.volume: disk for disk in vm.spec.disks if disk.volume not in (removed or ())}
    return tuple((by_name | {disk.volume: disk for disk in disks(added)}).values())
