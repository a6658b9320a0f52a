"""Reads a Proxmox VE configuration: /etc/pve/qemu-server/ID.conf, see qm.conf(5)."""

from __future__ import annotations

import re
from base64 import b64decode
from collections.abc import Iterator, Mapping
from urllib.parse import unquote

from blixard.foreign_vms.host_devices import needs_class
from blixard.foreign_vms.machine import (
    CHIPSET_DIFFERENCE,
    TPM_VERSION_DIFFERENCE,
    ForeignNic,
    Machine,
    MachineFile,
    check_counts,
    description_error,
    disc_not_imported,
    limit_differences,
    not_imported,
    parse_number,
    parse_uuid,
    sanitize,
)
from blixard.foreign_vms.unrecognized import settings_not_imported
from blixard.model.hardware import GuestClock, GuestOs
from blixard.model.vm import Firmware

Settings = Mapping[str, str]

_LINE = re.compile(r"([a-z][a-z0-9_-]*)\s*:\s*(.*)", re.IGNORECASE)
_DRIVE = re.compile(r"(ide|sata|scsi|virtio)([0-9]{1,2})")
_NIC = re.compile(r"net([0-9]{1,2})")
_MAC = re.compile(r"[0-9a-f]{2}([:-][0-9a-f]{2}){5}", re.IGNORECASE)
_SIZE = re.compile(r"(\d{1,18}(?:\.\d{1,9})?)([KMGT]?)")
_FIRST_NIC_SLOT, _NICS_ON_FIRST_BUS = 18, 6
_BOOT_ORDER = ("ide", "scsi", "virtio", "sata")
"""The bus order in which Proxmox looks for a boot disk by default."""
_TRUE_VALUES = {"1", "yes", "on", "true"}
_OS_TYPES = {"win11": GuestOs.WINDOWS_11, "win10": GuestOs.WINDOWS_10, "l26": GuestOs.LINUX}
_UNSUPPORTED_SETTINGS = {
    "hostpci": "the host's PCI device",
    "usb": "the USB device",
    "virtiofs": "the shared directory",
    "audio": "the sound card",
    "parallel": "the parallel port",
    "unused": "the unused disk",
    "args": "the custom QEMU command line in",
    "hookscript": "the script in",
}
_RECOGNIZED = frozenset({
    "agent", "arch", "bootdisk", "cores", "description", "digest", "meta", "name", "parent",
    "scsihw", "sockets", "tags", "vcpus", "vmgenid",
})  # fmt: skip
"""Settings that are imported, or that are only Proxmox's bookkeeping."""
_CLOUD_INIT_SETTINGS = frozenset({
    "cicustom", "cipassword", "citype", "ciupgrade", "ciuser", "ipconfig", "nameserver",
    "searchdomain", "sshkeys",
})  # fmt: skip
"""Settings that cloud-init has already written to the guest's disk."""
_FALSE_VALUES = {"0", "no", "off", "false"}
_RECOGNIZED_VALUES = {
    "bios": {"ovmf", "seabios"},
    "ostype": {
        *_OS_TYPES, "other", "l24", "solaris", "wxp", "w2k", "w2k3", "w2k8", "wvista", "win7",
        "win8",
    },
    "serial0": {"socket"},
    **dict.fromkeys(("localtime", "onboot"), _TRUE_VALUES | _FALSE_VALUES),
    **dict.fromkeys(("acpi", "kvm", "tablet"), _TRUE_VALUES),
    **dict.fromkeys(("numa", "protection", "template"), _FALSE_VALUES),
}  # fmt: skip
"""For each setting, the values that need not be reported as a difference.

Each value is either imported or already true of every Blixard VM.
"""
_VOLUME_OPTIONS = ("file", "volume", "format", "size")
_DISK_OPTIONS = (*_VOLUME_OPTIONS, "media", "ro")
_NIC_OPTIONS = ("model", "macaddr", "bridge", "tag", "trunks", "firewall", "link_down")
_OPTIONS = {
    "boot": ("legacy", "order"),
    "efidisk0": (*_VOLUME_OPTIONS, "efitype", "pre-enrolled-keys"),
    "machine": ("type",),
    "memory": ("current",),
    "smbios1": ("uuid", "serial", "base64"),
    "tpmstate0": (*_VOLUME_OPTIONS, "version"),
    "vga": ("type",),
}
"""The recognized options of the settings that are not data disks or NICs.

The first option in each tuple may be written without its name: ``vga: std`` means
``vga: type=std``.
"""


def read(text: str) -> Machine:
    """Read a configuration.

    :raises BlixardError: INVALID_ARGUMENT if the configuration cannot be imported.
    """
    settings, notes, sections = _parse_settings(text)
    _check_importable(settings)
    disks, nic_keys = _disk_keys(settings), _nic_keys(settings)
    check_counts(len(disks), len(nic_keys))
    ostype = settings.get("ostype", "other")
    windows = ostype.startswith("w")
    local = _is_true(settings.get("localtime", "1" if windows else "0"))
    uefi = settings.get("bios") == "ovmf"
    variables = _parse_options(settings.get("efidisk0", ""), "file")
    max_vcpus = _number(settings, "cores") * _number(settings, "sockets")
    vcpus = _number(settings, "vcpus") if "vcpus" in settings else max_vcpus
    memory = _parse_options(settings.get("memory", "512"), "current").get("current", "")
    screen = _parse_options(settings.get("vga", "std"), "type").get("type", "std")
    smbios = _parse_options(settings.get("smbios1", ""), "uuid")
    return Machine(
        name=settings.get("name", ""),
        description=unquote(notes or settings.get("description", "")),
        vcpus=vcpus,
        max_vcpus=max_vcpus if max_vcpus > vcpus else 0,
        autostart=_is_true(settings.get("onboot")),
        tags=tuple(dict.fromkeys(re.findall(r"[^;,\s]+", settings.get("tags", "")))),
        memory_mib=parse_number(memory, "memory"),
        os=_OS_TYPES.get(ostype, GuestOs.OTHER),
        firmware=Firmware.UEFI if uefi else Firmware.BIOS,
        secure_boot=uefi and _is_true(variables.get("pre-enrolled-keys")),
        tpm="tpmstate0" in settings or "-tpmdev" in settings.get("args", ""),
        hyperv=windows,
        clock=GuestClock.LOCAL if local else GuestClock.UTC,
        screen=not screen.startswith(("none", "serial")),
        disks=tuple(_read_file(settings, key, position) for position, key in enumerate(disks)),
        cards=tuple(_read_nic(settings[key], _interface_name(settings, key)) for key in nic_keys),
        variables=_read_file(settings, "efidisk0") if uefi and "efidisk0" in settings else None,
        tpm_state=_read_file(settings, "tpmstate0") if _has_tpm_2(settings) else None,
        differences=limit_differences(_differences(settings, sections)),
        has_generation_id=settings.get("vmgenid", "0") != "0",
        smbios_uuid=parse_uuid(smbios.get("uuid", "")),
        smbios_serial=_serial(smbios),
        cloud_init_drive=next(
            (key for key in settings if _is_cloud_init_drive(key, settings[key])), ""
        ),
    )


def _serial(smbios: Settings) -> str:
    serial = smbios.get("serial", "")
    if not _is_true(smbios.get("base64")):
        return serial
    # Proxmox ignores characters outside the alphabet, and does not require padding.
    digits = re.sub(r"[^A-Za-z0-9+/]", "", serial)
    complete = digits[:-1] if len(digits) % 4 == 1 else digits
    return b64decode(complete + "==").decode(errors="replace")


def _parse_settings(text: str) -> tuple[Settings, str, list[str]]:
    """Return the VM's current settings, its notes, and the names of the ``[NAME]`` sections.

    The sections follow the current settings and hold, for example, snapshots and pending changes.
    """
    settings: dict[str, str] = {}
    notes: list[str] = []
    lines = [line.strip() for line in text.splitlines()]
    for line_number, line in enumerate(lines, 1):
        if line.startswith("["):
            break
        if line.startswith("#"):
            notes.append(line[1:])
        elif line:
            match = _LINE.fullmatch(line)
            if match is None:
                raise description_error(
                    f"line {line_number} is '{sanitize(line[:40])}', but a Proxmox configuration "
                    "has KEY: "
                    "VALUE lines, and an OVF or domain XML file begins with <"
                )
            key = match[1].lower()
            value = match[2].lower() if key in _RECOGNIZED_VALUES else match[2]
            if settings.setdefault(key, value) != value:
                raise description_error(
                    f"line {line_number} sets {sanitize(key)} again with a different value: keep "
                    "only one of the lines"
                )
    sections = [line.strip("[]") for line in lines if line.startswith("[")]
    return settings, " ".join(notes), sections


def _check_importable(settings: Settings) -> None:
    if "rootfs" in settings:
        raise description_error(
            "it describes a container; VM configurations are in /etc/pve/qemu-server"
        )
    if settings.get("arch", "x86_64") != "x86_64":
        raise description_error(f"it is not an x86-64 VM ({sanitize(settings['arch'])})")
    if "vmstate" in settings:
        raise description_error(
            "the VM is hibernated, so its disks are incomplete: resume the VM and shut it down"
        )


def _parse_options(value: str, default_key: str) -> dict[str, str]:
    """Parse ``a,b=c`` into a dict; an unnamed value gets the key `default_key`."""
    pairs = (option.strip().partition("=") for option in value.split(",") if option.strip())
    return dict((name, text) if equals else (default_key, name) for name, equals, text in pairs)


def _is_true(value: str | None) -> bool:
    return (value or "").lower() in _TRUE_VALUES


def _number(settings: Settings, key: str) -> int:
    return parse_number(settings.get(key, "1"), key)


def _volume(value: str) -> str:
    options = _parse_options(value, "file")
    return options.get("file") or options.get("volume", "")


def _is_disc(value: str) -> bool:
    return _parse_options(value, "file").get("media") == "cdrom" or "cloudinit" in _volume(value)


def _is_cloud_init_drive(key: str, value: str) -> bool:
    return bool(_DRIVE.fullmatch(key)) and "cloudinit" in _volume(value)


def _boot_order(settings: Settings) -> list[str]:
    return _parse_options(settings.get("boot", ""), "legacy").get("order", "").split(";")


def _disk_keys(settings: Settings) -> list[str]:
    """Return the keys of the disks in boot order."""
    order = dict.fromkeys((*_boot_order(settings), settings.get("bootdisk", "")))
    ranks = {key: rank for rank, key in enumerate(order)}
    ranked = [
        (ranks.get(key, len(ranks)), _BOOT_ORDER.index(match[1]), int(match[2]), key)
        for key, value in settings.items()
        if (match := _DRIVE.fullmatch(key)) and not _is_disc(value)
    ]
    return [key for *_, key in sorted(ranked)]


def _read_file(settings: Settings, key: str, position: int = 0) -> MachineFile:
    options, volume = _parse_options(settings[key], "file"), _volume(settings[key])
    file = volume if volume.startswith("/") else volume.partition(":")[2]
    if not file:
        raise description_error(f"{key} is '{sanitize(volume)}', not STORAGE:VOLUME")
    suffix = file.rpartition(".")[2]
    bus = key.rstrip("0123456789")
    controller = settings.get("scsihw", "lsi")
    size = _SIZE.fullmatch(options.get("size", ""))
    return MachineFile(
        label=key,
        file=file,
        format=options.get("format") or (suffix if suffix in {"qcow2", "vmdk"} else "raw"),
        size_bytes=int(float(size[1]) * 1024 ** " KMGT".index(size[2] or " ")) if size else 0,
        bus=sanitize(controller) if bus == "scsi" and not controller.startswith("virtio") else bus,
        read_only=_is_true(options.get("ro")),
        position=position,
    )


def _has_tpm_2(settings: Settings) -> bool:
    return _parse_options(settings.get("tpmstate0", ""), "file").get("version") == "v2.0"


def _nic_keys(settings: Settings) -> list[str]:
    return sorted(filter(_NIC.fullmatch, settings), key=lambda key: int(key[3:]))


def _interface_name(settings: Settings, key: str) -> str:
    """Return Linux's name for a NIC. The slots are those of qemu-server's PCI.pm."""
    number, is_q35 = int(key[3:]), "q35" in settings.get("machine", "")
    if number < _NICS_ON_FIRST_BUS:
        return f"{'enp6s' if is_q35 else 'ens'}{_FIRST_NIC_SLOT + number}"
    return f"enp7s{number - _NICS_ON_FIRST_BUS + 1}" if is_q35 else ""


def _read_nic(value: str, guest_name: str) -> ForeignNic:
    options = _parse_options(value, "model")
    model, mac = options.get("model", ""), options.get("macaddr", "")
    for name, text in options.items():
        if name != "macaddr" and _MAC.fullmatch(text):
            model, mac = name, text
    bridge = f"bridge {options['bridge']}" if "bridge" in options else ""
    vlan = f", VLAN {options['tag']}" if "tag" in options else ""
    trunk = options.get("trunks", "").replace(";", ",")
    vlan += f", trunk {trunk}" if trunk else ""
    firewall = ", behind the Proxmox firewall" if _is_true(options.get("firewall")) else ""
    model = "e1000" if model.startswith("e1000-") else model
    return ForeignNic(
        mac=mac,
        model=sanitize(model),
        network=sanitize((bridge + vlan + firewall).removeprefix(", ")),
        connected=not _is_true(options.get("link_down")),
        bridge=sanitize(options.get("bridge", "")),
        vlan=sanitize(options.get("tag", "")),
        trunk=trunk,
        guest_name=guest_name,
    )


def _differences(settings: Settings, sections: list[str]) -> Iterator[str]:
    if "q35" not in settings.get("machine", ""):
        yield CHIPSET_DIFFERENCE
    if _NIC.fullmatch(_boot_order(settings)[0]):
        yield not_imported("network boot")
    if "tpmstate0" in settings and not _has_tpm_2(settings):
        yield TPM_VERSION_DIFFERENCE
    snapshots = [name for name in sections if name != "PENDING" and not name.startswith("special:")]
    if snapshots:
        yield f"the snapshots are not imported: {sanitize(', '.join(snapshots))}"
    if "PENDING" in sections:
        yield "the pending changes (section PENDING) are not imported"
    yield from _unrecognized(settings)
    for key, value in settings.items():
        if (what := _UNSUPPORTED_SETTINGS.get(key.rstrip("0123456789"))) is not None:
            source = value.partition(",")[0].removeprefix("host=")
            if key.startswith(("hostpci", "usb")) and source != "spice" and "mdev=" not in value:
                yield needs_class(f"{what} {key} ({source})")
            else:
                yield not_imported(f"{what} {key}")
        elif _is_cloud_init_drive(key, value):
            continue  # the effect depends on the new VM: see `blixard.foreign_vms.seed`
        elif _DRIVE.fullmatch(key) and _is_disc(value) and _volume(value) not in {"none", "cdrom"}:
            yield disc_not_imported(_volume(value))
        elif _DRIVE.fullmatch(key) and _volume(value) == "cdrom":
            yield not_imported(f"the host's CD-ROM drive {key}")


def _unrecognized(settings: Settings) -> Iterator[str]:
    """Report the settings and options that are neither imported nor reported elsewhere."""
    others = []
    has_cloud_init = any(_is_cloud_init_drive(key, value) for key, value in settings.items())
    for key, value in settings.items():
        if _DRIVE.fullmatch(key):
            if not _is_disc(value):
                yield from settings_not_imported(
                    _unrecognized_options(value, _DISK_OPTIONS), f"disk {key}"
                )
        elif _NIC.fullmatch(key):
            yield from settings_not_imported(
                _unrecognized_options(value, _NIC_OPTIONS), f"interface {key}"
            )
        elif key in _OPTIONS:
            yield from settings_not_imported(_unrecognized_options(value, _OPTIONS[key]), key)
        elif not (
            key in _RECOGNIZED
            or key.rstrip("0123456789") in _UNSUPPORTED_SETTINGS
            or (has_cloud_init and key.rstrip("0123456789") in _CLOUD_INIT_SETTINGS)
            or value in _RECOGNIZED_VALUES.get(key, ())
        ):
            others.append(key)
    screen = _parse_options(settings.get("vga", ""), "type").get("type", "std")
    if not screen.startswith(("std", "none", "serial")):
        others.append("vga")
    if "efidisk0" in settings and settings.get("bios") != "ovmf":
        others.append("efidisk0")
    yield from settings_not_imported(others)


def _unrecognized_options(value: str, recognized: tuple[str, ...]) -> Iterator[str]:
    for name, text in _parse_options(value, recognized[0]).items():
        if name not in recognized and not _MAC.fullmatch(text):  # a NIC is written MODEL=MAC
            yield name
