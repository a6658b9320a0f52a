"""Describes the bonds that have lost a port or their LACP partner. Every function blocks."""

from __future__ import annotations

from pathlib import Path

from blixard.hypervisor.networks.host_links import BondPort, bond_ports, has_lacp_partner, is_up
from blixard.model.problem import BOND_CHECK
from blixard.model.requests.problem import FailedCheck


def degraded_bond(device: Path) -> FailedCheck | None:
    """Return the finding if a network device is a bond that is up, and lacks a working port."""
    ports, bond = bond_ports(device), device.name
    if not (ports and is_up(device)):
        return None

    def names(wanted: BondPort) -> str:
        return ", ".join(port.name for port, state in ports.items() if state is wanted)

    if down := names(BondPort.NO_LINK):
        message = f"the bond {bond} has no link on {down}"
        remedy = f"check the cable, the switch port and the state of {down}"
    elif has_lacp_partner(device) is False:
        message = f"the bond {bond} has no LACP partner"
        remedy = f"enable LACP on the switch ports of {bond}, or choose another bond mode"
    elif apart := names(BondPort.NOT_AGGREGATED):
        message = f"the bond {bond} does not use {apart}, which LACP has not aggregated"
        remedy = f"put the switch ports of {bond} into one port channel, at the same speed"
    elif len(ports) == 1:  # A NIC that fails, or whose driver is missing, leaves its bond.
        message = f"the bond {bond} has only the port {names(BondPort.WORKING)}"
        remedy = f"restore the missing NIC, or add a second port to {bond}"
    else:
        return None
    return FailedCheck(name=BOND_CHECK, message=message, remedy=remedy)
