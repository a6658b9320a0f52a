"""A machine as its description has it, whichever hypervisor wrote that."""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.errors import BlixardError, invalid
from blixard.model.hardware import GuestClock, GuestOs
from blixard.model.vm import Firmware

_WORDS_MAX = 120


class Part(Value, frozen=True):
    """A file of the machine: a disk, the firmware's variables or the TPM's state.

    `label` is what the description calls it, as ``scsi0``. `file` is a path or a name; empty for a
    disk that begins empty. `format` is ``raw``, ``qcow2``, another of QEMU's, or empty where the
    content has to tell. `size_bytes` is a disk's, 0 where it is not said. `bus` is a value of
    DiskBus, or the name of one that VMs here do not have.
    """

    label: str
    file: str
    format: str = ""
    size_bytes: int = 0
    bus: str = ""
    read_only: bool = False

    @property
    def file_name(self) -> str:
        """The file without its directory."""
        return self.file.replace("\\", "/").rpartition("/")[2]


class Card(Value, frozen=True):
    """A network card. `model` is in QEMU's words; `network` in people's, empty for QEMU's user
    network.
    """

    mac: str = ""
    model: str = "virtio"
    network: str = ""


class Machine(Value, frozen=True):
    """`disks` begin with the one that it boots from. `differences` say what of it no VM here has,
    a sentence each.
    """

    name: str = ""
    description: str = ""
    vcpus: int = 1
    memory_mib: int = 0
    os: GuestOs = GuestOs.OTHER
    firmware: Firmware = Firmware.BIOS
    secure_boot: bool = False
    tpm: bool = False
    hyperv: bool = False
    clock: GuestClock = GuestClock.UTC
    screen: bool = False
    disks: tuple[Part, ...] = ()
    cards: tuple[Card, ...] = ()
    variables: Part | None = None
    tpm_state: Part | None = None
    differences: tuple[str, ...] = ()

    @property
    def parts(self) -> tuple[Part, ...]:
        """All that have a file, the small ones first."""
        named = (self.variables, self.tpm_state, *self.disks)
        return tuple(part for part in named if part is not None and part.file)


def words(text: str) -> str:
    """A stranger's text as messages quote it: one line, not long, nothing that terminals act on."""
    line = " ".join("".join(char if char.isprintable() else " " for char in text).split())
    return line if len(line) <= _WORDS_MAX else f"{line[:_WORDS_MAX]}..."


def number(text: str, what: str) -> int:
    """:raises BlixardError: INVALID_ARGUMENT, naming `what`, unless it is a whole number."""
    digits = text.strip()
    if not (digits.isascii() and digits.isdecimal() and len(digits) < 20):
        raise unreadable(f"{what} is '{words(text)}', where a whole number belongs")
    return int(digits)


def unreadable(problem: str) -> BlixardError:
    """Why no VM is made of a description."""
    return invalid("", f"the machine's description: {problem}")


def left_out(what: str) -> str:
    """The difference that a device makes which VMs here do not have."""
    return f"{words(what)} does not come along"


def disc_left_out(name: str) -> str:
    """The difference that an empty CD-ROM drive makes."""
    return f"{left_out(f'the disc {name}')}: import it as an image, and give it as cdrom"


OTHER_CHIPSET = (
    "the chipset is Q35, not i440FX: devices have other places, so that Linux may name its network "
    "cards anew"
)
