"""Generates domain XML, and parses the parts that Blixard reads back. No I/O.

Source: https://libvirt.org/formatdomain.html. The tests validate the output against libvirt's
schema. Only x86-64 with machine type q35 is supported.

Each definition has a *mark*: a metadata element in which Blixard records the domain's owner and
directory, and the revision of the VM's spec from which the definition was generated.

The definition deliberately omits autostart (only Blixard decides which guests start), a listen
address for the display, and the emulator path (libvirt finds it).
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum
from pathlib import Path
from xml.etree.ElementTree import Element, ParseError, SubElement, indent, register_namespace

import msgspec

from blixard.hypervisor.contract.backend import Accelerator, Domain, Seed
from blixard.hypervisor.host.check import check_domain, check_owner
from blixard.hypervisor.libvirt.xml import cpu as cpu_xml
from blixard.hypervisor.libvirt.xml import hardware as hardware_xml
from blixard.hypervisor.libvirt.xml import machine as machine_xml
from blixard.hypervisor.libvirt.xml import root_disk
from blixard.hypervisor.libvirt.xml.boot import set_boot_order
from blixard.hypervisor.libvirt.xml.cpu_placement import add_guest_numa_nodes, set_placement
from blixard.hypervisor.libvirt.xml.cpu_share import add_cpu_share
from blixard.hypervisor.libvirt.xml.disks import (
    add_disks,
    add_drives,
    set_io_mode,
    volume_name,
    volumes,
    writable_disk,
)
from blixard.hypervisor.libvirt.xml.drift import drifted_parts, hardware_summary
from blixard.hypervisor.libvirt.xml.host_devices import add_host_devices
from blixard.hypervisor.libvirt.xml.identity import add_identity
from blixard.hypervisor.libvirt.xml.ignition import add_ignition
from blixard.hypervisor.libvirt.xml.io_limits import add_io_limits
from blixard.hypervisor.libvirt.xml.isolated_nics import isolate_nics
from blixard.hypervisor.libvirt.xml.machine_layout import read_layout
from blixard.hypervisor.libvirt.xml.metadata import (
    NAMESPACE,
    REVERT_NAMESPACE,
    parse_mark,
    parse_number,
    write_addresses,
)
from blixard.hypervisor.libvirt.xml.nics import (
    NicDefinition,
    announce_mtu,
    dhcp_reservations,
    has_boot_roms,
    interface_element,
    queue_count,
    read_nics,
    resolve_nic,
)
from blixard.hypervisor.libvirt.xml.pci_ports import add_hotplug_ports
from blixard.hypervisor.libvirt.xml.rbd import source_path
from blixard.hypervisor.libvirt.xml.text import from_xml, to_xml
from blixard.hypervisor.libvirt.xml.video import add_video
from blixard.hypervisor.networks.table import BUILT_IN_ONLY, NetworkTable
from blixard.model.errors import BlixardError, Code
from blixard.model.hardware import BootDevice, DiskBus, GuestClock, Video
from blixard.model.host_cpu import RunningCpu
from blixard.model.machine_layout import MachineLayout

MARK_PREFIX = "blixard"
_MARK = f"{{{NAMESPACE}}}domain"
ROOT_DISK = root_disk.ROOT_DISK
AGENT_CHANNEL = "org.qemu.guest_agent.0"
REVERT_PREFIX = "blixard-revert"
_REVERT = f"{{{REVERT_NAMESPACE}}}revert"

register_namespace(MARK_PREFIX, NAMESPACE)


class CacheMode(StrEnum):
    """How QEMU opens the root disk."""

    NONE = "none"  # O_DIRECT: only the guest caches data
    WRITEBACK = "writeback"  # uses the host's page cache; a guest's flush still reaches disk


class Definition(msgspec.Struct, frozen=True, kw_only=True):
    """The values parsed from a definition that has a mark.

    :param disk_path: the root disk's file; empty if the disk was removed outside Blixard.
    :param volumes: the names of the attached volumes.
    :param changed: the parts of the definition that were changed outside Blixard.
    :param boot_revision: in a live definition, the revision that the guest booted from.
    :param vcpus: the number of online vCPUs; 0 if the XML omits the value.
    :param max_vcpus: the limit for adding vCPUs without a restart; 0 if omitted.
    :param memory_kib: the guest's current memory; 0 if omitted.
    :param max_memory_kib: the limit for adding memory without a restart; 0 if omitted.
    :param has_display: whether the domain has a graphical display.
    :param reverting: identifies the snapshot revert that was requested but has not happened yet;
        0 if no revert is pending. See `revert_xml`.
    :param machine: the machine type.
    :param platform: identifies the CPU baseline, which is the cluster's common CPU model and
        machine type. A running guest keeps the baseline that it booted with.
    :param addresses: the DHCP reservations of the domain's NICs, by MAC address.
    :param accelerator: the accelerator that the domain type requires.
    :param tap_devices: in a live definition, the host's network interfaces behind the NICs.
    """

    uuid: str
    name: str
    revision: int
    nics: tuple[NicDefinition, ...]
    disk_path: str = ""
    directory: str = ""
    volumes: frozenset[str] = frozenset()
    changed: tuple[str, ...] = ()
    boot_revision: int = 0
    vcpus: int = 0
    max_vcpus: int = 0
    memory_kib: int = 0
    max_memory_kib: int = 0
    has_display: bool = False
    reverting: int = 0
    machine: str = ""
    platform: int = 0
    cpu_model: str = ""
    cpu: RunningCpu | None = None
    addresses: Mapping[str, str] = {}
    accelerator: Accelerator | None = None
    tap_devices: tuple[str, ...] = ()
    layout: MachineLayout | None = None


def domain_xml(
    domain: Domain,
    accelerator: Accelerator,
    cache: CacheMode,
    owner: str = "",
    networks: NetworkTable = BUILT_IN_ONLY,
    *,
    is_cgroup_v1: bool = False,
) -> str:
    """Return the persistent definition. Raises INVALID_ARGUMENT for an invalid value."""
    check_domain(domain, networks.names)
    root = Element("domain", type=_DOMAIN_TYPE[accelerator])
    _add_text(root, "name", domain.name)
    _add_text(root, "uuid", domain.uuid)
    mark = _mark(domain, owner, 0 if domain.platform is None else domain.platform.number)
    metadata = SubElement(root, "metadata")
    metadata.append(mark)
    machine_xml.add_memory(root, domain)
    machine_xml.add_vcpus(root, domain)
    add_cpu_share(root, domain.cpu_share, is_cgroup_v1=is_cgroup_v1)
    _add_board(root, domain, accelerator)
    add_guest_numa_nodes(root, domain.cpu_placement.cells)
    set_placement(root, domain.cpu_placement)
    devices = SubElement(root, "devices")
    _add_overlay(devices, domain, cache)
    if domain.seed is not None and domain.seed.is_attached:
        _add_seed(devices, domain.seed, domain.disk_bus)
    add_disks(devices, domain.disks, cache.value, domain.disk_bus)
    add_drives(devices, domain)
    hardware_xml.add_controllers(devices, domain)
    machine_xml.add_disk_queues(devices, domain)
    _add_nics(devices, domain, networks)
    _add_console(devices, domain.console_log)
    _add_support_devices(devices, domain)
    hardware_xml.add_tpm(devices, domain)
    add_io_limits(root, domain.io_limits)
    add_host_devices(devices, metadata, domain.devices)
    add_identity(root, domain)
    add_ignition(root, domain)
    isolate_nics(root, domain)
    mark.attrib |= hardware_summary(root)
    add_hotplug_ports(devices)
    indent(root)
    return to_xml(root) + "\n"


def mark_xml(domain: Domain, owner: str, *, boot_revision: int, platform: int = 0) -> str:
    """Return Blixard's metadata element (the mark) for a running guest.

    The element has no XML namespace, because virDomainSetMetadata adds the namespace.
    ``boot_revision`` and ``platform`` are the values that the running guest booted with.
    """
    mark = _mark(domain, owner, platform).attrib | {"boot": str(boot_revision)}
    return to_xml(Element("domain", mark))


def _mark(domain: Domain, owner: str, platform: int) -> Element:
    mark = {"revision": str(domain.revision), "directory": domain.directory}
    if platform:
        mark["platform"] = str(platform)
    if domain.secure_boot_2023:
        mark["certificates"] = "2023"
    if domain.video is Video.NONE:
        mark["video"] = "none"
    if domain.cpu_model:
        mark["cpu"] = domain.cpu_model
    mark |= write_addresses(dhcp_reservations(domain.nics))
    if owner:
        mark["owner"] = check_owner(owner)
    return Element(_MARK, mark)


def read_definition(xml: str) -> Definition | None:
    """Parse domain XML that libvirt returned; None if it has no mark.

    Raises INTERNAL for text that is not XML.
    """
    root = parse_xml(xml)
    element = root.find(f"metadata/{_MARK}")
    if element is None:
        return None
    mark = parse_mark(element.attrib)
    machine = "" if (system := root.find("os/type")) is None else system.get("machine", "")
    return Definition(
        uuid=root.findtext("uuid", ""),
        name=root.findtext("name", ""),
        revision=mark.revision,
        nics=read_nics(root),
        disk_path=root_disk_path(root),
        directory=mark.directory,
        volumes=frozenset(volume_name(disk) for _, disk in volumes(root)),
        changed=drifted_parts(element.attrib, root),
        boot_revision=mark.boot_revision,
        has_display=root.find("devices/graphics") is not None,
        **machine_xml.read_sizes(root),
        reverting=_revert_request_number(root),
        machine=machine,
        layout=msgspec.structs.replace(read_layout(root), machine=machine, platform=mark.platform),
        platform=mark.platform,
        cpu_model=mark.cpu_model,
        cpu=cpu_xml.read_running_cpu(root),
        addresses=mark.addresses,
        accelerator=_ACCELERATOR.get(root.get("type", "")),
        tap_devices=tuple(
            target.get("dev", "") for target in root.iterfind("devices/interface/target")
        ),
    )


def unmarked_disk(xml: str) -> str:
    """Return the root disk's path if the definition has no mark; otherwise ''."""
    root = parse_xml(xml)
    return "" if root.find(f"metadata/{_MARK}") is not None else root_disk_path(root)


def parse_xml(xml: str) -> Element:
    """Parse XML from libvirt. Raises INTERNAL if it is malformed."""
    try:
        return from_xml(xml)
    except ParseError as error:
        raise BlixardError(Code.INTERNAL, f"libvirt returned malformed XML: {error}") from error


def agent_state(xml: str) -> str:
    """Return the agent channel's state in live XML: ``connected``, ``disconnected`` or ''.

    Raises INTERNAL for text that is not XML.
    """
    for target in parse_xml(xml).iterfind("devices/channel/target"):
        if target.get("name") == AGENT_CHANNEL:
            return target.get("state", "")
    return ""


def revert_xml(request_number: int) -> str:
    """Return the metadata that records a revert request, for virDomainSetMetadata."""
    return to_xml(Element("revert", order=str(request_number)))


def _revert_request_number(root: Element) -> int:
    note = root.find(f"metadata/{_REVERT}")
    return 0 if note is None else parse_number(note.get("order", ""))


def domain_directory(root: Element) -> Path:
    """Return a domain's directory. The root disk is there too, unless the disk is in a pool."""
    mark = root.find(f"metadata/{_MARK}")
    directory = None if mark is None else mark.get("directory")
    return Path(directory) if directory else Path(root_disk_path(root)).parent


def requests_2023_certificates(root: Element) -> bool:
    """Return the value of `Domain.secure_boot_2023` in a definition."""
    return root.find(f"metadata/{_MARK}[@certificates='2023']") is not None


def root_disk_path(root: Element) -> str:
    """Return the root disk's file; '' if the disk was removed from the definition."""
    for disk in root.iterfind("devices/disk"):
        target, source = disk.find("target"), disk.find("source")
        if target is not None and source is not None and target.get("dev") == ROOT_DISK:
            return source_path(source)
    return ""


_DOMAIN_TYPE = {Accelerator.KVM: "kvm", Accelerator.TCG: "qemu"}
_ACCELERATOR = {name: accelerator for accelerator, name in _DOMAIN_TYPE.items()}
_CLOCK_OFFSET = {GuestClock.UTC: "utc", GuestClock.LOCAL: "localtime"}


def _add_board(root: Element, domain: Domain, accelerator: Accelerator) -> None:
    system = SubElement(root, "os")
    _add_text(system, "type", "hvm", arch="x86_64", machine=cpu_xml.machine_type(domain))
    machine_xml.add_firmware(system, domain)
    features = SubElement(root, "features")
    SubElement(features, "acpi")
    SubElement(features, "apic")
    hardware_xml.add_features(features, domain, accelerator)
    cpu = cpu_xml.cpu_element(domain, accelerator)
    hardware_xml.add_topology(cpu, domain)
    root.append(cpu)
    clock = SubElement(root, "clock", offset=_CLOCK_OFFSET[domain.clock])
    SubElement(clock, "timer", name="rtc", tickpolicy="catchup")
    SubElement(clock, "timer", name="pit", tickpolicy="delay")
    SubElement(clock, "timer", name="hpet", present="no")
    if domain.hyperv:
        SubElement(clock, "timer", name="hypervclock", present="yes")
    _add_text(root, "on_poweroff", "destroy")
    _add_text(root, "on_reboot", "restart")
    # Do not restart: a crash must be visible, and only Blixard decides which guests start.
    _add_text(root, "on_crash", "destroy")
    power = SubElement(root, "pm")
    # Disable suspend, because a suspended guest responds neither to the power button nor to
    # monitoring.
    SubElement(power, "suspend-to-mem", enabled="no")
    SubElement(power, "suspend-to-disk", enabled="no")


def _add_overlay(devices: Element, domain: Domain, cache: CacheMode) -> None:
    disk = writable_disk(domain.overlay.path, cache.value)
    devices.append(disk)
    root_disk.add_sources(disk, domain)
    set_io_mode(disk)
    hardware_xml.set_disk_target(disk, ROOT_DISK, domain.disk_bus)
    set_boot_order(disk, domain, BootDevice.DISK)


def _add_seed(devices: Element, seed: Seed, bus: DiskBus) -> None:
    # On the virtio bus, the cloud-init seed is a read-only disk, because virtio has no CD-ROM
    # drives. On other buses the seed is a CD-ROM, because SATA has no read-only disks.
    kind = "disk" if bus is DiskBus.VIRTIO else "cdrom"
    disk = SubElement(devices, "disk", type="file", device=kind)
    SubElement(disk, "driver", name="qemu", type="raw")
    SubElement(disk, "source", file=seed.path)
    hardware_xml.set_disk_target(disk, "vdb", bus)
    SubElement(disk, "readonly")


def _add_nics(devices: Element, domain: Domain, networks: NetworkTable) -> None:
    for position, nic in enumerate(domain.nics):
        is_bootable = position == 0 and BootDevice.NETWORK in domain.boot_order
        element = interface_element(
            resolve_nic(nic, networks),
            nic.model,
            boot_rom=is_bootable or has_boot_roms(domain),
            queues=queue_count(domain),
        )
        announce_mtu(element, networks)
        if domain.links_down:
            SubElement(element, "link", state="down")
        if is_bootable:
            set_boot_order(element, domain, BootDevice.NETWORK)
        devices.append(element)


def _add_console(devices: Element, log_path: str) -> None:
    serial = SubElement(devices, "serial", type="pty")
    SubElement(serial, "log", file=log_path, append="on")
    SubElement(serial, "target", type="isa-serial", port="0")
    console = SubElement(devices, "console", type="pty")
    SubElement(console, "log", file=log_path, append="on")
    SubElement(console, "target", type="serial", port="0")


def _add_support_devices(devices: Element, domain: Domain) -> None:
    machine_xml.add_usb(devices, domain)
    agent = SubElement(devices, "channel", type="unix")
    SubElement(agent, "target", type="virtio", name=AGENT_CHANNEL)
    machine_xml.add_screen(devices, domain)
    add_video(devices, domain)
    machine_xml.add_balloon(devices, domain)
    rng = SubElement(devices, "rng", model="virtio")
    _add_text(rng, "backend", "/dev/urandom", model="random")
    SubElement(devices, "panic", model="isa")


def _add_text(parent: Element, tag: str, text: str, **attributes: str) -> None:
    SubElement(parent, tag, attributes).text = text
