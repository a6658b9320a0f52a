"""``blixard device``: lists the PCI and USB devices of the hosts."""

from __future__ import annotations

from typing import Annotated

import typer

from blixard.cli.base.completion import node_names
from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.base.tables import table
from blixard.model.device import NodeDevice

_COLUMNS = ("NODE", "BUS", "ADDRESS", "ID", "GROUP", "CLASSES", "VM", "DETAILS")

Node = Annotated[
    str | None,
    typer.Option(
        "--node", metavar="NODE", help="List only this node's devices.", autocompletion=node_names
    ),
]


@command("device list", watchable=True)
async def list_(session: Session, node: Node = None) -> None:
    """List the hosts' devices and the VMs that hold them.

    GROUP is the IOMMU group. A VM always gets all devices of a group or of a graphics card.

    Examples:
        blixard device list --node node1
    """
    devices = await session.client.devices(node=node or "")
    names = [f"{entry.node}/{entry.device.address}" for entry in devices]
    session.show_list(devices, names, lambda: table(_COLUMNS, map(_row, devices)))


def _row(entry: NodeDevice) -> tuple[str, ...]:
    device = entry.device
    details = (
        device.description,
        device.serial and f"serial {device.serial}",
        device.physical_function and f"virtual function of {device.physical_function}",
        device.blocker and f"unusable: {device.blocker}",
    )
    return (
        *(entry.node, device.bus.value, device.address, device.id, device.iommu_group),
        *(", ".join(entry.classes), entry.vm, "; ".join(filter(None, details))),
    )
