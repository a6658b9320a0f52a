"""Describes the links below the host bridges of the networks. Every function blocks."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from functools import cache
from pathlib import Path

from blixard.hypervisor.networks.bonds import degraded_bond
from blixard.hypervisor.networks.table import NetworkTable
from blixard.hypervisor.networks.uplinks import is_uplink
from blixard.model.problem import BOND_CHECK, MTU_CHECK
from blixard.model.replicated.health import BridgeLink


def bridge_links(
    table: NetworkTable, interfaces: Path = Path("/sys/class/net")
) -> dict[str, BridgeLink]:
    """Return the link of each network whose host bridge exists, by the network's name."""

    @cache
    def describe(bridge: Path) -> BridgeLink:
        uplinks = [interfaces / port.name for port in (bridge / "brif").iterdir()]
        uplinks = sorted(filter(is_uplink, uplinks))
        # A bridge whose MTU was set keeps that MTU, even if an uplink has a smaller one.
        mtu = min(int((device / "mtu").read_text()) for device in (bridge, *uplinks))
        devices = (device for uplink in uplinks for device in _with_lower_devices(uplink))
        bond = next(filter(None, map(degraded_bond, devices)), None)
        return BridgeLink(
            mtu=0 if MTU_CHECK in table.ignored_checks else mtu,
            degraded=bond.message if bond and BOND_CHECK not in table.ignored_checks else "",
        )

    links = {}
    for name in table.names:
        if bridge := table.host_bridge(name):
            with suppress(OSError):  # The network is unavailable.
                links[name] = describe(interfaces / bridge)
    return links


def _with_lower_devices(device: Path) -> Iterator[Path]:
    """Yield a device and those that carry it, such as the bond below a VLAN device."""
    yield device
    for lower in device.glob("lower_*"):
        yield from _with_lower_devices(device.parent / lower.name.removeprefix("lower_"))
