"""Writes disk buses, the TPM and Windows-specific features in domain XML. No I/O.

Source: https://libvirt.org/formatdomain.html. A disk has the same target name on every bus (vda is
the root disk). The guest never sees that name. On SATA and SCSI, this module sets each disk's bus
address explicitly.
"""

from __future__ import annotations

import re
from string import ascii_lowercase
from xml.etree.ElementTree import Element, SubElement

from blixard.hypervisor.contract.backend import Accelerator, Domain
from blixard.hypervisor.libvirt.xml.cpu import machine_type
from blixard.model.hardware import TUNED_REVISION, DiskBus

_MACHINE_VERSION = re.compile(r"^pc-q35-(\d+)\.")
_SATA_PORTS = 6
_SATA_DRIVES = 2
"""The first SATA ports are reserved for the CD-ROM drives."""
_SATA_SLOT = 0x18
"""The base slot number for additional SATA controllers on the root bus.

The root ports do not use these slots. If a controller had no explicit slot, libvirt would add a PCI
bridge for it.
"""

_ENLIGHTENMENTS = ("relaxed", "vapic", "spinlocks")
_KVM_ENLIGHTENMENTS = ("vpindex", "runtime", "synic", "stimer", "tlbflush", "ipi")
"""Enlightenments that QEMU's docs/system/i386/hyperv.rst recommends and that allow migration."""


def set_disk_target(disk: Element, name: str, bus: DiskBus) -> None:
    """Set a disk's target name, such as ``vdc``, and the bus address derived from that name."""
    SubElement(disk, "target", dev=name, bus=bus.value)
    if bus is DiskBus.VIRTIO:
        return
    controller, unit = 0, ascii_lowercase.index(name[-1])
    if bus is DiskBus.SATA:
        controller, unit = divmod(unit + _SATA_DRIVES, _SATA_PORTS)
    address = {"controller": str(controller), "bus": "0", "target": "0", "unit": str(unit)}
    SubElement(disk, "address", {"type": "drive", **address})


def add_controllers(devices: Element, domain: Domain) -> None:
    """Add the disk controllers. Call this after all disks have been added."""
    if devices.find("disk/target[@bus='scsi']") is not None:
        devices.append(scsi_controller(queues=domain.vcpus if domain.max_vcpus else 0))
    add_sata_controllers(devices)


def add_sata_controllers(devices: Element) -> None:
    """Add the SATA controllers that the disks need and the definition lacks."""
    used = {int(address.get("controller", "0")) for address in devices.iterfind("disk/address")}
    # The first SATA controller is part of the machine.
    for index in range(1, max(used, default=0) + 1):
        if devices.find(f"controller[@type='sata'][@index='{index}']") is not None:
            continue
        sata = SubElement(devices, "controller", type="sata", index=str(index))
        slot = f"{_SATA_SLOT + index:#04x}"
        SubElement(sata, "address", type="pci", domain="0", bus="0", slot=slot, function="0")


def scsi_controller(*, queues: int) -> Element:
    """Return the virtio-scsi controller.

    :param queues: 0 for the default; see `blixard.hypervisor.libvirt.xml.machine.add_disk_queues`.
    """
    controller = Element("controller", type="scsi", index="0", model="virtio-scsi")
    if queues:
        SubElement(controller, "driver", queues=str(queues))
    return controller


def add_tpm(devices: Element, domain: Domain) -> None:
    """Add an emulated TPM 2.0 (swtpm), whose state libvirt keeps when the domain is undefined."""
    if domain.tpm:
        tpm = SubElement(devices, "tpm", model="tpm-crb")
        SubElement(tpm, "backend", type="emulator", version="2.0", persistent_state="yes")


def add_features(features: Element, domain: Domain, accelerator: Accelerator) -> None:
    """Add the Hyper-V enlightenments, and SMM, which protects the secure boot keys."""
    if domain.hyperv:
        hyperv = SubElement(features, "hyperv", mode="custom")
        kvm_only = _KVM_ENLIGHTENMENTS if accelerator is Accelerator.KVM else ()
        for name in (*_ENLIGHTENMENTS, *kvm_only):
            feature = SubElement(hyperv, name, state="on")
            if name == "spinlocks":
                feature.set("retries", "8191")
    if domain.secure_boot:
        SubElement(features, "smm", state="on")


def add_topology(cpu: Element, domain: Domain) -> None:
    """Present the vCPUs as cores of one socket. By default, each vCPU is a socket.

    The guest's scheduler then knows that the vCPUs share a cache. A Windows guest has one socket in
    every hardware revision, because desktop editions use at most two sockets.
    """
    is_tuned = domain.hardware_revision >= TUNED_REVISION and _migrates_with_cores(cpu, domain)
    if domain.hyperv or is_tuned:
        cores = str(domain.max_vcpus or domain.vcpus)
        SubElement(cpu, "topology", sockets="1", cores=cores, threads="1")


def _migrates_with_cores(cpu: Element, domain: Domain) -> bool:
    """Return whether the guest can still migrate if its socket has several cores.

    QEMU reports the CPU features ``ht`` and ``cmp_legacy`` for such a socket only from version 10,
    and libvirt refuses to migrate a named CPU model if the two hosts report different features. The
    machine type must therefore rule out older versions.
    """
    version = _MACHINE_VERSION.search(machine_type(domain))
    return cpu.find("model") is None or (version is not None and int(version[1]) >= 10)
