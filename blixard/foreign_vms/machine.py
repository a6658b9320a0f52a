"""Defines the hypervisor-independent model of a foreign VM, and helpers for its readers.

A foreign VM is a VM of another hypervisor. A reader parses the VM's description (an OVF file, a
Proxmox configuration or libvirt domain XML) into a `Machine`.
"""

from __future__ import annotations

from collections.abc import Iterable
from uuid import UUID

from blixard.model.base import Value
from blixard.model.errors import BlixardError, invalid
from blixard.model.hardware import GuestClock, GuestOs
from blixard.model.vm import Firmware
from blixard.model.vm_fields import BY_NAME

DIFFERENCES_MAX = 50
_QUOTED_LENGTH_MAX = 120


class MachineFile(Value, frozen=True):
    """A file of a foreign VM: a disk, the firmware variables or the TPM state.

    `label` is its name in the description, such as ``scsi0``. `file` is a path or a file name, or
    '' for a disk that starts empty. `format` is ``raw``, ``qcow2``, another QEMU format, or empty
    if it must be detected from the content. `size_bytes` is a disk's size, or 0 if not stated.
    `bus` is a DiskBus value or the name of an unsupported bus.

    `position` orders the disks in `Machine.parts`. `href` is an OVF's file reference before URL
    decoding. `backing_file` is the disk's backing file according to the description.
    """

    label: str
    file: str
    format: str = ""
    size_bytes: int = 0
    bus: str = ""
    read_only: bool = False
    position: int = 0
    href: str = ""
    backing_file: str = ""

    @property
    def file_name(self) -> str:
        """The file without its directory."""
        return base_name(self.file)

    @property
    def file_names(self) -> tuple[str, ...]:
        """The possible names of the file: with and without URL decoding.

        Both are needed because some exporters do not URL-encode a name that contains ``%``.
        """
        return tuple(dict.fromkeys((self.file_name, base_name(self.href or self.file))))


class ForeignNic(Value, frozen=True):
    """A NIC of a foreign VM.

    `model` is QEMU's name for the NIC model. `network` describes the NIC's old network for use in
    messages, and is '' for QEMU's user-mode networking.

    `vlan` and `trunk` are as in `blixard.model.network.NetworkSpec`, but are not validated.
    `bridge` is the bridge on the old host, if the description names one. `guest_name` is the
    interface's name in a Linux guest, or '' if unknown.
    """

    mac: str = ""
    model: str = "virtio"
    network: str = ""
    connected: bool = True
    bridge: str = ""
    vlan: str = ""
    trunk: str = ""
    guest_name: str = ""


class Machine(Value, frozen=True):
    """A foreign VM. `disks` starts with the boot disk.

    `differences` has a sentence for each feature that cannot be imported. `max_vcpus` and
    `max_memory_mib` are 0 unless they exceed `vcpus` and `memory_mib`, respectively.
    """

    is_ovf: bool = False
    name: str = ""
    description: str = ""
    vcpus: int = 1
    memory_mib: int = 0
    max_vcpus: int = 0
    max_memory_mib: int = 0
    autostart: bool = False
    tags: tuple[str, ...] = ()
    os: GuestOs = GuestOs.OTHER
    firmware: Firmware = Firmware.BIOS
    secure_boot: bool = False
    tpm: bool = False
    hyperv: bool = False
    clock: GuestClock = GuestClock.UTC
    screen: bool = False
    disks: tuple[MachineFile, ...] = ()
    root_disk_guessed: bool = False
    cards: tuple[ForeignNic, ...] = ()
    variables: MachineFile | None = None
    tpm_state: MachineFile | None = None
    differences: tuple[str, ...] = ()
    has_generation_id: bool = False
    smbios_uuid: str = ""
    smbios_serial: str = ""
    cloud_init_drive: str = ""

    @property
    def parts(self) -> tuple[MachineFile, ...]:
        """The VM's files: firmware variables, TPM state, then the disks.

        The client uploads each file to the daemon under its index in this tuple. Both must compute
        the same index, so the order must be the same in every Blixard version. The order follows
        `MachineFile.position`, not the order in which the guest gets its disks.
        """
        disks = sorted(self.disks, key=lambda disk: disk.position)
        files = (self.variables, self.tpm_state, *disks)
        return tuple(part for part in files if part is not None and part.file)


def base_name(path: str) -> str:
    """Return the last component of a Unix or Windows path."""
    return path.replace("\\", "/").rpartition("/")[2]


def check_counts(disks: int, nics: int) -> None:
    """Check the device counts.

    Readers call this function before they process any device, so that a description with very many
    devices cannot cause excessive work.

    :raises BlixardError: INVALID_ARGUMENT if there are more than a VM can have.
    """
    for count, maximum, noun in (
        (disks, BY_NAME["disks"].maximum + 1, "disks"),
        (nics, BY_NAME["nics"].maximum, "network interfaces"),
    ):
        if count > maximum:
            raise description_error(f"it has {count} {noun}, but a VM can have at most {maximum}")


def limit_differences(differences: Iterable[str]) -> tuple[str, ...]:
    """Return the first `DIFFERENCES_MAX` distinct differences, and a count of the rest."""
    listed: dict[str, None] = {}
    omitted = 0
    for difference in differences:
        if len(listed) < DIFFERENCES_MAX:
            listed[difference] = None
        elif difference not in listed:
            omitted += 1
    return (*listed, f"{omitted} more differences are not listed") if omitted else tuple(listed)


def sanitize(text: str) -> str:
    """Make untrusted text safe to quote: one short line without control characters."""
    start = text[
        : 4 * _QUOTED_LENGTH_MAX
    ]  # truncate first, because many devices may quote one long text
    line = " ".join("".join(char if char.isprintable() else " " for char in start).split())
    return line if len(line) <= _QUOTED_LENGTH_MAX else f"{line[:_QUOTED_LENGTH_MAX]}..."


def parse_number(text: str, label: str) -> int:
    """Parse a non-negative integer.

    :raises BlixardError: INVALID_ARGUMENT for any other text. The message calls the value `label`.
    """
    digits = text.strip()
    if not (digits.isascii() and digits.isdecimal() and len(digits) < 20):
        raise description_error(f"{label} is '{sanitize(text)}', but must be a whole number")
    return int(digits)


def parse_uuid(text: str) -> str:
    """Return a UUID in canonical form; '' for other text and for the nil UUID."""
    try:
        uuid = UUID("".join(text.split()))
    except ValueError:
        return ""
    return str(uuid) if uuid.int else ""


def uuid_from_smbios_bytes(text: str) -> str:
    """Like `parse_uuid`, for digits that are in the byte order of the guest's SMBIOS table.

    QEMU writes the first three fields of a UUID to that table in little-endian order.
    """
    uuid = parse_uuid(text)
    return uuid and str(UUID(bytes_le=UUID(uuid).bytes))


def description_error(problem: str) -> BlixardError:
    """Return the error for a description that cannot be imported."""
    return invalid("", f"cannot import the VM description: {problem}")


def not_imported(what: str) -> str:
    """Return the sentence that reports an unsupported device."""
    return f"{sanitize(what)} is not imported"


def disc_not_imported(name: str) -> str:
    """Return the sentence that reports a CD-ROM image that is not imported."""
    return f"{not_imported(f'the disc {name}')}: import it as an image, and attach it as cdrom"


TPM_VERSION_DIFFERENCE = "the TPM has version 2.0 instead of 1.2"
CHIPSET_DIFFERENCE = "the chipset is Q35 instead of i440FX, so device addresses change"
