"""Where devices are on a domain's PCI bus: kept from one definition to the next.

A guest names its network cards by their place (enp1s0), and its settings go by the name. libvirt
gives a place to each device that has none, in an order of its own: one that was plugged into a
running guest would be elsewhere after the next boot, and move others.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any
from xml.etree.ElementTree import Element, SubElement, fromstring, tostring

import libvirt

from blixard.vm.libvirt.definitions import definition_xml
from blixard.vm.libvirt.errors import is_no_domain

_CONTROLLERS = {"virtio-serial", "usb", "scsi"}
_CONVENTIONAL = {"e1000", "rtl8139", "vmxnet3"}
"""Cards that libvirt takes for PCI, not PCI Express."""
Places = dict[str, dict[str, str]]
"""Device -> the attributes of its address."""


def keeping_places(connect: Any, xml: str, known_elsewhere: str = "") -> str:
    """A definition with the places that the devices have in the domain as it is; the running
    guest's come first. Blocks, and may raise libvirtError; UNAVAILABLE where its QEMU hangs.

    :param known_elsewhere: stands for a domain that is not here yet.
    """
    root = _parsed(xml)
    try:
        domain = connect.lookupByUUIDString(root.findtext("uuid", ""))
        known = [_parsed(definition_xml(domain))]
        if domain.isActive():
            known.insert(0, _parsed(definition_xml(domain, live=True)))
    except libvirt.libvirtError as error:
        if not is_no_domain(error):
            raise
        known = [_parsed(known_elsewhere)] if known_elsewhere else []
    placed = place(root, *known)
    seated = [seat(card, root) for card in root.findall("devices/interface")]
    return _text(root) if placed or any(seated) else xml


def settle(connect: Any, running: Any) -> None:
    """Have the next boot find what was plugged in where it is now. Blocks, and may raise
    libvirtError.
    """
    flags = libvirt.VIR_DOMAIN_XML_INACTIVE | libvirt.VIR_DOMAIN_XML_SECURE
    definition = _parsed(running.XMLDesc(flags))
    if place(definition, _parsed(running.XMLDesc())):
        connect.defineXMLFlags(_text(definition), libvirt.VIR_DOMAIN_DEFINE_VALIDATE)


def place(definition: Element, *known: Element) -> bool:
    """Give devices their places in the first of the `known` domains that has them, and the others
    none where theirs is taken; whether that changed anything. Pure.
    """
    wanted: Places = {}
    taken: set[str] = set()
    for domain in known:
        for name, element in _devices(domain):
            address = _address(element)
            if address is not None and name not in wanted and address["bus"] not in taken:
                wanted[name] = address
                taken.add(address["bus"])
    changed, there = False, dict(_devices(definition))
    kept = {wanted[name]["bus"] for name in there.keys() & wanted.keys()}
    for name, element in there.items():
        before, after = _address(element), wanted.get(name)
        if after is None and (before is None or before["bus"] not in kept):
            continue
        if before != after:
            changed = True
            for old in element.findall("address[@type='pci']"):
                element.remove(old)
            if after is not None:
                SubElement(element, "address", after)
    _add_ports(definition, max((int(bus, 16) for bus in kept), default=0))
    return changed


def seat(card: Element, domain: Element) -> bool:
    """Give a conventional card without a place the first free port of a domain; whether it got one.

    libvirt would add a bridge for it, on which places are not kept, and plug none into a running
    guest that has no bridge. Pure.
    """
    model = card.find("model")
    if model is None or model.get("type") not in _CONVENTIONAL or _address(card) is not None:
        return False
    taken = {int(one["bus"], 16) for one in map(_address, domain.iterfind("devices/*")) if one}
    ports = domain.iterfind("devices/controller[@model='pcie-root-port']")
    free = {int(port.get("index", "0")) for port in ports} - taken
    if free:
        bus = f"{min(free):#04x}"
        SubElement(card, "address", type="pci", domain="0", bus=bus, slot="0", function="0")
    return bool(free)


def _devices(domain: Element) -> Iterator[tuple[str, Element]]:
    """The devices that take a port, under names that tell those of one domain apart."""
    for element in domain.iterfind("devices/*"):
        mac, target = element.find("mac"), element.find("target")
        if element.tag == "interface" and mac is not None:
            yield f"interface {mac.get('address', '').lower()}", element
        elif element.tag == "disk" and target is not None and target.get("bus") == "virtio":
            yield f"disk {target.get('dev')}", element
        elif element.tag in {"memballoon", "rng"}:
            yield element.tag, element
        elif element.get("type") in _CONTROLLERS and element.get("model") != "none":
            yield f"controller {element.get('type')} {element.get('index', '0')}", element


def _address(device: Element) -> dict[str, str] | None:
    """Its place, where that is a port: bus 0 is the machine's own."""
    found = device.find("address[@type='pci']")
    if found is None or not int(found.get("bus", "0"), 16):
        return None
    return dict(found.attrib)


def _add_ports(definition: Element, count: int) -> None:
    """As many root ports as the places need."""
    devices = definition.find("devices")
    assert devices is not None, "a domain has devices"
    there = {int(port.get("index", "0")) for port in devices.iterfind("controller[@type='pci']")}
    for index in range(1, count + 1):
        if index not in there:
            SubElement(devices, "controller", type="pci", index=str(index), model="pcie-root-port")


def _parsed(xml: str) -> Element:
    # S314 warns of hostile XML; this is ours, or libvirtd's answer, and libvirtd is root here.
    return fromstring(xml)  # noqa: S314


def _text(root: Element) -> str:
    return tostring(root, encoding="unicode")
