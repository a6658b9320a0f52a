"""Finds the bonds and software RAID arrays that have lost a member. Every function blocks.

Sources: the kernel's Documentation/networking/bonding.rst and Documentation/admin-guide/md.rst.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from blixard.model.problem import BOND_CHECK, RAID_CHECK
from blixard.model.requests.problem import FailedCheck

_IFF_UP = 1


def failed_redundancy_checks(sysfs: Path = Path("/sys")) -> tuple[FailedCheck, ...]:
    """Return a finding for each degraded bond and array."""
    bonds = (degraded_bond(device) for device in sorted((sysfs / "class/net").glob("*")))
    return (*filter(None, bonds), *_degraded_arrays(sysfs / "block"))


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


def _degraded_arrays(devices: Path) -> Iterator[FailedCheck]:
    for array in sorted(devices.glob("md*/md")):
        with suppress(OSError, ValueError):  # a level without redundancy, or just stopped
            if missing := int(_read(array / "degraded")):
                path, size = f"/dev/{array.parent.name}", _read(array / "raid_disks").split()[0]
                remedy = (
                    f"find the failed disk with 'mdadm --detail {path}', remove it with "
                    f"'mdadm {path} --remove failed', and add its replacement with "
                    f"'mdadm {path} --add DEVICE'"
                )
                if _read(array / "sync_action") == "recover":
                    remedy = f"wait for the rebuild, whose progress 'mdadm --detail {path}' shows"
                message = f"the RAID array {path} lacks {missing} of its {size} disks"
                yield FailedCheck(name=RAID_CHECK, message=message, remedy=remedy)


def _read(path: Path) -> str:
    return path.read_text().strip()
