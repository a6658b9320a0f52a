"""The settings that a guest may have started with, and how the stored settings differ from them."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from blixard.model.base import Value
from blixard.model.hardware import DEFAULT_BOOT_ORDER
from blixard.model.vm import VmSpec
from blixard.model.vm_fields import Change, Field, change_of, differing

OWN_MACHINE_TYPE = -1
"""Replaces the number of a CPU baseline from which the machine type differed."""


class FormerSettings(Value, frozen=True):
    """What a guest has that was started at a config revision from `since` to before `until`.

    `spec` is reliable only for the settings that need a start. `platform` is 0 for no CPU baseline.
    """

    since: int
    until: int
    spec: VmSpec
    platform: int

    def with_later_volumes(self, later: VmSpec) -> FormerSettings:
        """Return these settings with the volumes that were attached to the running guest since."""
        known = {disk.volume for disk in self.spec.disks}
        added = tuple(disk for disk in later.disks if disk.volume not in known)
        return replace(self, spec=replace(self.spec, disks=self.spec.disks + added))


class FirstStaticAddress(Value, frozen=True):
    """Counts the starts, from `config_revision` on, that a first static address needs.

    At the first start, cloud-init only learns to configure the network at every boot.
    """

    config_revision: int
    starts_left: int = 2


def settings_at(history: Sequence[FormerSettings], boot_revision: int) -> FormerSettings | None:
    """Return the settings of a guest that was started at `boot_revision`, if they are known."""
    found = None
    for entry in history:
        if found is not None:
            found = found.with_later_volumes(entry.spec)
        elif entry.until > boot_revision:
            found = entry
    return found


def explains(history: Sequence[FormerSettings], boot_revision: int, needs_boot_of: int) -> bool:
    """Return whether the history has every change that asks this guest for a restart."""
    for entry in reversed(history):
        if entry.until == needs_boot_of:
            needs_boot_of = entry.since
    return boot_revision >= needs_boot_of


def restart_fields(started: VmSpec, stored: VmSpec, *, vcpus: int, uuid: str) -> list[str]:
    """Name the stored settings that a guest with `vcpus` CPUs gets only at its next start."""
    running = replace(started, vcpus=vcpus, max_vcpus=started.most_vcpus)
    running = replace(running, max_memory_mib=started.most_memory_mib)
    changed = {field.name for field in differing(started, stored)} | {"vcpus"}
    return [
        field.name
        for field in differing(running, stored)
        if field.name in changed and _needs_restart(field, running, stored, uuid)
    ]


def _needs_restart(field: Field, running: VmSpec, stored: VmSpec, uuid: str) -> bool:
    """Compare a setting by its effect, so that a default equals the same explicit value."""
    by_effect = {
        "vcpus": not running.vcpus <= stored.vcpus <= running.max_vcpus,
        "memory_mib": stored.memory_mib > running.max_memory_mib,
        "max_vcpus": stored.most_vcpus != running.max_vcpus,
        "max_memory_mib": stored.most_memory_mib != running.max_memory_mib,
        "boot_order": (stored.boot_order or DEFAULT_BOOT_ORDER)
        != (running.boot_order or DEFAULT_BOOT_ORDER),
        "smbios_uuid": (stored.smbios_uuid or uuid) != (running.smbios_uuid or uuid),
    }
    return by_effect.get(field.name, change_of(field, running, stored) is Change.REBOOT)
