"""The cards of a running guest: brought to what is wanted, and their addresses.

Every function blocks and may raise libvirtError. Source: virDomainAttachDeviceFlags,
virDomainDetachDeviceFlags, virDomainUpdateDeviceFlags, virDomainInterfaceAddresses.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple
from xml.etree.ElementTree import Element, SubElement, fromstring, tostring

import libvirt

from blixard.model.errors import BlixardError, Code
from blixard.model.hardware import NicModel
from blixard.vm.backend import Nic
from blixard.vm.libvirt.domain_xml import Definition
from blixard.vm.libvirt.errors import RETRY_AFTER_SECONDS
from blixard.vm.libvirt.networks import prepare
from blixard.vm.libvirt.nics_xml import (
    BRIDGE,
    NETWORK,
    USER,
    Card,
    card,
    interface,
    interfaces,
    kept_addresses,
    read_card,
)
from blixard.vm.libvirt.places import seat
from blixard.vm.neighbours import neighbours
from blixard.vm.network import USER_NETWORK_ADDRESS
from blixard.vm.network_table import NetworkTable

LINK_DOWN_SECONDS = 1.0
"""Long enough for a busy guest to notice that a card had no link."""

_LIVE = libvirt.VIR_DOMAIN_AFFECT_LIVE
_log = logging.getLogger(__name__)


class Addresses(NamedTuple):
    """A guest's own addresses, and those of them that DHCP has leased, by MAC."""

    all: tuple[str, ...] = ()
    leased: Mapping[str, str] = {}


def bring(
    connect: Any,
    running: Any,
    nics: Sequence[Nic],
    table: NetworkTable,
    owner: str,
    *,
    boot_roms: bool,
) -> None:
    """Plug in, take out and connect the cards of a running guest until it has `nics`.

    Cards are told apart by their MAC. What goes loses its link first, since a guest may keep a
    card as long as it likes: then this raises UNAVAILABLE, and the next call goes on from there.
    Raises FAILED_PRECONDITION where a network is not there or the guest has no port left.
    """
    wanted = {nic.mac: card(nic, table) for nic in nics}
    for mac, element in _interfaces(running).items():
        if mac not in wanted or _is_other_device(element, wanted[mac]):
            _take_out(running, element)
    left = _interfaces(running)
    stuck = [mac for mac in left if mac not in wanted or _is_other_device(left[mac], wanted[mac])]
    due = [
        new
        for mac, new in wanted.items()
        if mac not in stuck and (mac not in left or read_card(left[mac]) != new)
    ]
    prepare(connect, due, table, owner, kept_addresses(nics))
    for new in due:
        if new.mac in left:
            _connect(running, left[new.mac], new)
        else:
            _plug_in(
                running,
                new,
                next(nic.model for nic in nics if nic.mac == new.mac),
                boot_rom=boot_roms,
            )
    if stuck:
        raise BlixardError(
            Code.UNAVAILABLE,
            f"the guest has not let go of interface {', '.join(stuck)}, which has no link any "
            "more: it goes when the guest does, or at its next start",
            field="nics",
            retry_after=RETRY_AFTER_SECONDS,
        )


def renew(running: Any, live: Definition, wanted: Mapping[str, str]) -> None:
    """Have the guest ask anew for addresses that are others since, and not yet its own.

    A card whose link comes back makes most DHCP clients ask at once; the others do when half of
    their lease is over.

    :param live: the running guest before it was brought to what is wanted.
    :param wanted: address by MAC.
    """
    had = {one.mac for one in live.cards if one.kind == NETWORK}
    changed = {mac for mac in had & wanted.keys() if live.addresses.get(mac) != wanted[mac]}
    leased = _leased(running) if changed else {}
    due = {mac for mac in changed if wanted[mac] not in leased.get(mac, ())}
    if not due:
        return
    for state in ("down", "up"):
        for mac, element in _interfaces(running).items():
            if mac in due:
                _set_link(running, element, state)
        if state == "down":
            time.sleep(LINK_DOWN_SECONDS)


def addresses(running: Any, live: Definition) -> Addresses:
    """What is known of a running guest's own addresses, in the order of its cards.

    On ``user`` it follows from the network; on a libvirt network it is what DHCP has leased; on a
    bridge what the host's neighbour table has, so only once the two have spoken. That table also
    tells of a guest that came with its address from another host, where that was leased.
    """
    kinds = {one.kind for one in live.cards}
    leased = _leased(running) if NETWORK in kinds else {}
    unleased = any(one.kind == NETWORK and one.mac not in leased for one in live.cards)
    seen = _neighbours() if BRIDGE in kinds or unleased else {}
    found: list[str] = []
    for one in live.cards:
        if one.kind == USER:
            found.append(USER_NETWORK_ADDRESS)
        elif one.kind == BRIDGE:
            found += seen.get(one.mac, ())
        elif one.kind == NETWORK:
            kept = live.addresses.get(one.mac)
            here = (kept,) if kept and kept in seen.get(one.mac, ()) else ()
            found += leased.get(one.mac, here)
    return Addresses(tuple(dict.fromkeys(found)), {mac: one[0] for mac, one in leased.items()})


def _leased(running: Any) -> dict[str, tuple[str, ...]]:
    found = running.interfaceAddresses(libvirt.VIR_DOMAIN_INTERFACE_ADDRESSES_SRC_LEASE)
    return {
        one["hwaddr"]: tuple(address["addr"] for address in one["addrs"])
        for one in found.values()
        if one["addrs"]
    }


def _neighbours() -> dict[str, tuple[str, ...]]:
    try:
        return neighbours()
    except OSError as error:
        _log.warning("cannot read the host's neighbour table: %s", error)
        return {}


def _interfaces(running: Any) -> dict[str, Element]:
    return interfaces(fromstring(running.XMLDesc()))  # noqa: S314 - libvirtd's own answer


def _is_other_device(element: Element, new: Card) -> bool:
    """Whether a card must be replaced: what the user network is on cannot go elsewhere."""
    return (read_card(element).kind == USER) != (new.kind == USER)


def _plug_in(running: Any, new: Card, model: NicModel, *, boot_rom: bool) -> None:
    element = interface(new, model, boot_rom=boot_rom)
    seat(element, fromstring(running.XMLDesc()))  # noqa: S314 - libvirtd's own answer
    try:
        running.attachDeviceFlags(_text(element), _LIVE)
    except libvirt.libvirtError as error:
        if "PCI" not in str(error):
            raise
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"the running guest has no free port for interface {new.mac}: it gets it at its next "
            "start",
            field="nics",
        ) from error


def _connect(running: Any, element: Element, new: Card) -> None:
    """Move a card that stays plugged in to another network."""
    element.set("type", new.kind)
    for tag in ("source", "target"):
        for part in element.findall(tag):
            element.remove(part)
    SubElement(element, "source", {new.kind: new.source})
    running.updateDeviceFlags(_text(element), _LIVE)


def _take_out(running: Any, element: Element) -> None:
    """Cut the card's link and ask the guest to let go of it; libvirt waits a few seconds."""
    _set_link(running, element, "down")
    try:
        running.detachDeviceFlags(_text(element), _LIVE)
    except libvirt.libvirtError as error:
        if "process of unplug" not in str(error):  # asked before, and the guest thinks about it
            raise


def _set_link(running: Any, element: Element, state: str) -> None:
    link = element.find("link")
    if link is None:
        link = SubElement(element, "link", state="up")
    if link.get("state") != state:
        link.set("state", state)
        running.updateDeviceFlags(_text(element), _LIVE)


def _text(element: Element) -> str:
    return tostring(element, encoding="unicode")
