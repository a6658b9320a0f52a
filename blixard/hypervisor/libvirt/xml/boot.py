"""Writes the boot order in domain XML. No I/O."""

from __future__ import annotations

from xml.etree.ElementTree import Element, SubElement

from blixard.hypervisor.contract.backend import Domain
from blixard.model.hardware import BootDevice


def set_boot_order(element: Element, domain: Domain, device: BootDevice) -> None:
    """Give a device's element its position in the boot order, if the boot order lists it."""
    if device in domain.boot_order:
        SubElement(element, "boot", order=str(domain.boot_order.index(device) + 1))
