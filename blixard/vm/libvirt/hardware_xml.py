"""Disk buses, the TPM and what Windows expects of a machine, in domain XML. Pure.

Source: https://libvirt.org/formatdomain.html. A disk has the same name on every bus (vda is the
root disk): the name is libvirt's alone, and its place on the bus is written out.
"""

from __future__ import annotations

from string import ascii_lowercase
from xml.etree.ElementTree import Element, SubElement

from blixard.model.hardware import DiskBus
from blixard.vm.backend import Accelerator, Domain

_SATA_PORTS = 6
_SATA_DRIVES = 2
"""The first ports are those of the CD-ROM drives."""
_SATA_SLOT = 0x18
"""On the machine's own bus, far from the root ports. libvirt would add a PCI bridge otherwise."""

_ENLIGHTENMENTS = ("relaxed", "vapic", "spinlocks")
_ENLIGHTENMENTS_OF_KVM = ("vpindex", "runtime", "synic", "stimer", "tlbflush", "ipi")
"""Those that QEMU's docs/system/i386/hyperv.rst recommends, and that let a guest move."""


def connect(disk: Element, name: str, bus: DiskBus) -> None:
    """Give a disk its name, as ``vdc``, and the place on the bus that follows from that."""
    SubElement(disk, "target", dev=name, bus=bus.value)
    if bus is DiskBus.VIRTIO:
        return
    controller, unit = 0, ascii_lowercase.index(name[-1])
    if bus is DiskBus.SATA:
        controller, unit = divmod(unit + _SATA_DRIVES, _SATA_PORTS)
    place = {"controller": str(controller), "bus": "0", "target": "0", "unit": str(unit)}
    SubElement(disk, "address", {"type": "drive", **place})


def add_controllers(devices: Element, domain: Domain) -> None:
    """What the disks are connected to; called when all are there."""
    if domain.disk_bus is DiskBus.SCSI:
        scsi = SubElement(devices, "controller", type="scsi", index="0", model="virtio-scsi")
        if domain.max_vcpus:  # as machine_xml.add_disk_queues
            SubElement(scsi, "driver", queues=str(domain.vcpus))
    used = {int(one.get("controller", "0")) for one in devices.iterfind("disk/address")}
    for index in sorted(used - {0}):  # the first SATA controller is part of the machine
        sata = SubElement(devices, "controller", type="sata", index=str(index))
        slot = f"{_SATA_SLOT + index:#04x}"
        SubElement(sata, "address", type="pci", domain="0", bus="0", slot=slot, function="0")


def add_tpm(devices: Element, domain: Domain) -> None:
    """A TPM 2.0 by swtpm. Its state outlasts the definition: see blixard.vm.libvirt.tpm_state."""
    if domain.tpm:
        tpm = SubElement(devices, "tpm", model="tpm-crb")
        SubElement(tpm, "backend", type="emulator", version="2.0", persistent_state="yes")


def add_features(features: Element, domain: Domain, accelerator: Accelerator) -> None:
    """Hyper-V's interfaces, and the mode in which firmware guards the keys of secure boot."""
    if domain.hyperv:
        hyperv = SubElement(features, "hyperv", mode="custom")
        more = _ENLIGHTENMENTS_OF_KVM if accelerator is Accelerator.KVM else ()
        for name in (*_ENLIGHTENMENTS, *more):
            feature = SubElement(hyperv, name, state="on")
            if name == "spinlocks":
                feature.set("retries", "8191")
    if domain.secure_boot:
        SubElement(features, "smm", state="on")


def add_topology(cpu: Element, domain: Domain) -> None:
    """The CPUs of a Windows guest are cores: it uses two sockets at most, unless it is a server."""
    if domain.hyperv:
        cores = str(domain.max_vcpus or domain.vcpus)
        SubElement(cpu, "topology", sockets="1", cores=cores, threads="1")
