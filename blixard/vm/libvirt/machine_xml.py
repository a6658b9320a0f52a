"""The machine's own parts of the domain XML: CPUs, memory, firmware and screen. Pure.

Source: https://libvirt.org/formatdomain.html. What a domain does not ask for is not written, so
that definitions of older versions stay as they are.
"""

from __future__ import annotations

from xml.etree.ElementTree import Element, SubElement

from blixard.model.vm import Firmware, Graphics
from blixard.vm.backend import Domain
from blixard.vm.check import nvram_path


def add_memory(root: Element, domain: Domain) -> None:
    """What the guest has, and as much as it can come to have: the balloon holds the rest."""
    _add_text(root, "memory", domain.max_memory_mib or domain.memory_mib, unit="MiB")
    if domain.max_memory_mib:
        _add_text(root, "currentMemory", domain.memory_mib, unit="MiB")


def add_vcpus(root: Element, domain: Domain) -> None:
    """What the guest has, and the sockets in which more can be plugged."""
    vcpu = _add_text(root, "vcpu", domain.max_vcpus or domain.vcpus, placement="static")
    if domain.max_vcpus:
        vcpu.set("current", str(domain.vcpus))


def add_disk_queues(devices: Element, domain: Domain) -> None:
    """Say how many queues each virtio disk has, where CPUs can be added to the running guest.

    QEMU takes the number of CPUs at the start otherwise, and one that loads the memory of a guest
    that was given more CPUs since starts with more: the disks would not fit what was saved.
    """
    if not domain.max_vcpus:
        return
    for disk in devices.iterfind("disk"):
        driver = disk.find("driver")
        if driver is not None and disk.find("target[@bus='virtio']") is not None:
            driver.set("queues", str(domain.vcpus))


def pin_added_vcpus(domain: Element) -> bool:
    """Have the CPUs that a running guest was given be there from the start; whether any was.

    libvirt adds those to a QEMU that runs, and one that loads a snapshot needs them before it
    does: it ends with "Unknown savevm section or instance 'cpu_common'".
    """
    added = domain.findall("vcpus/vcpu[@enabled='yes'][@hotpluggable='yes']")
    for vcpu in added:
        vcpu.set("hotpluggable", "no")
    return bool(added)


def add_firmware(system: Element, domain: Domain) -> None:
    """UEFI as libvirt finds it on the host. Its variables lie with the domain's other files.

    Secure boot is ruled out unless it is asked for: an image whose loader nobody has signed must
    boot, and libvirt would prefer firmware with keys.
    """
    if domain.firmware is Firmware.BIOS:
        return
    system.set("firmware", "efi")
    wanted = SubElement(system, "firmware")
    SubElement(wanted, "feature", enabled="yes" if domain.secure_boot else "no", name="secure-boot")
    if domain.secure_boot:
        SubElement(wanted, "feature", enabled="yes", name="enrolled-keys")
        SubElement(system, "loader", secure="yes")
    SubElement(system, "nvram").text = nvram_path(domain)


def add_usb(devices: Element, domain: Domain) -> None:
    """A controller for the pointer that comes with a screen; a guest without one has no USB."""
    none = domain.graphics is Graphics.NONE
    SubElement(devices, "controller", type="usb", model="none" if none else "qemu-xhci")


def add_screen(devices: Element, domain: Domain) -> None:
    """A plain VGA card and a tablet, which every guest can drive, or no card at all.

    The display listens nowhere: it takes the descriptors that virDomainOpenGraphicsFD hands it.
    """
    none = domain.graphics is Graphics.NONE
    if not none:
        SubElement(devices, "input", type="tablet", bus="usb")
        graphics = SubElement(devices, "graphics", type="vnc")
        SubElement(graphics, "listen", type="none")
    video = SubElement(devices, "video")
    SubElement(video, "model", type="none" if none else "vga")


def add_balloon(devices: Element, domain: Domain) -> None:
    """The balloon. A guest that runs out of memory takes back from it before it kills programs."""
    balloon = SubElement(devices, "memballoon", model="virtio")
    if domain.max_memory_mib:
        balloon.set("autodeflate", "on")


def _add_text(parent: Element, tag: str, number: int, **attributes: str) -> Element:
    element = SubElement(parent, tag, attributes)
    element.text = str(number)
    return element


def read_sizes(root: Element) -> dict[str, int]:
    """CPUs and memory of a definition that libvirt returned, by the field of Definition."""
    vcpus, memory = root.find("vcpu"), root.find("memory")
    most_vcpus, most_kib = _number(vcpus), _kib(memory)
    current = None if vcpus is None else vcpus.get("current")
    return {
        "vcpus": int(current) if current else most_vcpus,
        "max_vcpus": most_vcpus,
        "memory_kib": _kib(root.find("currentMemory")) or most_kib,
        "max_memory_kib": most_kib,
    }


def _number(element: Element | None) -> int:
    return 0 if element is None or not element.text else int(element.text)


def _kib(element: Element | None) -> int:
    """libvirt answers in KiB, whatever unit it was given; what we write is in MiB."""
    in_mib = element is not None and element.get("unit") == "MiB"
    return _number(element) * (1024 if in_mib else 1)
