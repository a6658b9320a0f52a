"""Writes vCPUs, memory, firmware and the display in domain XML. No I/O.

Source: https://libvirt.org/formatdomain.html. Options that a domain does not use are omitted, so
that definitions from older Blixard versions stay unchanged.
"""

from __future__ import annotations

from xml.etree.ElementTree import Element, SubElement

from blixard.hypervisor.contract.backend import Domain
from blixard.hypervisor.host.check import nvram_path
from blixard.model.device import DeviceBus
from blixard.model.hardware import TUNED_REVISION
from blixard.model.vm import Firmware, Graphics


def add_memory(root: Element, domain: Domain) -> None:
    """Add the current and maximum memory. The balloon holds the difference."""
    _add_text(root, "memory", domain.max_memory_mib or domain.memory_mib, unit="MiB")
    if domain.max_memory_mib:
        _add_text(root, "currentMemory", domain.memory_mib, unit="MiB")


def add_vcpus(root: Element, domain: Domain) -> None:
    """Add the current vCPU count and the maximum for hot-plug."""
    vcpu = _add_text(root, "vcpu", domain.max_vcpus or domain.vcpus, placement="static")
    if domain.max_vcpus:
        vcpu.set("current", str(domain.vcpus))


def add_disk_queues(devices: Element, domain: Domain) -> None:
    """Set an explicit queue count for each virtio disk if vCPUs can be hot-plugged.

    By default, QEMU creates one queue for each vCPU that exists when QEMU starts. After vCPUs are
    hot-plugged, a new QEMU process for the same guest, as on a migration's target, would therefore
    create more queues than the old process had. The guest's saved state would then not match the
    new process.
    """
    if not domain.max_vcpus:
        return
    for disk in devices.iterfind("disk"):
        driver = disk.find("driver")
        if driver is not None and disk.find("target[@bus='virtio']") is not None:
            driver.set("queues", str(domain.vcpus))


def pin_added_vcpus(domain: Element) -> bool:
    """Mark hot-plugged vCPUs as present from the start. Return whether there were any.

    libvirt adds hot-pluggable vCPUs after QEMU has started, but QEMU needs them before it loads a
    snapshot. QEMU otherwise exits with "Unknown savevm section or instance 'cpu_common'".
    """
    added = domain.findall("vcpus/vcpu[@enabled='yes'][@hotpluggable='yes']")
    for vcpu in added:
        vcpu.set("hotpluggable", "no")
    return bool(added)


def add_firmware(system: Element, domain: Domain) -> None:
    """Add UEFI firmware that libvirt selects, with the variables in the domain's directory.

    Secure boot is explicitly disabled unless requested. Without that setting, libvirt would prefer
    firmware with enrolled keys, which cannot boot an image with an unsigned loader.
    """
    if domain.firmware is Firmware.BIOS:
        return
    system.set("firmware", "efi")
    firmware = SubElement(system, "firmware")
    SubElement(
        firmware, "feature", enabled="yes" if domain.secure_boot else "no", name="secure-boot"
    )
    if domain.secure_boot:
        SubElement(firmware, "feature", enabled="yes", name="enrolled-keys")
        SubElement(system, "loader", secure="yes")
    SubElement(system, "nvram").text = nvram_path(domain)


def add_usb(devices: Element, domain: Domain) -> None:
    """Add a USB controller for the display's tablet and the host's devices, or disable USB."""
    if any(device.bus is DeviceBus.USB for entry in domain.devices for device in entry.devices):
        # Beyond the default of 4 ports, libvirt would add a hub that supports only USB 1.1.
        SubElement(devices, "controller", type="usb", model="qemu-xhci", ports="15")
        return
    headless = domain.graphics is Graphics.NONE
    SubElement(devices, "controller", type="usb", model="none" if headless else "qemu-xhci")


def add_screen(devices: Element, domain: Domain) -> None:
    """Add the VNC server, and a tablet for its pointer, if the domain has a display.

    The VNC server has no listening socket. Viewers connect through virDomainOpenGraphicsFD.
    """
    if domain.graphics is Graphics.VNC:
        SubElement(devices, "input", type="tablet", bus="usb")
        graphics = SubElement(devices, "graphics", type="vnc")
        SubElement(graphics, "listen", type="none")


def add_balloon(devices: Element, domain: Domain) -> None:
    """Add the memory balloon.

    With autodeflate, a guest that runs out of memory takes memory back from the balloon before it
    kills processes. With free page reporting, the host takes back the memory that the guest has
    freed, and a live migration sends those pages as zero pages.
    """
    balloon = SubElement(devices, "memballoon", model="virtio")
    if domain.max_memory_mib:
        balloon.set("autodeflate", "on")
    if domain.hardware_revision >= TUNED_REVISION:
        balloon.set("freePageReporting", "on")


def _add_text(parent: Element, tag: str, number: int, **attributes: str) -> Element:
    element = SubElement(parent, tag, attributes)
    element.text = str(number)
    return element


def read_sizes(root: Element) -> dict[str, int]:
    """Return the vCPU and memory values of a definition, keyed by Definition's field names."""
    vcpus, memory = root.find("vcpu"), root.find("memory")
    max_vcpus, max_kib = _number(vcpus), _kib(memory)
    current = None if vcpus is None else vcpus.get("current")
    return {
        "vcpus": int(current) if current else max_vcpus,
        "max_vcpus": max_vcpus,
        "memory_kib": _kib(root.find("currentMemory")) or max_kib,
        "max_memory_kib": max_kib,
    }


def _number(element: Element | None) -> int:
    return 0 if element is None or not element.text else int(element.text)


def _kib(element: Element | None) -> int:
    """Return a size in KiB. libvirt always returns KiB, whereas this module writes MiB."""
    in_mib = element is not None and element.get("unit") == "MiB"
    return _number(element) * (1024 if in_mib else 1)
