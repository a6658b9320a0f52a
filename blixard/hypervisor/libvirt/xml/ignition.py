"""Passes an Ignition configuration through QEMU's firmware configuration device (fw_cfg). No I/O.

The entries name a file, because an inline value would put secrets on QEMU's command line. libvirt
gives QEMU access to the file of a ``<sysinfo>`` entry, also under AppArmor, but not to a file in a
custom QEMU argument.
"""

from __future__ import annotations

from pathlib import Path
from xml.etree.ElementTree import Element, SubElement

from blixard.hypervisor.contract.backend import Domain
from blixard.hypervisor.host.layout import VmFiles

FW_CFG_FILES = "sysinfo[@type='fwcfg']/entry[@file]"
_ENTRY_NAMES = ("opt/com.coreos/config", "opt/org.flatcar-linux/config")


def add_ignition(root: Element, domain: Domain) -> None:
    """Add the entries that Ignition reads, if the domain's user-data is for Ignition."""
    if domain.has_ignition:
        entries = SubElement(root, "sysinfo", type="fwcfg")
        path = VmFiles(Path(domain.directory)).ignition
        for name in _ENTRY_NAMES:
            SubElement(entries, "entry", name=name, file=str(path))
