"""Describes the links below the host bridges of the networks. Every function blocks."""

from __future__ import annotations

from contextlib import suppress
from functools import cache
from pathlib import Path

from blixard.hypervisor.networks.bonds import degraded_bond
from blixard.hypervisor.networks.host_links import bridge_uplinks, with_lower_devices
from blixard.hypervisor.networks.table import NetworkTable
from blixard.model.problem import BOND_CHECK, MTU_CHECK
from blixard.model.replicated.health import BridgeLink


def bridge_links(
    table: NetworkTable, interfaces: Path = Path("/sys/class/net")
) -> dict[str, BridgeLink]:
    """Return the link of each network whose host bridge exists, by the network's name."""

    @cache
    def describe(bridge: Path) -> BridgeLink:
        uplinks = bridge_uplinks(bridge)
        # A bridge whose MTU was set keeps that MTU, even if an uplink has a smaller one.
        mtu = min(int((device / "mtu").read_text()) for device in (bridge, *uplinks))
        devices = (device for uplink in uplinks for device in with_lower_devices(uplink))
        bond = next(filter(None, map(degraded_bond, devices)), None)
        return BridgeLink(
            mtu=0 if MTU_CHECK in table.ignored_checks else mtu,
            degraded=bond.message if bond and BOND_CHECK not in table.ignored_checks else "",
        )

    links = {}
    for name in table.names:
        if (bridge := table.host_bridge(name)) and (interfaces / bridge / "brif").is_dir():
            with suppress(OSError):  # A device was just deleted.
                links[name] = describe(interfaces / bridge)
    return links
