"""A domain of libvirt, as virt-manager makes it. Source: https://libvirt.org/formatdomain.html"""

from __future__ import annotations

from collections.abc import Iterator
from xml.etree.ElementTree import Element

from blixard.machines.machine import (
    OTHER_CHIPSET,
    Card,
    Machine,
    Part,
    disc_left_out,
    left_out,
    number,
    unreadable,
    words,
)
from blixard.machines.text import attribute
from blixard.model.hardware import GuestClock, GuestOs
from blixard.model.vm import Firmware

TPM_STATE = "tpm2-00.permall"
"""The name of its file, which lies in libvirt's own directories."""

_BYTES: dict[str, int] = {"b": 1, "bytes": 1} | {
    f"{letter}{ending}": base**power
    for power, letter in enumerate("kmgt", 1)
    for ending, base in (("", 1024), ("ib", 1024), ("b", 1000))
}
_SYSTEMS = (
    ("microsoft.com/win/11", GuestOs.WINDOWS_11),
    ("microsoft.com/win/10", GuestOs.WINDOWS_10),
    ("microsoft.com/win/2k", GuestOs.WINDOWS_SERVER),
)
_LEFT_OUT = {
    "sound": "the sound card",
    "redirdev": "USB redirection",
    "hostdev": "a device of the host",
    "filesystem": "a shared directory of the host",
    "smartcard": "the smart card reader",
    "shmem": "memory shared with the host",
    "memory": "a memory module",
    "vsock": "the vsock device",
    "parallel": "the parallel port",
}


def platform_problem(root: Element) -> str:
    """Why such a machine is none that runs here; '' where it is."""
    system = root.find("os/type")
    architecture = "" if system is None else system.get("arch", "x86_64")
    if root.get("type") not in {"kvm", "qemu"} or architecture != "x86_64":
        kind = words(root.get("type", ""))
        return f"it is no x86-64 machine of QEMU ({kind}, {words(architecture)})"
    return ""


def hard_disks(root: Element) -> list[Element]:
    """Its disks but for CD-ROM and floppy drives, the one that it boots from first."""
    disks = [one for one in root.iterfind("devices/disk") if not _is_drive(one)]
    return sorted(disks, key=lambda one: number(attribute(one, "boot", "order", "9999"), "<boot>"))


def read(root: Element) -> Machine:
    """:raises BlixardError: INVALID_ARGUMENT."""
    if problem := platform_problem(root):
        raise unreadable(problem)
    uefi = attribute(root, "os", "firmware") == "efi"
    uefi |= attribute(root, "os/loader", "type") == "pflash"
    emulated = root.find("devices/tpm/backend[@type='emulator']") is not None
    return Machine(
        name=root.findtext("name", "").strip(),
        description=": ".join(filter(None, map(root.findtext, ("title", "description")))),
        vcpus=number(root.findtext("vcpu", "1"), "<vcpu>"),
        memory_mib=memory_mib(root),
        os=_os(attribute(root, "metadata/libosinfo/os", "id")),
        firmware=Firmware.UEFI if uefi else Firmware.BIOS,
        secure_boot=uefi and _secure_boot(root),
        tpm=root.find("devices/tpm") is not None,
        hyperv=root.find("features/hyperv") is not None,
        clock=_clock(root),
        screen=root.find("devices/graphics") is not None,
        disks=tuple(_disk(root, disk) for disk in hard_disks(root)),
        cards=tuple(map(_card, root.iterfind("devices/interface"))),
        variables=_variables(root) if uefi else None,
        tpm_state=Part("tpm", TPM_STATE, "raw") if emulated else None,
        differences=tuple(dict.fromkeys(_differences(root))),
    )


def memory_mib(root: Element) -> int:
    """As much as its guest can have."""
    unit = attribute(root, "memory", "unit", "KiB")
    if unit.lower() not in _BYTES:
        raise unreadable(f"<memory> has the unit '{words(unit)}': write KiB, MiB or GiB")
    return number(root.findtext("memory", ""), "<memory>") * _BYTES[unit.lower()] >> 20


def _is_drive(disk: Element) -> bool:
    return disk.get("device") in {"cdrom", "floppy"}


def _os(identifier: str) -> GuestOs:
    if identifier and "microsoft.com" not in identifier and "bsd" not in identifier:
        return GuestOs.LINUX
    return next((kind for sign, kind in _SYSTEMS if sign in identifier), GuestOs.OTHER)


def _secure_boot(root: Element) -> bool:
    if attribute(root, "os/firmware/feature[@name='enrolled-keys']", "enabled") == "no":
        return False  # the firmware could, but has no keys to judge by
    if attribute(root, "os/firmware/feature[@name='secure-boot']", "enabled") == "yes":
        return True
    return attribute(root, "os/loader", "secure") == "yes"


def _clock(root: Element) -> GuestClock:
    said = {attribute(root, "clock", name) for name in ("offset", "basis")}
    return GuestClock.LOCAL if said & {"localtime", "timezone"} else GuestClock.UTC


def _variables(root: Element) -> Part | None:
    file = root.findtext("os/nvram", "").strip() or attribute(root, "os/nvram/source", "file")
    return Part("nvram", file, attribute(root, "os/nvram", "format", "raw")) if file else None


def _source(disk: Element) -> str:
    named = (attribute(disk, "source", name) for name in ("file", "dev", "volume", "name"))
    return next(filter(None, named), "")


def _disk(root: Element, disk: Element) -> Part:
    label = words(attribute(disk, "target", "dev"))
    bus = attribute(disk, "target", "bus", {"vd": "virtio", "hd": "ide"}.get(label[:2], "scsi"))
    if bus == "scsi":
        index = attribute(disk, "address", "controller", "0")
        controllers = root.iterfind("devices/controller[@type='scsi']")
        model = next((one.get("model") for one in controllers if one.get("index") == index), None)
        bus = "scsi" if (model or "").startswith("virtio") else model or "lsilogic"
    return Part(
        label=label,
        file=_source(disk),
        format=attribute(disk, "driver", "type", "raw"),
        bus=words(bus),
        read_only=disk.find("readonly") is not None,
    )


def _card(interface: Element) -> Card:
    kind = interface.get("type", "")
    source = attribute(interface, "source", kind) or attribute(interface, "source", "dev")
    model = attribute(interface, "model", "type", "rtl8139")
    return Card(
        mac=attribute(interface, "mac", "address"),
        model="virtio" if model.startswith("virtio") else words(model),
        network="" if kind == "user" else words(f"{kind} {source}"),
    )


def _differences(root: Element) -> Iterator[str]:
    if "q35" not in attribute(root, "os/type", "machine"):
        yield OTHER_CHIPSET
    for device in root.iterfind("devices/*"):
        if device.tag in _LEFT_OUT:
            yield left_out(_LEFT_OUT[device.tag])
        elif device.tag == "disk" and _is_drive(device) and _source(device):
            yield disc_left_out(_source(device))
        elif device.tag == "graphics" and device.get("type") != "vnc":
            yield f"the screen is VNC, not {words(device.get('type', ''))}: blixard vm display"
    if root.find("os/kernel") is not None:
        yield f"{left_out('the kernel that the host gave it')}: its disk needs a boot loader"
    if root.find("cputune") is not None or root.find("numatune") is not None:
        yield left_out("the tuning of CPUs and NUMA")
    if root.find("commandline") is not None:
        yield left_out("what was added to QEMU's command line")
