# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Judges the ports of the host's bonds and bridges, given as directories in sysfs. Blocking.

scripts/write-generated copies this module into the collection, so that the daemon, doctor and the
rolling role agree. Source: the kernel's Documentation/networking/bonding.rst and linux/if_bridge.h.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from enum import Enum, auto
from pathlib import Path

_IFF_UP = 1
_NO_PARTNER = "00:00:00:00:00:00"
_LOCAL_PORT = re.compile(r"bxu\d+|veth.*|v[be]-.*")
"""The ports of VLAN networks and of containers, which do not lead off the host."""


class BondPort(Enum):
    """The state of a bond's port."""

    WORKING = auto()
    NO_LINK = auto()
    NOT_AGGREGATED = auto()
    """With LACP, a port outside the active aggregator has a link, but carries no traffic."""


class BridgePort(Enum):
    """The state of a bridge's port."""

    FORWARDING = auto()
    OPENING = auto()
    """STP listens or learns on the port, and will forward unless it finds a loop."""
    BLOCKED = auto()
    """STP keeps the port as a spare."""
    DOWN = auto()


_STP_STATES = {
    "1": BridgePort.OPENING,
    "2": BridgePort.OPENING,
    "3": BridgePort.FORWARDING,
    "4": BridgePort.BLOCKED,
}


def is_up(device: Path) -> bool:
    """Return whether a device is administratively up."""
    return bool(int(_read(device / "flags") or "0", 16) & _IFF_UP)


def has_carrier(device: Path) -> bool:
    """Return whether a device is up, and has a link."""
    return _read(device / "carrier") == "1"


def is_guest_port(port: Path) -> bool:
    """Return whether a bridge's port is a tap device."""
    return (port / "tun_flags").exists()


def is_uplink(port: Path) -> bool:
    """Return whether a bridge's port leads off the host."""
    return not (is_guest_port(port) or _LOCAL_PORT.fullmatch(port.name))


def ports_of(bridge: Path) -> list[Path]:
    """Return all ports of a bridge in name order. Any other device has none."""
    try:
        return sorted(bridge.parent / port.name for port in (bridge / "brif").iterdir())
    except OSError:
        return []


def bridge_uplinks(bridge: Path) -> dict[Path, BridgePort]:
    """Return the state of each port of a bridge that leads off the host."""
    return {
        port: _STP_STATES.get(_read(port / "brport/state"), BridgePort.DOWN)
        if has_carrier(port)
        else BridgePort.DOWN
        for port in filter(is_uplink, ports_of(bridge))
    }


def runs_stp(bridge: Path) -> bool:
    """Return whether the kernel runs STP on a bridge. Unlike mstpd, it knows no edge ports."""
    return _read(bridge / "bridge/stp_state") == "1"


def bond_ports(bond: Path) -> dict[Path, BondPort]:
    """Return the state of each port of a bond in name order. Any other device has none."""
    aggregator = _read(bond / "bonding/ad_aggregator")

    def judge(port: Path) -> BondPort:
        # A bond without link monitoring never changes the MII status.
        if not has_carrier(port) or _read(port / "bonding_slave/mii_status") != "up":
            return BondPort.NO_LINK
        if aggregator and _read(port / "bonding_slave/ad_aggregator_id") != aggregator:
            return BondPort.NOT_AGGREGATED
        return BondPort.WORKING

    ports = (bond.parent / name for name in sorted(_read(bond / "bonding/slaves").split()))
    return {port: judge(port) for port in ports}


def has_lacp_partner(bond: Path) -> bool | None:
    """Return whether a switch answers a bond's LACP. The bond keeps its carrier either way.

    The kernel prefers an aggregator with a partner, so False applies to all ports. The result is
    None for any other device or mode, and for a caller without CAP_NET_ADMIN.
    """
    partner = _read(bond / "bonding/ad_partner_mac")
    return partner != _NO_PARTNER if partner else None


def with_lower_devices(device: Path) -> Iterator[Path]:
    """Yield a device and those that carry it, such as the bond below a VLAN device."""
    yield device
    for lower in device.glob("lower_*"):
        yield from with_lower_devices(device.parent / lower.name.partition("_")[2])


def _read(path: Path) -> str:
    """Return '' for an attribute that the device lacks in its current state."""
    try:
        return path.read_text().strip()
    except OSError:
        return ""
