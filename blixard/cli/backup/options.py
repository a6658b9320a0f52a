"""Defines the options and arguments that the backup commands share."""

from __future__ import annotations

from typing import Annotated

import typer

from blixard.cli.base.completion import vm_names

Store = Annotated[
    str,
    typer.Option(
        "--store",
        metavar="STORE",
        help="Name in backup.stores or backup.buckets. Optional if there is only one store.",
    ),
]
Node = Annotated[
    str,
    typer.Option(
        "--node",
        metavar="NODE",
        help="Node that accesses the store. Default: the VM's node, or else the connected node.",
    ),
]
StoreNode = Annotated[
    str,
    typer.Option(
        "--node", metavar="NODE", help="Node that accesses the store. Default: the connected node."
    ),
]
Name = Annotated[
    str,
    typer.Argument(
        metavar="NAME", help="Name of the VM. It may have been deleted.", autocompletion=vm_names
    ),
]
OptionalName = Annotated[
    str,
    typer.Argument(
        metavar="[NAME]", help="Name of a VM. Default: all VMs.", autocompletion=vm_names
    ),
]
BackupId = Annotated[
    str,
    typer.Argument(metavar="[ID]", help="ID of the backup. Default: the VM's newest good backup."),
]
Detach = Annotated[
    bool,
    typer.Option(
        "--detach",
        help="Start the operation and return. The operation continues without this command.",
    ),
]
