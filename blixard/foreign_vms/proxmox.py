"""Reads a Proxmox VE configuration: /etc/pve/qemu-server/ID.conf, see qm.conf(5)."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from urllib.parse import unquote

from blixard.foreign_vms.machine import (
    OLD_TPM,
    OTHER_CHIPSET,
    Card,
    Machine,
    Part,
    capped,
    check_counts,
    disc_left_out,
    left_out,
    number,
    unreadable,
    words,
)
from blixard.foreign_vms.unrecognized import settings_left_out
from blixard.model.hardware import GuestClock, GuestOs
from blixard.model.vm import Firmware

Settings = Mapping[str, str]

_LINE = re.compile(r"([a-z][a-z0-9_-]*)\s*:\s*(.*)", re.IGNORECASE)
_DRIVE = re.compile(r"(ide|sata|scsi|virtio)([0-9]{1,2})")
_CARD = re.compile(r"net([0-9]{1,2})")
_MAC = re.compile(r"[0-9a-f]{2}([:-][0-9a-f]{2}){5}", re.IGNORECASE)
_SIZE = re.compile(r"(\d{1,18}(?:\.\d{1,9})?)([KMGT]?)")
_BOOT_ORDER = ("ide", "scsi", "virtio", "sata")
"""The bus order in which Proxmox looks for a boot disk by default."""
_YES = {"1", "yes", "on", "true"}
_SYSTEMS = {"win11": GuestOs.WINDOWS_11, "win10": GuestOs.WINDOWS_10, "l26": GuestOs.LINUX}
_LEFT_OUT = {
    "hostpci": "the host's PCI device",
    "usb": "the USB device",
    "virtiofs": "the shared directory",
    "audio": "the sound card",
    "parallel": "the parallel port",
    "unused": "the unused disk",
    "args": "the custom QEMU command line in",
    "hookscript": "the script in",
    "ipconfig": "the cloud-init address in",
}
_RECOGNIZED = frozenset({
    "agent", "arch", "bootdisk", "cores", "description", "digest", "meta", "name", "parent",
    "scsihw", "sockets", "tags", "vcpus",
})  # fmt: skip
"""Settings that are imported, or that are only Proxmox's bookkeeping."""
_NO = {"0", "no", "off", "false"}
_VALUES = {
    "bios": {"ovmf", "seabios"},
    "ostype": {
        *_SYSTEMS, "other", "l24", "solaris", "wxp", "w2k", "w2k3", "w2k8", "wvista", "win7", "win8"
    },
    "serial0": {"socket"},
    **dict.fromkeys(("localtime", "onboot"), _YES | _NO),
    **dict.fromkeys(("acpi", "kvm", "tablet"), _YES),
    **dict.fromkeys(("numa", "protection", "template"), _NO),
}  # fmt: skip
"""Settings with the values that are imported, or that every VM has here."""
_VOLUME_OPTIONS = ("file", "volume", "format", "size")
_DISK_OPTIONS = (*_VOLUME_OPTIONS, "media", "ro")
_CARD_OPTIONS = ("model", "macaddr", "bridge", "tag", "firewall", "link_down")
_OPTIONS = {
    "boot": ("legacy", "order"),
    "efidisk0": (*_VOLUME_OPTIONS, "efitype", "pre-enrolled-keys"),
    "machine": ("type",),
    "memory": ("current",),
    "tpmstate0": (*_VOLUME_OPTIONS, "version"),
    "vga": ("type",),
}
"""The recognized options of other settings. The first option may be given without its name."""


def read(text: str) -> Machine:
    """Read a configuration. :raises BlixardError: INVALID_ARGUMENT."""
    settings, notes, sections = _settings(text)
    _check(settings)
    disks, cards = _disks(settings), _cards(settings)
    check_counts(len(disks), len(cards))
    ostype = settings.get("ostype", "other")
    windows = ostype.startswith("w")
    local = _is_on(settings.get("localtime", "1" if windows else "0"))
    uefi = settings.get("bios") == "ovmf"
    variables = _options(settings.get("efidisk0", ""), "file")
    most = _number(settings, "cores") * _number(settings, "sockets")
    vcpus = _number(settings, "vcpus") if "vcpus" in settings else most
    memory = _options(settings.get("memory", "512"), "current").get("current", "")
    screen = _options(settings.get("vga", "std"), "type").get("type", "std")
    return Machine(
        name=settings.get("name", ""),
        description=unquote(notes or settings.get("description", "")),
        vcpus=vcpus,
        max_vcpus=most if most > vcpus else 0,
        autostart=_is_on(settings.get("onboot")),
        tags=tuple(dict.fromkeys(re.findall(r"[^;,\s]+", settings.get("tags", "")))),
        memory_mib=number(memory, "memory"),
        os=_SYSTEMS.get(ostype, GuestOs.OTHER),
        firmware=Firmware.UEFI if uefi else Firmware.BIOS,
        secure_boot=uefi and _is_on(variables.get("pre-enrolled-keys")),
        tpm="tpmstate0" in settings or "-tpmdev" in settings.get("args", ""),
        hyperv=windows,
        clock=GuestClock.LOCAL if local else GuestClock.UTC,
        screen=not screen.startswith(("none", "serial")),
        disks=tuple(_part(settings, key, position) for position, key in enumerate(disks)),
        cards=tuple(_card(settings[key]) for key in cards),
        variables=_part(settings, "efidisk0") if uefi and "efidisk0" in settings else None,
        tpm_state=_part(settings, "tpmstate0") if _has_tpm_2(settings) else None,
        differences=capped(_differences(settings, sections)),
    )


def _settings(text: str) -> tuple[Settings, str, list[str]]:
    """Return the VM's current settings, its notes, and the names of the sections that follow."""
    settings: dict[str, str] = {}
    notes: list[str] = []
    lines = [line.strip() for line in text.splitlines()]
    for place, line in enumerate(lines, 1):
        if line.startswith("["):
            break
        if line.startswith("#"):
            notes.append(line[1:])
        elif line:
            found = _LINE.fullmatch(line)
            if found is None:
                raise unreadable(
                    f"line {place} is '{words(line[:40])}', but a Proxmox configuration has KEY: "
                    "VALUE lines, and an OVF or domain XML file begins with <"
                )
            key = found[1].lower()
            value = found[2].lower() if key in _VALUES else found[2]
            if settings.setdefault(key, value) != value:
                raise unreadable(
                    f"line {place} sets {words(key)} again with a different value: keep only one "
                    "of the lines"
                )
    sections = [line.strip("[]") for line in lines if line.startswith("[")]
    return settings, " ".join(notes), sections


def _check(settings: Settings) -> None:
    if "rootfs" in settings:
        raise unreadable("it describes a container; VM configurations are in /etc/pve/qemu-server")
    if settings.get("arch", "x86_64") != "x86_64":
        raise unreadable(f"it is not an x86-64 VM ({words(settings['arch'])})")
    if "vmstate" in settings:
        raise unreadable(
            "the VM is hibernated, so its disks are incomplete: resume the VM and shut it down"
        )


def _options(value: str, first: str) -> dict[str, str]:
    """Parse ``a,b=c`` into a dict; an unnamed value gets the key `first`."""
    pairs = (option.strip().partition("=") for option in value.split(",") if option.strip())
    return dict((name, text) if equals else (first, name) for name, equals, text in pairs)


def _is_on(value: str | None) -> bool:
    return (value or "").lower() in _YES


def _number(settings: Settings, key: str) -> int:
    return number(settings.get(key, "1"), key)


def _volume(value: str) -> str:
    options = _options(value, "file")
    return options.get("file") or options.get("volume", "")


def _is_disc(value: str) -> bool:
    return _options(value, "file").get("media") == "cdrom" or "cloudinit" in _volume(value)


def _boot_order(settings: Settings) -> list[str]:
    return _options(settings.get("boot", ""), "legacy").get("order", "").split(";")


def _disks(settings: Settings) -> list[str]:
    """Return the keys of the disks in boot order."""
    order = dict.fromkeys((*_boot_order(settings), settings.get("bootdisk", "")))
    ranks = {key: rank for rank, key in enumerate(order)}
    ranked = [
        (ranks.get(key, len(ranks)), _BOOT_ORDER.index(m[1]), int(m[2]), key)
        for key, value in settings.items()
        if (m := _DRIVE.fullmatch(key)) and not _is_disc(value)
    ]
    return [key for *_, key in sorted(ranked)]


def _part(settings: Settings, key: str, position: int = 0) -> Part:
    options, volume = _options(settings[key], "file"), _volume(settings[key])
    file = volume if volume.startswith("/") else volume.partition(":")[2]
    if not file:
        raise unreadable(f"{key} is '{words(volume)}', not STORAGE:VOLUME")
    suffix = file.rpartition(".")[2]
    bus = key.rstrip("0123456789")
    controller = settings.get("scsihw", "lsi")
    size = _SIZE.fullmatch(options.get("size", ""))
    return Part(
        label=key,
        file=file,
        format=options.get("format") or (suffix if suffix in {"qcow2", "vmdk"} else "raw"),
        size_bytes=int(float(size[1]) * 1024 ** " KMGT".index(size[2] or " ")) if size else 0,
        bus=words(controller) if bus == "scsi" and not controller.startswith("virtio") else bus,
        read_only=_is_on(options.get("ro")),
        position=position,
    )


def _has_tpm_2(settings: Settings) -> bool:
    return _options(settings.get("tpmstate0", ""), "file").get("version") == "v2.0"


def _cards(settings: Settings) -> list[str]:
    return sorted(filter(_CARD.fullmatch, settings), key=lambda key: int(key[3:]))


def _card(value: str) -> Card:
    options = _options(value, "model")
    model, mac = options.get("model", ""), options.get("macaddr", "")
    for name, text in options.items():
        if name != "macaddr" and _MAC.fullmatch(text):
            model, mac = name, text
    bridge = f"bridge {options['bridge']}" if "bridge" in options else ""
    vlan = f", VLAN {options['tag']}" if "tag" in options else ""
    guarded = ", behind the Proxmox firewall" if _is_on(options.get("firewall")) else ""
    model = "e1000" if model.startswith("e1000-") else model
    return Card(
        mac=mac,
        model=words(model),
        network=words(bridge + vlan + guarded),
        connected=not _is_on(options.get("link_down")),
    )


def _differences(settings: Settings, sections: list[str]) -> Iterator[str]:
    if "q35" not in settings.get("machine", ""):
        yield OTHER_CHIPSET
    elif settings.get("ostype") == "l26" and _cards(settings):
        yield (
            "the PCI addresses of the network interfaces change, so Linux renames them: enp1s0, "
            "enp2s0"
        )
    if _CARD.fullmatch(_boot_order(settings)[0]):
        yield left_out("network boot")
    if "tpmstate0" in settings and not _has_tpm_2(settings):
        yield OLD_TPM
    snapshots = [name for name in sections if name != "PENDING" and not name.startswith("special:")]
    if snapshots:
        yield f"the snapshots are not imported: {words(', '.join(snapshots))}"
    if "PENDING" in sections:
        yield "the pending changes (section PENDING) are not imported"
    yield from _unrecognized(settings)
    for key, value in settings.items():
        if (what := _LEFT_OUT.get(key.rstrip("0123456789"))) is not None:
            yield left_out(f"{what} {key}")
        elif _DRIVE.fullmatch(key) and "cloudinit" in _volume(value):
            yield f"{left_out(f'the cloud-init drive {key}')}: give the VM user_data"
        elif _DRIVE.fullmatch(key) and _is_disc(value) and _volume(value) not in {"none", "cdrom"}:
            yield disc_left_out(_volume(value))
        elif _DRIVE.fullmatch(key) and _volume(value) == "cdrom":
            yield left_out(f"the host's CD-ROM drive {key}")


def _unrecognized(settings: Settings) -> Iterator[str]:
    """Report the settings and options that are neither imported nor reported elsewhere."""
    others = []
    for key, value in settings.items():
        if _DRIVE.fullmatch(key):
            if not _is_disc(value):
                yield from settings_left_out(_other_options(value, _DISK_OPTIONS), f"disk {key}")
        elif _CARD.fullmatch(key):
            yield from settings_left_out(_other_options(value, _CARD_OPTIONS), f"interface {key}")
        elif key in _OPTIONS:
            yield from settings_left_out(_other_options(value, _OPTIONS[key]), key)
        elif not (
            key in _RECOGNIZED
            or key.rstrip("0123456789") in _LEFT_OUT
            or value in _VALUES.get(key, ())
        ):
            others.append(key)
    screen = _options(settings.get("vga", ""), "type").get("type", "std")
    if not screen.startswith(("std", "none", "serial")):
        others.append("vga")
    if "efidisk0" in settings and settings.get("bios") != "ovmf":
        others.append("efidisk0")
    yield from settings_left_out(others)


def _other_options(value: str, recognized: tuple[str, ...]) -> Iterator[str]:
    for name, text in _options(value, recognized[0]).items():
        if name not in recognized and not _MAC.fullmatch(text):  # a card is written MODEL=MAC
            yield name
