"""The one way in: from a description's bytes to the machine, whichever kind it is."""

from __future__ import annotations

import re

from blixard.machines import libvirt_domain, ovf, proxmox
from blixard.machines.machine import Machine, unreadable, words
from blixard.machines.text import decoded, tree
from blixard.model.vm_fields import BY_NAME

SUFFIXES = (".ovf", ".conf", ".xml")
"""How the names of descriptions end."""
DESCRIPTION_MAX = 4 << 20
"""An OVF with a licence in several languages has some hundred KiB."""

_VMX = re.compile(r"^virtualHW\.version\s*=", re.MULTILINE | re.IGNORECASE)


def read(data: bytes) -> Machine:
    """The machine of an OVF, a Proxmox configuration or a libvirt domain's XML, told by content.

    :raises BlixardError: INVALID_ARGUMENT, with what is wrong and where.
    """
    if len(data) > DESCRIPTION_MAX:
        raise unreadable(f"it has more than {DESCRIPTION_MAX} bytes")
    machine = _of_any_kind(decoded(data))
    if not machine.disks:
        raise unreadable("it names no disk: make the VM with blixard vm create")
    for count, most, what in (
        (len(machine.disks), BY_NAME["disks"].maximum + 1, "disks"),
        (len(machine.cards), BY_NAME["nics"].maximum, "network cards"),
    ):
        if count > most:
            raise unreadable(f"it has {count} {what}, and a VM at most {most}")
    if not machine.disks[0].file:
        raise unreadable(f"disk {machine.disks[0].label}, which it boots from, is no file")
    return machine


def _of_any_kind(text: str) -> Machine:
    if _VMX.search(text):
        raise unreadable("it is a .vmx file: export the machine as OVF (ovftool NAME.vmx NAME.ovf)")
    if not text.lstrip().startswith("<"):
        return proxmox.read(text)
    root = tree(text)
    if root.tag == "Envelope":
        return ovf.read(root)
    if root.tag == "domain":
        return libvirt_domain.read(root)
    raise unreadable(f"it begins with <{words(root.tag)}>, not an OVF's <Envelope> or a <domain>")
