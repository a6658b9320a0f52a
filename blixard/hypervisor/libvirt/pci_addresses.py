"""Keeps the PCI addresses of a domain's devices stable across definitions.

A guest names its NICs by PCI address (enp1s0), and its network settings use those names. libvirt
assigns missing addresses in its own order, so a hot-plugged device would get another address at the
next boot and displace other devices.
"""

from __future__ import annotations

from typing import Any
from xml.etree.ElementTree import Element

import libvirt

from blixard.hypervisor.libvirt.connection.errors import is_no_domain
from blixard.hypervisor.libvirt.definitions import definition_xml
from blixard.hypervisor.libvirt.xml.machine_layout import (
    apply_layouts,
    assign_root_port,
    read_layout,
)
from blixard.hypervisor.libvirt.xml.text import from_xml, to_xml
from blixard.model.machine_layout import MachineLayout


def with_current_addresses(
    connect: Any, xml: str, recorded: MachineLayout, source_xml: str = ""
) -> str:
    """Return `xml` with each device at the place where the guest last saw it.

    The running guest and the domain take precedence over the VM's record, which follows them.
    Blocks, and may raise libvirtError. Raises UNAVAILABLE if the domain's QEMU hangs.

    :param source_xml: an earlier definition, for a domain that does not exist on this host.
    """
    root = from_xml(xml)
    try:
        domain = connect.lookupByUUIDString(root.findtext("uuid", ""))
        known = [read_layout(from_xml(definition_xml(domain))), recorded]
        if domain.isActive():
            known.insert(0, read_layout(from_xml(definition_xml(domain, live=True))))
    except libvirt.libvirtError as error:
        if not is_no_domain(error):
            raise
        known = [recorded, read_layout(from_xml(source_xml))] if source_xml else [recorded]
    return _placed(root, *known)


def persist_addresses(connect: Any, running: Any) -> None:
    """Persist the addresses of hot-plugged devices. Blocks, and may raise libvirtError."""
    flags = libvirt.VIR_DOMAIN_XML_INACTIVE | libvirt.VIR_DOMAIN_XML_SECURE
    definition = from_xml(running.XMLDesc(flags))
    before = read_layout(definition)
    xml = _placed(definition, read_layout(from_xml(running.XMLDesc())), before)
    if read_layout(definition) != before:
        connect.defineXMLFlags(xml, libvirt.VIR_DOMAIN_DEFINE_VALIDATE)


def _placed(root: Element, *known: MachineLayout) -> str:
    apply_layouts(root, *known)
    for nic in root.findall("devices/interface"):
        assign_root_port(nic, root)
    return to_xml(root)
