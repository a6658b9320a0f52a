"""Checks the IOMMU and the SR-IOV virtual functions, which PCI passthrough needs."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

from blixard.cli.doctor.facts import DeviceFacts, Facts, Finding, Level, SriovCard
from blixard.hypervisor.devices.sysfs import is_interface_up, link_name, read_text

# The role blixard.core.node writes these files.
_GRUB_SETTINGS = "etc/default/grub.d/blixard-iommu.cfg"
_VIRTUAL_FUNCTIONS = "etc/blixard/virtual-functions"


def gather(root: Path = Path("/")) -> DeviceFacts | None:
    """Return the facts, or None if the caller may not read them. Blocking."""
    try:
        wanted = re.findall(r"(?m)^[ \t]*(\w\S*)[ \t]+(\d+)", read_text(root / _VIRTUAL_FUNCTIONS))
        is_in_use = any(root.glob("sys/bus/pci/drivers/vfio-pci/*:*"))
        return DeviceFacts(
            needs_iommu=bool(wanted) or is_in_use or (root / _GRUB_SETTINGS).exists(),
            iommu_groups=len(list(root.glob("sys/kernel/iommu_groups/*"))),
            remaps_interrupts=" IR-" in read_text(root / "proc/interrupts"),
            overrides_acs="pcie_acs_override=" in read_text(root / "proc/cmdline"),
            cards=tuple(_card(root / "sys/class/net" / name, int(count)) for name, count in wanted),
        )
    except OSError:
        return None


def _card(interface: Path, wanted: int) -> SriovCard:
    functions = list(interface.glob("device/virtfn*"))
    groups = [link_name(path / "iommu_group") for path in (interface / "device", *functions)]
    return SriovCard(
        interface=interface.name,
        wanted=wanted,
        count=len(functions),
        is_up=is_interface_up(interface),
        shares_groups=any(groups) and len(set(groups)) < len(groups),
        is_bridged=_is_bridged(interface),
    )


def _is_bridged(interface: Path) -> bool:
    """Return whether an interface is a bridge's port, directly or through a bond or a VLAN."""
    return (interface / "brport").exists() or any(map(_is_bridged, interface.glob("upper_*")))


def check_iommu(facts: Facts) -> Iterator[Finding]:
    """Check the IOMMU. Only a host that is set up for passthrough gets a warning."""
    devices = facts.devices
    if devices is None or facts.requirements.backend != "libvirt":
        return
    message, remedy = _judge_iommu(devices)
    if remedy and not devices.needs_iommu:
        message, remedy = f"{message}; this matters only for PCI passthrough", ""
    yield _finding("iommu", message, remedy)


def _judge_iommu(devices: DeviceFacts) -> tuple[str, str]:
    if not devices.iommu_groups:
        return (
            "the IOMMU is off",
            "enable VT-d or AMD-Vi in the firmware, and boot with the kernel option intel_iommu=on",
        )
    if not devices.remaps_interrupts:
        return (
            "the IOMMU does not remap interrupts",
            "enable interrupt remapping in the firmware, and remove the kernel option intremap=off",
        )
    if devices.overrides_acs:
        return (
            "devices in different IOMMU groups may be able to access each other",
            "remove the kernel option pcie_acs_override, and reboot",
        )
    return f"the IOMMU is on, with {devices.iommu_groups} groups", ""


def check_virtual_functions(facts: Facts) -> Iterator[Finding]:
    """Check that the configured virtual functions exist and can work."""
    if facts.devices is not None and facts.requirements.backend == "libvirt":
        for card in facts.devices.cards:
            yield _finding("sr-iov", *_judge_card(card))


def _judge_card(card: SriovCard) -> tuple[str, str]:
    summary = f"{card.interface} has {card.count} virtual functions"
    if card.count != card.wanted:
        create = "check the interface's name, and run 'systemctl restart blixard-virtual-functions'"
        remedy = "drain and reboot this host" if card.count else create
        return f"{summary} instead of {card.wanted}", remedy
    if not card.is_up:
        return f"{summary}, which have no link", f"ip link set dev {card.interface} up"
    if card.shares_groups:
        return (
            f"{summary}, which do not have separate IOMMU groups",
            "enable ACS in the firmware, or move the card to another slot",
        )
    if card.is_bridged:  # No warning, because the guests may not need to reach each other.
        summary += ", which may not reach this host's guests on the card's bridge"
    return summary, ""


def _finding(check: str, message: str, remedy: str) -> Finding:
    level = Level.WARN if remedy else Level.OK
    return Finding(check=check, level=level, message=message, remedy=remedy)
