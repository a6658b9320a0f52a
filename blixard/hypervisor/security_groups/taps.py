"""Finds the guests' tap devices, and disconnects devices that cannot be filtered.

This call blocks.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple
from xml.etree import ElementTree

from blixard.hypervisor.networks.tools import query, run

TAP_PREFIX = "vnet"
STATUS_DIRECTORY = Path("/run/libvirt/qemu")
"""Holds libvirt's live definition of each guest. Unlike a libvirt call, a read cannot hang."""
_DEFAULT_MAC_PREFIX = "fe:54:00:"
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
    bridge: str


class Gateway(NamedTuple):
    """A default gateway of the host. `mac` is '' if the host has no neighbour entry for it."""

    address: str
    mac: str


def list_taps() -> dict[int, Tap]:
    """Return the tap devices on bridges, by interface index, which the kernel does not reuse."""
    return {
        link["ifindex"]: _read_tap(link)
        for link in json.loads(run("ip", "-json", "link", "show"))
        if link.get("ifname", "").startswith(TAP_PREFIX) and "master" in link
    }


def list_gateways() -> dict[str, list[Gateway]]:
    """Return the host's default gateways, by the device through which they are reached."""
    neighbours = query("ip", "neighbour", "show")
    macs = {(entry["dev"], entry["dst"]): entry.get("lladdr", "") for entry in neighbours}
    gateways: dict[str, list[Gateway]] = {}
    for family in ("-4", "-6"):
        for route in query("ip", family, "route", "show", "default"):
            for hop in route.get("nexthops", [route]):
                if address := hop.get("gateway"):
                    mac = macs.get((hop["dev"], address), "")
                    gateways.setdefault(hop["dev"], []).append(Gateway(address, mac))
    return gateways


def identify_taps(taps: Mapping[int, Tap], expected: Collection[str]) -> dict[int, str]:
    """Return the `mac_suffix` of each device's guest. A device of an unknown guest is left out.

    udev can replace the address that libvirt has given to a device. The address therefore counts
    only if it is in QEMU's default range, or has one of the `expected` suffixes. Other devices are
    looked up in libvirt's live definitions, which libvirt writes shortly after creating a device.
    """
    suffixes, recorded_macs = {}, cache(_recorded_macs)
    for index, tap in taps.items():
        is_original = tap.mac.startswith(_DEFAULT_MAC_PREFIX) or mac_suffix(tap.mac) in expected
        if mac := tap.mac if is_original else recorded_macs().get(tap.name):
            suffixes[index] = mac_suffix(mac)
    return suffixes


def mac_suffix(mac: str) -> str:
    """Return the part of a MAC address that a guest and its tap device share."""
    return mac[2:]


def _recorded_macs() -> dict[str, str]:
    """Return the MAC address of each running guest's interfaces, by tap device."""
    macs = {}
    for path in STATUS_DIRECTORY.glob("*.xml"):
        with suppress(OSError, ElementTree.ParseError):  # the guest has stopped meanwhile
            status = ElementTree.parse(path)  # noqa: S314 - only libvirt writes these files
            for nic in status.iterfind("domain/devices/interface[target][mac]"):
                device, mac = nic.findall("target")[0], nic.findall("mac")[0]
                macs[device.get("dev", "")] = mac.get("address", "")
    return macs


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
    is_disconnected = alias.startswith(_DISCONNECTED)
    return Tap(link["ifname"], link.get("address", ""), is_disconnected, owner, link["master"])
