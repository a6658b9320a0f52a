"""Detects the format of another hypervisor's VM description file, and reads the file."""

from __future__ import annotations

import re

from msgspec.structs import replace

from blixard.foreign_vms import libvirt_domain, ovf, proxmox
from blixard.foreign_vms.machine import Machine, base_name, description_error, sanitize
from blixard.foreign_vms.text import decode_text, parse_xml
from blixard.model.errors import invalid

SUFFIXES = (".ovf", ".conf", ".xml")
"""The file name suffixes of descriptions."""
DESCRIPTION_MAX = 4 << 20
"""Size limit. An OVF with a licence in several languages has a few hundred KiB."""
BARE_DISK_REMEDY = (
    "import the .ovf or .ova that belongs to the disk, or import the disk with blixard image "
    "import and create a VM from that image with blixard vm create"
)

_PATH_MAX = 4096
_VMX = re.compile(r"^virtualHW\.version\s*=", re.MULTILINE | re.IGNORECASE)


def read(data: bytes, root_disk: str = "") -> Machine:
    """Read an OVF, a Proxmox configuration or libvirt domain XML, detected by content.

    :param root_disk: the label or file name of the disk to boot from, or '' to derive the boot disk
        from the description.
    :raises BlixardError: INVALID_ARGUMENT if the description cannot be imported. The message states
        the problem and its location.
    """
    if len(data) > DESCRIPTION_MAX:
        raise description_error(f"it has more than {DESCRIPTION_MAX} bytes")
    machine = _detect_and_read(decode_text(data))
    if not machine.disks:
        raise description_error("it lists no disk: create the VM with blixard vm create")
    for part in machine.parts:
        if max(len(part.file), len(part.href)) > _PATH_MAX:
            raise description_error(
                f"the file name of {part.label} has more than {_PATH_MAX} characters"
            )
    if root_disk:
        machine = _with_root_disk(machine, root_disk)
    if not machine.disks[0].file:
        raise description_error(
            f"the boot disk {machine.disks[0].label} is not a file: choose another root disk with "
            "--root-disk"
        )
    return machine


def _with_root_disk(machine: Machine, name: str) -> Machine:
    matching = [disk for disk in machine.disks if disk.label == name]
    matching = matching or [disk for disk in machine.disks if base_name(name) in disk.file_names]
    if len(matching) != 1:
        labels = ", ".join(disk.label for disk in machine.disks)
        matches = f"{len(matching)} disks" if matching else "no disk"
        raise invalid("root_disk", f"'{sanitize(name)}' matches {matches}: give one of {labels}")
    others = (disk for disk in machine.disks if disk is not matching[0])
    return replace(machine, disks=(matching[0], *others), root_disk_guessed=False)


def _detect_and_read(text: str) -> Machine:
    if _VMX.search(text):
        raise description_error(
            "it is a .vmx file: export the VM as OVF (ovftool NAME.vmx NAME.ovf)"
        )
    if text.startswith("# Disk DescriptorFile"):
        raise description_error(
            f"it is the descriptor of a VMDK disk, not of a VM: {BARE_DISK_REMEDY}"
        )
    if not text.lstrip().startswith("<"):
        return proxmox.read(text)
    root = parse_xml(text)
    if root.tag == "Envelope":
        return ovf.read(root)
    if root.tag == "domain":
        return libvirt_domain.read(root)
    raise description_error(
        f"its root element is <{sanitize(root.tag)}>; expected <Envelope> (OVF) or <domain> "
        "(libvirt)"
    )
