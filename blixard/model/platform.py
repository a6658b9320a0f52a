"""Types for the CPU baseline: the machine type and CPU that guests see on all nodes.

Class and field names call a CPU baseline a "platform".
"""

from __future__ import annotations

from enum import StrEnum

from msgspec import UNSET, UnsetType

from blixard.model.base import Value

NO_BOOT_ROM = "none"


class PlatformWish(StrEnum):
    """The requested CPU baseline, which an existing VM uses from its next start."""

    CURRENT = "current"  # the cluster's newest baseline
    HOST = "host"  # the host's CPU with all features; migrates only between identical hosts


class GuestCpu(Value, frozen=True):
    """The CPU that guests see on nodes with one accelerator and vendor.

    `features` is the complete feature list. The CPU is defined as a named `model`, plus the `added`
    features, minus the `missing` features. `address_bits` is the physical address width, which
    limits guest memory; 0 if QEMU determines it.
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
        """The accelerator and vendor. Guests migrate only between nodes of the same kind."""
        return self.accelerator, self.vendor


class Platform(Value, frozen=True):
    """An immutable CPU baseline: the machine type and CPU that its guests see on every node.

    New VMs get the baseline with the highest `number`. `machine` is the versioned QEMU machine
    type. `cpus` has one CPU for each combination of accelerator and vendor that the cluster had
    when the baseline was created.

    `nic_boot_rom` is NO_BOOT_ROM if network interfaces have no boot ROM. The field is UNSET in
    baselines created before feature level 13. With such a baseline, interfaces have the ROM that
    the host's distribution provides.
    """

    number: int = 0
    machine: str = ""
    cpus: tuple[GuestCpu, ...] = ()
    created_at_ms: int = 0
    nic_boot_rom: str | UnsetType = UNSET
