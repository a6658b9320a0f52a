"""Finds the bonds that have lost a port. Every function blocks.

Source: the kernel's Documentation/networking/bonding.rst.
"""

from __future__ import annotations

from pathlib import Path

from blixard.model.problem import BOND_CHECK
from blixard.model.requests.problem import FailedCheck

_IFF_UP = 1


def degraded_bond(device: Path) -> FailedCheck | None:
    """Return the finding if a network device is a bond that is up, and lacks a working port."""
    try:
        ports = sorted(_read(device / "bonding/slaves").split())
        if not (ports and int(_read(device / "flags"), 0) & _IFF_UP):
            return None
        down = [port for port in ports if not _has_link(device.parent / port)]
    except OSError:  # no bond, or just deleted
        return None
    if down:
        message = f"the bond {device.name} has no link on {', '.join(down)}"
        remedy = f"check the cable, the switch port and the state of {', '.join(down)}"
    elif len(ports) == 1:  # A NIC that fails, or whose driver is missing, leaves its bond.
        message = f"the bond {device.name} has only the port {ports[0]}"
        remedy = f"restore the missing NIC, or add a second port to {device.name}"
    else:
        return None
    return FailedCheck(name=BOND_CHECK, message=message, remedy=remedy)


def _has_link(port: Path) -> bool:
    # A bond without link monitoring never changes the MII status.
    is_down = _read(port / "operstate") in {"down", "lowerlayerdown"}
    return not is_down and _read(port / "bonding_slave/mii_status") == "up"


def _read(path: Path) -> str:
    return path.read_text().strip()
