"""Finds the guests' tap devices, and disconnects devices that cannot be filtered. Blocks."""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping
from typing import NamedTuple

from blixard.hypervisor.networks.tools import run

TAP_PREFIX = "vnet"
_DISCONNECTED = "blixard-disconnected"
"""The alias of a disconnected device, by which a later process knows to reconnect the device."""


class Tap(NamedTuple):
    """A tap device. libvirt gives the device the last five bytes of its guest's MAC address."""

    name: str
    mac: str
    is_disconnected: bool


def list_taps() -> dict[int, Tap]:
    """Return the tap devices on bridges, by interface index. The kernel does not reuse an index.

    libvirt sets a device's address before it adds the device to a bridge.
    """
    return {
        link["ifindex"]: Tap(
            link["ifname"], link.get("address", ""), link.get("ifalias") == _DISCONNECTED
        )
        for link in json.loads(run("ip", "-json", "link", "show"))
        if link.get("ifname", "").startswith(TAP_PREFIX) and "master" in link
    }


def disconnect_only(taps: Mapping[int, Tap], indexes: Collection[int]) -> None:
    """Disconnect the devices with these indexes, and reconnect all other devices."""
    for index, tap in taps.items():
        if tap.is_disconnected != (index in indexes):
            change = (
                ("up", "alias", "") if tap.is_disconnected else ("down", "alias", _DISCONNECTED)
            )
            run("ip", "link", "set", "dev", tap.name, *change, check=False)  # a guest may stop
