"""Reads libvirt domain XML, such as virt-manager creates.

Source: https://libvirt.org/formatdomain.html
"""

from __future__ import annotations

import re
from xml.etree.ElementTree import Element

from blixard.foreign_vms.libvirt_differences import differences, is_removable_drive, source_of
from blixard.foreign_vms.machine import (
    ForeignNic,
    Machine,
    MachineFile,
    check_counts,
    description_error,
    limit_differences,
    parse_number,
    parse_uuid,
    sanitize,
)
from blixard.foreign_vms.text import attribute, text_at
from blixard.model.hardware import QEMU_GENERATION_ID, QEMU_SMBIOS_UUID, GuestClock, GuestOs
from blixard.model.vm import Firmware

TPM_STATE = "tpm2-00.permall"
"""The name of the TPM state file. libvirt chooses its directory, so the XML has no path for it."""

_BYTES_PER_UNIT: dict[str, int] = {"b": 1, "bytes": 1} | {
    f"{letter}{ending}": base**power
    for power, letter in enumerate("kmgt", 1)
    for ending, base in (("", 1024), ("ib", 1024), ("b", 1000))
}
_OS_IDENTIFIERS = (
    ("microsoft.com/win/11", GuestOs.WINDOWS_11),
    ("microsoft.com/win/10", GuestOs.WINDOWS_10),
    ("microsoft.com/win/2k", GuestOs.WINDOWS_SERVER),
)
_PCI_BUSES_MAX = 256
_LAST_BOOT_ORDER = 9999
"""The boot order for a disk that specifies none. Such a disk sorts last."""


def platform_problem(root: Element) -> str:
    """Return why the domain's hypervisor or architecture is unsupported; '' if supported."""
    system = root.find("os/type")
    architecture = "" if system is None else system.get("arch", "x86_64")
    if root.get("type") not in {"kvm", "qemu"} or architecture != "x86_64":
        kind = sanitize(root.get("type", ""))
        return f"it is not an x86-64 QEMU domain ({kind}, {sanitize(architecture)})"
    return ""


def hard_disks(root: Element) -> list[Element]:
    """Return the disks other than CD-ROM and floppy drives, the boot disk first.

    Disks without a boot order are sorted as libvirt sorts them. They are grouped by bus, and the
    buses keep the order in which they first appear. Within a bus, disks are sorted by target name
    (vda, vdb, ..., vdaa).
    """
    disks = _disk_elements(root)
    buses = {bus: rank for rank, bus in enumerate(dict.fromkeys(map(_bus, disks)))}

    def rank(disk: Element) -> tuple[int, int, int, str]:
        name = attribute(disk, "target", "dev")
        return _boot_order(disk), buses[_bus(disk)], len(name), name

    return sorted(disks, key=rank)


def read(root: Element) -> Machine:
    """Read a <domain> element.

    :raises BlixardError: INVALID_ARGUMENT if the domain cannot be imported.
    """
    if problem := platform_problem(root):
        raise description_error(problem)
    listed, interfaces = _disk_elements(root), root.findall("devices/interface")
    check_counts(len(listed), len(interfaces))
    listed.sort(key=_boot_order)
    disks = hard_disks(root)
    if all(map(_pci_address, interfaces)):
        interfaces.sort(key=_pci_address)
    max_vcpus, max_mib = parse_number(root.findtext("vcpu", "1"), "<vcpu>"), memory_mib(root)
    vcpus = parse_number(attribute(root, "vcpu", "current", str(max_vcpus)), "<vcpu current>")
    mib = _mib(root, "currentMemory") if root.find("currentMemory") is not None else 0
    uefi = attribute(root, "os", "firmware") == "efi"
    uefi |= attribute(root, "os/loader", "type") == "pflash"
    has_emulated_tpm = root.find("devices/tpm/backend[@type='emulator']") is not None
    return Machine(
        name=root.findtext("name", "").strip(),
        description=": ".join(filter(None, map(root.findtext, ("title", "description")))),
        vcpus=min(vcpus, max_vcpus),
        memory_mib=min(mib or max_mib, max_mib),
        max_vcpus=max_vcpus if vcpus < max_vcpus else 0,
        max_memory_mib=max_mib if 0 < mib < max_mib else 0,
        os=_guest_os(attribute(root, "metadata/libosinfo/os", "id")),
        firmware=Firmware.UEFI if uefi else Firmware.BIOS,
        secure_boot=uefi and _has_secure_boot(root),
        tpm=_has_tpm(root),
        hyperv=root.find("features/hyperv") is not None,
        clock=_clock(root),
        screen=root.find("devices/graphics") is not None,
        disks=tuple(_read_disk(root, disk, listed.index(disk)) for disk in disks),
        cards=tuple(_read_nic(nic, _interface_name(root, nic)) for nic in interfaces),
        variables=_nvram_file(root) if uefi else None,
        tpm_state=MachineFile("tpm", TPM_STATE, "raw") if has_emulated_tpm else None,
        differences=limit_differences(differences(root, disks, interfaces)),
        has_generation_id=root.find("genid") is not None
        or bool(_qemu_uuid(root, QEMU_GENERATION_ID)),
        smbios_uuid=_qemu_uuid(root, QEMU_SMBIOS_UUID)
        or parse_uuid(text_at(root, "hwuuid") or text_at(root, "uuid")),
        smbios_serial=_serial(root),
    )


def _qemu_uuid(root: Element, prefix: str) -> str:
    """Return a UUID that the domain passes as a QEMU argument, as Blixard's own domains do."""
    for argument in root.iterfind("commandline/arg"):
        if (value := argument.get("value", "")).startswith(prefix):
            return parse_uuid(value.removeprefix(prefix))
    return ""


def _serial(root: Element) -> str:
    if attribute(root, "os/smbios", "mode") != "sysinfo":
        return ""  # libvirt ignores <sysinfo>
    return text_at(root, "sysinfo/system/entry[@name='serial']")


def memory_mib(root: Element) -> int:
    """Return the domain's maximum memory in MiB."""
    return _mib(root, "memory")


def _mib(root: Element, tag: str) -> int:
    unit = attribute(root, tag, "unit", "KiB")
    if unit.lower() not in _BYTES_PER_UNIT:
        raise description_error(f"<{tag}> has the unit '{sanitize(unit)}': write KiB, MiB or GiB")
    return parse_number(root.findtext(tag, ""), f"<{tag}>") * _BYTES_PER_UNIT[unit.lower()] >> 20


def _disk_elements(root: Element) -> list[Element]:
    return [disk for disk in root.iterfind("devices/disk") if not is_removable_drive(disk)]


def _boot_order(disk: Element) -> int:
    return parse_number(attribute(disk, "boot", "order", str(_LAST_BOOT_ORDER)), "<boot>")


def _bus(disk: Element) -> str:
    prefix = attribute(disk, "target", "dev")[:2]
    return attribute(disk, "target", "bus", {"vd": "virtio", "hd": "ide"}.get(prefix, "scsi"))


def _pci_address(device: Element) -> tuple[int, ...]:
    """Return domain, bus, slot and function; empty if the device has no valid PCI address."""
    address = device.find("address[@type='pci']")
    if address is None:
        return ()
    fields = [address.get(name, "0").lower() for name in ("domain", "bus", "slot", "function")]
    if not all(re.fullmatch(r"0x[0-9a-f]{1,8}|[0-9]{1,8}", field) for field in fields):
        return ()
    return tuple(int(field, 16 if field.startswith("0x") else 10) for field in fields)


def _has_tpm(root: Element) -> bool:
    paths = ("devices/tpm", "commandline/arg[@value='-tpmdev']")
    return any(root.find(path) is not None for path in paths)


def _guest_os(identifier: str) -> GuestOs:
    if identifier and "microsoft.com" not in identifier and "bsd" not in identifier:
        return GuestOs.LINUX
    return next((kind for marker, kind in _OS_IDENTIFIERS if marker in identifier), GuestOs.OTHER)


def _has_secure_boot(root: Element) -> bool:
    if attribute(root, "os/firmware/feature[@name='enrolled-keys']", "enabled") == "no":
        return False  # without enrolled keys the firmware enforces nothing
    if attribute(root, "os/firmware/feature[@name='secure-boot']", "enabled") == "yes":
        return True
    return attribute(root, "os/loader", "secure") == "yes"


def _clock(root: Element) -> GuestClock:
    values = {attribute(root, "clock", name) for name in ("offset", "basis")}
    return GuestClock.LOCAL if values & {"localtime", "timezone"} else GuestClock.UTC


def _nvram_file(root: Element) -> MachineFile | None:
    file = root.findtext("os/nvram", "").strip() or attribute(root, "os/nvram/source", "file")
    return (
        MachineFile("nvram", file, attribute(root, "os/nvram", "format", "raw")) if file else None
    )


def _read_disk(root: Element, disk: Element, position: int) -> MachineFile:
    label, bus = sanitize(attribute(disk, "target", "dev")), _bus(disk)
    backing = disk.find("backingStore")
    if bus == "scsi":
        index = attribute(disk, "address", "controller", "0")
        controllers = root.iterfind("devices/controller[@type='scsi']")
        model = next(
            (
                controller.get("model")
                for controller in controllers
                if controller.get("index") == index
            ),
            None,
        )
        bus = "scsi" if (model or "").startswith("virtio") else model or "lsilogic"
    return MachineFile(
        label=label,
        file=source_of(disk),
        format=attribute(disk, "driver", "type", "raw"),
        bus=sanitize(bus),
        read_only=disk.find("readonly") is not None,
        position=position,
        backing_file="" if backing is None else sanitize(source_of(backing)),
    )


def _interface_name(root: Element, interface: Element) -> str:
    """Return Linux's name for a NIC, or '' if its place is unknown or unusual."""
    if index := attribute(interface, "acpi", "index"):
        return f"eno{sanitize(index)}"
    if not (address := _pci_address(interface)):
        return ""
    domain, bus, slot, function = address
    if domain or function:
        return ""
    if "q35" not in attribute(root, "os/type", "machine"):
        return "" if bus else f"ens{slot}"
    if not bus:
        return f"enp0s{slot}"
    controllers = root.findall("devices/controller[@type='pci']")[:_PCI_BUSES_MAX]
    models = {controller.get("index"): controller.get("model", "") for controller in controllers}
    if slot:
        bridges = [index for index, model in models.items() if model.endswith("pci-bridge")]
        return f"ens{slot}" if bridges == [str(bus)] else ""
    return f"enp{_guest_bus_number(controllers, bus)}s0"


def _guest_bus_number(controllers: list[Element], index: int) -> int:
    """Return the number that the firmware, which counts depth first, gives a controller's bus."""
    addresses = {element.get("index", ""): _pci_address(element) for element in controllers}
    children: dict[str, list[str]] = {}
    for child in sorted(filter(addresses.get, addresses), key=addresses.__getitem__, reverse=True):
        children.setdefault(str(addresses[child][1]), []).append(child)
    order, pending = [], ["0"]
    while pending:
        order.append(pending.pop())
        pending += children.pop(order[-1], ())
    return order.index(str(index)) if str(index) in order else index


def _read_nic(interface: Element, guest_name: str) -> ForeignNic:
    kind = interface.get("type", "")
    source = attribute(interface, "source", kind) or attribute(interface, "source", "dev")
    model = attribute(interface, "model", "type", "rtl8139")
    network = [] if kind == "user" else [f"{kind} {source}"]
    if vlans := [tag.get("id", "") for tag in interface.iterfind("vlan/tag")]:
        network.append(f"VLAN {' '.join(vlans)}")
    is_trunk = len(vlans) > 1 or attribute(interface, "vlan", "trunk") == "yes"
    native = attribute(interface, "vlan/tag[@nativeMode]", "id") if is_trunk else "".join(vlans)
    if name := attribute(interface, "filterref", "filter"):
        network.append(f"behind the filter {name}")
    return ForeignNic(
        mac=attribute(interface, "mac", "address"),
        model="virtio" if model.startswith("virtio") else sanitize(model),
        network=", ".join(map(sanitize, network)),
        connected=attribute(interface, "link", "state") != "down",
        bridge=sanitize(source) if kind == "bridge" else "",
        guest_name=guest_name,
        vlan=sanitize(native),
        trunk=",".join(vlan for vlan in vlans if vlan != native),
    )
