"""Connects NICs to QEMU's restricted user networking, which serves DHCP and forwards nothing.

libvirt has no setting for that mode. Each such NIC therefore gets a further network backend on
QEMU's command line, and leaves the backend that libvirt creates unused.

Source: https://libvirt.org/drvqemu.html#overriding-properties-of-qemu-devices
"""

from __future__ import annotations

from xml.etree.ElementTree import Element, SubElement, register_namespace

from blixard.hypervisor.contract.backend import Domain
from blixard.hypervisor.libvirt.xml.nics import interfaces

OVERRIDE_LIBVIRT_VERSION = 8_002_000
"""An older libvirt ignores the override, and would connect the guest to the host's network."""
_NAMESPACE = "http://libvirt.org/schemas/domain/qemu/1.0"
_QEMU = f"{{{_NAMESPACE}}}"

register_namespace("qemu", _NAMESPACE)


def isolate_nics(root: Element, domain: Domain) -> None:
    """Isolate the NICs of the definition `root` that have an `isolated_mac`."""
    nics = [nic for nic in domain.nics if nic.isolated_mac]
    if not nics:
        return
    elements = interfaces(root)
    arguments = SubElement(root, f"{_QEMU}commandline")
    overrides = SubElement(root, f"{_QEMU}override")
    for number, nic in enumerate(nics):
        backend, alias = f"isolated{number}", f"ua-isolated-nic{number}"
        SubElement(elements[nic.mac], "alias", name=alias)
        for argument in ("-netdev", f"user,id={backend},restrict=on,ipv4=on,ipv6=off"):
            SubElement(arguments, f"{_QEMU}arg", value=argument)
        device = SubElement(overrides, f"{_QEMU}device", alias=alias)
        frontend = SubElement(device, f"{_QEMU}frontend")
        for name, value in (("netdev", backend), ("mac", nic.isolated_mac)):
            SubElement(frontend, f"{_QEMU}property", name=name, type="string", value=value)
