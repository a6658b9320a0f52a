"""The machine and the CPU that guests see, wherever they run."""

from __future__ import annotations

from enum import StrEnum

from msgspec import UNSET, UnsetType

from blixard.model.base import Value

NO_BOOT_ROM = "none"


class PlatformWish(StrEnum):
    """What an existing VM can be told to have from its next start on."""

    CURRENT = "current"  # the cluster's newest platform
    HOST = "host"  # the CPU of its host, with all that it can: it moves between equal hosts alone


class GuestCpu(Value, frozen=True):
    """The CPU that guests see on nodes of one accelerator and vendor.

    `features` are all that it has. It is described by a named model, what it has beyond that
    (`added`), and what of the model it has not (`missing`). `address_bits` is as in HostCpu.
    """

    accelerator: str = ""
    vendor: str = ""
    model: str = ""
    features: tuple[str, ...] = ()
    added: tuple[str, ...] = ()
    missing: tuple[str, ...] = ()
    address_bits: int = 0

    @property
    def kind(self) -> tuple[str, str]:
        """Guests move between nodes of one kind alone."""
        return self.accelerator, self.vendor


class Platform(Value, frozen=True):
    """What all guests of a platform see, wherever they run; it never changes.

    The newest one has the greatest `number`, and new VMs get it. `machine` is QEMU's, with its
    version. There is a CPU for each kind of node that the cluster had when the platform was made.

    `nic_boot_rom` is NO_BOOT_ROM where network cards have none. It is UNSET in platforms made
    before INTEGRITY_LEVEL, whose cards have the ROM of the host's distribution.
    """

    number: int = 0
    machine: str = ""
    cpus: tuple[GuestCpu, ...] = ()
    created_at_ms: int = 0
    nic_boot_rom: str | UnsetType = UNSET
