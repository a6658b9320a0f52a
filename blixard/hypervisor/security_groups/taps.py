"""Finds the guests' tap devices, and disconnects devices that cannot be filtered.

This call blocks.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping
from typing import Any, NamedTuple

from blixard.hypervisor.networks.tools import run

TAP_PREFIX = "vnet"
_DISCONNECTED = "blixard-disconnected"
"""Marks the alias of a disconnected device, so that a later process can reconnect the device."""
_OWNER = "blixard-vm="
"""Precedes the VM's UUID in the alias of a filtered device. The alias outlasts the daemon."""


class Tap(NamedTuple):
    """A tap device. libvirt gives the device the last five bytes of its guest's MAC address.

    :param owner: the UUID of the VM for which the device was filtered; '' for other devices.
    """

    name: str
    mac: str
    is_disconnected: bool
    owner: str


def list_taps() -> dict[int, Tap]:
    """Return the tap devices on bridges, by interface index. The kernel does not reuse an index.

    The listed MAC addresses are final, because libvirt sets a device's address before it adds the
    device to a bridge.
    """
    return {
        link["ifindex"]: _read_tap(link)
        for link in json.loads(run("ip", "-json", "link", "show"))
        if link.get("ifname", "").startswith(TAP_PREFIX) and "master" in link
    }


def update_taps(
    taps: Mapping[int, Tap], owners: Mapping[int, str], disconnected: Collection[int]
) -> None:
    """Record each device's owner, disconnect the given devices, and reconnect all other devices."""
    for index, tap in taps.items():
        owner, disconnect = owners.get(index, ""), index in disconnected
        if (tap.owner, tap.is_disconnected) == (owner, disconnect):
            continue
        alias = f"{_DISCONNECTED if disconnect else ''} {_OWNER + owner if owner else ''}"
        change = ["alias", alias.strip()]
        if tap.is_disconnected != disconnect:
            change.append("down" if disconnect else "up")
        # Ignore a failure, because the device disappears if its guest stops meanwhile.
        run("ip", "link", "set", "dev", tap.name, *change, check=False)


def _read_tap(link: Mapping[str, Any]) -> Tap:
    alias = link.get("ifalias", "")
    owner = alias.partition(_OWNER)[2]
    return Tap(link["ifname"], link.get("address", ""), alias.startswith(_DISCONNECTED), owner)
